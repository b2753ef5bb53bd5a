//! The server side of the peer protocol. Every request names its sender, receiver and cluster; a request meant for
//! another replica or cluster is rejected.

mod port;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use quorate_leadership::Consistency;
use quorate_meta::feature;
use quorate_planted::planted;
use quorate_raft_store::MemberId;
use quorate_replica::consensus::{AppendRequest, RaftCallError};
use quorate_replica::links::RepeatedLog;
use quorate_replica::transport::CallKind;
use quorate_rpc::forward::Confirmation;
use quorate_rpc::peer::{PeerCall, Route};
use quorate_rpc::proto::quorate::peer::peer_server::Peer;
use quorate_rpc::proto::quorate::peer::{
    ActivityRequest, ActivityResponse, Alarm, HealthRequest, HealthResponse, HelloRequest,
    HelloResponse, JoinRequest, JoinResponse, PeerRequest, PeerResponse, ReadIndexRequest,
    ReadIndexResponse, RecordRequest, RecordResponse, RenewLeaseRequest, RenewLeaseResponse,
    RestoreCommand, RestoreReply, SetAlarmRequest, SetAlarmResponse, SharedSettings, SnapshotPart,
    SnapshotProgressRequest, SnapshotProgressResponse, StandingRequest, StandingResponse,
    VerifyBackupRequest, VerifyBackupResponse, WithdrawRequest, WithdrawResponse,
    snapshot_part::Part,
};
use quorate_rpc::tls::Caller;
use quorate_rpc::traffic::Traffic;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming};

use super::context::PortContext;
use crate::access::audit::AuditTrail;
use crate::membership::{existing_backup, restore};
use crate::monitor::Monitor;
use crate::monitor::backup;
use crate::monitor::status::{health, status};
use crate::replica::Replica;
use crate::replica::host::Host;
use crate::replica::leader_requests::{self, LeaderRequest, SetNoSpace};

pub(super) use port::{PeerSocket, serve};

struct PeerService {
    host: Arc<Host>,
    monitor: Arc<Monitor>,
    trail: AuditTrail,
    rejections: Arc<RejectionLog>,
    /// Cancelled when the port is to close.
    closed: CancellationToken,
}

/// Logs why peers are rejected, with a rate limit for each distinct message.
#[derive(Default)]
struct RejectionLog(RepeatedLog);

impl RejectionLog {
    /// `node` is the ID that the peer claims, or 0 if it sent none.
    fn note(&self, error: &Status, node: u64) {
        if self.0.is_due(error.message()) {
            tracing::warn!(node, "rejected a peer: {}", error.message());
        }
    }

    fn check(&self, route: Option<&Route>, replica: &Replica) -> Result<(), Status> {
        let node = route.map_or(0, |route| route.from);
        check_route(route, replica).inspect_err(|error| self.note(error, node))
    }
}

impl PeerService {
    fn new(context: PortContext, closed: CancellationToken) -> Self {
        Self {
            host: context.host,
            monitor: context.monitor,
            trail: context.trail,
            rejections: Arc::default(),
            closed,
        }
    }

    /// Runs before every request. With TLS, the sender must present a replica's certificate.
    fn authenticate(&self, caller: Option<&Caller>) -> Result<(), Status> {
        let names = &self.host.config().peer_common_names;
        let error = match caller {
            _ if self.host.security().peer_port.is_none()
                || self.host.config().has_unverified_peers() =>
            {
                None
            }
            Some(caller) if names.is_empty() => caller.refusal(),
            Some(caller) if names.iter().any(|name| name == "*" || *name == caller.name) => None,
            Some(caller) => Some(format!(
                "the certificate of {caller} is not a replica's: its common name is not in \
                 quorate.peer.tls.commonNames"
            )),
            None => Some("the peer is not authenticated".to_owned()),
        };
        let error = error.map(Status::permission_denied);
        error
            .inspect(|status| self.rejections.note(status, 0))
            .map_or(Ok(()), Err)
    }

    /// Runs work that locks the state or reads the disk in the request runtime, because Raft's threads must not wait.
    async fn off_raft<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Status> {
        let task = AbortOnDropHandle::new(self.host.threads().requests.spawn(work));
        task.await
            .map_err(|error| Status::internal(error.to_string()))
    }

    /// This member's peer address, if its cluster has replaced the sender's.
    async fn successor_at(&self, route: &Route) -> Option<String> {
        let (replica, sender) = (self.host.replica()?.clone(), route.cluster_id.clone());
        let checking = self.off_raft(async move {
            let own = replica.listed_address()?;
            let state = replica.node().state();
            let descends = state
                .backup()
                .ancestors
                .iter()
                .any(|it| it.cluster_id == sender);
            (descends && !state.is_drill() && !planted("ancestors-unfenced"))
                .then_some(own.peer_addr)
        });
        checking.await.ok()?
    }

    /// Returns the replica if the request's route names this cluster and node.
    fn addressee(&self, route: Option<&Route>) -> Result<&Arc<Replica>, Status> {
        let replica = self.host.replica().ok_or_else(|| {
            Status::unavailable(
                "this replica is not in a cluster yet; create one with `quorate init`",
            )
        })?;
        self.rejections.check(route, replica)?;
        if self.host.lost_files().is_some() {
            return Err(Status::unavailable(
                "this replica has lost its data directory",
            ));
        }
        Ok(replica)
    }
}

fn check_route(route: Option<&Route>, replica: &Replica) -> Result<(), Status> {
    let own = replica.identity();
    let route = route.ok_or_else(|| Status::permission_denied("the peer request has no route"))?;
    if planted("cluster-unchecked") {
        return Ok(());
    }
    if route.cluster_id != own.cluster_id {
        return Err(Status::permission_denied(format!(
            "this is cluster {}, not {}; check the peer addresses",
            own.cluster_id, route.cluster_id
        )));
    }
    if route.to != own.node_id.0 {
        return Err(Status::permission_denied(format!(
            "this is replica {}, not {}; was its data directory replaced?",
            own.node_id, route.to
        )));
    }
    Ok(())
}

fn confirmation(route: Option<Route>, term: u64) -> Confirmation {
    let member = route.map_or(0, |route| route.from);
    Confirmation { member, term }
}

fn raft_status(error: RaftCallError) -> Status {
    let text = error.to_string();
    match error {
        RaftCallError::Malformed(_) => Status::invalid_argument(text),
        RaftCallError::Unavailable(_) => Status::unavailable(text),
        RaftCallError::Snapshot(_) => Status::data_loss(text),
    }
}

fn respond(body: Result<Bytes, RaftCallError>) -> Result<Response<PeerResponse>, Status> {
    let body = body.map_err(raft_status)?;
    Ok(Response::new(PeerResponse { body }))
}

#[quorate_macros::grpc_service]
impl Peer for PeerService {
    async fn call(&self, request: Request<PeerRequest>) -> Result<Response<PeerResponse>, Status> {
        let request = request.into_inner();
        let replica = self.addressee(request.route.as_ref())?;
        let kind = match request.call() {
            PeerCall::Vote => CallKind::Vote,
            PeerCall::PreVote => CallKind::PreVote,
            PeerCall::TransferLeader => CallKind::TransferLeader,
            PeerCall::Append | PeerCall::Unspecified => {
                return Err(Status::invalid_argument("unknown peer request type"));
            }
        };
        let consensus = replica.consensus();
        respond(consensus.answer(kind, &request.body).await)
    }

    type AppendStream = BoxStream<'static, Result<PeerResponse, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<PeerRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let replica = self
            .host
            .replica()
            .cloned()
            .ok_or_else(|| Status::unavailable("this replica is not in a cluster yet"))?;
        let consensus = replica.consensus().clone();
        let rejections = self.rejections.clone();
        // The first message names the sender.
        let traffic = Arc::new(OnceLock::new());
        let received = traffic.clone();
        // The first invalid message closes the pipeline, and its error is returned to the sender.
        let (end, ended) = oneshot::channel();
        let requests = until_closed(request.into_inner(), self.closed.clone());
        let requests = requests.scan(Some(end), move |end, message| {
            let decoded = message.and_then(|message| {
                rejections.check(message.route.as_ref(), &replica)?;
                let sender = message.route.as_ref().map_or(0, |route| route.from);
                received
                    .get_or_init(|| Traffic::of_peer(sender))
                    .count_received(message.body.len());
                let request = AppendRequest::decode(&message.body).map_err(raft_status)?;
                replica.note_leader(request.committed());
                // Heartbeats need no disk space.
                if request.has_entries() && !replica.health().accepts_entries() {
                    return Err(Status::unavailable(
                        "the disk is full; cannot accept log entries until space is freed",
                    ));
                }
                Ok(request)
            });
            let item = match (end.is_some(), decoded) {
                (false, _) => None,
                (true, Ok(request)) => Some(request),
                (true, Err(error)) => {
                    tracing::debug!(%error, "append pipeline closed");
                    // The sender may have disconnected.
                    let _ = end.take().map(|end| end.send(error));
                    None
                }
            };
            futures::future::ready(item)
        });
        let responses = consensus.append(requests);
        let responses = responses.map(move |body| {
            let body = body.map_err(raft_status)?;
            if let Some(traffic) = traffic.get() {
                traffic.count_sent(body.len());
            }
            Ok(PeerResponse { body })
        });
        let reason = futures::stream::once(ended)
            .filter_map(|reason| futures::future::ready(reason.ok().map(Err)));
        Ok(Response::new(responses.chain(reason).boxed()))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<PeerResponse>, Status> {
        let mut parts = request.into_inner();
        let Some(Part::Header(header)) = next_part(&mut parts).await? else {
            return Err(Status::invalid_argument(
                "a snapshot must start with a header",
            ));
        };
        let replica = self.addressee(header.route.as_ref())?;
        if !replica.health().has_disk_space() {
            return Err(Status::unavailable(
                "the disk is nearly full; cannot accept a snapshot until space is freed",
            ));
        }
        let consensus = replica.consensus();
        let traffic = Traffic::of_peer(header.route.as_ref().map_or(0, |route| route.from));
        let taken = consensus.take_snapshot(&header.vote, &header.meta);
        let mut snapshot = taken.map_err(raft_status)?;
        while let Some(part) = next_part(&mut parts).await? {
            let Part::Chunk(chunk) = part else {
                return Err(Status::invalid_argument(
                    "a snapshot must have only one header",
                ));
            };
            traffic.count_received(chunk.len());
            snapshot.push(&chunk).map_err(raft_status)?;
        }
        respond(snapshot.install().await)
    }

    async fn snapshot_progress(
        &self,
        request: Request<SnapshotProgressRequest>,
    ) -> Result<Response<SnapshotProgressResponse>, Status> {
        let request = request.into_inner();
        let replica = self.addressee(request.route.as_ref())?;
        let consensus = replica.consensus();
        Ok(Response::new(SnapshotProgressResponse {
            next_chunk: consensus.snapshot_progress(&request.snapshot_id),
        }))
    }

    async fn hello(
        &self,
        request: Request<HelloRequest>,
    ) -> Result<Response<HelloResponse>, Status> {
        let (mut successor_at, mut caller) = (None, None);
        if let Some(route) = &request.get_ref().route {
            let is_addressed = self
                .host
                .replica()
                .is_none_or(|own| check_route(Some(route), own).is_ok());
            let is_retired = route.cluster_id == self.host.config().initial_cluster.retired;
            if is_addressed && !is_retired && request.get_ref().has_authentication {
                self.host.note_peer_auth();
            }
            match self.addressee(Some(route)) {
                Ok(replica) => caller = replica.links().peer(MemberId(route.from)),
                Err(error) => successor_at = Some(self.successor_at(route).await.ok_or(error)?),
            }
        }
        let restore = self.host.restore().record();
        let identity = self.host.identity();
        let formed = self.host.is_formed();
        let backup_obstacle = match request.get_ref().forms_cluster && !formed {
            true if self.host.peers_have_auth() => {
                return Err(Status::failed_precondition(Host::CLAIMED));
            }
            true if let Some(obstacle) = self.host.restore_obstacle(None) => Some(obstacle),
            true => existing_backup::obstacle(&self.host).await,
            false => None,
        };
        Ok(Response::new(HelloResponse {
            // The ID of a cluster that was never formed is reported as empty.
            cluster_id: identity
                .as_ref()
                .filter(|_| formed)
                .map_or(String::new(), |own| own.cluster_id.clone()),
            node_id: identity.map_or(0, |own| own.node_id.0),
            client_address: self.host.config().client_addr(),
            feature_level: feature::SUPPORTED,
            initial_cluster: self.host.config().initial_cluster.description(),
            attributes: Some(self.host.config().attributes()),
            backup_obstacle: backup_obstacle.unwrap_or_default(),
            replaces_at: match self.host.config().initial_cluster.auto_replace
                && (formed || restore.is_none())
            {
                true => self.host.config().peer_addr(),
                false => String::new(),
            },
            removed_from: self.host.removed_from().unwrap_or_default(),
            process_id: self.host.replica().map_or(0, |it| it.links().process_id()),
            caller: caller.map(|it| it.process()),
            successor_at: successor_at.unwrap_or_default(),
            restore,
        }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let request = request.into_inner();
        if request.cluster_id.is_empty() || request.node_id == 0 {
            return Err(Status::invalid_argument(
                "join requires a cluster ID and a node ID",
            ));
        }
        self.host.join(&request).await?;
        Ok(Response::new(JoinResponse {}))
    }

    type RestoreStream = BoxStream<'static, Result<RestoreReply, Status>>;

    async fn restore(
        &self,
        request: Request<Streaming<RestoreCommand>>,
    ) -> Result<Response<Self::RestoreStream>, Status> {
        let commands = until_closed(request.into_inner(), self.closed.clone());
        restore::member::start(self.host.clone(), commands.boxed(), None).map(Response::new)
    }

    async fn standing(
        &self,
        request: Request<StandingRequest>,
    ) -> Result<Response<StandingResponse>, Status> {
        let request = request.into_inner();
        let replica = self.addressee(request.route.as_ref())?;
        let sender = request.route.as_ref().map_or(0, |route| route.from);
        let position = (request.last_log_term, request.last_log_index);
        let consensus = replica.consensus();
        let (removed, membership_index) = consensus.removed_since(MemberId(sender), position);
        Ok(Response::new(StandingResponse {
            removed,
            membership_index,
        }))
    }

    async fn record(
        &self,
        request: Request<RecordRequest>,
    ) -> Result<Response<RecordResponse>, Status> {
        let request = request.into_inner();
        self.addressee(request.route.as_ref())?;
        let trail = self.trail.clone();
        let recording = async move { trail.append_record(request).await };
        let number = self.off_raft(recording).await??;
        Ok(Response::new(RecordResponse { number }))
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexResponse>, Status> {
        let ReadIndexRequest { route, term } = request.into_inner();
        let replica = self.addressee(route.as_ref())?;
        let response = leader_requests::read_index(replica, confirmation(route, term)).await?;
        Ok(Response::new(response))
    }

    async fn renew_lease(
        &self,
        request: Request<RenewLeaseRequest>,
    ) -> Result<Response<RenewLeaseResponse>, Status> {
        let request = request.into_inner();
        let replica = self.addressee(request.route.as_ref())?;
        let (replica, id) = (replica.clone(), request.lease_id);
        let consistency = Consistency::Forwarded(confirmation(request.route, request.term));
        let renewing = async move { leader_requests::renew_lease(&replica, id, consistency).await };
        let ttl_seconds = self.off_raft(renewing).await??;
        Ok(Response::new(RenewLeaseResponse { ttl_seconds }))
    }

    async fn withdraw(
        &self,
        request: Request<WithdrawRequest>,
    ) -> Result<Response<WithdrawResponse>, Status> {
        let request = request.into_inner();
        let replica = self.addressee(request.route.as_ref())?.clone();
        let withdrawing = async move { leader_requests::withdraw(&replica, request).await };
        self.off_raft(withdrawing).await??;
        Ok(Response::new(WithdrawResponse {}))
    }

    async fn set_alarm(
        &self,
        request: Request<SetAlarmRequest>,
    ) -> Result<Response<SetAlarmResponse>, Status> {
        let SetAlarmRequest { route, alarm } = request.into_inner();
        let (replica, alarm) = (
            self.addressee(route.as_ref())?.clone(),
            alarm.unwrap_or_default(),
        );
        let setting = async move {
            SetNoSpace(alarm.no_space(), alarm.member)
                .execute_locally(&replica)
                .await
        };
        self.off_raft(setting).await??;
        Ok(Response::new(SetAlarmResponse {}))
    }

    async fn activity(
        &self,
        request: Request<ActivityRequest>,
    ) -> Result<Response<ActivityResponse>, Status> {
        let request = request.into_inner();
        let replica = self.addressee(request.route.as_ref())?.clone();
        let listing = async move { replica.etcd().own_activity(&request) };
        Ok(Response::new(self.off_raft(listing).await?))
    }

    async fn verify_backup(
        &self,
        request: Request<VerifyBackupRequest>,
    ) -> Result<Response<VerifyBackupResponse>, Status> {
        let replica = self.addressee(request.into_inner().route.as_ref())?.clone();
        let monitor = self.monitor.clone();
        let verifying = async move { backup::verification::run_here(&monitor, &replica).await };
        let verifying = AbortOnDropHandle::new(self.host.threads().background.spawn(verifying));
        let outcome = self.closed.run_until_cancelled(verifying).await;
        let outcome = outcome.ok_or_else(|| Status::unavailable("this replica is stopping"))?;
        Ok(Response::new(VerifyBackupResponse {
            outcome: Some(outcome.map_err(|error| Status::internal(error.to_string()))?),
        }))
    }

    async fn health(
        &self,
        request: Request<HealthRequest>,
    ) -> Result<Response<HealthResponse>, Status> {
        let route = request.into_inner().route;
        let replica = self.addressee(route.as_ref())?;
        let consensus = replica.consensus();
        let sender = MemberId(route.map_or(0, |route| route.from));
        let (acknowledged_term, acknowledged_index) = consensus.acknowledged_by(sender);
        let state = consensus.store();
        let row_hashes = state.machine().checks().hashes();
        let base = replica.health().to_response(&state.marks(), &row_hashes);
        let health = health(&self.host);
        // Only the leader reports cluster-wide alarms, because only the leader knows them.
        let own = health.alarms.into_iter();
        let own = own.filter(|(alarm, _)| replica.node().is_leading() || !alarm.is_of_cluster());
        let alarms = own.map(|(alarm, text)| Alarm {
            name: alarm.name().to_owned(),
            text,
        });
        let latest = self.monitor.history.latest();
        Ok(Response::new(HealthResponse {
            role: consensus.status().role.name().to_owned(),
            leading: replica.node().is_leading(),
            health: health.condition.name().to_owned(),
            health_reason: health.reason,
            applied_index: replica.node().applied_index(),
            memory_bytes: latest.memory_bytes,
            measures: latest.measures.clone(),
            running_out: latest.running_out.clone(),
            leaderless: !health.has_leader,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            alarms: alarms.collect(),
            etcd_address: self.host.config().etcd_addr().unwrap_or_default(),
            name: self.host.config().name.clone(),
            settings: Some(SharedSettings {
                values: self.host.settings().shared(),
            }),
            backup_target: replica.backup().settings().store.redacted_url(),
            disturbances: Some(self.monitor.disturbances.report(replica)),
            status: Some(status(&self.host)),
            has_authentication: self.host.has_etcd_auth(),
            certificate_keys: self.host.security().key_ids(),
            acknowledged_term,
            acknowledged_index,
            stalled: consensus.leading_term().is_some() && replica.is_stalled(),
            ..base
        }))
    }
}

/// Passes a peer's messages through, and ends with an error when `closed` is canceled. Otherwise an idle leader would
/// keep its pipeline open, and the port could not close.
fn until_closed<T>(
    messages: impl Stream<Item = Result<T, Status>>,
    closed: CancellationToken,
) -> impl Stream<Item = Result<T, Status>> {
    let ended = closed.clone().cancelled_owned();
    let last = futures::stream::once(async move {
        let stopping = || Err(Status::unavailable("this replica is stopping"));
        closed.is_cancelled().then(stopping)
    });
    messages
        .take_until(ended)
        .chain(last.filter_map(futures::future::ready))
}

async fn next_part(parts: &mut Streaming<SnapshotPart>) -> Result<Option<Part>, Status> {
    match parts.message().await? {
        None => Ok(None),
        Some(SnapshotPart { part: Some(part) }) => Ok(Some(part)),
        Some(SnapshotPart { part: None }) => {
            Err(Status::invalid_argument("a snapshot part is empty"))
        }
    }
}
