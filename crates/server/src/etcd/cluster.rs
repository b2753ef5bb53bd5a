//! The etcd Cluster service. It adds etcd's errors to the checks in [`changes`] and [`announced`].

use std::time::Duration;

use quorate_etcd::api;
use quorate_meta::pb::MemberAttributes;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::etcd::cluster_server::Cluster;
use quorate_rpc::proto::quorate::admin::{PromoteMemberRequest, RemoveMemberRequest};
use tokio::time::{Instant, sleep};
use tonic::{Code, Request, Response, Status};

use super::{EtcdServices, GrpcResult};
use crate::membership::announced::{self, PeerUrls};
use crate::membership::attributes::{attributes_of, peer_urls_of};
use crate::membership::changes;

/// How long after its start a replica waits for the names of members that it has not heard from yet.
const FIRST_CONTACT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a learner may take to catch up when it is to be promoted.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

fn rejected(text: &str) -> Status {
    Status::failed_precondition(format!("etcdserver: {text}"))
}

fn split(urls: &str) -> Vec<String> {
    urls.split(',')
        .filter(|url| !url.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Converts a failed safety check to etcd's error, on which clients retry. The log has the details.
fn unhealthy(error: Status) -> Status {
    if error.code() != Code::FailedPrecondition {
        return error;
    }
    tracing::warn!("rejected a membership change: {}", error.message());
    Status::unavailable("etcdserver: unhealthy cluster")
}

impl EtcdServices {
    /// All members by ID, including those that are down or have not started yet.
    fn members(&self) -> Result<Vec<(MemberId, api::Member)>, Status> {
        let replica = self.host.member()?;
        let members =
            replica
                .consensus()
                .status()
                .members
                .into_iter()
                .map(|(id, member, is_voter)| {
                    let attributes = attributes_of(&self.host, id).unwrap_or_default();
                    let peer_urls = peer_urls_of(self.host.config(), &attributes, &member);
                    let MemberAttributes {
                        name,
                        etcd_url,
                        awaits_promotion,
                        ..
                    } = attributes;
                    // As in etcd, only a member that has never started has no name.
                    let is_unnamed =
                        name.is_empty() && (is_voter || !member.client_addr.is_empty());
                    let listed = api::Member {
                        id: replica.etcd_id(id),
                        name: if is_unnamed {
                            format!("quorate-{id}")
                        } else {
                            name
                        },
                        peer_ur_ls: split(&peer_urls),
                        client_ur_ls: split(&etcd_url),
                        is_learner: !is_voter && !awaits_promotion,
                    };
                    (id, listed)
                });
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|(_, member)| member.id);
        Ok(members)
    }

    fn member_list_now(&self) -> Result<Vec<api::Member>, Status> {
        Ok(self
            .members()?
            .into_iter()
            .map(|(_, member)| member)
            .collect())
    }

    /// Finds a member by its ID in the etcd API, or by its node ID.
    fn find_member(&self, id: u64) -> Result<(MemberId, api::Member), Status> {
        let node = self.host.member()?.node_id_of(id);
        let found = self.members()?.into_iter().find(|(own, _)| *own == node);
        found.ok_or_else(|| Status::not_found("etcdserver: member not found"))
    }

    /// Parses peer URLs, and checks that no member but `own` has one of them.
    fn free_urls(&self, urls: &[String], own: Option<MemberId>) -> Result<PeerUrls, Status> {
        let urls = PeerUrls::parse(urls)
            .ok_or_else(|| Status::invalid_argument("etcdserver: given member URLs are invalid"))?;
        let mut others = self
            .members()?
            .into_iter()
            .filter(|(id, _)| Some(*id) != own);
        match others.any(|(_, member)| {
            PeerUrls::parse(&member.peer_ur_ls).is_some_and(|theirs| theirs.overlap(&urls))
        }) {
            true => Err(rejected("Peer URLs already exists")),
            false => Ok(urls),
        }
    }
}

#[tonic::async_trait]
impl Cluster for EtcdServices {
    async fn member_add(
        &self,
        request: Request<api::MemberAddRequest>,
    ) -> GrpcResult<api::MemberAddResponse> {
        let api::MemberAddRequest {
            peer_ur_ls,
            is_learner,
        } = request.into_inner();
        let change = announced::begin(&self.monitor.membership).await?;
        let urls = self.free_urls(&peer_ur_ls, None)?;
        let learners = self
            .member_list_now()?
            .iter()
            .filter(|member| member.is_learner)
            .count();
        if is_learner && learners >= self.host.config().initial_cluster.learners_max {
            return Err(rejected("too many learner members in cluster"));
        }
        let node = change.add(&urls, !is_learner).await?;
        Ok(Response::new(api::MemberAddResponse {
            header: Some(self.header()?),
            member: Some(self.find_member(node.0)?.1),
            members: self.member_list_now()?,
        }))
    }

    async fn member_remove(
        &self,
        request: Request<api::MemberRemoveRequest>,
    ) -> GrpcResult<api::MemberRemoveResponse> {
        let (node, _) = self.find_member(request.get_ref().id)?;
        let consensus = self.host.member()?.consensus();
        if node == consensus.node_id() && consensus.other_voters().is_empty() {
            return Err(rejected(
                "re-configuration failed due to not enough started members",
            ));
        }
        let request = RemoveMemberRequest { node_id: node.0 };
        changes::remove(&self.monitor.membership, request)
            .await
            .map_err(unhealthy)?;
        Ok(Response::new(api::MemberRemoveResponse {
            header: Some(self.header()?),
            members: self.member_list_now()?,
        }))
    }

    async fn member_update(
        &self,
        request: Request<api::MemberUpdateRequest>,
    ) -> GrpcResult<api::MemberUpdateResponse> {
        let change = announced::begin(&self.monitor.membership).await?;
        let (node, _) = self.find_member(request.get_ref().id)?;
        change
            .update(
                node,
                &self.free_urls(&request.get_ref().peer_ur_ls, Some(node))?,
            )
            .await?;
        Ok(Response::new(api::MemberUpdateResponse {
            header: Some(self.header()?),
            members: self.member_list_now()?,
        }))
    }

    async fn member_list(
        &self,
        request: Request<api::MemberListRequest>,
    ) -> GrpcResult<api::MemberListResponse> {
        let replica = self.host.member()?;
        if request.get_ref().linearizable {
            replica.catch_up().await?;
        }
        let until = Instant::now() + FIRST_CONTACT.saturating_sub(replica.started_ago());
        let is_unknown = |(id, _): &(MemberId, _)| attributes_of(&self.host, *id).is_none();
        while Instant::now() < until && replica.consensus().members().iter().any(is_unknown) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(Response::new(api::MemberListResponse {
            header: Some(self.header()?),
            members: self.member_list_now()?,
        }))
    }

    async fn member_promote(
        &self,
        request: Request<api::MemberPromoteRequest>,
    ) -> GrpcResult<api::MemberPromoteResponse> {
        let (node, member) = self.find_member(request.get_ref().id)?;
        if !member.is_learner {
            return Err(rejected("can only promote a learner member"));
        }
        if self
            .host
            .member()?
            .consensus()
            .wait_caught_up(node, CATCH_UP_TIMEOUT)
            .await
            .is_err()
        {
            return Err(rejected(
                "can only promote a learner member which is in sync with leader",
            ));
        }
        let request = PromoteMemberRequest { node_id: node.0 };
        changes::promote(&self.monitor.membership, request)
            .await
            .map_err(unhealthy)?;
        Ok(Response::new(api::MemberPromoteResponse {
            header: Some(self.header()?),
            members: self.member_list_now()?,
        }))
    }
}
