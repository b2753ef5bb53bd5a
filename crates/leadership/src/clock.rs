//! Allocates timestamps from memory, within a window that is reserved through the Raft log.
//!
//! Timestamps are unique and strictly increasing across leaders: none is allocated at or above the replicated bound,
//! and the next epoch starts at that bound. Setting a wall clock back does not move them back.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_meta::command::{Command, fenced};
use quorate_meta::{Ts, pb};
use quorate_planted::planted;
use quorate_replica::clock::{Clocks, WallClocks};
use quorate_runtime::millis;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::physical::Physical;
use crate::error::{ApiError, Result};
use crate::proposer::Proposer;

/// How far timestamps may run ahead of physical time under heavy allocation.
const LEAD_MS_MAX: u64 = 1000;

/// Allocates the leader's timestamps for one epoch.
pub struct TimestampAllocator {
    term: u64,
    /// Cancelled when the epoch ends, and before the next one reads the bound.
    ended: CancellationToken,
    physical: Physical,
    /// The bound that the previous leader reserved.
    inherited: Ts,
    window: Duration,
    proposer: Proposer,
    times: Mutex<Times>,
    extending: tokio::sync::Mutex<()>,
    /// Notified when an allocation leaves less than half of the window.
    is_low: Notify,
}

struct Times {
    /// The next timestamp is above this.
    last: Ts,
    /// The next timestamp is below this.
    bound: Ts,
}

impl TimestampAllocator {
    /// Starts at the previous leader's `bound`, or slightly later.
    pub(crate) fn new(
        term: u64,
        ended: CancellationToken,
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
            ended,
            physical: Physical::new(clocks, bound),
            inherited: bound,
            window,
            proposer,
            times: Mutex::new(Times { last: bound, bound }),
            extending: tokio::sync::Mutex::new(()),
            is_low: Notify::new(),
        }
    }

    /// The current time, for stamping commands. It is not unique, so it must not be allocated to a client.
    pub fn stamp(&self) -> Ts {
        self.physical.now().max(self.times.lock().last)
    }

    /// How far time has jumped forward within the last `wait`, in ms. Ages may be overestimated by that much.
    pub fn jumped_ms(&self, wait: Duration) -> u64 {
        self.physical.jumped_ms(wait)
    }

    /// The current readings of the replicas' wall clocks.
    pub fn wall_clocks(&self) -> WallClocks {
        self.physical.wall_clocks()
    }

    /// Advances the clock to `to`, which must already be committed to the log.
    pub fn jump_to(&self, to: Ts) {
        self.physical.jump_to(to);
    }

    /// Records that all ages grew by `ms` at once, so that running grace periods are extended by the same amount.
    pub fn add_jump(&self, ms: u64) {
        self.physical.add_jump(ms);
    }

    /// Writes the current time to the log if the logged time is older than `age`. The next leader starts from it.
    ///
    /// # Errors
    /// The window could not be extended: there is no quorum, or leadership was lost.
    pub async fn persist_time(&self, age: Duration) -> Result<()> {
        let age_ms = millis(age);
        if self.physical.now().ms_since(self.times.lock().bound) < age_ms {
            return Ok(());
        }
        self.extend().await
    }

    /// The time since the last clock jump, or since the start of the epoch if there was no jump.
    pub fn even_for(&self) -> Duration {
        self.physical.even_for()
    }

    /// Allocates `count` consecutive timestamps and returns the first. They are unique across leaders, but they are
    /// known to be the latest only after leadership is confirmed.
    ///
    /// # Errors
    /// The epoch has ended, or the window could not be extended because there is no quorum.
    pub async fn alloc(&self, count: u32) -> Result<Ts> {
        loop {
            let first = self.take(count);
            // A later epoch of the same term may already allocate from a window that this one has extended too late.
            // The check follows `take`, so that it covers the window from which the timestamps came.
            if self.ended.is_cancelled() {
                return Err(ApiError::NotReady("the leader lease has expired".into()));
            }
            if let Some(first) = first {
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
        let is_within_lead = last.ms() <= physical.ms() + LEAD_MS_MAX;
        if last >= times.bound || !is_within_lead {
            return None;
        }
        times.last = last;
        if self.is_window_low(&times) {
            self.is_low.notify_one();
        }
        Some(first)
    }

    fn is_window_low(&self, times: &Times) -> bool {
        let left_ms = times.bound.ms_since(times.last);
        u128::from(left_ms) < self.window().as_millis() / 2
    }

    /// The configured window, enlarged on a slow network so that half of it outlasts the commit that extends it.
    fn window(&self) -> Duration {
        self.window + self.proposer.quorum_distance().unwrap_or_default() * 2
    }

    /// Waits until less than half of the window is left, then extends it.
    ///
    /// # Errors
    /// The window could not be extended: there is no quorum, or leadership was lost.
    pub async fn extend_in_time(&self) -> Result<()> {
        self.is_low.notified().await;
        // Another task may have extended the window since the notification.
        let is_window_low = self.is_window_low(&self.times.lock());
        match is_window_low {
            true => self.extend().await,
            false => Ok(()),
        }
    }

    /// Extends the window. Concurrent callers share one proposal.
    async fn extend(&self) -> Result<()> {
        let before = self.times.lock().bound;
        let _guard = self.extending.lock().await;
        if self.times.lock().bound != before {
            return Ok(());
        }
        let (physical, last) = (self.physical.now(), self.times.lock().last);
        if last.ms() > physical.ms() + LEAD_MS_MAX / 2 {
            // Allocation is outrunning physical time, so let physical time catch up.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let window_ms = millis(self.window());
        let bound = self.physical.now().max(last).plus_ms(window_ms);
        let command = Command::AdvanceClock(pb::AdvanceClock { bound: bound.0 });
        let stamped = fenced(self.term, physical, command);
        // An epoch cannot start without its first window, so reserve it even while disks are nearly full.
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
