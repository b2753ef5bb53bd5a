//! Ends an upgrade. Until then, the cluster decides as the previous release did.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_meta::feature::SUPPORTED;

use super::replica::Cluster;

/// Lets every replica report the highest feature level, and waits until a leader has raised it.
pub async fn finish(cluster: Arc<Cluster>) {
    cluster.is_upgraded.store(true, Ordering::Relaxed);
    let leader = || cluster.leader().and_then(|id| cluster.running(id));
    while leader().is_none_or(|it| it.subsystems.node.state().feature_level() < SUPPORTED) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
