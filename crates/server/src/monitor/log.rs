//! Enforces the size limit of the Raft log. openraft counts only entries and keeps those that a slow follower may need;
//! here a follower that is too far behind gets a snapshot instead. When the disk is nearly full, most entries covered
//! by a snapshot are purged.

use std::convert::Infallible;
use std::time::Duration;

use super::{Host, Replica};
use crate::metrics;

const INTERVAL: Duration = Duration::from_secs(1);
/// A leader's limit on a nearly full disk. A follower on such a disk rejects snapshots, so it needs the log.
const LOW_DISK_BYTES: u64 = 2 << 20;

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let limit = host.config().raft.log_bytes;
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Some(stats) = replica.log().stats() else {
            continue;
        };
        metrics::log_size(stats.entries, stats.bytes);
        let has_disk_space = replica.health().has_disk_space();
        let consensus = replica.consensus();
        let limit = match (
            has_disk_space,
            consensus.store().transfers().is_catching_up(),
        ) {
            (false, _) if consensus.leading_term().is_some() => limit.min(LOW_DISK_BYTES),
            (false, _) => 0,
            // A large snapshot takes minutes. If the entries after it were purged meanwhile, the receiver would need
            // another one, and never catch up.
            (true, true) => limit.max(consensus.store().disk_bytes() / 2),
            (true, false) => limit,
        };
        if stats.bytes <= limit {
            continue;
        }
        let kept_from = replica.log().index_within(limit / 2).unwrap_or(0);
        // Only applied entries are purged.
        let applied = replica.node().applied_index();
        let upto = kept_from.saturating_sub(1).min(applied);
        if upto < stats.first {
            continue;
        }
        match consensus.shorten_log(upto, has_disk_space).await {
            // Followers that are further behind must no longer prevent purging.
            Ok(purged) => {
                replica.log_floor().send_replace(purged + 1);
            }
            // The member has stopped, which is reported elsewhere.
            Err(error) => tracing::debug!(%error, "failed to compact the Raft log"),
        }
    }
}
