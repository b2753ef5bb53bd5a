//! Membership changes in etcd's order: they are announced first, and the member is started or moved afterwards.
//!
//! Raft follows only once the member responds, so an announcement never costs the quorum. A new member is a learner
//! without a client address until it has joined. Only then can it be promoted, and it is never invited again: a replica
//! with an empty directory cannot vote under the ID of one that lost its data.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_meta::feature::MEMBER_ATTRIBUTES;
use quorate_meta::pb::MemberAttributes;
use quorate_raft_store::{Member, MemberId};
use quorate_replica::consensus::MembershipChange;
use quorate_replica::links::RepeatedLog;
use quorate_rpc::channel::is_wildcard;
use quorate_rpc::peer;
use quorate_rpc::proto::quorate::admin::{PromoteMemberRequest, UpdateMemberRequest};
use tokio::sync::MutexGuard;
use tonic::Status;

use super::attributes::{self, attributes_of};
use super::{Membership, changes};
use crate::config::Url;
use crate::replica::Replica;

const INTERVAL: Duration = Duration::from_millis(100);

/// The timeout of a request to a member that may not run yet, and of waiting for it to catch up.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

const URLS_MAX: usize = 8;

/// The peer URLs of one member.
pub(crate) struct PeerUrls(Vec<Url>);

impl PeerUrls {
    /// Returns `None` if the list is empty or a URL is invalid.
    pub(crate) fn parse(urls: &[impl AsRef<str>]) -> Option<Self> {
        let parse = |text: &str| {
            text.parse::<Url>().ok().filter(|url| {
                url.is_connectable() && !is_wildcard(&url.address) && !text.contains(',')
            })
        };
        let mut urls: Vec<Url> = urls
            .iter()
            .map(|url| parse(url.as_ref()))
            .collect::<Option<_>>()?;
        urls.sort();
        (1..=URLS_MAX).contains(&urls.len()).then_some(Self(urls))
    }

    /// Parses URLs that are separated by commas.
    fn split(urls: &str) -> Option<Self> {
        Self::parse(&urls.split(',').collect::<Vec<_>>())
    }

    /// Whether two members would share an address.
    pub(crate) fn overlap(&self, other: &Self) -> bool {
        other.0.iter().any(|url| self.has(&url.address))
    }

    fn has(&self, address: &str) -> bool {
        self.0.iter().any(|url| url.address == address)
    }

    /// The address at which the other members connect.
    fn address(&self) -> String {
        Url::reachable(&self.0)
            .map(|url| url.address.clone())
            .unwrap_or_default()
    }

    fn text(&self) -> String {
        self.0
            .iter()
            .map(Url::to_string)
            .collect::<Vec<_>>()
            .join(",")
    }
}

/// The right to announce one change.
pub(crate) struct Announcement<'a> {
    membership: &'a Membership,
    replica: &'a Replica,
    _changing: MutexGuard<'a, ()>,
}

/// Checks that this replica leads, and waits for other changes to finish.
pub(crate) async fn begin(membership: &Membership) -> Result<Announcement<'_>, Status> {
    let replica = membership.host.member()?;
    replica.node().epoch().map_err(|error| error.to_grpc())?;
    if replica.node().state().feature_level() < MEMBER_ATTRIBUTES {
        return Err(Status::failed_precondition(
            "members cannot be added or updated through the etcd API until every replica is \
             upgraded; use `quorate member`",
        ));
    }
    let _changing = changes::lock_changes(membership).await?;
    Ok(Announcement {
        membership,
        replica,
        _changing,
    })
}

impl Announcement<'_> {
    /// Adds a member that has not started yet. A voter is promoted as soon as it has caught up.
    pub(crate) async fn add(self, urls: &PeerUrls, is_voter: bool) -> Result<MemberId, Status> {
        let consensus = self.replica.consensus();
        for member in changes::settled(consensus)?.members.values() {
            changes::check_reachable(&member.peer_addr)?;
        }
        let node = changes::allocate_id(self.replica).await?;
        // The attributes come first, and are removed again if the member is not added.
        let _publishing = attributes::change(self.membership, node, |it| {
            (it.peer_urls, it.awaits_promotion) = (urls.text(), is_voter)
        })
        .await?;
        let member = Member {
            peer_addr: urls.address(),
            client_addr: String::new(),
        };
        changes::change(consensus, MembershipChange::AddLearner(node, member)).await?;
        tracing::info!(
            node = node.0,
            peer = urls.address(),
            "member added; waiting for it to start"
        );
        Ok(node)
    }

    /// Announces a member's new peer URLs.
    pub(crate) async fn update(self, node: MemberId, urls: &PeerUrls) -> Result<(), Status> {
        let update =
            |it: &mut MemberAttributes| (it.peer_urls, it.awaits_move) = (urls.text(), true);
        attributes::change(self.membership, node, update)
            .await
            .map(drop)
    }
}

/// Completes announced changes as their members respond.
pub(crate) async fn complete(membership: &Membership, replica: &Replica) -> Infallible {
    let log = RepeatedLog::default();
    loop {
        let members = replica.consensus().status().members;
        let steps = members
            .iter()
            .map(|(node, member, is_voter)| step(membership, replica, *node, member, *is_voter));
        for (error, (node, ..)) in join_all(steps).await.into_iter().zip(&members) {
            if let Err(error) = error
                && log.is_due(error.message())
            {
                tracing::info!(
                    node = node.0,
                    "waiting for an added or moved member: {}",
                    error.message()
                );
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn step(
    membership: &Membership,
    replica: &Replica,
    node: MemberId,
    member: &Member,
    is_voter: bool,
) -> Result<(), Status> {
    let attributes = attributes_of(&membership.host, node).unwrap_or_default();
    let is_new = !is_voter && member.client_addr.is_empty();
    let announced = PeerUrls::split(&attributes.peer_urls)
        .filter(|urls| attributes.awaits_move && !urls.has(&member.peer_addr));
    match announced.map(|urls| urls.address()) {
        _ if !replica.node().is_leading() && (is_new || !attributes.awaits_move) => Ok(()),
        address if is_new => {
            invite(
                membership,
                replica,
                node,
                address.unwrap_or_else(|| member.peer_addr.clone()),
            )
            .await
        }
        Some(address) => follow(membership, replica, node, address).await,
        None if !is_voter && attributes.awaits_promotion && replica.node().is_leading() => {
            // Waiting here keeps the lock free for other changes while the member is far behind or down.
            match replica
                .consensus()
                .wait_caught_up(node, PROBE_TIMEOUT)
                .await
            {
                Ok(()) => changes::promote(membership, PromoteMemberRequest { node_id: node.0 })
                    .await
                    .map(drop),
                Err(_) => Ok(()),
            }
        }
        None => Ok(()),
    }
}

/// Gives the replica at a new member's address its identity, and records that it has joined.
async fn invite(
    membership: &Membership,
    replica: &Replica,
    node: MemberId,
    address: String,
) -> Result<(), Status> {
    let host = &membership.host;
    let hello = peer::hello(&address, host.options(), PROBE_TIMEOUT)
        .await
        .map_err(|status| changes::peer_error(&address, &status))?;
    changes::check_feature_level(replica, &address, &hello)?;
    changes::join(replica, host, &address, node).await?;
    follow(membership, replica, node, address).await
}

/// Connects to a member at an address where it responds. The leader also records that address.
async fn follow(
    membership: &Membership,
    replica: &Replica,
    node: MemberId,
    peer_address: String,
) -> Result<(), Status> {
    let client_address = changes::verify_member(&membership.host, node, &peer_address).await?;
    // Without this, a cluster that needs the member for its quorum could never record the address.
    replica.links().override_address(node, &peer_address);
    if replica.node().is_leading() {
        changes::update(
            membership,
            UpdateMemberRequest {
                node_id: node.0,
                peer_address,
                client_address,
            },
        )
        .await?;
    }
    Ok(())
}
