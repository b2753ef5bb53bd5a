//! Collects what `quorate member apply` decides on: the status of the given replicas, and of all members they know.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_rpc::Client;
use quorate_rpc::proto::quorate::admin::StatusResponse;
use tonic::Status;

use super::plan::{Observed, Seen, View};
use crate::cmd::refused;
use crate::cmd::status::{is_rejection, request_status};
use crate::error::CliError;

/// Asks the replicas at these client addresses, and then the other members. Fails if all that respond reject the
/// request.
pub(super) async fn observe(
    client: &Client,
    addresses: &BTreeSet<String>,
) -> Result<Observed, CliError> {
    let responses = ask(client, addresses).await;
    let mut errors = responses
        .iter()
        .filter_map(|(_, response)| response.as_ref().err());
    if responses.iter().all(|(_, response)| response.is_err())
        && let Some(rejection) = errors.find(|status| is_rejection(status))
    {
        return Err(refused(rejection.clone()));
    }
    let statuses = responses
        .iter()
        .filter_map(|(_, response)| response.as_ref().ok());
    let clusters: BTreeSet<String> = statuses.clone().map(|it| it.cluster_id.clone()).collect();
    let nodes: BTreeSet<u64> = statuses.clone().map(|it| it.node_id).collect();
    let others = statuses
        .flat_map(|it| &it.replicas)
        .filter(|it| !nodes.contains(&it.node_id));
    let others = others.map(|it| it.client_address.clone());
    let others = others
        .filter(|it| !it.is_empty() && !addresses.contains(it))
        .collect();
    let mut observed: Observed = responses
        .into_iter()
        .map(|(address, response)| (address, seen(response)))
        .collect();
    for (address, response) in ask(client, &others).await {
        // A member's address may have passed to a replica of another cluster.
        let seen = match seen(response) {
            Seen::Member(view) if !clusters.contains(&view.cluster) => Seen::Unreachable(format!(
                "a replica of cluster {} has this address",
                view.cluster
            )),
            seen => seen,
        };
        observed.insert(address, seen);
    }
    Ok(observed)
}

async fn ask(
    client: &Client,
    addresses: &BTreeSet<String>,
) -> Vec<(String, Result<StatusResponse, Status>)> {
    let requests = addresses
        .iter()
        .map(async |address| (address.clone(), request_status(client, address).await));
    join_all(requests).await
}

fn seen(response: Result<StatusResponse, Status>) -> Seen {
    match response {
        Err(status) if is_rejection(&status) => Seen::Rejecting,
        Err(status) => Seen::Unreachable(status.message().to_owned()),
        Ok(status) if !status.removed_from.is_empty() => Seen::Removed {
            cluster: status.removed_from,
        },
        Ok(status) if status.replicas.is_empty() && status.last_log_index == 0 => Seen::Empty {
            node: status.node_id,
        },
        Ok(status) => {
            let connected = status.peers.iter().filter(|peer| peer.problem.is_empty());
            Seen::Member(View {
                connected: connected.map(|peer| peer.node_id).collect(),
                cluster: status.cluster_id,
                node: status.node_id,
                term: status.term,
                is_leader: status.leading,
                is_ready: status.health == "ready",
                members: status.replicas,
            })
        }
    }
}
