//! Static bootstrap: replicas with the same `quorate.cluster.initial` form a cluster automatically.
//!
//! The member with the lowest peer address forms it, and only after every member has responded that it is in no
//! cluster. A majority is not enough: two replicas that lost their disks could otherwise form a second cluster while
//! the third, which has the data, is down.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_rpc::peer;
use quorate_rpc::proto::quorate::admin::Replica;
use quorate_rpc::proto::quorate::peer::HelloResponse;
use tonic::Status;

use super::RPC_TIMEOUT;
use crate::replica::host::Host;

const INTERVAL: Duration = Duration::from_millis(250);

/// Tries to form the initial cluster until this replica is a member of one.
pub(crate) async fn run(host: &Arc<Host>) -> Infallible {
    while !host.config().initial_cluster.members.is_empty() && !host.is_formed() {
        if let Err(obstacle) = attempt(host).await
            && host.set_bootstrap_obstacle(&obstacle)
        {
            tracing::warn!("{obstacle}");
        }
        tokio::time::sleep(INTERVAL).await;
    }
    std::future::pending().await
}

async fn attempt(host: &Arc<Host>) -> Result<(), String> {
    let config = host.config();
    let (initial, own) = (&config.initial_cluster, config.peer_addr());
    let others = initial.members.iter().filter(|address| **address != own);
    let hello = async |address: &String| {
        let response = peer::hello(address, host.options(), RPC_TIMEOUT).await;
        (address.clone(), response)
    };
    let responses: Vec<(String, Result<HelloResponse, Status>)> = join_all(others.map(hello)).await;
    let mut reached = responses
        .iter()
        .filter_map(|(_, response)| response.as_ref().ok());
    if let Some(member) = reached.find(|member| !member.cluster_id.is_empty()) {
        // A replica that has an identity has already been added, and is only waiting for the log.
        return match host.identity() {
            Some(_) => Ok(()),
            None if initial.auto_replace => Err(format!(
                "cluster {} already exists; waiting for its leader to add this replica. That happens automatically if it \
                 was a member and the others have a quorum; see `quorate status --endpoints {}`",
                member.cluster_id, member.client_address,
            )),
            None => Err(format!(
                "cluster {cluster} already exists, and this replica's data directory is empty. To rejoin, remove its old \
                 ID, if it has one, with `quorate member remove ID --endpoints {at}` (see `member list`), then run `quorate member add \
                 {own}={client} --endpoints {at}`. `etcdctl member remove` and `add` work too",
                cluster = member.cluster_id,
                at = member.client_address,
                client = config.client_addr(),
            )),
        };
    }
    let replica = |peer_address, client_address| Replica {
        peer_address,
        client_address,
        ..Replica::default()
    };
    let mut members = vec![replica(own.clone(), config.client_addr())];
    for (address, response) in responses {
        let response = response.map_err(|status| {
            format!(
                "waiting for the member at {address}, because a new cluster needs all its members: {}",
                status.message()
            )
        })?;
        let (theirs, ours) = (response.initial_cluster, initial.description());
        if theirs != ours {
            let theirs = if theirs.is_empty() { "none" } else { &theirs };
            return Err(format!(
                "the member at {address} has another initial cluster ({theirs}) than this replica ({ours}); start all \
                 members with the same one"
            ));
        }
        members.push(replica(address, response.client_address));
    }
    if initial.members.first() == Some(&own) {
        let formed = super::init(host, members).await;
        let cluster =
            formed.map_err(|status| format!("cannot form the cluster: {}", status.message()))?;
        tracing::info!(cluster, "formed the initial cluster");
    }
    Ok(())
}
