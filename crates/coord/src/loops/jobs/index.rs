//! Index builds on data nodes: one for each flushed segment and live index (`docs/rules.md` §8).
//!
//! Each attempt increments the build's version, and each version writes to separate paths, so late writes from an
//! abandoned attempt have no effect.

mod build_status;
mod missing;
mod request;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use quorate_meta::command::Command;
use quorate_meta::model::{DataNode, IndexBuild};
use quorate_meta::pb;
use quorate_meta::{DataNodeId, State};
use quorate_rpc::proto::milvus::index::{CreateJobRequest, IndexTaskInfo};
use tokio::time::Instant;

use super::{JobKind, JobLimits, JobRefusal, JobRow, JobStanding};
use crate::coordinator::Coordinator;
use crate::error::ApiError;
use crate::leader::Scope;
use crate::metrics;
use crate::outbound::NodeError;
use crate::settings::LeaderPolicy;

use request::Work;

/// Builds without files that are finished in one round. Their proposals share entries.
const AT_ONCE: usize = 256;

/// Limits from the settings.
pub(crate) fn limits(policy: &LeaderPolicy) -> JobLimits {
    JobLimits {
        per_node: policy.work.builds_per_node,
        // Without its index a segment is not ready, however long it takes.
        tries: u32::MAX,
        // Builds stay in the state as long as their segment and index.
        keep_ended: Duration::MAX,
        time_setting: "quorate.node.indexTimeout",
    }
}

/// Index builds.
pub(crate) struct IndexBuilds {
    coordinator: Arc<Coordinator>,
    scope: Arc<Scope>,
    /// When all segments were last scanned for missing builds.
    scanned: Option<Instant>,
}

pub(in crate::loops) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let wakes = coordinator.wakes().clone();
    let builds = IndexBuilds {
        coordinator: coordinator.clone(),
        scope: scope.clone(),
        scanned: None,
    };
    super::run(&coordinator, &scope, builds, &wakes.index).await;
}

#[async_trait]
impl JobKind for IndexBuilds {
    const NAME: &'static str = metrics::INDEX_JOB;
    type Row = IndexBuild;
    type Task = CreateJobRequest;
    type Note = ();
    type Made = IndexTaskInfo;

    fn limits(&self) -> JobLimits {
        limits(&self.coordinator.settings().policy)
    }

    fn time_max(&self, _row: &IndexBuild) -> Duration {
        self.coordinator.settings().policy.work.build_timeout
    }

    fn suits(node: &DataNode) -> bool {
        // An index node that is stopping finishes the builds that it has.
        node.builds_indexes() && !(node.is_of_milvus() && node.is_excused())
    }

    fn job(row: &IndexBuild) -> JobRow {
        JobRow {
            id: row.id,
            attempt: row.version,
            holder: row.stage.holder(),
        }
    }

    fn open(state: &State) -> impl Iterator<Item = &Arc<IndexBuild>> {
        state.open_builds()
    }

    async fn plan(&mut self) {
        missing::open(&self.coordinator, &self.scope, &mut self.scanned).await;
        let has_work = self.coordinator.state().open_builds().next().is_some();
        if has_work && self.coordinator.settings().mode.is_milvus() {
            self.finish_without_files().await;
            self.coordinator.refresh_index_slots(&self.scope).await;
        }
    }

    async fn assign(
        &self,
        row: &IndexBuild,
        node: DataNodeId,
    ) -> Result<Option<(CreateJobRequest, ())>, JobRefusal> {
        let version = row.version.saturating_add(1);
        let work = request::read(&self.coordinator, row, version)
            .map_err(|error| JobRefusal::Again(error.to_string()))?;
        match work {
            Work::Gone => Ok(None),
            Work::NoFiles => self.finish_empty(row, node).await.map(|()| None),
            Work::Send(request) => {
                self.scope
                    .propose_fenced(assigned(row, node, version))
                    .await?;
                Ok(Some((*request, ())))
            }
        }
    }

    async fn send(&self, address: &str, task: CreateJobRequest) -> Result<(), NodeError> {
        let nodes = &self.coordinator.data_nodes;
        nodes
            .create_index_job(address, task, self.rpc_timeout())
            .await
    }

    async fn ask(
        &self,
        address: &str,
        rows: &[Arc<IndexBuild>],
    ) -> Vec<Result<JobStanding<IndexTaskInfo>, NodeError>> {
        let ids = rows.iter().map(|row| row.id).collect();
        let nodes = &self.coordinator.data_nodes;
        let answer = nodes
            .query_index_jobs(address, ids, self.rpc_timeout())
            .await;
        let standing = |row: &Arc<IndexBuild>| match &answer {
            Ok(told) => Ok(build_status::of(row, told, || {
                request::is_new(&self.coordinator, row)
            })),
            Err(error) => Err(error.clone()),
        };
        rows.iter().map(standing).collect()
    }

    async fn drop_on_node(&self, address: &str, ids: Vec<i64>) -> Result<(), NodeError> {
        let nodes = &self.coordinator.data_nodes;
        nodes
            .drop_index_jobs(address, ids, self.rpc_timeout())
            .await
    }

    fn finish(
        &self,
        row: &IndexBuild,
        made: &IndexTaskInfo,
        _note: Option<&()>,
    ) -> Result<Command, JobRefusal> {
        if !made.fail_reason.is_empty() {
            tracing::warn!(build = row.id, "{}", made.fail_reason);
        }
        let is_milvus = self.coordinator.settings().mode.is_milvus();
        let engine_version = is_milvus.then_some(made.current_index_version);
        Ok(finished(row.id, row.version, made, engine_version))
    }

    async fn prepare(&self, _row: &IndexBuild, finish: &Command) -> Result<(), ApiError> {
        self.coordinator.check_roots(finish).await
    }

    fn take_back(row: &IndexBuild) -> Command {
        Command::AssignIndexBuild(pb::AssignIndexBuild {
            build_id: row.id,
            node_id: 0,
            version: row.version,
        })
    }

    fn fail(row: &IndexBuild, fail_reason: String) -> Command {
        Command::FinishIndexBuild(pb::FinishIndexBuild {
            build_id: row.id,
            version: row.version,
            fail_reason,
            ..Default::default()
        })
    }
}

impl IndexBuilds {
    /// Finishes builds that have no files. They must not wait for a slot: most index nodes have one, and a build can take
    /// minutes.
    async fn finish_without_files(&self) {
        let live = self
            .scope
            .live_nodes(self.coordinator.settings().policy.node_lease);
        let (node, rows) = {
            let state = self.coordinator.state();
            let can_build = |id: &DataNodeId| state.node(*id).is_some_and(|it| Self::suits(it));
            let Some(node) = live.into_iter().find(can_build) else {
                return;
            };
            let waiting = Self::waiting(&state, self.scope.clock.stamp());
            let empty = waiting.filter(|row| request::has_no_files(&self.coordinator, &state, row));
            (node, empty.take(AT_ONCE).cloned().collect::<Vec<_>>())
        };
        // What fails here is dispatched as usual.
        join_all(rows.iter().map(|row| self.finish_empty(row, node))).await;
    }

    async fn finish_empty(&self, row: &IndexBuild, node: DataNodeId) -> Result<(), JobRefusal> {
        let version = row.version.saturating_add(1);
        self.scope
            .propose_fenced(assigned(row, node, version))
            .await?;
        let finish = finished(row.id, version, &IndexTaskInfo::default(), None);
        self.scope.propose_fenced(finish).await?;
        Ok(())
    }

    fn rpc_timeout(&self) -> Duration {
        self.coordinator.settings().policy.compaction.rpc_timeout
    }
}

fn assigned(row: &IndexBuild, node: DataNodeId, version: u32) -> Command {
    Command::AssignIndexBuild(pb::AssignIndexBuild {
        build_id: row.id,
        node_id: node.0,
        version,
    })
}

fn finished(
    build_id: i64,
    version: u32,
    made: &IndexTaskInfo,
    engine_version: Option<i32>,
) -> Command {
    Command::FinishIndexBuild(pb::FinishIndexBuild {
        build_id,
        version,
        success: true,
        files: made.index_file_keys.clone(),
        serialized_bytes: made.serialized_size,
        memory_bytes: made.mem_size,
        engine_version,
        ..Default::default()
    })
}
