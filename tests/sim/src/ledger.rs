//! What data nodes and clients were promised about rows, for the checks of rows and flushes.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Rows of one log file, as ranges of ordinals without their ends.
pub type Ordinals = Vec<(u64, u64)>;

/// Rows of an insert log that was offered to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The segment.
    pub segment: i64,
    /// Its partition.
    pub partition: i64,
    /// Its rows.
    pub ordinals: Ordinals,
}

/// Everything that was attempted or acknowledged.
#[derive(Clone, Debug, Default)]
pub struct Promises {
    /// Every insert log that was ever offered, by channel and log id of the first field.
    pub offered: BTreeMap<(String, i64), Offer>,
    /// Segment and log ids of acknowledged saves, with the time of the answer.
    pub saved: Vec<Saved>,
    /// Manual flushes that were reported as done: segments and timestamp.
    pub flushed: Vec<(Vec<i64>, u64)>,
    /// Deletes that were tried.
    pub deleted: Vec<Deleted>,
    /// Drops of partitions that a client tried, by partition and in order.
    pub dropped: BTreeMap<i64, Vec<Dropped>>,
}

impl Promises {
    /// The last drop of a partition.
    pub fn last_drop(&mut self, partition: i64) -> Option<&mut Dropped> {
        self.dropped.get_mut(&partition)?.last_mut()
    }
}

/// The drop of a partition, and the restore that took it back. Times are simulated nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// When it was first tried.
    pub begun: u64,
    /// When it was answered.
    pub done: Option<u64>,
    /// When the restore was first tried.
    pub restore_begun: Option<u64>,
    /// When the restore was answered with success.
    pub restored: Option<u64>,
}

impl Dropped {
    /// Whether a reader with these times may have missed the rows.
    pub fn may_hide(&self, asked_at: u64, answered_at: u64) -> bool {
        self.begun < answered_at && self.restored.is_none_or(|at| at >= asked_at)
    }

    /// Whether it must have missed them.
    pub fn hides(&self, asked_at: u64, answered_at: u64) -> bool {
        self.done.is_some_and(|at| at < asked_at)
            && self.restore_begun.is_none_or(|at| at >= answered_at)
    }
}

/// An acknowledged save.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The channel.
    pub channel: String,
    /// The segment.
    pub segment: i64,
    /// Its partition.
    pub partition: i64,
    /// Log id of the first field; `None` = no rows came with it.
    pub log_id: Option<i64>,
    /// Whether it was the final save.
    pub last: bool,
    /// Whether the segment has rows, by this save or an earlier one.
    pub has_rows: bool,
    /// Simulated nanoseconds of the answer.
    pub at: u64,
    /// Log index at which it was surely applied.
    pub index: u64,
}

/// Rows that a client deletes; all of them were stored before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The channel.
    pub channel: String,
    /// The rows.
    pub ordinals: Vec<u64>,
    /// Simulated nanoseconds at which it was first tried.
    pub begun: u64,
    /// When the deletes were known to be stored.
    pub done: Option<u64>,
}

/// The promises, shared by clients, data nodes and checks.
#[derive(Default)]
pub struct Ledger(Mutex<Promises>);

impl Ledger {
    /// The promises, to read or to add to.
    pub fn hold(&self) -> MutexGuard<'_, Promises> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
