//! The first leader of a restored cluster advances its IDs and revisions beyond any that another cluster has used.
//!
//! A snapshot does not record what its cluster, or another cluster restored from it, did later. But every cluster
//! allocates more slowly than the rates defined here, so values derived from the current time are still unused.

use std::time::{Duration, UNIX_EPOCH};

use quorate_meta::command::Command;
use quorate_meta::{Ts, pb};

use crate::epoch::Epoch;
use crate::error::Result;
use crate::node::Node;

/// 2025-01-01, in milliseconds since the Unix epoch.
const ORIGIN_MS: u64 = 1_735_689_600_000;
/// Caps the elapsed time, so that a clock that is centuries ahead cannot move IDs into Milvus's range.
const ELAPSED_MS_MAX: u64 = 1 << 43;
/// A backup's time can be seconds ahead of the clock. If it is further ahead, the clock is wrong.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A counter's maximum growth rate, and the amount to skip if it is already ahead of the time-based value.
struct Counter {
    per_ms: u64,
    fallback: u64,
}

/// At this rate, IDs stay below 2^53, the limit of JavaScript's exact integers, until 2059.
const IDS: Counter = Counter {
    per_ms: 8192,
    fallback: 1 << 40,
};
const REVISIONS: Counter = Counter {
    per_ms: 1024,
    fallback: 1_000_000_000,
};
const NODE_IDS: Counter = Counter {
    per_ms: 1,
    fallback: 1 << 20,
};

impl Counter {
    fn skipped(&self, current: i64, now_ms: u64) -> u64 {
        let floor = now_ms.saturating_sub(ORIGIN_MS).min(ELAPSED_MS_MAX) * self.per_ms;
        match floor.saturating_sub(current.unsigned_abs()) {
            0 => self.fallback,
            missing => missing,
        }
    }
}

/// How many revisions a store that is restored at `revision` must skip, so that clients have seen none of its later ones.
pub fn revisions_to_skip(revision: i64, now_ms: u64) -> u64 {
    REVISIONS.skipped(revision, now_ms)
}

/// Waits until the wall clock has reached `bound`, the time of the restored state. Otherwise all clusters that are
/// restored right after one backup would start at that time, and allocate the same numbers.
pub(crate) async fn wait_for_wall_clock(node: &Node, bound: Ts) {
    let ahead = Duration::from_millis(bound.ms().saturating_sub(node.clocks().now_ms()));
    let is_pending = node.state().pending_restore().is_some();
    if is_pending && ahead <= WAIT_MAX {
        tokio::time::sleep(ahead).await;
    }
}

/// Completes a pending restore before the epoch starts serving. If this leader fails, the next one repeats the steps.
pub(crate) async fn complete(node: &Node, epoch: &Epoch) -> Result<()> {
    let Some(pending) = node.state().pending_restore() else {
        return Ok(());
    };
    let now_ms = epoch.clock.stamp().ms();
    let revision = node.consensus().store().machine().events().revision();
    let skip = {
        let state = node.state();
        pb::RestoreCluster {
            ids_burnt: IDS.skipped(state.id_bound(), now_ms),
            node_ids_burnt: NODE_IDS.skipped(state.next_node_id(), now_ms),
            revisions_burnt: revisions_to_skip(revision, now_ms),
            gc_ticket: pending.ticket.to_owned(),
            ..Default::default()
        }
    };
    epoch
        .propose_unfenced_essential(Command::RestoreCluster(skip))
        .await?;

    let taken = humantime::format_rfc3339_seconds(
        UNIX_EPOCH + Duration::from_secs((pending.taken_at.ms() / 1000).min(u32::MAX.into())),
    );
    let what = format!(
        "Restored from the backup of {taken} of cluster {}",
        pending.cluster_id
    );
    epoch.record_action("snapshot restore", what).await?;
    let completed = epoch.propose_unfenced_essential(pending.completion());
    completed.await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_restore_starts_higher_whichever_snapshot_it_has() {
        let now_ms = ORIGIN_MS + 60_000_000_000;
        let start = |current: i64, at_ms| current + IDS.skipped(current, at_ms) as i64;
        let first = start(5000, now_ms);
        let used = first + 1_000_000;
        assert!(start(5000, now_ms + 1000) > used);
        assert_eq!(start(used, now_ms + 1000), start(5000, now_ms + 1000));
        assert!(start(used, 0) > used, "the clock is behind");
        assert!(start(5000, u64::MAX) < 1 << 58, "the clock is far ahead");
    }
}
