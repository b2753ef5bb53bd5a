//! Runtime health of a member's state: read failures, and the digests at selected log indexes that replicas compare.

use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::StreamExt;

use super::{Position, StateStore};
use crate::engine::{EachRow, ReadView, ScrubError, ScrubThrottle, background_pace};
use crate::machine::StateMachine;
use crate::snapshot::from_aside;

/// Entries between two marks.
const MARK_ENTRIES: u64 = 256;
/// Marks remembered: enough for a replica that is some thousand entries behind another.
const MARKS_KEPT: usize = 32;

/// A digest of a state behind one entry of the log: replicas agree at equal indexes. The rolling one shows what
/// was applied, and once it differs it does so at every later mark, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateMark {
    /// Index of the entry.
    pub index: u64,
    /// The digest behind it.
    pub digest: [u8; 32],
}

impl StateMark {
    /// The mark at a position, if that is one to be marked.
    pub(crate) fn of(applied: &Position) -> Option<Self> {
        let index = applied
            .index()
            .filter(|index| index.is_multiple_of(MARK_ENTRIES))?;
        Some(Self {
            index,
            digest: applied.digest,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct StateHealth {
    marks: Mutex<VecDeque<StateMark>>,
    failure: Mutex<Option<String>>,
}

fn hold<T>(lock: &Mutex<T>) -> MutexGuard<'_, T> {
    lock.lock().unwrap_or_else(PoisonError::into_inner)
}

impl StateHealth {
    pub(super) fn mark(&self, mark: StateMark) {
        let mut marks = hold(&self.marks);
        if marks.len() >= MARKS_KEPT {
            marks.pop_front();
        }
        marks.push_back(mark);
    }

    /// Forgets the marks, because another state has replaced the one that they are of.
    pub(super) fn forget_marks(&self) {
        hold(&self.marks).clear();
    }

    fn failed(&self, error: &io::Error) {
        hold(&self.failure).get_or_insert_with(|| error.to_string());
    }
}

/// A view whose read errors are remembered, whatever the reader makes of them.
pub(super) struct Watched<'a> {
    view: &'a dyn ReadView,
    notes: &'a StateHealth,
}

impl<'a> Watched<'a> {
    pub(super) fn new(view: &'a dyn ReadView, notes: &'a StateHealth) -> Self {
        Self { view, notes }
    }
}

impl ReadView for Watched<'_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let read = self.view.get(key);
        read.inspect_err(|error| self.notes.failed(error))
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        let read = self.view.scan(from, to, each);
        read.inspect_err(|error| self.notes.failed(error))
    }

    fn scan_uncached(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        let read = self.view.scan_uncached(from, to, each);
        read.inspect_err(|error| self.notes.failed(error))
    }
}

impl<M: StateMachine> StateStore<M> {
    /// The latest marks, oldest first. A state that was just opened or installed has none.
    pub fn marks(&self) -> Vec<StateMark> {
        hold(&self.shared.notes.marks).iter().copied().collect()
    }

    /// Why a row could not be read, if that ever happened: such a state must not be served from.
    pub fn read_failure(&self) -> Option<String> {
        hold(&self.shared.notes.failure).clone()
    }

    /// Reads every table of the live state from the disk and checks it; see [`ScrubThrottle`].
    ///
    /// # Errors
    /// As [`ScrubError`] says.
    pub fn scrub(&self, pace: ScrubThrottle<'_>) -> Result<(), ScrubError> {
        self.shared.db().engine().scrub(pace)
    }

    /// The same for the newest snapshot. One that is damaged is made anew when it is next asked for.
    ///
    /// # Errors
    /// As [`ScrubError`] says.
    pub fn scrub_snapshot(&self, pace: ScrubThrottle<'_>) -> Result<(), ScrubError> {
        let Some(data) = self.newest_snapshot() else {
            return Ok(());
        };
        let scrubbed = data.database().engine().scrub(pace);
        if matches!(scrubbed, Err(ScrubError::Unsound(_))) {
            data.database().set_unreadable();
        }
        scrubbed
    }

    /// Checks the live state at the pace of [`background_pace`]. Damage is a
    /// [`read_failure`](Self::read_failure), too.
    ///
    /// # Errors
    /// A table is damaged, or cannot be read.
    pub async fn scrub_in_background(&self) -> io::Result<()> {
        if !self.may_use_threads() {
            // A simulated disk has no tables.
            return Ok(());
        }
        let store = self.clone();
        let mut failure = from_aside::<()>(move |listener| {
            let mut pace = background_pace(|| !listener.is_closed());
            store.scrub(&mut pace).map_err(|error| match error {
                ScrubError::Unable(error) => error,
                ScrubError::Unsound(error) => {
                    store.shared.notes.failed(&error);
                    error
                }
            })
        });
        failure.next().await.transpose().map(drop)
    }
}
