//! Ends the lease of a data node whose process has exited, so that its channels move at once (rule 5.7).
//!
//! A wrong verdict loses no rows: assignment epochs fence the node's writes, as after any expiry. Nor can it repeat,
//! because the node registers again only when the leader can reach it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_meta::command::Command;
use quorate_meta::model::DataNode;
use quorate_meta::plan::node_exit::may_have_exited;
use quorate_meta::{DataNodeId, pb};
use tokio::time::Instant;

use crate::coordinator::Coordinator;
use crate::leader::Scope;
use crate::outbound::registered_endpoint;

const ROUND: Duration = Duration::from_millis(100);
/// Short, because a node that hangs delays the next round.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Most probes in a round. To an overloaded leader, all nodes look silent.
const PROBES_MAX: usize = 16;
/// Time for queued requests to be handled, in case it was the leader that stalled.
const GRACE: Duration = Duration::from_millis(100);

/// Since when each node has been unreachable, on the lease clock.
type Unreachable = BTreeMap<DataNodeId, Instant>;

pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let never = tokio::sync::Notify::new();
    let mut unreachable = Unreachable::new();
    while scope.next_round(&never, ROUND).await {
        let now = scope.lease_clock.now();
        let since = |id: &DataNodeId| (*id, unreachable.get(id).copied().unwrap_or(now));
        unreachable = scope.unreachable.lock().keys().map(since).collect();
        let mut probes = Vec::new();
        for node in suspects(&coordinator, &scope, &unreachable) {
            probes.push(expire_if_exited(&coordinator, &scope, &unreachable, node));
        }
        tokio::select! {
            biased;
            () = scope.cancel.cancelled() => return,
            _ = join_all(probes) => {}
        }
    }
}

/// The nodes to probe. Milvus's nodes follow their session keys instead.
fn suspects(
    coordinator: &Coordinator,
    scope: &Scope,
    unreachable: &Unreachable,
) -> Vec<Arc<DataNode>> {
    let heartbeat = coordinator.settings().policy.node_heartbeat;
    let now = scope.lease_clock.now();
    let mut silent = Vec::new();
    for (id, lease) in scope.leases.lock().iter() {
        let since = unreachable.get(id).copied().unwrap_or(now);
        let unreachable_for = now.saturating_duration_since(since);
        if may_have_exited(lease.activity(now), unreachable_for, heartbeat) {
            silent.push(*id);
        }
    }
    let state = coordinator.state();
    let nodes = silent.into_iter().filter_map(|id| state.node(id));
    nodes
        .filter(|node| !node.is_of_milvus())
        .take(PROBES_MAX)
        .cloned()
        .collect()
}

async fn expire_if_exited(
    coordinator: &Coordinator,
    scope: &Scope,
    unreachable: &Unreachable,
    node: Arc<DataNode>,
) {
    let (client, endpoint) = (&coordinator.data_nodes, registered_endpoint(&node));
    let probe = async {
        // An open connection can still work while new ones are refused.
        client.session(&endpoint, PROBE_TIMEOUT).await.is_err()
            && client.refuses_connections(&endpoint, PROBE_TIMEOUT).await
    };
    if tokio::time::timeout(PROBE_TIMEOUT, probe).await != Ok(true) {
        return;
    }
    tokio::time::sleep(GRACE).await;
    let is_silent = suspects(coordinator, scope, unreachable)
        .iter()
        .any(|suspect| suspect.id == node.id);
    if !is_silent || scope.check_lease().is_err() {
        return;
    }
    let (node_id, session) = (node.id.0, node.session.clone());
    let command = Command::ExpireNode(pb::ExpireNode { node_id, session });
    match scope.propose_fenced(command).await {
        Ok(_) => tracing::warn!(
            node_id,
            "data node lease expired early: the node is silent and its port refuses connections"
        ),
        Err(error) => tracing::info!(node_id, %error, "failed to expire data node; will retry"),
    }
}
