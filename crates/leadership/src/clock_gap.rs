//! Decides what the leader does when the replicas' clocks differ from agreed time (`docs/rules.md` §9).

use std::time::Duration;

use quorate_meta::Ts;
use quorate_meta::agreed_time::{APART_MS, SHORT_MS};
use quorate_meta::command::Command;
use quorate_meta::pb::{JumpTime, TimeRow};
use quorate_replica::clock::WallClocks;
use quorate_runtime::millis;

/// How long a jump above [`SHORT_MS`] must persist before a running leader follows it. Timestamps cannot go back, so a
/// brief clock error must not move them.
const LONG_JUMP_DELAY: Duration = Duration::from_secs(30);

/// How the clocks of a majority differ from agreed time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockGap {
    /// The difference is negligible, or too few clocks are known.
    None,
    /// The clocks are ahead by this many ms: more time may have passed than agreed time shows.
    Ahead(u64),
    /// The clocks are behind by this many ms: ages computed from agreed time may be too high.
    Behind(u64),
}

impl ClockGap {
    /// The difference at the timestamp `now`.
    pub fn of(time: &TimeRow, now: Ts, readings: WallClocks) -> Self {
        let agreed_ms = time.agreed_ms(now.ms()).saturating_add(time.skipped_ms);
        let ahead_ms = readings
            .reached_ms
            .map_or(0, |ms| ms.saturating_sub(agreed_ms));
        let behind_ms = readings
            .at_most_ms
            .map_or(0, |ms| agreed_ms.saturating_sub(ms));
        match (ahead_ms > APART_MS, behind_ms > APART_MS) {
            (true, _) => Self::Ahead(ahead_ms),
            (_, true) => Self::Behind(behind_ms),
            _ => Self::None,
        }
    }

    /// How far the clocks are ahead, unless the state already has this jump.
    pub fn unrecorded_ms(self, time: &TimeRow) -> Option<u64> {
        match self {
            Self::Ahead(ms) if time.ahead_ms.abs_diff(ms) > APART_MS => Some(ms),
            _ => None,
        }
    }

    /// Whether two measurements show the same gap, within the clock tolerance.
    pub fn is_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::None, Self::None) => true,
            (Self::Ahead(one), Self::Ahead(other)) | (Self::Behind(one), Self::Behind(other)) => {
                one.abs_diff(other) <= APART_MS
            }
            _ => false,
        }
    }
}

/// The command that records a jump of the clocks, and the timestamp to which it moves time, if the state does not have
/// that jump yet. The clocks were last known to be right at the timestamp `right_until`. No age changes.
pub fn jump(
    time: &TimeRow,
    right_until: Ts,
    now: Ts,
    readings: WallClocks,
) -> Option<(Ts, Command)> {
    let ahead_ms = ClockGap::of(time, now, readings).unrecorded_ms(time)?;
    let jump = JumpTime {
        from: now.0,
        since: Ts::from_ms(right_until.ms() + 1).min(now).0,
        ahead_ms,
    };
    Some((
        Ts::from_ms(readings.reached_ms?).max(now),
        Command::JumpTime(jump),
    ))
}

/// What the leader does about a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockCorrection {
    /// Advance timestamps to the clocks, with a [`jump`].
    Follow,
    /// Accept that this many ms of the jump have really passed, and count them toward ages.
    Count(u64),
    /// Move agreed time back by this many ms, which never passed.
    TakeBack(u64),
}

/// The time until the pending jump counts toward ages, or `None` while an operator holds it. A jump counts once it has
/// been recorded for as long as the jump itself, or for `confirm` if that is shorter.
pub fn counts_in_ms(time: &TimeRow, now: Ts, confirm: Duration) -> Option<u64> {
    let waited_ms = time.agreed_ms(now.ms()).saturating_sub(time.ahead_found_ms);
    let wait_ms = millis(confirm).min(time.ahead_ms);
    (!time.is_held).then(|| wait_ms.saturating_sub(waited_ms))
}

/// The next correction for a `gap` that has been stable for `steady`.
pub fn step(
    time: &TimeRow,
    now: Ts,
    gap: ClockGap,
    steady: Duration,
    confirm: Duration,
) -> Option<ClockCorrection> {
    let is_steady = |ms: u64| ms <= SHORT_MS || steady >= LONG_JUMP_DELAY;
    match gap {
        ClockGap::Ahead(ms) if gap.unrecorded_ms(time).is_some() => {
            is_steady(ms).then_some(ClockCorrection::Follow)
        }
        ClockGap::Ahead(ms) => {
            let is_over = counts_in_ms(time, now, confirm) == Some(0);
            (is_over && is_steady(ms)).then_some(ClockCorrection::Count(ms))
        }
        ClockGap::Behind(ms) => is_steady(ms).then_some(ClockCorrection::TakeBack(ms)),
        // The clocks match agreed time again, so discard any pending jump.
        ClockGap::None => {
            (time.ahead_ms > 0 && is_steady(time.ahead_ms)).then_some(ClockCorrection::Count(0))
        }
    }
}

/// How far the wall clocks are behind agreed time. If they are behind, ages cannot be trusted. Uses the clocks of a
/// majority, or this machine's clock while the others are unknown.
pub fn clocks_behind_ms(time: &TimeRow, now: Ts, mut readings: WallClocks) -> Option<u64> {
    readings.at_most_ms = readings.at_most_ms.or(Some(readings.own_ms));
    match ClockGap::of(time, now, readings) {
        ClockGap::Behind(ms) => Some(ms),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const HOUR: Duration = Duration::from_secs(3600);
    const NOW: Ts = Ts(DAY_MS << 18);

    fn gap_of(time: &TimeRow, clocks_ms: u64) -> ClockGap {
        ClockGap::of(time, NOW, WallClocks::of(clocks_ms, [], 1))
    }

    // Rules 9.11, 9.13
    #[test]
    fn clocks_that_are_wrong_for_seconds_are_not_followed() {
        let time = TimeRow::default();
        let year = gap_of(&time, 366 * DAY_MS);
        assert_eq!(year, ClockGap::Ahead(365 * DAY_MS));
        for (seconds, follows) in [(0, None), (29, None), (30, Some(ClockCorrection::Follow))] {
            let steady = Duration::from_secs(seconds);
            assert_eq!(step(&time, NOW, year, steady, HOUR), follows);
        }
        let early = gap_of(&time, 0);
        assert_eq!(early, ClockGap::Behind(DAY_MS));
        assert_eq!(step(&time, NOW, early, Duration::ZERO, HOUR), None);
        assert_eq!(
            step(&time, NOW, early, LONG_JUMP_DELAY, HOUR),
            Some(ClockCorrection::TakeBack(DAY_MS))
        );
    }

    // Rules 9.10, 9.13
    #[test]
    fn a_short_jump_is_followed_at_once_and_counts_when_as_much_time_has_passed() {
        let mut time = TimeRow::default();
        let short = gap_of(&time, DAY_MS + 20_000);
        let at_once = Duration::ZERO;
        let follow = Some(ClockCorrection::Follow);
        assert_eq!(step(&time, NOW, short, at_once, HOUR), follow);
        (time.ahead_ms, time.ahead_found_ms) = (20_000, DAY_MS - 19_999);
        assert_eq!(step(&time, NOW, short, at_once, HOUR), None);
        time.ahead_found_ms -= 1;
        let count = Some(ClockCorrection::Count(20_000));
        assert_eq!(step(&time, NOW, short, at_once, HOUR), count);
    }

    // Rule 9.10
    #[test]
    fn a_long_jump_counts_after_an_hour_unless_the_clocks_come_back() {
        let mut time = TimeRow::default();
        (time.ahead_ms, time.ahead_found_ms) = (7 * DAY_MS, DAY_MS - 3_599_999);
        let week = gap_of(&time, 8 * DAY_MS);
        assert_eq!(step(&time, NOW, week, LONG_JUMP_DELAY, HOUR), None);
        time.ahead_found_ms -= 1;
        let count = Some(ClockCorrection::Count(7 * DAY_MS));
        assert_eq!(step(&time, NOW, week, LONG_JUMP_DELAY, HOUR), count);
        assert_eq!(step(&time, NOW, week, Duration::ZERO, HOUR), None);
        time.is_held = true;
        assert_eq!(step(&time, NOW, week, LONG_JUMP_DELAY, HOUR), None);
        let back = gap_of(&time, DAY_MS);
        assert_eq!(back, ClockGap::None);
        assert_eq!(
            step(&time, NOW, back, LONG_JUMP_DELAY, HOUR),
            Some(ClockCorrection::Count(0))
        );
    }

    #[test]
    fn what_an_operator_skipped_is_no_gap() {
        let time = TimeRow {
            skipped_ms: 7 * DAY_MS,
            ..TimeRow::default()
        };
        assert_eq!(gap_of(&time, 8 * DAY_MS), ClockGap::None);
        assert_eq!(gap_of(&time, DAY_MS), ClockGap::Behind(7 * DAY_MS));
    }
}
