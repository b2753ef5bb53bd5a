//! The etcd Maintenance service: status, alarms, hashes and snapshots.

use std::fs::File;
use std::io;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use quorate_etcd::api::alarm_request::AlarmAction;
use quorate_etcd::log::NoSpace;
use quorate_etcd::{KeysHash, api};
use quorate_etcd_server::{EtcdSnapshotStream, permission_denied};
use quorate_raft_store::MemberId;
use quorate_replica::consensus::RaftRole;
use quorate_rpc::proto::etcd::maintenance_server::Maintenance;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::CLUSTER_VERSION;
use super::kv::unsupported;
use super::response_header;
use super::{EtcdServices, GrpcResult};
use crate::access::audit::AuditTrail;
use crate::config::etcd::VERSION;
use crate::monitor;
use crate::monitor::status::health;
use crate::replica::leader_requests::SetNoSpace;

/// How long a request for alarms waits for this replica to catch up.
const ALARM_CATCH_UP: Duration = Duration::from_secs(1);

fn no_space(member_id: u64) -> api::AlarmMember {
    api::AlarmMember {
        member_id,
        alarm: api::AlarmType::Nospace.into(),
    }
}

impl EtcdServices {
    /// The active etcd alarms. Only NOSPACE is possible: disks or the quota are full, or an operator has activated it.
    fn alarms(&self) -> Result<Vec<api::AlarmMember>, Status> {
        let replica = self.host.member()?;
        let head = replica.etcd().head().map_err(|error| error.to_grpc())?;
        let member_id = match head.no_space() {
            NoSpace::None if replica.consensus().writes_forbidden().is_none() => {
                return Ok(Vec::new());
            }
            NoSpace::None => replica.own_etcd_id(),
            NoSpace::Quota => replica.etcd_id(MemberId(head.no_space_member)),
            NoSpace::Manual => head.no_space_member,
        };
        Ok(vec![no_space(member_id)])
    }

    /// Activates or disarms NOSPACE. Returns the alarm if it was active, or is now.
    async fn change_alarm(
        &self,
        request: &Request<api::AlarmRequest>,
    ) -> Result<Vec<api::AlarmMember>, Status> {
        let api::AlarmRequest { member_id, .. } = *request.get_ref();
        let (replica, activates) = (
            self.host.member()?,
            request.get_ref().action() == AlarmAction::Activate,
        );
        match request.get_ref().alarm() {
            api::AlarmType::Nospace => {}
            api::AlarmType::Corrupt if activates => {
                return unsupported("a replica with corrupt data stops by itself");
            }
            _ => return Ok(Vec::new()),
        }
        let head = replica.etcd().head().map_err(|error| error.to_grpc())?;
        // The alarm of full disks is not stored, and clears only when space is freed.
        let (state, member) = match head.no_space() {
            _ if activates => (NoSpace::Manual, member_id),
            NoSpace::Quota | NoSpace::Manual if self.alarms()? == [no_space(member_id)] => {
                (NoSpace::None, head.no_space_member)
            }
            _ => return Ok(Vec::new()),
        };
        if !self.gate.is_operator(request) {
            return Err(permission_denied());
        }
        let who = self.gate.client_name(request);
        tracing::info!(
            who,
            "requested to {} NOSPACE",
            if activates { "activate" } else { "disarm" }
        );
        replica.send_to_leader(SetNoSpace(state, member)).await?;
        replica.catch_up().await?;
        Ok(vec![no_space(member_id)])
    }

    /// A hash of all keys at a revision.
    async fn hash_at(&self, revision: i64) -> Result<KeysHash, Status> {
        self.own_writes.wait_applied(self.host.member()?).await?;
        let hash = self.host.member()?.etcd().hash(revision).await;
        hash.map_err(|error| error.to_grpc())
    }

    /// Creates an unnamed temporary file in the data directory, which disappears when it is closed.
    fn scratch(&self) -> io::Result<File> {
        let replica = self.host.replica();
        if !replica.is_some_and(|replica| replica.health().has_disk_space()) {
            let full = "the disk of this replica is nearly full; try another replica";
            return Err(io::Error::new(io::ErrorKind::StorageFull, full));
        }
        tempfile::tempfile_in(self.host.data_dir().path())
    }
}

#[quorate_macros::grpc_service]
impl Maintenance for EtcdServices {
    async fn alarm(&self, request: Request<api::AlarmRequest>) -> GrpcResult<api::AlarmResponse> {
        // Without a leader, this replica's own state is the best answer.
        let _ = timeout(ALARM_CATCH_UP, self.host.member()?.catch_up()).await;
        let kind = request.get_ref().alarm();
        let mut alarms = match request.get_ref().action() {
            AlarmAction::Get => self.alarms()?,
            AlarmAction::Activate | AlarmAction::Deactivate => self.change_alarm(&request).await?,
        };
        alarms.retain(|alarm| kind == api::AlarmType::None || kind == alarm.alarm());
        Ok(Response::new(api::AlarmResponse {
            header: Some(self.header()?),
            alarms,
        }))
    }

    async fn status(&self, _: Request<api::StatusRequest>) -> GrpcResult<api::StatusResponse> {
        let replica = self.host.member()?;
        let head = replica.etcd().head();
        let head = head.map_err(|error| error.to_grpc())?;
        let raft = replica.consensus().status();
        let has_leader = health(&self.host).has_leader;
        let leader = replica.consensus().leader().filter(|_| has_leader);
        let mut errors: Vec<String> = Vec::new();
        if leader.is_none() {
            errors.push("etcdserver: no leader".to_owned());
        }
        let alarms = self.alarms()?;
        errors.extend(alarms.iter().map(|alarm| {
            let kind = alarm.alarm().as_str_name();
            format!("memberID:{} alarm:{kind} ", alarm.member_id)
        }));
        let quotas = replica.etcd().quotas().map_err(|error| error.to_grpc())?;
        let quota = quotas.iter().find(|quota| quota.prefix.is_empty());
        let disk_bytes = replica.consensus().store().disk_bytes();
        // The files are compressed, so the logical size can exceed the size on disk.
        let used_bytes = head
            .live_bytes
            .saturating_add(head.past_bytes)
            .min(disk_bytes);
        Ok(Response::new(api::StatusResponse {
            header: Some(response_header(self.host.member()?, head.revision)),
            version: VERSION.to_owned(),
            db_size: i64::try_from(disk_bytes).unwrap_or(i64::MAX),
            db_size_in_use: i64::try_from(used_bytes).unwrap_or(i64::MAX),
            leader: leader.map_or(0, |(id, _)| replica.etcd_id(id)),
            raft_index: raft.committed_index,
            raft_term: raft.term,
            raft_applied_index: replica.node().applied_index(),
            errors,
            is_learner: raft.role == RaftRole::Learner,
            storage_version: CLUSTER_VERSION.to_owned(),
            db_size_quota: quota.map_or(0, |quota| {
                i64::try_from(quota.limit_bytes).unwrap_or(i64::MAX)
            }),
            downgrade_info: Some(api::DowngradeInfo::default()),
        }))
    }

    async fn defragment(
        &self,
        _: Request<api::DefragmentRequest>,
    ) -> GrpcResult<api::DefragmentResponse> {
        monitor::defragment(&self.monitor).await?;
        Ok(Response::new(api::DefragmentResponse {
            header: Some(self.header()?),
        }))
    }

    async fn hash(&self, _: Request<api::HashRequest>) -> GrpcResult<api::HashResponse> {
        let hash = self.hash_at(0).await?.hash;
        Ok(Response::new(api::HashResponse {
            header: Some(self.header()?),
            hash,
        }))
    }

    async fn hash_kv(
        &self,
        request: Request<api::HashKvRequest>,
    ) -> GrpcResult<api::HashKvResponse> {
        let found = self.hash_at(request.get_ref().revision).await?;
        Ok(Response::new(api::HashKvResponse {
            header: Some(self.header()?),
            hash: found.hash,
            compact_revision: found.compacted,
            hash_revision: found.revision,
        }))
    }

    type SnapshotStream = EtcdSnapshotStream;

    async fn snapshot(
        &self,
        request: Request<api::SnapshotRequest>,
    ) -> GrpcResult<Self::SnapshotStream> {
        self.host.member()?.catch_up().await?;
        let services = self.clone();
        let replica = self.host.member()?;
        if !replica.etcd().auth().record().users.is_empty() && !self.gate.is_operator(&request) {
            return Err(Status::permission_denied(
                "the snapshot contains the password hashes of etcd's users, so it requires the role \
                 operator",
            ));
        }
        let snapshot = replica.etcd().snapshot(move || services.scratch());
        let snapshot = snapshot.await.map_err(|error| error.to_grpc())?;
        let snapshot = snapshot.map_ok(|part| api::SnapshotResponse {
            version: CLUSTER_VERSION.to_owned(),
            ..part
        });
        let trail = AuditTrail {
            host: self.host.clone(),
            gate: self.gate.clone(),
        };
        let recorded = trail.record_download(&request, "Snapshot").await?;
        Ok(Response::new(recorded.end_with(snapshot.boxed())))
    }

    async fn move_leader(
        &self,
        request: Request<api::MoveLeaderRequest>,
    ) -> GrpcResult<api::MoveLeaderResponse> {
        let replica = self.host.member()?;
        let (node_id, status) = (
            replica.node_id_of(request.get_ref().target_id).0,
            replica.consensus().status(),
        );
        if status.role != RaftRole::Leader {
            return Err(Status::failed_precondition("etcdserver: not leader"));
        }
        let mut members = status.members.iter();
        if !members.any(|(id, _, is_voter)| id.0 == node_id && *is_voter) {
            let text = "etcdserver: bad leader transferee";
            return Err(Status::failed_precondition(text));
        }
        let transfer = quorate_membership::Request::Transfer(Some(MemberId(node_id)));
        replica.membership().request(transfer).await?;
        let header = Some(self.header()?);
        Ok(Response::new(api::MoveLeaderResponse { header }))
    }

    async fn downgrade(
        &self,
        _: Request<api::DowngradeRequest>,
    ) -> GrpcResult<api::DowngradeResponse> {
        unsupported("see docs/upgrade.md for how to roll back to an earlier release")
    }
}
