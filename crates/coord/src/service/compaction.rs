//! Manual compaction, and the status of compaction tasks (`docs/rules.md` §7.11).

mod outlook;

use std::collections::HashSet;
use std::sync::Arc;

use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::feature::SORTED_SEGMENTS;
use quorate_meta::model;
use quorate_meta::model::compaction::{kind_name, state_name};
use quorate_meta::pb::CompactionState as TaskState;
use quorate_meta::plan::PlanPolicy;
use quorate_meta::plan::compact::{self, CompactionGroup, PlannedCompaction, Unsorted};
use quorate_meta::text::truncate;
use quorate_meta::{CollectionId, DataNodeId, RejectReason, SegmentId, State, Ts};
use quorate_rpc::proto::milvus::common::CompactionState;
use quorate_rpc::proto::milvus::milvus::{
    CompactionMergeInfo, GetCompactionPlansRequest, GetCompactionPlansResponse,
    GetCompactionStateRequest, GetCompactionStateResponse, ManualCompactionRequest,
    ManualCompactionResponse,
};
use quorate_rpc::proto::quorate::admin::{
    Compaction, ListCompactionsRequest, ListCompactionsResponse,
};
use quorate_rpc::status;

use super::answer::{IN_PAGES, Listing};
use super::info::check_id_count;
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::loops::jobs::analyze::AnalysisJobs;
use crate::loops::jobs::compaction::{CompactionJobs, aging, drop_expired, rewrite_or_drop, start};
use crate::loops::jobs::{JobKind, TIMED_OUT};

/// The id of a request that found nothing to do.
const NOTHING: i64 = -1;
/// Why a clustering by vectors is not given to a data node.
const WITHOUT_CENTROIDS: &str = "its centroids have not been computed yet";

impl Coordinator {
    /// Compacts everything in a collection that can be compacted, whatever the thresholds say, and even if
    /// automatic compaction is off. Partition, channel and segments narrow it down (a task counts if it
    /// touches one of the segments). Deletes of level zero go first: rows they hit are removed by a later
    /// request, or by automatic compaction. A major compaction clusters, and with `sort` segments are
    /// sorted instead. If there is nothing to do, the id is -1.
    ///
    /// # Errors
    /// Compaction is switched off, `CollectionNotFound` for an unknown name, nothing can be clustered, or this replica
    /// does not lead.
    pub async fn manual_compaction(
        &self,
        request: ManualCompactionRequest,
    ) -> Result<ManualCompactionResponse> {
        let scope = self.scope()?;
        let policy = &self.settings().policy;
        if !policy.compaction.enabled {
            return Err(ApiError::Rejected(
                RejectReason::IllegalState,
                "compaction is disabled; set dataCoord.enableCompaction".into(),
            ));
        }
        // No data node would take such a task, and it would keep its segments.
        if (request.major_compaction || request.sort) && self.settings().mode.is_milvus() {
            return Err(ApiError::Rejected(
                RejectReason::IllegalState,
                "Milvus's data nodes do not support clustering or sorting (quorate.milvus.rootPath)"
                    .into(),
            ));
        }
        if request.major_compaction {
            return self.cluster_by_hand(&scope, &request).await;
        }
        check_id_count(request.segment_ids.len())?;
        let named: HashSet<i64> = request.segment_ids.iter().copied().collect();
        self.node.barrier(Linearizable).await?;
        let groups: Vec<CompactionGroup> = {
            let state = self.state();
            let collection = collection_of(&state, &request)?;
            let groups = collection.map(|id| wanted_groups(&state, id, &request));
            groups.into_iter().flatten().collect()
        };
        if request.sort && self.state().feature_level() < SORTED_SEGMENTS {
            let early = Unsorted::Early.to_string();
            return Err(ApiError::Rejected(RejectReason::IllegalState, early));
        }
        let now = scope.clock.stamp();
        let mut planned = Vec::new();
        for group in &groups {
            let (tasks, aging) = {
                let state = self.state();
                let own = policy.plan.of(&state, group.collection);
                if request.sort {
                    (sorts(&state, group, now, &own), None)
                } else {
                    let plan = compact::plan_group(&state, group, now, &own, true);
                    let aging = aging(&state, group, &plan, &scope);
                    (plan.tasks, aging)
                }
            };
            planned.extend(tasks.into_iter().filter(|task| touches(task, &named)));
            if let Some(mut aging) = aging {
                let wanted = |id: &SegmentId| named.is_empty() || named.contains(&id.0);
                aging.segments.retain(wanted);
                let judged = rewrite_or_drop(self, &scope, &aging, true).await?;
                drop_expired(&scope, &aging, &judged.over).await?;
                planned.extend(judged.tasks);
            }
            tokio::task::yield_now().await;
        }
        let mut response = nothing_started();
        if planned.is_empty() {
            return Ok(response);
        }
        let trigger_id = scope.alloc_ids(1).await?;
        for task in &planned {
            let started = start(self, &scope, task, trigger_id).await;
            count(&mut response, trigger_id, started)?;
        }
        Ok(response)
    }

    /// The state of a request's tasks. A request that is forgotten is completed, with zeros, as in Milvus.
    ///
    /// # Errors
    /// There never was such a request, or this replica does not lead.
    pub async fn get_compaction_state(
        &self,
        request: GetCompactionStateRequest,
        consistency: Consistency,
    ) -> Result<GetCompactionStateResponse> {
        let state = self.node.read(consistency).await?;
        must_have_been(&state, request.compaction_id)?;
        let mut response = GetCompactionStateResponse {
            status: Some(status::ok()),
            ..Default::default()
        };
        for row in tasks_of(&state, request.compaction_id) {
            let count = match row.state() {
                TaskState::Completed => &mut response.completed_plan_no,
                TaskState::Failed if row.fail_reason().starts_with(TIMED_OUT) => {
                    &mut response.timeout_plan_no
                }
                TaskState::Failed => &mut response.failed_plan_no,
                _ => &mut response.executing_plan_no,
            };
            *count += 1;
        }
        response.state = overall(response.executing_plan_no > 0).into();
        Ok(response)
    }

    /// Inputs and outputs of the tasks of a request; -1 stands for an output that is not known yet.
    ///
    /// # Errors
    /// There never was such a request, or this replica does not lead.
    pub async fn get_compaction_state_with_plans(
        &self,
        request: GetCompactionPlansRequest,
        consistency: Consistency,
    ) -> Result<GetCompactionPlansResponse> {
        let state = self.node.read(consistency).await?;
        must_have_been(&state, request.compaction_id)?;
        let mut running = false;
        let mut merge_infos = Vec::new();
        for row in tasks_of(&state, request.compaction_id) {
            running |= row.is_live();
            let sources = inputs_of(row);
            let targets = match row.outputs() {
                // No row was left. Milvus names an empty, dropped segment here; no segment has the plan's id either.
                [] if row.state() == TaskState::Completed && self.settings().mode.is_milvus() => {
                    vec![row.id()]
                }
                [] => vec![NOTHING],
                outputs => outputs.iter().map(|id| id.0).collect(),
            };
            merge_infos.extend(targets.into_iter().map(|target| CompactionMergeInfo {
                sources: sources.clone(),
                target,
            }));
        }
        Ok(GetCompactionPlansResponse {
            status: Some(status::ok()),
            state: overall(running).into(),
            merge_infos,
        })
    }

    /// Tasks by plan id.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn list_compactions(
        &self,
        request: ListCompactionsRequest,
        consistency: Consistency,
    ) -> Result<ListCompactionsResponse> {
        let notes = self.notes(consistency)?;
        let listing = Listing::new(request.limit, IN_PAGES);
        let rows: Vec<Arc<model::Compaction>> = {
            let state = self.node.read(consistency).await?;
            let is_wanted = |row: &&Arc<model::Compaction>| {
                row.id() > request.after_id
                    && (request.include_ended || row.is_live())
                    && (request.collection_id == 0
                        || row.plan.collection_id == request.collection_id)
            };
            listing.choose(state.compactions().filter(is_wanted).cloned())
        };
        let _turn = self.long_answer_permit(rows.len()).await?;

        let listed = self.list_each(&rows, listing, |state, row| {
            let plan = row.plan.clone();
            let analysis = state.analysis(plan.plan_id);
            let analysis = analysis.filter(|row| !row.stage.is_finished());
            Ok(Compaction {
                plan_id: plan.plan_id,
                trigger_id: plan.trigger_id,
                kind: kind_name(plan.kind()).into(),
                state: state_name(row.state()).into(),
                collection_id: plan.collection_id,
                partition_id: plan.partition_id,
                inputs: inputs_of(row),
                outputs: row.outputs().iter().map(|id| id.0).collect(),
                node_id: DataNodeId::or_zero(row.holder().map(|holder| holder.node)),
                attempt: row.attempt,
                started_at: state.wall_time(row.started_at).0,
                ended_at: state.wall_time(row.ended_at().unwrap_or_default()).0,
                fail_reason: match row.is_live() {
                    true => match analysis {
                        None => {
                            let node = row.holder().map(|holder| holder.node);
                            let problem =
                                notes.hindrance(&CompactionJobs::order(plan.plan_id), node)?;
                            self.with_alarms(problem, inputs_of(row).into_iter().map(SegmentId))
                        }
                        Some(row) => {
                            let order = AnalysisJobs::order(plan.plan_id);
                            let node = row.stage.holder().map(|holder| holder.node);
                            match notes.hindrance(&order, node)?.as_str() {
                                "" => WITHOUT_CENTROIDS.to_owned(),
                                problem => format!("{WITHOUT_CENTROIDS}: {problem}"),
                            }
                        }
                    },
                    false => row.fail_reason().to_owned(),
                },
                channel: plan.channel,
                targets: plan.targets,
            })
        });
        let (compactions, more) = listed.await?;
        Ok(ListCompactionsResponse { compactions, more })
    }
}

/// The answer to a request that has found nothing to do so far.
pub(super) fn nothing_started() -> ManualCompactionResponse {
    ManualCompactionResponse {
        status: Some(status::ok()),
        compaction_id: NOTHING,
        compaction_plan_count: 0,
    }
}

/// Counts a task of a request. It is skipped if apply refused it: the state has changed since it was planned, or an
/// earlier task of the request excludes it.
///
/// # Errors
/// No quorum, or leadership is gone.
pub(super) fn count(
    response: &mut ManualCompactionResponse,
    trigger_id: i64,
    started: Result<i64>,
) -> Result<()> {
    match started {
        Ok(_) => {
            response.compaction_plan_count += 1;
            response.compaction_id = trigger_id;
        }
        Err(ApiError::Rejected(_, detail)) => {
            tracing::info!(trigger_id, detail, "compaction not started");
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Refuses an id that no request can have got. Requests with other ids may have ended and been forgotten.
fn must_have_been(state: &State, trigger_id: i64) -> Result<()> {
    if trigger_id == NOTHING || (1..state.id_bound()).contains(&trigger_id) {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "compaction {trigger_id} does not exist"
    )))
}

fn overall(running: bool) -> CompactionState {
    if running {
        CompactionState::Executing
    } else {
        CompactionState::Completed
    }
}

fn tasks_of(state: &State, trigger_id: i64) -> impl Iterator<Item = &model::Compaction> {
    state
        .compactions()
        .map(|row| row.as_ref())
        .filter(move |row| trigger_id > 0 && row.plan.trigger_id == trigger_id)
}

fn inputs_of(row: &model::Compaction) -> Vec<i64> {
    let inputs = row.plan.inputs.iter();
    inputs.map(|input| input.segment_id).collect()
}

/// The collection asked for. An unknown id has nothing to compact, as in Milvus.
pub(super) fn collection_of(
    state: &State,
    request: &ManualCompactionRequest,
) -> Result<Option<CollectionId>> {
    if request.collection_id == 0 && !request.collection_name.is_empty() {
        let name = &request.collection_name;
        return match state.find_collection(name) {
            Some(row) => Ok(Some(CollectionId(row.id))),
            None => Err(ApiError::Rejected(
                RejectReason::CollectionNotFound,
                format!("collection not found[collection={}]", truncate(name)),
            )),
        };
    }
    let id = CollectionId(request.collection_id);
    Ok(state.live_collection(id).map(|_| id))
}

pub(super) fn wanted_groups(
    state: &State,
    collection: CollectionId,
    request: &ManualCompactionRequest,
) -> impl Iterator<Item = CompactionGroup> {
    let groups = compact::groups(state).into_iter();
    groups.filter(move |group| {
        group.collection == collection
            && (request.partition_id <= 0
                || group.partition.0 < 0
                || group.partition.0 == request.partition_id)
            && (request.channel.is_empty() || *group.channel == *request.channel)
    })
}

/// Tasks that sort all unsorted segments of a group.
fn sorts(
    state: &State,
    group: &CompactionGroup,
    now: Ts,
    policy: &PlanPolicy,
) -> Vec<PlannedCompaction> {
    let rewrites = compact::plan_group(state, group, now, policy, false);
    compact::plan_sorts(state, group, now, policy, &rewrites, true).tasks
}

fn touches(task: &PlannedCompaction, segments: &HashSet<i64>) -> bool {
    let is_named = |id: i64| segments.contains(&id);
    segments.is_empty()
        || task.inputs.iter().any(|input| is_named(input.segment_id))
        || task.targets.iter().any(|SegmentId(id)| is_named(*id))
}
