//! Analysis jobs: data nodes compute the centroids that vector clustering needs (`docs/rules.md` §7.42).
//!
//! An analysis is created with its clustering and has the same ID. Each attempt increments its version, and each
//! version writes the centroids to a separate path.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_meta::command::Command;
use quorate_meta::model::Analysis;
use quorate_meta::pb;
use quorate_meta::{CollectionId, DataNodeId, SegmentId, State};
use quorate_objects::CentroidsPath;
use quorate_rpc::proto::milvus::index::{AnalyzeRequest, AnalyzeResult, JobState, SegmentStats};

use super::{JobKind, JobLimits, JobRefusal, JobRow, JobStanding};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::metrics;
use crate::outbound::NodeError;
use crate::settings::LeaderPolicy;
use crate::wire::{schema_of, type_param};

/// Tries of an analysis before its clustering is given up. Deletes on its channel wait meanwhile.
const TRIES_MAX: u32 = 3;

/// Limits from the settings.
pub(crate) fn limits() -> JobLimits {
    JobLimits {
        // Each takes a processor and much memory.
        per_node: 1,
        tries: TRIES_MAX,
        // Its row is forgotten with that of the clustering.
        keep_ended: Duration::MAX,
        time_setting: "dataCoord.compaction.timeout",
    }
}

/// How long a data node may have an analysis without a result.
pub(crate) fn time_max(policy: &LeaderPolicy) -> Duration {
    policy.compaction.timeout
}

/// Analyses.
pub(crate) struct AnalysisJobs {
    coordinator: Arc<Coordinator>,
    scope: Arc<Scope>,
}

pub(in crate::loops) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let wakes = coordinator.wakes().clone();
    let analyses = AnalysisJobs {
        coordinator: coordinator.clone(),
        scope: scope.clone(),
    };
    super::run(&coordinator, &scope, analyses, &wakes.analysis).await;
}

#[async_trait]
impl JobKind for AnalysisJobs {
    const NAME: &'static str = metrics::ANALYSIS_JOB;
    type Row = Analysis;
    type Task = AnalyzeRequest;
    type Note = ();
    type Made = AnalyzeResult;

    fn limits(&self) -> JobLimits {
        limits()
    }

    fn time_max(&self, _row: &Analysis) -> Duration {
        time_max(&self.coordinator.settings().policy)
    }

    fn job(row: &Analysis) -> JobRow {
        JobRow {
            id: row.plan_id,
            attempt: row.version,
            holder: row.stage.holder(),
        }
    }

    fn open(state: &State) -> impl Iterator<Item = &Arc<Analysis>> {
        state.open_analyses()
    }

    /// Analyses are created with their clusterings.
    async fn plan(&mut self) {}

    async fn assign(
        &self,
        row: &Analysis,
        node: DataNodeId,
    ) -> std::result::Result<Option<(AnalyzeRequest, ())>, JobRefusal> {
        let version = row.version.saturating_add(1);
        let request = request(&self.coordinator, row.plan_id, version);
        let request = request.map_err(|error| match error {
            ApiError::Rejected(_, reason) => JobRefusal::Never(reason),
            error => JobRefusal::Again(error.to_string()),
        })?;
        let assign = Command::AssignAnalysis(pb::AssignAnalysis {
            plan_id: row.plan_id,
            node_id: node.0,
            version,
        });
        self.scope.propose_fenced(assign).await?;
        Ok(Some((request, ())))
    }

    async fn send(
        &self,
        address: &str,
        task: AnalyzeRequest,
    ) -> std::result::Result<(), NodeError> {
        let nodes = &self.coordinator.data_nodes;
        nodes.analyze(address, task, self.rpc_timeout()).await
    }

    async fn ask(
        &self,
        address: &str,
        rows: &[Arc<Analysis>],
    ) -> Vec<std::result::Result<JobStanding<AnalyzeResult>, NodeError>> {
        let ids = rows.iter().map(|row| row.plan_id).collect();
        let nodes = &self.coordinator.data_nodes;
        let answer = nodes.query_analyses(address, ids, self.rpc_timeout()).await;
        let standing = |row: &Arc<Analysis>| match &answer {
            Ok(told) => Ok(standing(row, told)),
            Err(error) => Err(error.clone()),
        };
        rows.iter().map(standing).collect()
    }

    async fn drop_on_node(
        &self,
        address: &str,
        ids: Vec<i64>,
    ) -> std::result::Result<(), NodeError> {
        let nodes = &self.coordinator.data_nodes;
        nodes.drop_analyses(address, ids, self.rpc_timeout()).await
    }

    fn finish(
        &self,
        row: &Analysis,
        _made: &AnalyzeResult,
        _note: Option<&()>,
    ) -> std::result::Result<Command, JobRefusal> {
        Ok(Command::FinishAnalysis(pb::FinishAnalysis {
            plan_id: row.plan_id,
            version: row.version,
            success: true,
            fail_reason: String::new(),
        }))
    }

    fn take_back(row: &Analysis) -> Command {
        Command::AssignAnalysis(pb::AssignAnalysis {
            plan_id: row.plan_id,
            node_id: 0,
            version: row.version,
        })
    }

    fn fail(row: &Analysis, fail_reason: String) -> Command {
        Command::FinishAnalysis(pb::FinishAnalysis {
            plan_id: row.plan_id,
            version: row.version,
            success: false,
            fail_reason,
        })
    }
}

impl AnalysisJobs {
    fn rpc_timeout(&self) -> Duration {
        self.coordinator.settings().policy.compaction.rpc_timeout
    }
}

/// The state of an analysis, by its data node's answer.
fn standing(row: &Analysis, told: &[AnalyzeResult]) -> JobStanding<AnalyzeResult> {
    let Some(result) = told.iter().find(|result| result.task_id == row.plan_id) else {
        return JobStanding::Lost("its data node has no record of it".into());
    };
    let is_of_this_try = || {
        CentroidsPath::parse(&result.centroids_file)
            .is_ok_and(|path| path.plan == row.plan_id && path.version == i64::from(row.version))
    };
    match result.state() {
        JobState::Finished if is_of_this_try() => JobStanding::Done(result.clone()),
        JobState::Finished => {
            JobStanding::Lost("its data node reported centroids from a different attempt".into())
        }
        JobState::Failed => JobStanding::Failed(result.fail_reason.clone()),
        JobState::None | JobState::Retry => JobStanding::Lost(result.fail_reason.clone()),
        JobState::Init | JobState::InProgress => JobStanding::Runs,
    }
}

/// The request to a data node, with the log files that have the vectors.
///
/// # Errors
/// The clustering or an input is gone, the disk fails, or the collection does not have the field.
fn request(coordinator: &Coordinator, plan_id: i64, version: u32) -> Result<AnalyzeRequest> {
    let state = coordinator.state();
    let gone = || ApiError::Internal(format!("clustering {plan_id} not found"));
    let plan = state.compaction(plan_id).map(|row| &row.plan);
    let plan = plan.ok_or_else(gone)?;
    let collection = state.live_collection(CollectionId(plan.collection_id));
    let schema = schema_of(collection.ok_or_else(gone)?)?;
    let id = plan.clustering_field;
    let field = schema.fields.into_iter().find(|field| field.field_id == id);
    let field = field.ok_or_else(|| {
        let collection = plan.collection_id;
        ApiError::Internal(format!("collection {collection} has no field {id}"))
    })?;
    let mut request = AnalyzeRequest {
        task_id: plan_id,
        collection_id: plan.collection_id,
        partition_id: plan.partition_id,
        field_id: id,
        field_name: field.name.clone(),
        field_type: field.data_type,
        version: version.into(),
        dim: type_param(&field, "dim").unwrap_or(0).into(),
        num_clusters: plan.centroids.into(),
        field: Some(field),
        ..Default::default()
    };
    for input in &plan.inputs {
        let input = SegmentId(input.segment_id);
        let (segment, files) = coordinator.segment_with_files(&state, input)?;
        let logs = files
            .iter()
            .filter(|file| file.kind() == pb::LogKind::Insert && file.field_id == id);
        let stats = SegmentStats {
            id: input.0,
            num_rows: segment.rows,
            log_i_ds: logs.map(|file| file.log_id).collect(),
        };
        request.segment_stats.insert(input.0, stats);
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_centroids_of_this_try_end_an_analysis() {
        let row = Analysis {
            version: 2,
            ..Analysis::new(9)
        };
        let told = |state: JobState, file: &str| {
            let result = AnalyzeResult {
                task_id: 9,
                state: state.into(),
                centroids_file: file.into(),
                ..Default::default()
            };
            standing(&row, &[result])
        };
        let good = "root/analyze_stats/9/2/1/2/101/centroids";
        assert!(matches!(
            told(JobState::Finished, good),
            JobStanding::Done(_)
        ));
        for file in ["", "analyze_stats/9/1/1/2/101/centroids", "centroids"] {
            let told = told(JobState::Finished, file);
            assert!(matches!(told, JobStanding::Lost(_)), "{file}");
        }
        assert!(matches!(told(JobState::Failed, ""), JobStanding::Failed(_)));
        assert!(matches!(told(JobState::InProgress, ""), JobStanding::Runs));
        assert!(matches!(standing(&row, &[]), JobStanding::Lost(_)));
    }
}
