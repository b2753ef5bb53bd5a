//! The capacity of Milvus's index nodes, from GetJobStats: the number of concurrent builds, and disk support.

use std::time::Duration;

use futures::future::join_all;
use quorate_meta::DataNodeId;
use quorate_meta::pb::NodeRole;
use quorate_rpc::proto::milvus::index::{CreateIndexRequest, GetJobStatsResponse};
use quorate_rpc::status::Code;
use tokio::time::Instant;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::outbound::registered_endpoint;

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node's number of slots is used before it is asked again.
const VALID_FOR: Duration = Duration::from_secs(30);
/// The index type that needs `indexNode.enableDisk`.
const DISKANN: &str = "DISKANN";

/// `indexNode.scheduler.buildParallel`, by what is free and what is in use. Without a free slot, builds may be queued.
fn slots_of(stats: &GetJobStatsResponse) -> u32 {
    let slots = match stats.task_slots {
        ..=0 => stats.in_progress_job_num,
        free => free.saturating_add(stats.total_job_num),
    };
    u32::try_from(slots.max(1)).unwrap_or(u32::MAX)
}

impl Coordinator {
    async fn job_stats(
        &self,
        is_wanted: impl Fn(DataNodeId) -> bool,
    ) -> Vec<(DataNodeId, Option<GetJobStatsResponse>)> {
        let nodes: Vec<(DataNodeId, String)> = {
            let state = self.state();
            let nodes = state
                .nodes()
                .filter(|node| node.role == NodeRole::MilvusIndex && is_wanted(node.id));
            nodes
                .map(|node| (node.id, registered_endpoint(node)))
                .collect()
        };
        let requests = nodes
            .iter()
            .map(|(_, endpoint)| self.data_nodes.job_stats(endpoint, TIMEOUT));
        let responses = join_all(requests).await.into_iter().map(|it| it.ok());
        nodes.iter().map(|(id, _)| *id).zip(responses).collect()
    }

    /// Asks the index nodes whose slots are not known, or may have changed.
    pub(crate) async fn refresh_index_slots(&self, scope: &Scope) {
        let known = &scope.index_slots.0;
        known.lock().retain(|_, (at, _)| at.elapsed() < VALID_FOR);
        for (node, stats) in self
            .job_stats(|node| !known.lock().contains_key(&node))
            .await
        {
            known
                .lock()
                .insert(node, (Instant::now(), stats.as_ref().map(slots_of)));
        }
    }

    /// Checks that some index node can build this index.
    ///
    /// # Errors
    /// It is a disk index, and no index node has a disk.
    pub(crate) async fn check_index_nodes(&self, request: &CreateIndexRequest) -> Result<()> {
        let mut params = request.index_params.iter();
        let needs_disk = params.any(|pair| pair.key == "index_type" && pair.value == DISKANN);
        if !needs_disk || !self.settings().mode.is_milvus() {
            return Ok(());
        }
        let stats = self.job_stats(|_| true).await;
        match stats
            .iter()
            .flat_map(|(_, stats)| stats)
            .any(|it| it.enable_disk)
        {
            true => Ok(()),
            false => Err(ApiError::Failed(
                Code::IndexNotSupported,
                format!("index type not supported[indexType={DISKANN}]"),
            )),
        }
    }
}
