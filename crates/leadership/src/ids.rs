//! Allocates IDs from memory, within a window that is reserved through the Raft log. IDs that remain in a window when
//! leadership ends are never used.

use parking_lot::Mutex;
use quorate_meta::command::{Command, fenced};
use quorate_meta::{Ts, pb};
use quorate_planted::planted;

use crate::error::{ApiError, Result};
use crate::proposer::Proposer;

/// Allocates the leader's IDs for one epoch.
pub struct IdAllocator {
    term: u64,
    window: u64,
    proposer: Proposer,
    range: Mutex<(i64, i64)>,
    extending: tokio::sync::Mutex<()>,
}

impl IdAllocator {
    /// Starts with an empty window. The first allocation reserves one.
    pub(crate) fn new(term: u64, window: u64, proposer: Proposer) -> Self {
        Self {
            term,
            window: window.max(1),
            proposer,
            range: Mutex::new((0, 0)),
            extending: tokio::sync::Mutex::new(()),
        }
    }

    /// Allocates `count` consecutive IDs and returns the first. They are unique across leaders.
    ///
    /// # Errors
    /// No window could be reserved: there is no quorum, or leadership was lost.
    pub async fn alloc(&self, count: u32, now: Ts) -> Result<i64> {
        loop {
            if let Some(first) = self.take(count) {
                return Ok(first);
            }
            self.extend(count, now).await?;
        }
    }

    /// Discards the IDs that are left in the window.
    pub fn skip(&self) {
        let mut range = self.range.lock();
        range.0 = range.1;
    }

    fn take(&self, count: u32) -> Option<i64> {
        let mut range = self.range.lock();
        let (first, end) = *range;
        let next = first.checked_add(i64::from(count))?;
        (next <= end).then(|| {
            range.0 = next;
            first
        })
    }

    async fn extend(&self, count: u32, now: Ts) -> Result<()> {
        let before = self.range.lock().1;
        let _guard = self.extending.lock().await;
        if self.range.lock().1 != before {
            return Ok(());
        }
        let window = self.window.max(u64::from(count));
        let command = Command::ReserveIds(pb::ReserveIds { count: window });
        let reply = self
            .proposer
            .propose(fenced(self.term, now, command))
            .await?
            .into_reply()
            .map_err(|(reason, detail)| ApiError::Rejected(reason, detail))?;
        let (mut first, end) = (reply.id, reply.id + window as i64);
        if planted("reused-ids") && before == 0 {
            first -= window as i64;
        }
        *self.range.lock() = (first, end);
        Ok(())
    }
}
