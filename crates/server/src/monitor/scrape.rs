//! The `/metrics` endpoint: recorded metrics, plus values computed from the state on each scrape.

use std::sync::Arc;

use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use crate::metrics;
use crate::replica::host::Host;

/// All metrics of this replica as text.
///
/// # Errors
/// Making it panicked, or the replica stops.
pub(crate) async fn all_metrics(host: Arc<Host>) -> Result<String, JoinError> {
    // It counts the whole state, which Raft's threads must not wait for.
    let own = host.clone();
    // If its caller gives up before it begins, it never does.
    AbortOnDropHandle::new(host.calls().spawn_blocking(move || text(&own))).await
}

fn text(host: &Host) -> String {
    metrics::health(&host.health());
    let member = host.coordinator();
    if let Ok(coordinator) = &member {
        metrics::raft(&host.status());
        coordinator.etcd().record_replica_metrics();
    }
    let Some(mut text) = quorate_rpc::health::metrics_text() else {
        return String::new();
    };
    if let Ok(coordinator) = member {
        text.push_str(&quorate_coord::metrics::of_cluster(&coordinator));
    }
    text
}
