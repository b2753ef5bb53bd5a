//! Checks that reads show all acknowledged saves and flushes. What became of the rows of a segment that was compacted
//! or dropped is judged by what readers see, in [`super::view`].

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::{Promises, Saved};

/// A segment as a linearizable read shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    /// Its channel.
    pub channel: String,
    /// Its state's name.
    pub state: String,
    /// Number of its rows.
    pub rows: i64,
    /// Most rows that it may hold.
    pub max_rows: i64,
    /// Log ids of the insert logs of its first field.
    pub log_ids: BTreeSet<i64>,
}

impl Segment {
    fn is_flushed(&self) -> bool {
        matches!(self.state.as_str(), "Flushing" | "Flushed" | "Indexed")
    }
}

/// What an answer must include.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holds {
    /// Everything that was acknowledged before this time, at which it was requested; in simulated nanoseconds.
    Before(u64),
    /// Everything up to this log index, because it is marked as stale with it.
    UpTo(u64),
}

impl Holds {
    fn includes(self, saved: &Saved) -> bool {
        match self {
            Self::Before(asked_at) => saved.at < asked_at,
            Self::UpTo(index) => saved.index <= index,
        }
    }
}

/// The result of one read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// What it must include.
    pub holds: Holds,
    /// Segments, dropped ones included.
    pub segments: BTreeMap<i64, Segment>,
}

/// Promises that a snapshot breaks, among those that it must include.
pub fn snapshot(snapshot: &Snapshot, promises: &Promises) -> Vec<String> {
    let mut found = Vec::new();
    for (id, segment) in &snapshot.segments {
        if segment.max_rows > 0 && segment.rows > segment.max_rows {
            found.push(format!(
                "segment {id} holds {} rows, over its capacity of {}",
                segment.rows, segment.max_rows
            ));
        }
    }
    let held = promises.saved.iter();
    let held = held.filter(|saved| snapshot.holds.includes(saved));
    for saved in held.filter(|saved| saved.has_rows) {
        let id = saved.segment;
        let segment = snapshot.segments.get(&id);
        let Some(segment) = segment.filter(|segment| segment.state != "Dropped") else {
            continue;
        };
        if saved.last && !segment.is_flushed() {
            found.push(format!(
                "segment {id} had its final save acknowledged and is {}",
                segment.state
            ));
        }
        if let Some(log_id) = saved.log_id
            && !segment.log_ids.contains(&log_id)
        {
            found.push(format!("segment {id} lost its acknowledged log {log_id}"));
        }
    }
    found
}

/// The rows of a channel at the end of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Channel {
    /// Ranges of stored ordinals, according to the coordinator.
    pub stored: Vec<(u64, u64)>,
    /// Number of rows that its writer made.
    pub made: u64,
}

/// Channels whose rows are not all stored at the end.
pub fn all_stored(channels: &BTreeMap<String, Channel>) -> Vec<String> {
    let mut found = Vec::new();
    for (name, channel) in channels {
        let all: Vec<_> = (channel.made > 0)
            .then_some((0, channel.made))
            .into_iter()
            .collect();
        if channel.stored != all {
            found.push(format!(
                "of {} rows of {name} only {:?} are stored",
                channel.made, channel.stored
            ));
        }
    }
    found
}
