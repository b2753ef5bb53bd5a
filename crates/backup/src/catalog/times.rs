//! Finds the times that do not identify one state, because a clock was set back.
//!
//! The archive does not show whether the clock was wrong before or after the step back. So the ambiguous range extends
//! from the last correctly ordered state before the step to the first correctly ordered state after it.

use std::ops::Range;

use super::Position;

/// A step back up to this size is jitter: both the members' clocks and the leader's estimate of them vary slightly.
pub(crate) const JITTER_MS: u64 = 1000;

/// The ambiguous time ranges in `positions`, which must be in log order.
pub(super) fn ambiguous(positions: &[Position]) -> Vec<Range<u64>> {
    let mut times: Vec<u64> = Vec::with_capacity(positions.len());
    for position in positions {
        let before = times.last().copied();
        let level = before.filter(|ms| ms.saturating_sub(position.ms) <= JITTER_MS);
        times.push(position.ms.max(level.unwrap_or(0)));
    }
    let mut earliest_later = times.clone();
    for at in (1..times.len()).rev() {
        earliest_later[at - 1] = earliest_later[at - 1].min(earliest_later[at]);
    }
    let (mut ranges, mut open) = (Vec::new(), None);
    // The latest time so far, and the time of the last correctly ordered state.
    let (mut latest, mut in_order) = (0, None);
    for (ms, earliest) in times.into_iter().zip(earliest_later) {
        latest = latest.max(ms);
        if latest == ms && earliest == ms {
            ranges.extend(open.take().map(|from| from..ms));
            in_order = Some(ms);
        } else {
            open.get_or_insert(in_order.unwrap_or(earliest));
        }
    }
    ranges.extend(open.map(|from| from..latest.saturating_add(1)));
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Times and results are in seconds.
    fn of(seconds: &[f64]) -> Vec<(u64, u64)> {
        let positions = (1..).zip(seconds).map(|(index, seconds)| Position {
            index,
            ms: (seconds * 1000.0) as u64,
        });
        let ranges = ambiguous(&positions.collect::<Vec<_>>()).into_iter();
        ranges.map(|it| (it.start / 1000, it.end / 1000)).collect()
    }

    #[test]
    fn only_a_step_back_makes_times_ambiguous() {
        assert_eq!(of(&[10.0, 12.0, 11.5, 500.0, 500.0]), []);
        // The clock was briefly ahead.
        assert_eq!(of(&[8.0, 10.0, 70.0, 14.0, 60.0, 72.0, 80.0]), [(10, 72)]);
        // The clock was briefly behind.
        assert_eq!(of(&[10.0, 60.0, 70.0, 20.0, 76.0, 80.0]), [(10, 76)]);
        // The clock has not caught up yet.
        assert_eq!(of(&[70.0, 14.0, 16.0]), [(14, 70)]);
    }
}
