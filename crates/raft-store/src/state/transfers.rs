//! Tracks snapshot transfers to other members.
//!
//! After installing a snapshot, the receiver needs the log entries that follow it, and each new snapshot purges such
//! entries. If one were built during a transfer under load, the receiver would need that one too, and might never catch
//! up. So no snapshot is built until the receiver has had time to fetch the log.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long after a transfer the receiver may take to ask for log entries. Once they are being sent, they are
/// kept.
const GRACE: Duration = Duration::from_secs(5);

/// Counts transfers from this member.
#[derive(Clone, Debug, Default)]
pub struct SnapshotTransfers(Arc<Mutex<Sent>>);

#[derive(Debug, Default)]
struct Sent {
    under_way: usize,
    last_ended: Option<Instant>,
    /// How long the last transfer took.
    last_took: Duration,
    /// The next snapshot is built even if a receiver needs the log.
    overruled: bool,
}

/// A transfer, until it is dropped.
#[derive(Debug)]
pub struct SnapshotTransfer(SnapshotTransfers, Instant);

impl SnapshotTransfers {
    /// Counts a transfer that begins now.
    pub fn begin(&self) -> SnapshotTransfer {
        self.sent().under_way += 1;
        SnapshotTransfer(self.clone(), Instant::now())
    }

    /// Whether a member is receiving a snapshot, or may still be catching up with the entries written meanwhile.
    pub fn is_catching_up(&self) -> bool {
        let sent = self.sent();
        let patience = GRACE.max(sent.last_took);
        sent.under_way > 0 || sent.last_ended.is_some_and(|at| at.elapsed() < patience)
    }

    /// Allows the next snapshot even if a receiver needs the log, because the log has become too long.
    pub fn allow_next_snapshot(&self) {
        self.sent().overruled = true;
    }

    /// Whether a snapshot may be built now.
    pub(super) fn allow_build(&self) -> bool {
        let mut sent = self.sent();
        let is_needed =
            sent.under_way > 0 || sent.last_ended.is_some_and(|at| at.elapsed() < GRACE);
        std::mem::take(&mut sent.overruled) || !is_needed
    }

    fn sent(&self) -> MutexGuard<'_, Sent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        let mut sent = self.0.sent();
        sent.under_way -= 1;
        sent.last_ended = Some(Instant::now());
        sent.last_took = self.1.elapsed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_snapshot_is_built_until_a_receiver_can_have_the_log() {
        let transfers = SnapshotTransfers::default();
        assert!(transfers.allow_build());
        let (one, other) = (transfers.begin(), transfers.begin());
        drop(one);
        tokio::time::advance(GRACE).await;
        assert!(!transfers.allow_build());
        drop(other);
        assert!(!transfers.allow_build());
        transfers.allow_next_snapshot();
        assert!(transfers.allow_build());
        assert!(!transfers.allow_build());
        tokio::time::advance(GRACE).await;
        assert!(transfers.allow_build());
    }
}
