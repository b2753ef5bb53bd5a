//! The `/metrics` endpoint: recorded metrics, plus values computed from the state on each scrape.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_runtime::metrics::{Declared, Publisher, with_local_recorder};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use super::{Monitor, status};
use crate::metrics;
use crate::replica::Replica;

/// Time between two checks for a new leader.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);

/// All metrics of this replica, in Prometheus's text format.
///
/// # Errors
/// Collecting the metrics panicked, or the replica is stopping.
pub(crate) async fn all_metrics(monitor: Arc<Monitor>) -> Result<String, JoinError> {
    // Collecting scans the whole state, so it must not run on Raft's threads.
    let runtime = monitor.host.threads().requests.clone();
    AbortOnDropHandle::new(runtime.spawn_blocking(move || text(&monitor))).await
}

fn text(monitor: &Monitor) -> String {
    let host = &monitor.host;
    let health = status::health(host);
    metrics::health(health.is_ready(), health.has_leader, &health.alarms);
    monitor.requests.publish();
    let status = status::status(host);
    metrics::process::record();
    metrics::etcd::record_status(&status, health.has_leader);
    if let Some(replica) = host.replica() {
        metrics::raft(&status);
        metrics::etcd::record_member(replica.own_etcd_id(), replica.node(), replica.etcd());
        replica.etcd().record_replica_metrics();
    }
    let Some(text) = quorate_rpc::health::metrics_text() else {
        return String::new();
    };
    match host.replica() {
        Some(replica) if replica.node().is_leading() => text + &leader_text(replica),
        _ => text,
    }
}

/// Renders the cluster-wide metrics. They use a temporary recorder, so their series disappear when leadership is lost.
fn leader_text(replica: &Replica) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    let flushes = with_local_recorder(&recorder, || {
        let declared = metrics::declared().filter(|it| it.metric.publisher == Publisher::Leader);
        declared.for_each(Declared::describe);
        replica.etcd().record_store_metrics();
        replica.backup().record_metrics();
        quorate_coord::metrics::record_cluster(replica.coordinator())
    });
    recorder.handle().render() + &flushes
}

/// Counts the terms in which this replica learns of a leader.
pub(super) async fn count_leader_changes(replica: &Replica) -> Infallible {
    let mut counted = 0;
    loop {
        let term = replica.consensus().term();
        if term > counted && replica.consensus().leader().is_some() {
            counted = term;
            metrics::etcd::LEADER_CHANGES.increment(1);
        }
        tokio::time::sleep(LEADER_INTERVAL).await;
    }
}
