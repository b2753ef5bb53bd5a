//! The etcd Cluster service. It translates the requests and errors of [`quorate_membership`].

use std::time::Duration;

use quorate_etcd::api;
use quorate_membership::{ChangeError, Entry, PeerUrls, Phase, Request as Change, Url};
use quorate_raft_store::MemberId;
use quorate_rpc::proto::etcd::cluster_server::Cluster;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};

use super::{EtcdServices, GrpcResult};

/// How long after its start a replica waits for the names of members that it has not heard from yet.
const FIRST_CONTACT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

fn rejected(text: &str) -> Status {
    Status::failed_precondition(format!("etcdserver: {text}"))
}

/// Converts an error to etcd's. Clients retry a failed safety check, whose details are in the log.
fn to_etcd(error: ChangeError, change: &Change) -> Status {
    match (error, change) {
        (ChangeError::NotMember(_), _) => Status::not_found("etcdserver: member not found"),
        (ChangeError::AddressInUse(..), _) => rejected("Peer URLs already exists"),
        (ChangeError::TooManyLearners, _) => rejected("too many learner members in cluster"),
        (ChangeError::LastVoter(_), _) => {
            rejected("re-configuration failed due to not enough started members")
        }
        (ChangeError::Behind(..), Change::Promote(_)) => {
            rejected("can only promote a learner member which is in sync with leader")
        }
        (ChangeError::Api(error), _) => error.to_grpc(),
        (error, Change::Promote(_) | Change::Remove(_)) => {
            tracing::warn!("rejected a membership change: {error}");
            Status::unavailable("etcdserver: unhealthy cluster")
        }
        (error, _) => error.into(),
    }
}

fn peer_urls(urls: &[String]) -> Result<PeerUrls, Status> {
    let invalid = || Status::invalid_argument("etcdserver: given member URLs are invalid");
    PeerUrls::parse(urls).ok_or_else(invalid)
}

fn to_member(entry: &Entry) -> api::Member {
    api::Member {
        id: entry.etcd_id(),
        // As in etcd, only a member that has never started has no name.
        name: match entry.name.is_empty() && entry.phase() != Phase::Announced {
            true => format!("quorate-{}", entry.id),
            false => entry.name.clone(),
        },
        peer_ur_ls: entry.peer_urls.iter().map(Url::to_string).collect(),
        client_ur_ls: entry.etcd_urls.iter().map(Url::to_string).collect(),
        is_learner: !entry.is_meant_to_vote(),
    }
}

impl EtcdServices {
    /// All members by ID, including those that are down or have not started yet.
    fn member_list_now(&self) -> Result<Vec<api::Member>, Status> {
        let roster = self.host.member()?.membership().roster();
        let mut members = Vec::from_iter(roster.entries.iter().map(to_member));
        members.sort_by_key(|member| member.id);
        Ok(members)
    }

    async fn change(&self, change: Change) -> Result<MemberId, Status> {
        let changing = self.host.member()?.membership().request(change.clone());
        changing.await.map_err(|error| to_etcd(error, &change))
    }
}

#[quorate_macros::grpc_service]
impl Cluster for EtcdServices {
    async fn member_add(
        &self,
        request: Request<api::MemberAddRequest>,
    ) -> GrpcResult<api::MemberAddResponse> {
        let request = request.into_inner();
        let change = Change::Announce(peer_urls(&request.peer_ur_ls)?, !request.is_learner);
        let node = self.change(change).await?;
        let members = self.member_list_now()?;
        Ok(Response::new(api::MemberAddResponse {
            header: Some(self.header()?),
            member: members.iter().find(|it| it.id == node.0).cloned(),
            members,
        }))
    }

    async fn member_remove(
        &self,
        request: Request<api::MemberRemoveRequest>,
    ) -> GrpcResult<api::MemberRemoveResponse> {
        let node = self.host.member()?.node_id_of(request.get_ref().id);
        self.change(Change::Remove(node)).await?;
        Ok(Response::new(api::MemberRemoveResponse {
            header: Some(self.header()?),
            members: self.member_list_now()?,
        }))
    }

    async fn member_update(
        &self,
        request: Request<api::MemberUpdateRequest>,
    ) -> GrpcResult<api::MemberUpdateResponse> {
        let node = self.host.member()?.node_id_of(request.get_ref().id);
        let urls = peer_urls(&request.get_ref().peer_ur_ls)?;
        self.change(Change::AnnounceMove(node, urls)).await?;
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
        let entries = || replica.membership().roster().entries;
        while Instant::now() < until && entries().iter().any(|it| !it.is_known) {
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
        let node = self.host.member()?.node_id_of(request.get_ref().id);
        let roster = self.host.member()?.membership().roster();
        if roster.get(node).is_ok_and(Entry::is_meant_to_vote) {
            return Err(rejected("can only promote a learner member"));
        }
        self.change(Change::Promote(node)).await?;
        Ok(Response::new(api::MemberPromoteResponse {
            header: Some(self.header()?),
            members: self.member_list_now()?,
        }))
    }
}
