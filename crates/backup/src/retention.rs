//! Decides when the next snapshot is due, and which ones are no longer needed.

use std::time::Duration;

use quorate_runtime::millis;

use crate::catalog::JITTER_MS;
use crate::target::SnapshotName;

/// The snapshots that can be deleted. `snapshots` must belong to one cluster and be in log order.
///
/// The remaining snapshots cover `interval × (keep − 1)`, regardless of any unscheduled ones. At least `keep` remain,
/// so that an outage or a wrong clock cannot cause all of them to be deleted.
pub(crate) fn outdated(
    snapshots: &[SnapshotName],
    interval: Duration,
    keep: usize,
    now_ms: u64,
) -> &[SnapshotName] {
    let span_ms = millis(interval).saturating_mul(keep.saturating_sub(1) as u64);
    let candidates = &snapshots[..(snapshots.len() + 1).saturating_sub(keep.max(1))];
    let oldest_kept = candidates
        .iter()
        .rposition(|it| now_ms.saturating_sub(it.created_ms) >= span_ms);
    &snapshots[..oldest_kept.unwrap_or(0)]
}

/// How long until the next snapshot is due.
pub(crate) fn due_in(newest: Option<&SnapshotName>, interval: Duration, now_ms: u64) -> Duration {
    // A snapshot dated in the future was taken with a wrong clock, so its age is unknown.
    match newest.filter(|it| it.created_ms <= now_ms.saturating_add(JITTER_MS)) {
        Some(newest) => interval.saturating_sub(Duration::from_millis(
            now_ms.saturating_sub(newest.created_ms),
        )),
        None => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(100);

    fn taken_at(seconds: &[u64]) -> Vec<SnapshotName> {
        let snapshot = |(index, seconds): (u64, &u64)| SnapshotName {
            cluster_id: "c".into(),
            created_ms: seconds * 1000,
            index,
        };
        (1..).zip(seconds).map(snapshot).collect()
    }

    #[test]
    fn retention_is_by_time_but_keeps_the_newest_snapshots() {
        let deleted = |seconds: &[u64], keep, now: u64| {
            outdated(&taken_at(seconds), INTERVAL, keep, now * 1000).len()
        };
        assert_eq!(deleted(&[0, 100, 200, 300], 3, 300), 1);
        assert_eq!(deleted(&[0, 100, 200, 300], 1, 300), 3);
        assert_eq!(deleted(&[], 1, 300), 0);
        // Gaps in the archive caused extra snapshots.
        assert_eq!(deleted(&[0, 100, 290, 295, 300], 3, 300), 1);
        assert_eq!(deleted(&[0, 100, 290, 295, 300], 3, 490), 2);
        // The cluster was down, or the clock is ahead.
        assert_eq!(deleted(&[0, 100, 200], 3, 90_000), 0);
        // The clock was ahead when the first snapshot was taken.
        assert_eq!(deleted(&[90_000, 100, 200, 300], 3, 300), 1);
    }

    #[test]
    fn the_next_snapshot_is_due_an_interval_after_the_newest() {
        let due = |seconds: &[u64], now: u64| {
            due_in(taken_at(seconds).last(), INTERVAL, now * 1000).as_secs()
        };
        assert_eq!(due(&[10], 40), 70);
        assert_eq!(due(&[10], 900), 0);
        assert_eq!(due(&[], 40), 0);
        assert_eq!(due(&[90_000], 40), 0);
    }
}
