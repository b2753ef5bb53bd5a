//! Keeps the members' names and client URLs in the log. Each member reports its own on every peer connection, and the
//! leader records what has changed, so every replica can list a member that is down.

use std::convert::Infallible;
use std::time::Duration;

use quorate_meta::feature::MEMBER_ATTRIBUTES;
use quorate_meta::pb::{MemberAttributes, MembersRow};
use quorate_raft_store::{Member, MemberId};
use quorate_rpc::proto::quorate::peer;
use tokio::sync::MutexGuard;
use tonic::Status;

use super::Membership;
use super::changes;
use crate::config::{Config, Url};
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

/// A member's attributes in the replicated state, with the name and etcd URLs that it currently reports.
pub(crate) fn attributes_of(host: &Host, member: MemberId) -> Option<MemberAttributes> {
    let replica = host.replica()?;
    let logged = replica
        .node()
        .state()
        .member_attributes()
        .iter()
        .find(|it| it.node_id == member.0)
        .cloned();
    let (name, etcd_url) = match (reported_by(host, replica, member), &logged) {
        (Some(reported), _) => (reported.name, reported.etcd_url),
        (None, Some(_)) => return logged,
        // Below feature level 7 the state has no attributes, so use the member's last health response.
        (None, None) => {
            let health = replica.health().last_response(member)?;
            let address = Some(&health.etcd_address).filter(|address| !address.is_empty());
            (
                health.name.clone(),
                address
                    .map(|address| host.config().etcd_url(address))
                    .unwrap_or_default(),
            )
        }
    };
    Some(MemberAttributes {
        node_id: member.0,
        name,
        etcd_url,
        ..logged.unwrap_or_default()
    })
}

fn has_address(attributes: &MemberAttributes, member: &Member) -> bool {
    attributes.peer_urls.split(',').any(|url| {
        url.parse::<Url>()
            .is_ok_and(|url| url.address == member.peer_addr)
    })
}

/// A member's peer URLs in the etcd API, separated by commas.
pub(crate) fn peer_urls_of(
    config: &Config,
    attributes: &MemberAttributes,
    member: &Member,
) -> String {
    match attributes.awaits_move || has_address(attributes, member) {
        true => attributes.peer_urls.clone(),
        false => config.peer_url(&member.peer_addr),
    }
}

/// Changes a member's attributes. While the returned guard is held, they are kept even if it is not a member.
pub(super) async fn change<'a>(
    membership: &'a Membership,
    node: MemberId,
    edit: impl FnOnce(&mut MemberAttributes),
) -> Result<MutexGuard<'a, ()>, Status> {
    let (replica, publishing) = (
        membership.host.member()?,
        membership.publishing.lock().await,
    );
    let mut own = attributes_of(&membership.host, node).unwrap_or_default();
    own.node_id = node.0;
    edit(&mut own);
    let mut members = replica.node().state().member_attributes().to_vec();
    members.retain(|it| it.node_id != node.0);
    members.push(own);
    replica
        .admin()
        .publish_members(MembersRow { members })
        .await
        .map_err(|error| error.to_grpc())?;
    Ok(publishing)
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
    for (id, member) in &replica.consensus().members() {
        let reported = reported_by(host, replica, *id)
            .unwrap_or_default()
            .client_address;
        if !reported.is_empty() && reported != member.client_addr {
            changes::set_client_address(membership, *id, reported).await?;
        }
    }
    let _publishing = membership.publishing.lock().await;
    let current = |(id, member): (MemberId, Member)| {
        let attributes = attributes_of(host, id)?;
        Some(MemberAttributes {
            etcd_id: Some(replica.etcd_id(id))
                .filter(|own| *own != id.0)
                .unwrap_or(0),
            peer_urls: peer_urls_of(host.config(), &attributes, &member),
            awaits_move: attributes.awaits_move && !has_address(&attributes, &member),
            ..attributes
        })
    };
    let members: Vec<_> = replica
        .consensus()
        .members()
        .into_iter()
        .filter_map(current)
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
