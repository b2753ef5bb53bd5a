//! Data node RPCs: registration, leases, and the stored state of a channel.

use std::time::Duration;

use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::command::Command;
use quorate_meta::text::{truncate, truncate_reason};
use quorate_meta::validation::{self, NAME_BYTES_MAX};
use quorate_meta::{DataNodeId, RejectReason, feature, pb};
use quorate_rpc::proto::quorate::admin::{
    DrainNodeRequest, DrainNodeResponse, UndrainNodeRequest, UndrainNodeResponse,
};
use quorate_rpc::proto::quorate::node::{
    GetCoverageRequest, GetCoverageResponse, HeartbeatRequest, HeartbeatResponse, RegisterRequest,
    RegisterResponse,
};
use quorate_rpc::proto::quorate::row::RowRange;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::NodeLease;
use crate::{milvus, outbound};
use quorate_leadership::ResponseBudget;
use quorate_rpc::status::Code;

/// How long a data node may take to answer when its address is verified.
const CALL_BACK_TIMEOUT: Duration = Duration::from_secs(2);

impl Coordinator {
    /// Checks that the data node of this session answers at its address.
    ///
    /// # Errors
    /// No data node answers there, or another one does.
    pub(crate) async fn verify_address(
        &self,
        address: &str,
        session: &str,
    ) -> std::result::Result<(), String> {
        match self.data_nodes.session(address, CALL_BACK_TIMEOUT).await {
            // Milvus's own data nodes report no session.
            Ok(told) if told.as_ref().is_none_or(|told| told == session) => Ok(()),
            Ok(_) => Err(format!(
                "another data node responds at {address}, the address that this node advertises"
            )),
            Err(error) => Err(format!(
                "the leader cannot reach this data node at its advertised address {address}: {}",
                error.problem
            )),
        }
    }

    /// Registers a data node process, once it has answered at its address.
    ///
    /// # Errors
    /// The address is bad or does not lead to it, its object store is not the cluster's, there are too many nodes, or
    /// this replica does not lead.
    pub async fn register(&self, request: RegisterRequest) -> Result<RegisterResponse> {
        let scope = self.scope()?;
        quorate_rpc::channel::check_address(&request.address)
            .map_err(|error| ApiError::Invalid(error.to_string()))?;
        validation::name("certificate name", &request.certificate, NAME_BYTES_MAX)
            .map_err(|problem| ApiError::Invalid(problem.to_string()))?;
        if !request.certificate.is_empty() && self.state().feature_level() < feature::ACCESS {
            return Err(ApiError::NotReady(
                "some replicas still run an earlier release, which cannot connect to a data node over TLS \
                 (QUORATE_DATANODE_TLS)"
                    .to_owned(),
            ));
        }
        // A Milvus may still find this replica although it lacks the setting.
        let lease = self
            .etcd
            .read(|rows| quorate_etcd::lease(rows, milvus::LEASE));
        if self.settings().mode.is_milvus() || lease.is_ok_and(|lease| lease.is_some()) {
            return Err(ApiError::Invalid(
                "this cluster serves Milvus, which has its own data nodes (quorate.milvus.rootPath); use another \
                 cluster for Quorate's data nodes"
                    .to_owned(),
            ));
        }
        if let Some(answer) = self.check_store(&scope, &request).await? {
            return Ok(answer);
        }
        let is_known = self
            .state()
            .nodes()
            .any(|node| node.address == request.address && node.session == request.session);
        if !is_known {
            let place = outbound::node_endpoint(&request.address, &request.certificate);
            let called = self.verify_address(&place, &request.session).await;
            called.map_err(|problem| {
                ApiError::Failed(Code::NodeNotAvailable, format!(
                    "{problem}; start it with --advertise HOST:PORT set to an address that others can reach, and a \
                     matching --listen"
                ))
            })?;
        }
        let reply = scope
            .propose_unfenced(Command::RegisterNode(pb::RegisterNode {
                address: request.address.clone(),
                session: request.session,
                version: request.version,
                certificate: request.certificate,
                ..Default::default()
            }))
            .await?;
        let lease = NodeLease::begin(&scope.lease_clock);
        scope.leases.lock().insert(DataNodeId(reply.id), lease);
        // Channels may be waiting for a node.
        self.wakes().channels.notify_one();
        tracing::info!(
            node = reply.id,
            address = request.address,
            "data node registered"
        );
        let policy = &self.settings().policy;
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(0);
        Ok(RegisterResponse {
            node_id: reply.id,
            lease_ms: ms(policy.node_lease),
            // Three refreshes may fail before an object looks like an orphan.
            object_refresh_ms: (ms(policy.gc.missing_tolerance) / 4).max(1),
            heartbeat_interval_ms: ms(policy.node_heartbeat),
            certificate_roles: self.settings().certificate_roles.clone(),
            ..Default::default()
        })
    }

    /// Renews a data node's lease.
    ///
    /// # Errors
    /// `NodeNotFound`: it was expired and must register again.
    pub async fn heartbeat(
        &self,
        request: HeartbeatRequest,
        consistency: Consistency,
    ) -> Result<HeartbeatResponse> {
        let scope = self.scope()?;
        let node = DataNodeId(request.node_id);
        let known = self
            .state()
            .node(node)
            .is_some_and(|node| node.session == request.session);
        if !known {
            // The state here may be behind.
            self.node.barrier(Linearizable).await?;
            let known = self
                .state()
                .node(node)
                .is_some_and(|node| node.session == request.session);
            if !known {
                return Err(ApiError::Rejected(
                    RejectReason::NodeNotFound,
                    format!(
                        "data node {} is not registered with this session; register again",
                        request.node_id
                    ),
                ));
            }
        }
        if request.signs_off && self.state().feature_level() >= feature::MISSING_NODES {
            let command = Command::ExcuseNode(pb::ExcuseNode {
                node_id: request.node_id,
                session: request.session,
            });
            scope.propose_unfenced(command).await?;
        }
        scope.confirm_soon(consistency).await?;
        {
            let mut leases = scope.leases.lock();
            let begin = || NodeLease::begin(&scope.lease_clock);
            let lease = leases.entry(node).or_insert_with(begin);
            lease.renewed = scope.lease_clock.now();
            lease.buffered_rows = request.buffered_rows;
            lease.buffered_bytes = request.buffered_bytes;
            lease.problem = truncate_reason(&request.problem).into_owned();
            lease.speeds = request.speeds;
        }
        Ok(HeartbeatResponse {
            certificate_roles: self.settings().certificate_roles.clone(),
            ..Default::default()
        })
    }

    /// Begins to take all channels and jobs from a data node, which gets no new ones. This goes on after the
    /// call has ended.
    ///
    /// # Errors
    /// `NodeNotFound`, or some replicas are of a release that does not support it.
    pub async fn drain_node(&self, request: DrainNodeRequest) -> Result<DrainNodeResponse> {
        let node_id = request.node_id;
        let command = Command::DrainNode(pb::DrainNode { node_id });
        self.scope()?.propose_unfenced(command).await?;
        Ok(DrainNodeResponse {})
    }

    /// Lets a data node get channels and jobs again.
    ///
    /// # Errors
    /// As [`drain_node`](Self::drain_node).
    pub async fn undrain_node(&self, request: UndrainNodeRequest) -> Result<UndrainNodeResponse> {
        let node_id = request.node_id;
        let command = Command::UndrainNode(pb::UndrainNode { node_id });
        self.scope()?.propose_unfenced(command).await?;
        Ok(UndrainNodeResponse {})
    }

    /// What is stored of the streams of a channel, and who owns it.
    ///
    /// # Errors
    /// `ChannelNotFound`, or this replica does not lead.
    pub async fn get_coverage(
        &self,
        request: GetCoverageRequest,
        consistency: Consistency,
    ) -> Result<GetCoverageResponse> {
        let state = self.node.read(consistency).await?;
        let row = state.channel(&request.channel).ok_or_else(|| {
            ApiError::Rejected(
                RejectReason::ChannelNotFound,
                format!("channel not found[channel={}]", truncate(&request.channel)),
            )
        })?;
        let mut room = ResponseBudget::of_whole("specify a stream");
        let ranges = state
            .coverage_of(&request.channel)
            .into_iter()
            .flatten()
            .filter(|(stream, _)| request.stream.is_empty() || stream[..] == request.stream[..])
            .flat_map(|(stream, stored)| {
                stored.ranges().iter().map(|&(from, to)| RowRange {
                    stream: stream.to_vec(),
                    from,
                    to,
                })
            })
            .map(|range| room.take(&range).map(|()| range))
            .collect::<Result<_>>()?;
        let owner = row.watcher().and_then(|node| state.node(node));
        Ok(GetCoverageResponse {
            ranges,
            node_id: owner.map_or(0, |node| node.id.0),
            node_address: owner.map_or(String::new(), |node| node.address.clone()),
            node_certificate: owner
                .and_then(|node| node.certificate.clone())
                .unwrap_or_default(),
            assignment_epoch: row.assignment_epoch,
            checkpoint_ts: state.checkpoint_ts(row).0,
        })
    }
}
