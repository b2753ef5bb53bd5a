//! Agreed time: the clock against which ages are measured (`docs/rules.md` §9).
//!
//! Timestamps never decrease, so they stay ahead after the wall clocks they followed were wrong. Agreed time can be
//! corrected: anchors in the state map each timestamp to a time. Without anchors the two are equal.
//!
//! When the clocks of a majority of replicas jump forward, the cluster's timestamps follow. Agreed time follows
//! much later, and only if the jump persists. Anything stamped between the jump and its detection then counts as
//! stamped after the jump. When the clocks are behind agreed time, it moves back immediately, because underestimating a
//! row's age loses no data.

use crate::pb::{AccessTokenRow, Anchor, TimeRow};
use crate::state::State;
use crate::time::Ts;

/// Most anchors kept. When the oldest are dropped, timestamps of that age count as somewhat younger.
const ANCHORS_MAX: usize = 32;
/// Smaller differences between agreed time and the clocks are tolerated, in ms.
pub const APART_MS: u64 = 5000;
/// The longest jump that an election or a quick restart explains, in ms.
pub const SHORT_MS: u64 = 60_000;

impl TimeRow {
    /// The agreed time of a timestamp, both in ms.
    pub fn agreed_ms(&self, stamp_ms: u64) -> u64 {
        let next = self.anchors.partition_point(|it| it.at_ms <= stamp_ms);
        let on = next.checked_sub(1).and_then(|last| self.anchors.get(last));
        let time_ms = on.map_or(stamp_ms, |on| {
            on.time_ms.saturating_add(stamp_ms - on.at_ms)
        });
        let end = self.anchors.get(next);
        end.map_or(time_ms, |end| time_ms.min(end.time_ms))
    }

    /// The first timestamp whose agreed time is `time_ms` or later, both in ms.
    pub fn first_timestamp_ms(&self, time_ms: u64) -> u64 {
        let mut on = Anchor::default();
        for next in &self.anchors {
            // The time lies in this stretch, or in the jump at its end.
            if time_ms <= next.time_ms {
                let stamp_ms = on.at_ms + time_ms.saturating_sub(on.time_ms);
                return stamp_ms.min(next.at_ms);
            }
            on = *next;
        }
        on.at_ms.saturating_add(time_ms - on.time_ms)
    }

    /// Records that the clocks are ahead by `ahead_ms`, perhaps since the timestamp `since_ms`. Timestamps follow them
    /// from `from_ms` to `to_ms`; no agreed time passes in between.
    pub(crate) fn record_jump(
        &mut self,
        (from_ms, to_ms): (u64, u64),
        since_ms: u64,
        ahead_ms: u64,
    ) {
        let time_ms = self.agreed_ms(from_ms);
        if self.ahead_ms == 0 {
            // If time was taken back before, the jump restores it first, at that timestamp.
            self.ahead_since_ms = self.last_taken_back().unwrap_or_else(|| {
                let last = self.anchors.last().map_or(0, |last| last.at_ms);
                let since_ms = since_ms.clamp(last, from_ms.max(last));
                self.anchor(since_ms, self.agreed_ms(since_ms));
                since_ms
            });
        }
        if to_ms > from_ms {
            self.anchor(to_ms, time_ms);
        }
        (self.ahead_ms, self.ahead_found_ms) = (ahead_ms, time_ms);
    }

    /// Counts `passed_ms` of the recorded jump as passed.
    pub(crate) fn count(&mut self, passed_ms: u64) {
        if passed_ms > 0 {
            self.shift(self.ahead_since_ms, |time_ms| {
                time_ms.saturating_add(passed_ms)
            });
            (self.counted_ms, self.counted_since_ms) = (passed_ms, self.ahead_since_ms);
        }
        self.end_jump();
    }

    /// Sets agreed time back at the timestamp `now_ms`, because the clocks are `behind_ms` behind it.
    pub(crate) fn take_back(&mut self, now_ms: u64, behind_ms: u64) {
        let skipped_ms = self.skipped_ms.min(behind_ms);
        self.skipped_ms -= skipped_ms;
        let time_ms = self
            .agreed_ms(now_ms)
            .saturating_sub(behind_ms - skipped_ms);
        self.end_jump();
        self.counted_ms = 0;
        if behind_ms > skipped_ms {
            self.anchor(now_ms, time_ms);
        }
    }

    /// Undoes the latest jump, whatever the clocks say. False: there is nothing to undo.
    pub(crate) fn undo_jump(&mut self) -> bool {
        if self.ahead_ms > 0 {
            self.skipped_ms = self.skipped_ms.saturating_add(self.ahead_ms);
            self.end_jump();
            return true;
        }
        let counted_ms = std::mem::take(&mut self.counted_ms);
        self.shift(self.counted_since_ms, |time_ms| {
            time_ms.saturating_sub(counted_ms)
        });
        self.skipped_ms = self.skipped_ms.saturating_add(counted_ms);
        counted_ms > 0
    }

    fn end_jump(&mut self) {
        (self.ahead_ms, self.ahead_since_ms, self.ahead_found_ms) = (0, 0, 0);
        self.is_held = false;
    }

    /// The last timestamp at which agreed time fell further behind the timestamps, if it is behind them.
    fn last_taken_back(&self) -> Option<u64> {
        let (mut lag_ms, mut found) = (0, None);
        for it in &self.anchors {
            let before_ms = std::mem::replace(&mut lag_ms, it.at_ms.saturating_sub(it.time_ms));
            if lag_ms > before_ms + APART_MS {
                found = Some(it.at_ms);
            }
        }
        found.filter(|_| lag_ms > APART_MS)
    }

    fn shift(&mut self, since_ms: u64, by: impl Fn(u64) -> u64) {
        for anchor in &mut self.anchors {
            if anchor.at_ms >= since_ms {
                anchor.time_ms = by(anchor.time_ms);
            }
        }
        let last = self.anchors.pop();
        if let Some(last) = last {
            self.anchor(last.at_ms, last.time_ms);
        }
    }

    /// Adds the last anchor, and removes those out of order.
    fn anchor(&mut self, at_ms: u64, time_ms: u64) {
        self.anchors
            .retain(|it| it.at_ms < at_ms && it.time_ms <= time_ms);
        self.anchors.push(Anchor { at_ms, time_ms });
        let too_many = self.anchors.len().saturating_sub(ANCHORS_MAX);
        self.anchors.drain(..too_many);
    }
}

impl State {
    /// The row that maps timestamps to agreed time.
    pub fn time(&self) -> &TimeRow {
        &self.time
    }

    /// The age at `now` of something stamped `since`, in ms of agreed time.
    pub fn age_ms(&self, since: Ts, now: Ts) -> u64 {
        let time = |at: Ts| self.time.agreed_ms(at.ms());
        time(now).saturating_sub(time(since))
    }

    /// The timestamp below which everything is older than `age_ms` at `now`.
    pub fn age_cutoff(&self, now: Ts, age_ms: u64) -> Ts {
        let time_ms = self.time.agreed_ms(now.ms());
        match time_ms.checked_sub(age_ms) {
            Some(time_ms) => {
                Ts(Ts::from_ms(self.time.first_timestamp_ms(time_ms)).0 | now.logical())
            }
            None => Ts::ZERO,
        }
    }

    /// Whether an access token has expired at `now`.
    pub fn has_ended(&self, token: &AccessTokenRow, now: Ts) -> bool {
        self.has_elapsed((Ts(token.created_at), Ts(token.expires_at)), now)
    }

    /// Whether the time from `since` to `until` has passed at `now`; `since` is zero where an earlier release did not
    /// store it.
    pub fn has_elapsed(&self, (since, until): (Ts, Ts), now: Ts) -> bool {
        if since.is_zero() || self.time.anchors.is_empty() {
            return until <= now && self.time.agreed_ms(now.ms()) >= until.ms();
        }
        let left = until.0.saturating_sub(since.0);
        self.age_ms(since, now) >= Ts(left).ms()
    }
}

#[cfg(test)]
mod tests;
