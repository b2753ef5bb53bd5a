//! The etcd Maintenance service: status, alarms, hashes and snapshots.

use std::fs::File;
use std::io;

use futures::{StreamExt, TryStreamExt};
use quorate_etcd::api::alarm_request::AlarmAction;
use quorate_etcd::{KeysHash, api};
use quorate_etcd_server::EtcdSnapshotStream;
use quorate_replica::consensus::RaftRole;
use quorate_rpc::proto::etcd::maintenance_server::Maintenance;
use quorate_rpc::proto::quorate::admin::TransferLeaderRequest;
use tonic::{Request, Response, Status};

use super::CLUSTER_VERSION;
use super::kv::unsupported;
use super::response_header;
use super::{EtcdServices, GrpcResult};
use crate::config::etcd::VERSION;
use crate::membership::changes;
use crate::monitor;
use crate::monitor::status::health;

impl EtcdServices {
    /// The active etcd alarms. Only NOSPACE is possible: writes are rejected because disks are nearly full.
    fn alarms(&self) -> Result<Vec<api::AlarmMember>, Status> {
        let replica = self.host.member()?;
        let consensus = replica.consensus();
        let full = consensus.writes_forbidden().map(|_| api::AlarmMember {
            member_id: consensus.node_id().0,
            alarm: api::AlarmType::Nospace.into(),
        });
        Ok(full.into_iter().collect())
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

#[tonic::async_trait]
impl Maintenance for EtcdServices {
    async fn alarm(&self, request: Request<api::AlarmRequest>) -> GrpcResult<api::AlarmResponse> {
        let (action, kind) = (request.get_ref().action(), request.get_ref().alarm());
        let mut alarms = match action {
            AlarmAction::Get => self.alarms()?,
            // The response lists the disarmed alarms: none, because NOSPACE clears automatically once space is freed.
            AlarmAction::Deactivate => Vec::new(),
            AlarmAction::Activate => {
                return unsupported(
                    "replicas raise alarms automatically; `quorate status` shows them",
                );
            }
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
            leader: leader.map_or(0, |(id, _)| id.0),
            raft_index: raft.committed_index,
            raft_term: raft.term,
            raft_applied_index: replica.node().applied_index(),
            errors,
            is_learner: raft.role == RaftRole::Learner,
            storage_version: CLUSTER_VERSION.to_owned(),
            // There is no quota: only disk space limits the size.
            db_size_quota: 0,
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

    async fn snapshot(&self, _: Request<api::SnapshotRequest>) -> GrpcResult<Self::SnapshotStream> {
        self.host.member()?.catch_up().await?;
        let services = self.clone();
        let replica = self.host.member()?;
        let snapshot = replica.etcd().snapshot(move || services.scratch());
        let snapshot = snapshot.await.map_err(|error| error.to_grpc())?;
        let snapshot = snapshot.map_ok(|part| api::SnapshotResponse {
            version: CLUSTER_VERSION.to_owned(),
            ..part
        });
        Ok(Response::new(snapshot.boxed()))
    }

    async fn move_leader(
        &self,
        request: Request<api::MoveLeaderRequest>,
    ) -> GrpcResult<api::MoveLeaderResponse> {
        let node_id = request.into_inner().target_id;
        let status = self.host.member()?.consensus().status();
        let mut members = status.members.iter();
        if !members.any(|(id, _, is_voter)| id.0 == node_id && *is_voter) {
            let text = "etcdserver: bad leader transferee";
            return Err(Status::failed_precondition(text));
        }
        changes::transfer(&self.monitor.membership, TransferLeaderRequest { node_id }).await?;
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
