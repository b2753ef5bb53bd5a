//! Converts timestamps to wall-clock times for display. The two differ after an outage, until timestamps have caught up
//! with the clocks, and after the clocks were wrong (`docs/rules.md` §9).

use quorate_meta::agreed_time::APART_MS;
use quorate_meta::pb::TimeRow;
use quorate_meta::{State, Ts};

use crate::clock_gap::{ClockGap, SHORT_MS};
use crate::consistency::Consistency;
use crate::epoch::Epoch;
use crate::error::{ApiError, Result};
use crate::node::Node;

/// Converts timestamps to wall-clock times, as of the moment when it was created.
pub struct WallTimes {
    time: TimeRow,
    now: Ts,
    /// A clock jump that is not in the replicated state yet: the last timestamp before it, and its length in ms.
    jump: Option<(Ts, u64)>,
}

impl WallTimes {
    pub(crate) fn of_state(state: &State) -> Self {
        Self {
            time: state.time().clone(),
            now: state.now(),
            jump: None,
        }
    }

    pub(crate) fn of_leader(state: &State, epoch: &Epoch) -> Self {
        let (time, now) = (state.time().clone(), epoch.clock.stamp());
        let mut readings = epoch.clock.wall_clocks();
        readings.reached_ms = readings.reached_ms.or(Some(readings.own_ms));
        let jump = match ClockGap::of(&time, now, readings) {
            ClockGap::Ahead(ms) if ms > time.ahead_ms + APART_MS => {
                Some((epoch.clock_watch.right_until(), ms - time.ahead_ms))
            }
            _ => None,
        };
        Self { time, now, jump }
    }

    /// Converts a timestamp to wall-clock time, keeping its logical part. Zero is returned unchanged.
    pub fn at(&self, stamp: Ts) -> Ts {
        // A timestamp in the future was taken from a wall clock, so it needs no conversion.
        if stamp.is_zero() || stamp.ms() > self.now.ms() + APART_MS {
            return stamp;
        }
        let jump = self.jump.filter(|(before, _)| stamp.ms() > before.ms());
        let wall_ms = self.time.wall_ms(stamp.ms()) + jump.map_or(0, |(_, ms)| ms);
        Ts(Ts::from_ms(wall_ms).0 | stamp.logical())
    }

    /// The wall-clock time of the newest timestamp.
    pub fn now(&self) -> Ts {
        self.at(self.now)
    }

    /// The wall-clock time `seconds` ago, or zero if `seconds` is 0.
    pub fn ago(&self, seconds: u64) -> Ts {
        match seconds {
            0 => Ts::ZERO,
            _ => Ts::from_ms(self.now().ms().saturating_sub(seconds.saturating_mul(1000))),
        }
    }
}

impl Node {
    /// Creates the converter for the timestamps in a response.
    ///
    /// # Errors
    /// `NotLeader` on a follower whose clock may have jumped, because only the leader knows when the jump happened.
    pub fn wall_times(&self, state: &State, consistency: Consistency) -> Result<WallTimes> {
        if let Ok(epoch) = self.epoch() {
            return Ok(WallTimes::of_leader(state, &epoch));
        }
        let times = WallTimes::of_state(state);
        let lag_ms = self.clocks_ms().saturating_sub(times.now().ms());
        if consistency == Consistency::CaughtUp && lag_ms > SHORT_MS {
            return Err(ApiError::NotLeader { hint: None });
        }
        Ok(times)
    }
}
