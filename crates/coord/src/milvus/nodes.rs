//! Adapts Milvus's nodes to the trait that Quorate's data nodes use. They receive channels through etcd keys, report
//! index files without their directories, and have their own compaction protocol.

mod compaction;

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use prost::Message;
use quorate_etcd::api::{DeleteRangeRequest, PutRequest, RangeRequest};
use quorate_etcd::log::command::Command as Change;
use quorate_meta::DataNodeId;
use quorate_meta::feature::ENGINE_VERSIONS;
use quorate_meta::model::IndexFiles;
use quorate_meta::pb::NodeRole;
use quorate_objects::IndexPath;
use quorate_rpc::proto::milvus::common::StateCode;
use quorate_rpc::proto::milvus::data;
use quorate_rpc::proto::milvus::data::{
    ChannelOperationProgressResponse, ChannelOperationsRequest, ChannelWatchInfo,
    ChannelWatchState, CompactionPlan, CompactionPlanResult, CompactionStateRequest,
    FlushChannelsRequest, FlushSegmentsRequest, SyncSegmentsRequest,
};
use quorate_rpc::proto::milvus::index::{
    AnalyzeRequest, AnalyzeResult, CreateJobRequest, GetJobStatsResponse, IndexTaskInfo,
};
use tokio::time::Instant;

use super::keys::common_engine_version;
use crate::coordinator::Coordinator;
use crate::leader::Scope;
use crate::milvus::{MilvusKeys, keys_below, to_storage_config};
use crate::outbound::{DataNodes, NodeError};
use quorate_etcd_server::change_as_leader;

/// Passes calls on, and translates those to the nodes of a Milvus.
pub(crate) struct MilvusNodes {
    nodes: Arc<dyn DataNodes>,
    coordinator: Weak<Coordinator>,
}

/// The address of an endpoint; for a node of a Milvus also its id.
fn split(endpoint: &str) -> (&str, Option<DataNodeId>) {
    let parts = endpoint.rsplit_once('#');
    // The name of a certificate can have a `#`, too. No id follows that one.
    let own = parts.and_then(|(address, id)| Some((address, id.parse::<i64>().ok()?)));
    own.map_or((endpoint, None), |(address, id)| {
        (address, Some(DataNodeId(id)))
    })
}

impl MilvusNodes {
    /// `nodes` carries out all calls.
    pub(crate) fn new(nodes: Arc<dyn DataNodes>, coordinator: Weak<Coordinator>) -> Self {
        Self { nodes, coordinator }
    }

    fn coordinator(&self) -> Result<Arc<Coordinator>, String> {
        let coordinator = self.coordinator.upgrade();
        coordinator.ok_or_else(|| "this replica is stopping".to_owned())
    }

    /// Orders a data node to take or give back a channel. The node answers by changing the key. While it works on it,
    /// the key must stay as it is: so an order that was written is not written again.
    async fn order(&self, node: DataNodeId, mut info: ChannelWatchInfo) -> Result<(), String> {
        let coordinator = self.coordinator()?;
        let channel = info.vchan.as_ref().map(|vchan| &*vchan.channel_name);
        let key = watch_key(&coordinator, node, channel.unwrap_or_default());
        let written = read_watch(&coordinator, &key).await?;
        let written = written.map(|written| written.op_id);
        if written == Some(info.op_id) {
            return Ok(());
        }
        let scope = coordinator.scope().map_err(|error| error.to_string())?;
        if written.is_some() && info.state() == ChannelWatchState::ToWatch {
            // The node had the channel, and may have lost it without a word. Then it goes on with what it has, in which
            // the rows of refused saves are missing. It begins anew only when the key was gone.
            let left = DeleteRangeRequest {
                key: key.clone().into(),
                ..Default::default()
            };
            change(&scope, Change::DeleteRange(left)).await?;
        }
        info.assignment_epoch = 0;
        info.start_ts = i64::try_from(coordinator.node.clocks_ms() / 1000).unwrap_or(i64::MAX);
        let put = PutRequest {
            key: key.into(),
            value: info.encode_to_vec().into(),
            ..Default::default()
        };
        change(&scope, Change::Put(put)).await
    }

    /// What a data node has made of an order.
    async fn progress(
        &self,
        node: DataNodeId,
        asked: &ChannelWatchInfo,
    ) -> Result<ChannelOperationProgressResponse, String> {
        let coordinator = self.coordinator()?;
        let channel = asked.vchan.as_ref().map(|vchan| &*vchan.channel_name);
        let key = watch_key(&coordinator, node, channel.unwrap_or_default());
        let found = read_watch(&coordinator, &key).await?;
        let found = found.ok_or_else(|| format!("the key {key} no longer exists"))?;
        Ok(ChannelOperationProgressResponse {
            // Nodes may leave out what they do not know.
            op_id: match found.op_id {
                0 => asked.op_id,
                op_id => op_id,
            },
            state: found.state,
            progress: found.progress,
            ..Default::default()
        })
    }

    /// Ends compactions on a data node that are over here: that of one plan, or all.
    async fn end_plans(
        &self,
        address: &str,
        plan_id: Option<i64>,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let request = CompactionStateRequest::default();
        let told = self.nodes.compaction_state(address, request, timeout);
        let mut told = told.await?;
        told.retain(|told| plan_id.is_none_or(|id| compaction::plan_of(told) == id));
        let coordinator = within(address, timeout, async { self.coordinator() }).await?;
        let over: Vec<SyncSegmentsRequest> = {
            let state = coordinator.state();
            let over = told.iter();
            over.filter_map(|told| compaction::end_of(&state, told))
                .collect()
        };
        let (began, mut ended) = (Instant::now(), Ok(()));
        for request in over {
            // The next time is for the rest.
            if began.elapsed() >= timeout {
                break;
            }
            // One that is refused does not hold up the others.
            let synced = self.nodes.sync_segments(address, request, timeout).await;
            ended = ended.and(synced);
        }
        ended
    }
}

fn watch_key(coordinator: &Coordinator, node: DataNodeId, channel: &str) -> String {
    MilvusKeys::new(coordinator.settings().mode.root_path()).watch(node, channel)
}

/// The engine version for a new index build.
async fn engine_version(coordinator: &Coordinator) -> Result<i32, String> {
    // Another one could not be stored.
    if coordinator.state().feature_level() < ENGINE_VERSIONS {
        return Ok(IndexFiles::FORMER_ENGINE_VERSION);
    }
    let keys = MilvusKeys::new(coordinator.settings().mode.root_path());
    let query_nodes = keys_below(coordinator, keys.session("querynode-")).await;
    Ok(common_engine_version(
        &query_nodes.map_err(|error| error.to_string())?,
    ))
}

async fn change(scope: &Scope, change: Change) -> Result<(), String> {
    let changed = change_as_leader(scope, change).await;
    changed.map(drop).map_err(|error| error.to_string())
}

async fn read_watch(
    coordinator: &Coordinator,
    key: &str,
) -> Result<Option<ChannelWatchInfo>, String> {
    let request = RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    let found = coordinator.etcd.range(request).await;
    let found = found.map_err(|error| error.to_string())?.kvs;
    let Some(kv) = found.into_iter().next() else {
        return Ok(None);
    };
    let info = ChannelWatchInfo::decode(kv.value);
    info.map(Some)
        .map_err(|error| format!("the key {key} cannot be read: {error}"))
}

async fn within<T>(
    endpoint: &str,
    timeout: Duration,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, NodeError> {
    let done = tokio::time::timeout(timeout, work).await;
    done.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")))
        .map_err(|problem| NodeError {
            address: endpoint.to_owned(),
            problem,
        })
}

#[async_trait]
impl DataNodes for MilvusNodes {
    async fn session(
        &self,
        endpoint: &str,
        timeout: Duration,
    ) -> Result<Option<String>, NodeError> {
        match split(endpoint) {
            // Its key shows that it runs.
            (_, Some(_)) => Ok(None),
            (address, None) => self.nodes.session(address, timeout).await,
        }
    }

    async fn refuses_connections(&self, endpoint: &str, timeout: Duration) -> bool {
        let (address, _) = split(endpoint);
        self.nodes.refuses_connections(address, timeout).await
    }

    async fn component_state(
        &self,
        endpoint: &str,
        timeout: Duration,
    ) -> Result<StateCode, NodeError> {
        let (address, _) = split(endpoint);
        self.nodes.component_state(address, timeout).await
    }

    async fn system_info(
        &self,
        endpoint: &str,
        role: NodeRole,
        timeout: Duration,
    ) -> Result<String, NodeError> {
        let (address, _) = split(endpoint);
        self.nodes.system_info(address, role, timeout).await
    }

    async fn notify_channel(
        &self,
        endpoint: &str,
        request: ChannelOperationsRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let (address, Some(node)) = split(endpoint) else {
            return self.nodes.notify_channel(endpoint, request, timeout).await;
        };
        for info in request.infos {
            within(address, timeout, self.order(node, info)).await?;
        }
        Ok(())
    }

    async fn channel_progress(
        &self,
        endpoint: &str,
        request: ChannelWatchInfo,
        timeout: Duration,
    ) -> Result<ChannelOperationProgressResponse, NodeError> {
        let (address, Some(node)) = split(endpoint) else {
            return self
                .nodes
                .channel_progress(endpoint, request, timeout)
                .await;
        };
        within(address, timeout, self.progress(node, &request)).await
    }

    async fn flush_segments(
        &self,
        endpoint: &str,
        request: FlushSegmentsRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let (address, _) = split(endpoint);
        self.nodes.flush_segments(address, request, timeout).await
    }

    async fn flush_channels(
        &self,
        endpoint: &str,
        request: FlushChannelsRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let (address, _) = split(endpoint);
        self.nodes.flush_channels(address, request, timeout).await
    }

    async fn import(
        &self,
        endpoint: &str,
        request: data::ImportTaskRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let (address, _) = split(endpoint);
        self.nodes.import(address, request, timeout).await
    }

    async fn add_import_segment(
        &self,
        endpoint: &str,
        request: data::AddImportSegmentRequest,
        timeout: Duration,
    ) -> Result<Vec<u8>, NodeError> {
        let (address, _) = split(endpoint);
        let added = self.nodes.add_import_segment(address, request, timeout);
        added.await
    }

    async fn compact(
        &self,
        endpoint: &str,
        plan: CompactionPlan,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let (address, Some(_)) = split(endpoint) else {
            return self.nodes.compact(endpoint, plan, timeout).await;
        };
        let coordinator = within(address, timeout, async { self.coordinator() }).await?;
        let plan = compaction::to_milvus(&coordinator.state(), plan);
        self.nodes.compact_on_milvus(address, plan, timeout).await
    }

    async fn compaction_state(
        &self,
        endpoint: &str,
        request: CompactionStateRequest,
        timeout: Duration,
    ) -> Result<Vec<CompactionPlanResult>, NodeError> {
        let (address, node) = split(endpoint);
        let plan_id = request.plan_id;
        let told = self.nodes.compaction_state(address, request, timeout);
        let told = told.await?;
        if node.is_none() {
            return Ok(told);
        }
        let coordinator = within(address, timeout, async { self.coordinator() }).await?;
        let state = coordinator.state();
        Ok(compaction::from_milvus(&state, plan_id, told))
    }

    async fn drop_compaction(
        &self,
        endpoint: &str,
        plan_id: i64,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        match split(endpoint) {
            (address, Some(_)) => self.end_plans(address, Some(plan_id), timeout).await,
            (_, None) => self.nodes.drop_compaction(endpoint, plan_id, timeout).await,
        }
    }

    async fn end_compactions(&self, endpoint: &str, timeout: Duration) -> Result<(), NodeError> {
        match split(endpoint) {
            (address, Some(_)) => self.end_plans(address, None, timeout).await,
            (_, None) => Ok(()),
        }
    }

    async fn job_stats(
        &self,
        endpoint: &str,
        timeout: Duration,
    ) -> Result<GetJobStatsResponse, NodeError> {
        let (address, _) = split(endpoint);
        self.nodes.job_stats(address, timeout).await
    }

    async fn create_index_job(
        &self,
        endpoint: &str,
        mut request: CreateJobRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let (address, node) = split(endpoint);
        if node.is_some() {
            let coordinator = within(address, timeout, async { self.coordinator() }).await?;
            let settings = coordinator.settings();
            let store = &settings.object_store;
            let root = store.root();
            request.index_file_prefix = format!("{root}/{}", request.index_file_prefix);
            let variable = |name: &str| std::env::var(name).ok();
            let milvus = settings.mode.milvus();
            request.storage_config = milvus
                .map(|it| to_storage_config(store, &it.bucket, variable))
                .transpose()
                .map_err(|error| NodeError {
                    address: address.to_owned(),
                    problem: error.to_string(),
                })?;
            request.current_index_version =
                within(address, timeout, engine_version(&coordinator)).await?;
            // It keeps an earlier version of the build, and would refuse this one.
            let builds = vec![request.build_id];
            self.nodes.drop_index_jobs(address, builds, timeout).await?;
        }
        self.nodes.create_index_job(address, request, timeout).await
    }

    async fn query_index_jobs(
        &self,
        endpoint: &str,
        build_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<Vec<IndexTaskInfo>, NodeError> {
        let (address, node) = split(endpoint);
        let asked = self.nodes.query_index_jobs(address, build_ids, timeout);
        let mut told = asked.await?;
        if node.is_some() {
            let coordinator = within(address, timeout, async { self.coordinator() }).await?;
            let state = coordinator.state();
            for info in &mut told {
                let Some(build) = state.build(info.build_id) else {
                    continue;
                };
                let (version, partition, segment) =
                    (i64::from(build.version), build.partition.0, build.segment.0);
                for name in &mut info.index_file_keys {
                    if let Ok(path) = IndexPath::new(build.id, version, partition, segment, name) {
                        *name = path.to_string();
                    }
                }
            }
        }
        Ok(told)
    }

    async fn drop_index_jobs(
        &self,
        endpoint: &str,
        build_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let (address, _) = split(endpoint);
        self.nodes
            .drop_index_jobs(address, build_ids, timeout)
            .await
    }

    async fn analyze(
        &self,
        endpoint: &str,
        request: AnalyzeRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        self.nodes.analyze(endpoint, request, timeout).await
    }

    async fn query_analyses(
        &self,
        endpoint: &str,
        plan_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<Vec<AnalyzeResult>, NodeError> {
        self.nodes.query_analyses(endpoint, plan_ids, timeout).await
    }

    async fn drop_analyses(
        &self,
        endpoint: &str,
        plan_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        self.nodes.drop_analyses(endpoint, plan_ids, timeout).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_endpoints_of_a_milvus_end_with_an_id() {
        assert_eq!(split("n:1#5"), ("n:1", Some(DataNodeId(5))));
        for own in ["n:1", "node@n:1", "rack#7@n:1", "#@n:1"] {
            assert_eq!(split(own), (own, None));
        }
    }
}
