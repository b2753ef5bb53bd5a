//! Detects that this member was removed. The leader stops contacting a removed member, so after some time without a
//! leader the member queries all members it knows. A marker in the data directory then prevents it from restarting.

use std::time::Duration;

use futures::future::join_all;
use quorate_rpc::peer;
use quorate_rpc::proto::quorate::peer::{Route, StandingRequest, StandingResponse};
use tonic::Status;

use crate::replica::Replica;
use crate::replica::host::Host;
use crate::replica::markers;

/// How long a member is without a leader before it queries the others. Much longer than an election.
const SILENCE: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_secs(1);
const RPC_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until another member reports that this one was removed. Returns the message for the operator.
pub(crate) async fn wait_removed(host: &Host) -> String {
    let replica = host.wait_replica().await;
    let mut tick = tokio::time::interval(INTERVAL);
    loop {
        tick.tick().await;
        if replica.leaderless_for() < SILENCE {
            continue;
        }
        let Some(index) = query_removal(host, replica).await else {
            continue;
        };
        let own = replica.identity();
        let remedy = match host.config().initial_cluster.auto_replace {
            true => "start it again".to_owned(),
            false => format!(
                "start it with an empty directory instead of {}",
                host.data_dir().path().display()
            ),
        };
        let reason = format!(
            "replica {} was removed from cluster {} (log index {index}) and no longer serves requests; to rejoin as a \
             new member, {remedy} and add it with `quorate member add`",
            own.node_id, own.cluster_id
        );
        markers::REMOVED.write_reason(host.data_dir(), &reason);
        return reason;
    }
}

/// The log index of the membership that excludes this member, if any peer reports one.
async fn query_removal(host: &Host, replica: &Replica) -> Option<u64> {
    let (last_log_term, last_log_index) = replica.consensus().last_log();
    let request = StandingRequest {
        route: None,
        last_log_term,
        last_log_index,
    };
    let peers = replica.links().peers().into_values();
    let queries = peers.map(async |peer| match peer.link() {
        Ok(link) => link.standing(request.clone(), RPC_TIMEOUT).await,
        Err(_) => ask_successor(host, replica, peer.address(), request.clone()).await,
    });
    let responses = join_all(queries).await;
    responses
        .into_iter()
        .flatten()
        .find(|response| response.removed)
        .map(|response| response.membership_index)
}

/// Asks the replica that is at a member's address now. It may have replaced that member while this one was down.
async fn ask_successor(
    host: &Host,
    replica: &Replica,
    address: &str,
    mut request: StandingRequest,
) -> Result<StandingResponse, Status> {
    let (hello, own) = (
        peer::hello(address, host.options(), RPC_TIMEOUT).await?,
        replica.identity(),
    );
    if hello.cluster_id != own.cluster_id {
        return Err(Status::unavailable("it is not a member of this cluster"));
    }
    request.route = Some(Route {
        cluster_id: hello.cluster_id,
        from: own.node_id.0,
        to: hello.node_id,
    });
    peer::standing(address, request, host.options(), RPC_TIMEOUT).await
}
