//! Detects that this member was removed. The leader stops contacting a removed member, so after some time without a
//! leader the member queries all members it knows. A marker in the data directory then prevents it from restarting.

use std::time::Duration;

use futures::future::join_all;
use quorate_rpc::proto::quorate::peer::StandingRequest;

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
        let Some(index) = query_removal(replica).await else {
            continue;
        };
        let own = replica.identity();
        let reason = format!(
            "node {} was removed from cluster {} (log index {index}) and no longer serves requests; to rejoin as a \
             new node, start it with an empty directory instead of {} and add it with `quorate member add`",
            own.node_id,
            own.cluster_id,
            host.data_dir().path().display()
        );
        markers::REMOVED.write_reason(host.data_dir(), &reason);
        return reason;
    }
}

/// The log index of the membership that excludes this member, if any peer reports one.
async fn query_removal(replica: &Replica) -> Option<u64> {
    let (last_log_term, last_log_index) = replica.consensus().last_log();
    let request = StandingRequest {
        route: None,
        last_log_term,
        last_log_index,
    };
    let peers = replica.links().peers().into_values();
    let queries = peers.map(async |peer| peer.link()?.standing(request.clone(), RPC_TIMEOUT).await);
    let responses = join_all(queries).await;
    responses
        .into_iter()
        .flatten()
        .find(|response| response.removed)
        .map(|response| response.membership_index)
}
