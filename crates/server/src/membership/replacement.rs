//! With `quorate.cluster.autoReplace`, the leader looks for empty replicas at the addresses of disconnected members,
//! and lets [`quorate_admin::replacement`] replace those members. [`announced`](super::announced) promotes the
//! successors.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin::alarm::Alarm;
use quorate_admin::replacement::{ReplaceError, Successor};
use quorate_raft_store::{Member, MemberId};
use quorate_replica::links::RepeatedLog;
use quorate_rpc::peer;
use quorate_rpc::proto::quorate::peer::{HelloRequest, Route};

use super::attributes::{attributes_of, peer_urls_of};
use super::{Membership, changes};
use crate::replica::Replica;
use crate::replica::host::Host;

const INTERVAL: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces members that have lost their data while this replica is the leader.
pub(crate) async fn watch(membership: &Membership, replica: &Replica) -> Infallible {
    let host = &membership.host;
    if !host.config().initial_cluster.auto_replace {
        return std::future::pending().await;
    }
    let log = RepeatedLog::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut members = replica.consensus().other_members();
        // A member without a client address was announced, and has not joined yet.
        members.retain(|(node, member)| {
            replica.node().is_leading()
                && !member.client_addr.is_empty()
                && replica.links().connected(*node).is_err()
        });
        let probes = members
            .iter()
            .map(|(node, member)| probe(host, replica, *node, member));
        let mut stopped = Vec::new();
        for (successor, (lost, member)) in join_all(probes).await.into_iter().zip(&members) {
            let Some(successor) = successor else { continue };
            let address = &member.peer_addr;
            match replace(membership, replica, *lost, successor).await {
                Ok(node) => tracing::warn!(lost = lost.0, node = node.0, address, "replaced a member that had lost its data"),
                Err(ReplaceError::Transient(reason)) if log.is_due(address) => {
                    tracing::info!(lost = lost.0, address, "waiting to replace a member: {reason}");
                }
                Err(ReplaceError::Transient(_)) => {}
                Err(reason) => stopped.push(format!(
                    "node {lost} at {address} has lost its data, and is not replaced automatically: {reason}. \
                     `quorate member apply` replaces it"
                )),
            }
        }
        let text = (!stopped.is_empty()).then(|| stopped.join("; "));
        host.alarms().set(Alarm::ReplacementStopped, text);
    }
}

/// The replica at a member's address, if it is not that member and asks to take its place.
async fn probe(
    host: &Host,
    replica: &Replica,
    lost: MemberId,
    member: &Member,
) -> Option<Successor> {
    let (address, own) = (&member.peer_addr, replica.identity());
    let hello = peer::hello(address, host.options(), PROBE_TIMEOUT)
        .await
        .ok()?;
    // The name may still resolve to an IP address that another replica has now.
    let is_successor = hello.replaces_at == *address && hello.node_id != lost.0;
    if !is_successor || changes::check_feature_level(replica, address, &hello).is_err() {
        return None;
    }
    let node = Some(MemberId(hello.node_id)).filter(|node| node.0 != 0);
    if let Some(node) = node {
        // A replica of another cluster rejects the route.
        let route = Route {
            cluster_id: own.cluster_id.clone(),
            from: own.node_id.0,
            to: node.0,
        };
        let request = HelloRequest {
            route: Some(route),
            forms_cluster: false,
        };
        peer::hello_with(request, address, host.options(), PROBE_TIMEOUT)
            .await
            .ok()?;
    }
    let attributes = attributes_of(host, lost).unwrap_or_default();
    Some(Successor {
        node,
        member: Member {
            peer_addr: address.clone(),
            client_addr: hello.client_address,
        },
        peer_urls: peer_urls_of(host.config(), &attributes, member),
    })
}

async fn replace(
    membership: &Membership,
    replica: &Replica,
    lost: MemberId,
    successor: Successor,
) -> Result<MemberId, ReplaceError> {
    let changing = changes::lock_changes(membership).await;
    let _changing =
        changing.map_err(|status| ReplaceError::Transient(status.message().to_owned()))?;
    let _publishing = membership.publishing.lock().await;
    let (host, address) = (&membership.host, successor.member.peer_addr.clone());
    let join = async |node| {
        let joined = changes::join(replica, host, &address, node).await;
        joined.map_err(|status| status.message().to_owned())
    };
    let limit = host.config().initial_cluster.replacements_max;
    replica
        .admin()
        .replace_member(lost, successor, limit, join)
        .await
}
