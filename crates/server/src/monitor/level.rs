//! Makes the leader raise the cluster's feature level as soon as every member supports a higher one, and each replica
//! then upgrade its data directory.

use std::convert::Infallible;
use std::time::Duration;

use quorate_meta::feature;

use super::Replica;
use crate::membership::Membership;
use crate::membership::changes;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn watch(members: &Membership, replica: &Replica) -> Infallible {
    let supported = |id| Some(replica.health().report_of(id)?.feature_level);
    let mut is_upgraded = false;
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let level = replica.node().state().feature_level();
        if level >= feature::VALUE_FILES && !is_upgraded {
            is_upgraded = upgrade_format(replica).await;
        }
        if level == feature::SUPPORTED || !replica.node().is_leading() {
            continue;
        }
        if let Err(status) = changes::raise_feature_level(members, supported).await {
            tracing::debug!(%status, "failed to raise the feature level");
        }
    }
}

/// Returns whether the data directory has the newest format now.
async fn upgrade_format(replica: &Replica) -> bool {
    let store = replica.consensus().store().clone();
    let upgraded = tokio::task::spawn_blocking(move || store.upgrade_format()).await;
    // The disk checks report a disk that is full or has failed.
    let upgraded = upgraded.unwrap_or_else(|error| Err(error.into()));
    upgraded
        .inspect_err(
            |error| tracing::debug!(%error, "failed to upgrade the data directory; will retry"),
        )
        .is_ok()
}
