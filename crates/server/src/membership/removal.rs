//! Detects that this member was removed. The leader stops contacting a removed member, so after some time without a
//! leader the member queries all members it knows. A removal is recorded in the data directory, which retires it.

use std::time::Duration;

use futures::future::join_all;
use quorate_rpc::proto::quorate::peer::StandingRequest;

use crate::replica::Replica;
use crate::replica::host::Host;
use crate::replica::markers;

/// Silence after which a member asks; far above any election.
const SILENCE: Duration = Duration::from_secs(3);
/// Time between two rounds of asking.
const INTERVAL: Duration = Duration::from_secs(1);
/// Deadline of a call to one member.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until others report that this member was removed. Returns the reason.
pub(crate) async fn wait_removed(host: &Host) -> String {
    let replica = host.wait_replica().await;
    let mut tick = tokio::time::interval(INTERVAL);
    loop {
        tick.tick().await;
        if replica.leaderless_for() < SILENCE {
            continue;
        }
        let Some(index) = ask(replica).await else {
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

/// Log index of the membership without this member, if anybody knows one.
async fn ask(replica: &Replica) -> Option<u64> {
    let (last_log_term, last_log_index) = replica.consensus().last_log();
    let request = StandingRequest {
        route: None,
        last_log_term,
        last_log_index,
    };
    let peers = replica.links().peers().into_values();
    let asking = peers.map(async |peer| peer.link()?.standing(request.clone(), CALL_TIMEOUT).await);
    let answers = join_all(asking).await;
    answers
        .into_iter()
        .flatten()
        .find(|answer| answer.removed)
        .map(|answer| answer.membership_index)
}
