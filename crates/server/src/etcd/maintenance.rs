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

use super::kv::unserved;
use crate::etcd::{CLUSTER_VERSION, VERSION};
use crate::grpc::{Answer, Services};
use crate::membership::changes;
use crate::monitor;

impl Services {
    /// The alarms that etcd knows, of which there is one here: writes are refused because disks are nearly full.
    fn alarms(&self) -> Result<Vec<api::AlarmMember>, Status> {
        let coordinator = self.host.coordinator()?;
        let consensus = coordinator.consensus();
        let full = consensus.writes_forbidden().map(|_| api::AlarmMember {
            member_id: consensus.node_id().0,
            alarm: api::AlarmType::Nospace.into(),
        });
        Ok(full.into_iter().collect())
    }

    /// A hash of all keys at a revision.
    async fn hash_at(&self, revision: i64) -> Result<KeysHash, Status> {
        self.host.wait_own_writes().await?;
        let hash = self.host.coordinator()?.etcd().hash(revision).await;
        hash.map_err(|error| error.to_grpc())
    }

    /// Opens a file beside this replica's data. It has no name, so nothing is left of it.
    fn scratch(&self) -> io::Result<File> {
        let replica = self.host.replica();
        if !replica.is_some_and(|replica| replica.health().has_room()) {
            let full = "the disk of this replica is nearly full; try another replica";
            return Err(io::Error::new(io::ErrorKind::StorageFull, full));
        }
        tempfile::tempfile_in(self.host.data_dir().path())
    }
}

#[tonic::async_trait]
impl Maintenance for Services {
    async fn alarm(&self, request: Request<api::AlarmRequest>) -> Answer<api::AlarmResponse> {
        let (action, kind) = (request.get_ref().action(), request.get_ref().alarm());
        let mut alarms = match action {
            AlarmAction::Get => self.alarms()?,
            // This tells what was disarmed. An alarm ends by itself when there is room again.
            AlarmAction::Deactivate => Vec::new(),
            AlarmAction::Activate => {
                return unserved(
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

    async fn status(&self, _: Request<api::StatusRequest>) -> Answer<api::StatusResponse> {
        let coordinator = self.host.coordinator()?;
        let head = coordinator.etcd().head();
        let head = head.map_err(|error| error.to_grpc())?;
        let raft = coordinator.consensus().status();
        let has_leader = self.host.health().has_leader;
        let leader = coordinator.consensus().leader().filter(|_| has_leader);
        let mut errors: Vec<String> = Vec::new();
        if leader.is_none() {
            errors.push("etcdserver: no leader".to_owned());
        }
        let alarms = self.alarms()?;
        errors.extend(alarms.iter().map(|alarm| {
            let kind = alarm.alarm().as_str_name();
            format!("memberID:{} alarm:{kind} ", alarm.member_id)
        }));
        let disk_bytes = coordinator.consensus().store().disk_bytes();
        // The files are compressed, so keys and values can be larger.
        let used_bytes = head
            .live_bytes
            .saturating_add(head.past_bytes)
            .min(disk_bytes);
        Ok(Response::new(api::StatusResponse {
            header: Some(self.host.etcd_header(head.revision)),
            version: VERSION.to_owned(),
            db_size: i64::try_from(disk_bytes).unwrap_or(i64::MAX),
            db_size_in_use: i64::try_from(used_bytes).unwrap_or(i64::MAX),
            leader: leader.map_or(0, |(id, _)| id.0),
            raft_index: raft.committed_index,
            raft_term: raft.term,
            raft_applied_index: coordinator.applied_index(),
            errors,
            is_learner: raft.role == RaftRole::Learner,
            storage_version: CLUSTER_VERSION.to_owned(),
            // Only the disks limit the size.
            db_size_quota: 0,
            downgrade_info: Some(api::DowngradeInfo::default()),
        }))
    }

    async fn defragment(
        &self,
        _: Request<api::DefragmentRequest>,
    ) -> Answer<api::DefragmentResponse> {
        if let Some(replica) = self.host.replica() {
            monitor::defragment(&replica).await?;
        }
        Ok(Response::new(api::DefragmentResponse {
            header: Some(self.header()?),
        }))
    }

    async fn hash(&self, _: Request<api::HashRequest>) -> Answer<api::HashResponse> {
        let hash = self.hash_at(0).await?.hash;
        Ok(Response::new(api::HashResponse {
            header: Some(self.header()?),
            hash,
        }))
    }

    async fn hash_kv(&self, request: Request<api::HashKvRequest>) -> Answer<api::HashKvResponse> {
        let found = self.hash_at(request.get_ref().revision).await?;
        Ok(Response::new(api::HashKvResponse {
            header: Some(self.header()?),
            hash: found.hash,
            compact_revision: found.compacted,
            hash_revision: found.revision,
        }))
    }

    type SnapshotStream = EtcdSnapshotStream;

    async fn snapshot(&self, _: Request<api::SnapshotRequest>) -> Answer<Self::SnapshotStream> {
        self.host.catch_up().await?;
        let services = self.clone();
        let coordinator = self.host.coordinator()?;
        let snapshot = coordinator.etcd().snapshot(move || services.scratch());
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
    ) -> Answer<api::MoveLeaderResponse> {
        let node_id = request.into_inner().target_id;
        let status = self.host.coordinator()?.consensus().status();
        let mut members = status.members.iter();
        if !members.any(|(id, _, is_voter)| id.0 == node_id && *is_voter) {
            let text = "etcdserver: bad leader transferee";
            return Err(Status::failed_precondition(text));
        }
        changes::transfer(&self.host, TransferLeaderRequest { node_id }).await?;
        let header = Some(self.header()?);
        Ok(Response::new(api::MoveLeaderResponse { header }))
    }

    async fn downgrade(&self, _: Request<api::DowngradeRequest>) -> Answer<api::DowngradeResponse> {
        unserved("see docs/upgrade.md for how to roll back to an earlier release")
    }
}
