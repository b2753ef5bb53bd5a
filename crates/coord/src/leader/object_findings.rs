//! The missing and truncated files that the leader has found.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_admin::alarm::Alarm;
use quorate_meta::{SegmentId, State};
use quorate_rpc::proto::quorate::admin::DamagedSegment;

/// The maximum number of affected segments that the leader tracks.
const DAMAGED_MAX: usize = 10_000;

/// The result of checking the files of all segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileCheck {
    /// When the check ended, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The number of segments with missing or truncated files.
    pub damaged: usize,
}

#[derive(Debug, Default)]
pub(crate) struct ObjectFindings {
    /// The pages that were checked since the last complete check cover all segments up to this ID.
    covered: Mutex<i64>,
    last_check: Mutex<Option<FileCheck>>,
    damaged: Mutex<BTreeMap<SegmentId, DamagedSegment>>,
    /// Every segment was checked, and all findings fit into `damaged`.
    is_complete: AtomicBool,
    /// The previous leader found missing or truncated files, and this leader has not checked every segment yet.
    is_inherited: AtomicBool,
}

impl ObjectFindings {
    /// The initial findings of a new leader. The state records the previous leader's alarm, but not the segments.
    pub fn inherited(state: &State) -> Self {
        let mut alarms = state.noted_replicas().iter().flat_map(|note| &note.alarms);
        Self {
            is_inherited: alarms
                .any(|it| it.name == Alarm::FilesMissing.name())
                .into(),
            ..Self::default()
        }
    }

    /// Whether the previous leader's findings still have to be rechecked.
    pub fn is_inherited(&self) -> bool {
        self.is_inherited.load(Ordering::Relaxed)
    }

    /// What is wrong with a segment's files, or empty if no problem is known.
    pub fn problem(&self, segment: SegmentId) -> String {
        self.damaged
            .lock()
            .get(&segment)
            .map(|it| it.problem.clone())
            .unwrap_or_default()
    }

    /// The segments with missing or truncated files.
    pub fn segments(&self) -> Vec<SegmentId> {
        self.damaged.lock().keys().copied().collect()
    }

    /// Whether every segment was checked in this epoch.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Relaxed)
    }

    /// The text of the alarm.
    pub fn alarm(&self) -> Option<String> {
        let damaged = self.damaged.lock();
        let Some(first) = damaged.values().next() else {
            let text = "the previous leader found missing or truncated files, and this leader is checking them again";
            return self.is_inherited().then(|| text.to_owned());
        };
        Some(format!(
            "files of {} segment(s) are missing or truncated, so orphan deletion is suspended; segment {}: {}. \
             `quorate check --objects` lists them",
            damaged.len(),
            first.segment_id,
            first.problem
        ))
    }

    pub fn replace(&self, checked: &[SegmentId], found: &[DamagedSegment]) {
        let mut damaged = self.damaged.lock();
        for id in checked {
            damaged.remove(id);
        }
        for segment in found {
            match damaged.len() < DAMAGED_MAX {
                true => drop(damaged.insert(SegmentId(segment.segment_id), segment.clone())),
                false => self.is_complete.store(false, Ordering::Relaxed),
            }
        }
    }

    /// Records a page of a check, the leader's own or an operator's. `next` is 0 for the last page.
    pub fn add_page(&self, after: i64, next: i64, now_ms: u64) {
        let mut covered = self.covered.lock();
        if after > *covered {
            return;
        }
        *covered = next.max(*covered);
        if next == 0 {
            *covered = 0;
            *self.last_check.lock() = Some(FileCheck {
                at_ms: now_ms,
                damaged: self.damaged.lock().len(),
            });
        }
    }

    /// The last check that covered all segments.
    pub fn last_check(&self) -> Option<FileCheck> {
        *self.last_check.lock()
    }

    /// Records that every segment has been checked.
    pub fn end_full_check(&self) {
        let has_capacity = self.damaged.lock().len() < DAMAGED_MAX;
        self.is_complete.store(has_capacity, Ordering::Relaxed);
        self.is_inherited.store(false, Ordering::Relaxed);
    }
}
