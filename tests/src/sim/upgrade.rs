//! Ends an upgrade. Until then, the cluster decides as the previous release did.

use std::sync::Arc;
use std::time::Duration;

use quorate_meta::feature::SUPPORTED;

use super::client::{Repeat, Session};
use super::replica::Cluster;
use super::world::Place;

/// The client that declares every replica upgraded.
const OPERATOR: Place = Place::Client(8);
const PATIENCE: Duration = Duration::from_secs(10);

/// Raises the feature level to the highest one, and retries until there is a leader.
pub async fn finish(cluster: Arc<Cluster>) {
    let session = Session::new(cluster, OPERATOR);
    let raise = || {
        session.ask(
            "upgraded",
            PATIENCE,
            Repeat::Always,
            |subsystems| async move { subsystems.admin.raise_feature_level(SUPPORTED).await },
        )
    };
    while raise().await.ok().is_none() {}
}
