//! Upgrades the data directory once the cluster's feature level allows it.

use std::convert::Infallible;
use std::time::Duration;

use quorate_meta::feature;

use super::Replica;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn watch(replica: &Replica) -> Infallible {
    let is_allowed = || replica.node().state().feature_level() >= feature::VALUE_FILES;
    while !is_allowed() || !upgrade_format(replica).await {
        tokio::time::sleep(INTERVAL).await;
    }
    std::future::pending().await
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
