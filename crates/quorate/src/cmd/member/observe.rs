//! Collects what `quorate member apply` decides on: the status of the given replicas, and of all members they know.

use futures::future::join_all;
use quorate_membership::Condition;
use quorate_membership::list::is_name_for;
use quorate_membership::verdict::{Report, judge};
use quorate_rpc::channel::is_wildcard;
use quorate_rpc::{Client, socket};
use tokio::time::timeout;

use super::plan::{Observed, Seen, View};
use crate::cmd::refused;
use crate::cmd::survey::{REPLICA_TIMEOUT, request_status, survey};
use crate::contact::Target;
use crate::error::CliError;

/// Asks the replicas at these client addresses, and then the other members. Also returns why the cluster does not
/// serve. Fails if all that respond reject the request.
pub(super) async fn observe(
    client: &Client,
    addresses: &[String],
) -> Result<(Observed, String), CliError> {
    let (reports, rejections) = survey(client, addresses.to_vec()).await;
    if let Some((_, rejection)) = rejections.first()
        && reports.iter().all(|it| it.status.is_err())
    {
        return Err(refused(rejection.clone()));
    }
    let verdict = judge(&reports);
    let best = verdict.cluster;
    let is_member = |address: &String| best.replicas.iter().any(|it| it.client_address == *address);
    let observed = reports.into_iter().map(|report| {
        let (address, is_given) = (report.address.clone(), report.is_given);
        let advertised = report.status.as_ref().map(|it| it.client_address.clone());
        let other = advertised
            .ok()
            .filter(|it| !it.is_empty() && !is_name_for(&address, it));
        let seen = match seen(report) {
            Seen::Empty { node: 0 }
                if best.leading
                    && !is_member(&address)
                    && let Some(other) = other =>
            {
                Seen::Misnamed(other)
            }
            Seen::Unreachable(_) if rejections.iter().any(|it| it.0 == address) => Seen::Rejecting,
            // A member's address may have passed to a replica of another cluster.
            Seen::Member(view) if !is_given && view.cluster != best.cluster_id => {
                Seen::Unreachable(format!("cluster {} has this address", view.cluster))
            }
            seen => seen,
        };
        (address, seen)
    });
    Ok((observed.collect(), verdict.reason.unwrap_or_default()))
}

/// Describes a listed replica whose addresses can never work.
pub(super) async fn find_mistake(target: &Target, members: &[(String, String)]) -> Option<String> {
    let checks = members.iter().map(async |(peer, client)| {
        let Ok(status) = request_status(&target.client, client, None).await else {
            return target.other_server_at(client).await;
        };
        let advertised = Some(status.peer_address).filter(|it| !it.is_empty() && it != peer)?;
        let is_listed = status.replicas.iter().any(|it| it.peer_address == *peer);
        if is_listed || is_wildcard(&advertised) {
            return None;
        }
        // It may be another name for the same port.
        let connecting = timeout(REPLICA_TIMEOUT, socket::connect(peer, None));
        let problem = connecting.await.ok()?.err()?;
        Some(format!("{client} advertises the peer address {advertised}, and {peer} does not work ({problem})"))
    });
    join_all(checks).await.into_iter().flatten().next()
}

fn seen(report: Report) -> Seen {
    match report.status {
        Err(reason) => Seen::Unreachable(reason),
        Ok(status) if !status.removed_from.is_empty() => Seen::Removed {
            cluster: status.removed_from,
        },
        Ok(status) if status.replicas.is_empty() && status.last_log_index == 0 => Seen::Empty {
            node: status.node_id,
        },
        Ok(status) => {
            let connected = status.peers.iter().filter(|peer| peer.problem.is_empty());
            let moving = status.phases.iter().filter(|it| !it.moving_to.is_empty());
            Seen::Member(View {
                is_ready: Condition::Ready.is(&status),
                moving: moving.map(|it| it.node_id).collect(),
                via: report.via,
                connected: connected.map(|peer| peer.node_id).collect(),
                cluster: status.cluster_id,
                node: status.node_id,
                term: status.term,
                is_leader: status.leading,
                members: status.replicas,
            })
        }
    }
}
