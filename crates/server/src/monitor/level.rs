//! Makes the leader raise the cluster's feature level as soon as every member supports a higher one.

use std::convert::Infallible;
use std::time::Duration;

use quorate_meta::feature;

use super::Replica;
use crate::membership::Membership;
use crate::membership::changes;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn watch(members: &Membership, replica: &Replica) -> Infallible {
    let supported = |id| Some(replica.health().report_of(id)?.feature_level);
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let level = replica.node().state().feature_level();
        if level == feature::SUPPORTED || !replica.node().is_leading() {
            continue;
        }
        if let Err(status) = changes::raise_feature_level(members, supported).await {
            tracing::debug!(%status, "failed to raise the feature level");
        }
    }
}
