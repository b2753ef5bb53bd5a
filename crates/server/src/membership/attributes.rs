//! Keeps the members' names and client URLs in the log. Each member reports its own on every peer connection, and the
//! leader records what has changed, so every replica can list a member that is down.

use std::convert::Infallible;
use std::time::Duration;

use quorate_meta::feature::MEMBER_ATTRIBUTES;
use quorate_meta::pb::{MemberAttributes, MembersRow};
use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::peer;
use tonic::Status;

use super::Membership;
use super::changes;
use crate::replica::Replica;
use crate::replica::host::Host;

const INTERVAL: Duration = Duration::from_millis(100);

/// The attributes that a member currently reports; `None` if it is disconnected or runs an earlier release.
fn reported_by(host: &Host, replica: &Replica, member: MemberId) -> Option<peer::MemberAttributes> {
    if member == replica.identity().node_id {
        return Some(host.config().attributes());
    }
    let peer = replica.links().peer(member)?;
    peer.link().ok()?;
    peer.hello()?.attributes.clone()
}

/// A member's name and etcd URL. Falls back to the replicated state if the member is not reporting them.
pub(crate) fn attributes_of(host: &Host, member: MemberId) -> Option<MemberAttributes> {
    let replica = host.replica()?;
    let of = |name, etcd_url| MemberAttributes {
        node_id: member.0,
        name,
        etcd_url,
    };
    if let Some(reported) = reported_by(host, replica, member) {
        return Some(of(reported.name, reported.etcd_url));
    }
    let state = replica.node().state();
    let logged = state
        .member_attributes()
        .iter()
        .find(|it| it.node_id == member.0)
        .cloned();
    drop(state);
    // Below feature level 7 the state has no attributes, so use the member's last health response.
    logged.or_else(|| {
        let health = replica.health().last_response(member)?;
        let address = Some(&health.etcd_address).filter(|address| !address.is_empty());
        let url = address.map(|address| host.config().etcd_url(address));
        Some(of(health.name.clone(), url.unwrap_or_default()))
    })
}

/// Records changed attributes while this replica is the leader.
pub(crate) async fn publish(members: &Membership, replica: &Replica) -> Infallible {
    loop {
        if replica.node().is_leading()
            && let Err(status) = publish_changes(members, replica).await
        {
            tracing::debug!(%status, "failed to publish the members' attributes; will retry");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn publish_changes(membership: &Membership, replica: &Replica) -> Result<(), Status> {
    let host = &membership.host;
    let listed = replica.consensus().members();
    for (id, member) in &listed {
        let reported = reported_by(host, replica, *id)
            .unwrap_or_default()
            .client_address;
        if !reported.is_empty() && reported != member.client_addr {
            changes::set_client_address(membership, *id, reported).await?;
        }
    }
    let members: Vec<_> = listed
        .iter()
        .filter_map(|(id, _)| attributes_of(host, *id))
        .collect();
    let is_due = {
        let state = replica.node().state();
        state.feature_level() >= MEMBER_ATTRIBUTES && state.member_attributes() != members
    };
    if is_due {
        let published = replica
            .admin()
            .publish_members(MembersRow { members })
            .await;
        published.map_err(|error| error.to_grpc())?;
    }
    Ok(())
}
