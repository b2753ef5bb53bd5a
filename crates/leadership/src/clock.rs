//! Allocates timestamps from memory, within a window that is reserved through the Raft log.
//!
//! Timestamps are unique and strictly increasing across leaders: none is allocated at or above the replicated bound,
//! and the next leader starts at that bound. Setting a wall clock back does not move them back.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_meta::command::{Command, fenced};
use quorate_meta::{Ts, pb};
use quorate_planted::planted;
use quorate_replica::clock::{Clocks, WallClocks};
use quorate_runtime::millis;
use tokio::sync::Notify;

use super::physical::Physical;
use crate::error::{ApiError, Result};
use crate::proposer::Proposer;

/// How far the timestamps may run ahead of physical time when many are asked for.
const LEAD_MS_MAX: u64 = 1000;

/// Allocates the leader's timestamps for one epoch.
pub struct TimestampAllocator {
    term: u64,
    physical: Physical,
    /// The bound the last leader left.
    inherited: Ts,
    window: Duration,
    proposer: Proposer,
    times: Mutex<Times>,
    extending: tokio::sync::Mutex<()>,
    /// Notified by calls that leave little of the window.
    is_low: Notify,
}

struct Times {
    /// The next timestamp is above this.
    last: Ts,
    /// The next timestamp is below this.
    bound: Ts,
}

impl TimestampAllocator {
    /// Starts at the bound that the last leader left, or slightly later.
    pub(crate) fn new(
        term: u64,
        clocks: Arc<dyn Clocks>,
        mut bound: Ts,
        window: Duration,
        proposer: Proposer,
    ) -> Self {
        if planted("clock-forgets-bound") {
            bound = Ts::ZERO;
        }
        Self {
            term,
            physical: Physical::new(clocks, bound),
            inherited: bound,
            window,
            proposer,
            times: Mutex::new(Times { last: bound, bound }),
            extending: tokio::sync::Mutex::new(()),
            is_low: Notify::new(),
        }
    }

    /// A time for stamping commands: not unique, never handed out.
    pub fn stamp(&self) -> Ts {
        self.physical.now().max(self.times.lock().last)
    }

    /// Milliseconds by which time jumped forward within the last `wait`. Something may look older than it is by as
    /// much.
    pub fn jumped_ms(&self, wait: Duration) -> u64 {
        self.physical.jumped_ms(wait)
    }

    /// What the wall clocks of all replicas show.
    pub fn wall_clocks(&self) -> WallClocks {
        self.physical.wall_clocks()
    }

    /// Continues timestamps from a later time, which is on the log already.
    pub fn jump_to(&self, to: Ts) {
        self.physical.jump_to(to);
    }

    /// Records that all ages grew by `ms` at once: tolerances that are running wait for as much longer.
    pub fn add_jump(&self, ms: u64) {
        self.physical.add_jump(ms);
    }

    /// Writes the time to the log if the time there is older than `age`, so that the next leader knows how late it is.
    ///
    /// # Errors
    /// As for [`alloc`](Self::alloc).
    pub async fn persist_time(&self, age: Duration) -> Result<()> {
        let age_ms = millis(age);
        if self.physical.now().ms_since(self.times.lock().bound) < age_ms {
            return Ok(());
        }
        self.extend().await
    }

    /// For how long time has run evenly: since the epoch began, or since the last jump.
    pub fn even_for(&self) -> Duration {
        self.physical.even_for()
    }

    /// Allocates `count` timestamps in a row and returns the first. They are unique whoever leads, but only a leader
    /// may say that they are the latest.
    ///
    /// # Errors
    /// The window could not be extended: no quorum, or leadership is gone.
    pub async fn alloc(&self, count: u32) -> Result<Ts> {
        loop {
            if let Some(first) = self.take(count) {
                return Ok(first);
            }
            self.extend().await?;
        }
    }

    fn take(&self, count: u32) -> Option<Ts> {
        let physical = self.physical.now();
        let mut times = self.times.lock();
        let first = physical.max(Ts(times.last.0 + 1));
        let last = Ts(first.0.checked_add(u64::from(count.max(1)) - 1)?);
        let with_stall_timeout = last.ms() <= physical.ms() + LEAD_MS_MAX;
        if last >= times.bound || !with_stall_timeout {
            return None;
        }
        times.last = last;
        if self.has_little_left(&times) {
            self.is_low.notify_one();
        }
        Some(first)
    }

    fn has_little_left(&self, times: &Times) -> bool {
        let left_ms = times.bound.ms_since(times.last);
        u128::from(left_ms) < self.window().as_millis() / 2
    }

    /// The configured window. On a slow network it is longer, so that half of it outlasts the commit that extends it.
    fn window(&self) -> Duration {
        self.window + self.proposer.quorum_distance().unwrap_or_default() * 2
    }

    /// Waits until calls have left little of the window, and extends it.
    ///
    /// # Errors
    /// As for [`alloc`](Self::alloc).
    pub async fn extend_in_time(&self) -> Result<()> {
        self.is_low.notified().await;
        // The window may have been extended since.
        let has_little_left = self.has_little_left(&self.times.lock());
        match has_little_left {
            true => self.extend().await,
            false => Ok(()),
        }
    }

    /// Extends the window. Calls that wait for this share one proposal.
    async fn extend(&self) -> Result<()> {
        let before = self.times.lock().bound;
        let _single = self.extending.lock().await;
        if self.times.lock().bound != before {
            return Ok(());
        }
        let (physical, last) = (self.physical.now(), self.times.lock().last);
        if last.ms() > physical.ms() + LEAD_MS_MAX / 2 {
            // Too many were asked for: let physical time catch up rather than run away from it.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let window_ms = millis(self.window());
        let bound = self.physical.now().max(last).plus_ms(window_ms);
        let command = Command::AdvanceClock(pb::AdvanceClock { bound: bound.0 });
        let stamped = fenced(self.term, physical, command);
        // The first window of an epoch is needed even while other writes are refused.
        let submitted = if before == self.inherited {
            self.proposer.propose_essential(stamped).await
        } else {
            self.proposer.propose(stamped).await
        };
        submitted?
            .into_reply()
            .map_err(|(reason, detail)| ApiError::Rejected(reason, detail))?;
        let mut times = self.times.lock();
        times.bound = times.bound.max(bound);
        Ok(())
    }
}
