//! Compaction: plans tasks, dispatches them to data nodes, and commits their results (`docs/rules.md` §7).

mod cluster;
mod expiry;
mod finish;
mod idle;
mod plan;
mod result;
mod trigger;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use quorate_meta::command::Command;
use quorate_meta::model::compaction::kind_name;
use quorate_meta::model::{Compaction, DataNode};
use quorate_meta::pb::{self, CompactionKind};
use quorate_meta::plan::schedule;
use quorate_meta::{DataNodeId, State, Ts};
use quorate_rpc::proto::milvus::data::{
    CompactionPlan, CompactionPlanResult, CompactionStateRequest,
};
use tokio::time::Instant;

use super::{FORGET_SLICE, JobKind, JobLimits, JobRefusal, JobRow, JobStanding};
use crate::coordinator::Coordinator;
use crate::error::ApiError;
use crate::leader::Scope;
use crate::metrics;
use crate::outbound::{NodeError, base_for, registered_endpoint};
use crate::settings::LeaderPolicy;

pub(crate) use cluster::start_clustering;
pub(crate) use expiry::{aging, drop_expired, rewrite_or_drop};
pub(crate) use idle::{Brakes, idle};
pub(crate) use trigger::start;

/// Tries of a task before it is given up.
const TRIES_MAX: u32 = 5;
/// Time between two looks for compactions that have ended and that data nodes of a Milvus still have.
const SETTLE_INTERVAL: Duration = Duration::from_secs(10);

/// Compaction tasks.
pub(crate) struct CompactionJobs {
    coordinator: Arc<Coordinator>,
    scope: Arc<Scope>,
    trigger: trigger::CompactionTrigger,
    clusterings: cluster::Clusterings,
    settled: Option<Instant>,
}

pub(in crate::loops) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let wakes = coordinator.wakes().clone();
    let tasks = CompactionJobs {
        coordinator: coordinator.clone(),
        scope: scope.clone(),
        trigger: trigger::CompactionTrigger::default(),
        clusterings: cluster::Clusterings::default(),
        settled: None,
    };
    super::run(&coordinator, &scope, tasks, &wakes.compaction).await;
}

#[async_trait]
impl JobKind for CompactionJobs {
    const NAME: &'static str = metrics::COMPACTION_JOB;
    type Row = Compaction;
    type Task = CompactionPlan;
    type Note = plan::Read;
    type Made = CompactionPlanResult;

    fn limits(&self) -> JobLimits {
        limits(&self.coordinator.settings().policy)
    }

    fn time_max(&self, row: &Compaction) -> Duration {
        time_max(&self.coordinator.settings().policy, row)
    }

    fn time_setting(&self, row: &Compaction) -> &'static str {
        match row.kind() {
            CompactionKind::Clustering => "dataCoord.compaction.clustering.timeout",
            _ => self.limits().time_setting,
        }
    }

    fn suits(node: &DataNode) -> bool {
        node.takes_channels()
    }

    fn may_have(state: &State, row: &Compaction, node: &DataNode) -> bool {
        if !node.is_of_milvus() {
            return true;
        }
        // Such a node does nothing else, and only to segments of its own channels.
        let is_merge = matches!(row.kind(), CompactionKind::Merge | CompactionKind::Mix);
        let channel = state.channel(&row.plan.channel);
        let watcher = channel.and_then(|channel| channel.watcher());
        is_merge && watcher == Some(node.id)
    }

    fn job(row: &Compaction) -> JobRow {
        JobRow {
            id: row.id(),
            attempt: row.attempt,
            holder: row.holder(),
        }
    }

    fn open(state: &State) -> impl Iterator<Item = &Arc<Compaction>> {
        state.live_compactions()
    }

    fn waiting(state: &State, now: Ts) -> impl Iterator<Item = &Arc<Compaction>> {
        let order = schedule::dispatch_order(state, now).into_iter();
        order.filter_map(|id| state.compaction(id))
    }

    async fn plan(&mut self) {
        self.trigger.round(&self.coordinator, &self.scope).await;
        self.clusterings.round(&self.coordinator, &self.scope).await;
    }

    async fn assign(
        &self,
        row: &Compaction,
        node: DataNodeId,
    ) -> Result<Option<(CompactionPlan, plan::Read)>, JobRefusal> {
        let (mut task, read) = plan::read(&self.coordinator, row)?;
        plan::assign(&self.coordinator, &self.scope, row, node, &mut task).await?;
        Ok(Some((task, read)))
    }

    async fn send(&self, address: &str, task: CompactionPlan) -> Result<(), NodeError> {
        let nodes = &self.coordinator.data_nodes;
        nodes.compact(address, task, self.rpc_timeout()).await
    }

    async fn ask(
        &self,
        address: &str,
        rows: &[Arc<Compaction>],
    ) -> Vec<Result<JobStanding<CompactionPlanResult>, NodeError>> {
        let (nodes, timeout) = (&self.coordinator.data_nodes, self.rpc_timeout());
        let requests = rows.iter().map(|row| CompactionStateRequest {
            base: row.holder().and_then(|holder| base_for(holder.node)),
            plan_id: row.id(),
        });
        let asking = requests.map(|request| nodes.compaction_state(address, request, timeout));
        let answers = join_all(asking).await;
        let told = rows.iter().zip(answers);
        told.map(|(row, answer)| answer.map(|results| finish::standing(row, results)))
            .collect()
    }

    async fn drop_on_node(&self, address: &str, ids: Vec<i64>) -> Result<(), NodeError> {
        let (nodes, timeout) = (&self.coordinator.data_nodes, self.rpc_timeout());
        let calls = ids
            .into_iter()
            .map(|id| nodes.drop_compaction(address, id, timeout));
        join_all(calls).await.into_iter().collect()
    }

    fn finish(
        &self,
        row: &Compaction,
        made: &CompactionPlanResult,
        note: Option<&plan::Read>,
    ) -> Result<Command, JobRefusal> {
        finish::command(&self.coordinator, row, made, note).map(Command::FinishCompaction)
    }

    async fn prepare(&self, row: &Compaction, finish: &Command) -> Result<(), ApiError> {
        self.coordinator.check_roots(finish).await?;
        match finish {
            Command::FinishCompaction(finish) => {
                self.coordinator.copy_to_outputs(&row.plan, finish).await
            }
            _ => Ok(()),
        }
    }

    fn finished(&self, row: &Compaction) {
        let state = self.coordinator.state();
        let took_ms = age_ms(&state, &self.scope, row.started_at);
        metrics::compacted(kind_name(row.kind()), took_ms);
        let outputs = state.compaction(row.id()).map(|row| row.outputs());
        let outputs = outputs.into_iter().flatten();
        for made in outputs.filter_map(|id| state.segment(*id)) {
            metrics::COMPACTED_SEGMENT_BYTES.record(made.size_bytes as f64);
        }
    }

    async fn settle(&mut self) {
        let is_early = |at: Instant| at.elapsed() < SETTLE_INTERVAL;
        if self.settled.is_some_and(is_early) {
            return;
        }
        self.settled = Some(Instant::now());
        let endpoints: Vec<String> = {
            let state = self.coordinator.state();
            let compacting = |node: &&Arc<DataNode>| node.is_of_milvus() && node.takes_channels();
            let nodes = state.nodes().filter(compacting);
            nodes.map(|node| registered_endpoint(node)).collect()
        };
        let (nodes, timeout) = (&self.coordinator.data_nodes, self.rpc_timeout());
        let ending = endpoints
            .iter()
            .map(|at| nodes.end_compactions(at, timeout));
        for error in join_all(ending).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "failed to notify a Milvus data node of finished compactions");
        }
    }

    fn take_back(row: &Compaction) -> Command {
        // The next try gets fresh ids, so that whatever the node still writes lies elsewhere.
        Command::AssignCompaction(pb::AssignCompaction {
            plan_id: row.id(),
            node_id: 0,
            attempt: row.attempt,
            segment_ids: None,
            log_ids: None,
        })
    }

    fn fail(row: &Compaction, reason: String) -> Command {
        Command::FailCompaction(pb::FailCompaction {
            plan_id: row.id(),
            reason,
        })
    }

    fn forget(state: &State, is_old: &dyn Fn(Ts) -> bool) -> Option<Command> {
        // Rows are sorted by id, and so by their start: after the first recent one, all are recent.
        let ended = state
            .compactions()
            .take_while(|row| is_old(row.started_at))
            .filter(|row| row.ended_at().is_some_and(is_old));
        let plan_ids: Vec<i64> = ended.map(|row| row.id()).take(FORGET_SLICE).collect();
        (!plan_ids.is_empty()).then_some(Command::ForgetCompactions(pb::ForgetCompactions {
            plan_ids,
        }))
    }
}

impl CompactionJobs {
    fn rpc_timeout(&self) -> Duration {
        self.coordinator.settings().policy.compaction.rpc_timeout
    }
}

/// Limits from the settings.
pub(crate) fn limits(policy: &LeaderPolicy) -> JobLimits {
    JobLimits {
        per_node: policy.compaction.tasks_per_node,
        tries: TRIES_MAX,
        keep_ended: policy.compaction.keep_ended,
        time_setting: "dataCoord.compaction.timeout",
    }
}

/// How long a data node may have a task without a result.
pub(crate) fn time_max(policy: &LeaderPolicy, row: &Compaction) -> Duration {
    // A node that works ends the task at its timeout by itself, and reports that.
    Duration::from_millis(row.plan.timeout_ms).saturating_add(policy.work.silence_max)
}

/// Milliseconds of agreed time since a timestamp of the state.
fn age_ms(state: &State, scope: &Scope, since: Ts) -> u64 {
    state.age_ms(since, scope.clock.stamp())
}

#[cfg(test)]
mod tests {
    use quorate_meta::CollectionId;
    use quorate_meta::model::Channel;
    use quorate_meta::model::channel::{Owner, WatchState};
    use quorate_meta::pb::NodeRole;
    use quorate_meta::state::{Delta, StateChange};

    use super::*;

    #[test]
    fn a_data_node_of_a_milvus_merges_what_its_own_channels_have() {
        let node = |id: i64, role| {
            let node = DataNode::new(DataNodeId(id), &format!("n:{id}"), "s", Ts::ZERO);
            StateChange::Node(DataNode { role, ..node })
        };
        let owner = Owner {
            node: DataNodeId(5),
            state: WatchState::Watched,
            op_id: 1,
        };
        let channel = Channel {
            owner: Some(owner),
            ..Channel::new(Arc::from("c"), CollectionId(1))
        };
        let mut state = State::new();
        state.merge(&Delta {
            changes: vec![
                node(5, NodeRole::MilvusData),
                node(6, NodeRole::MilvusData),
                node(7, NodeRole::All),
                StateChange::Channel(channel),
            ],
            events: Vec::new(),
        });
        let takers = |kind: CompactionKind| {
            let plan = pb::StartCompaction {
                kind: kind.into(),
                channel: "c".into(),
                ..Default::default()
            };
            let task = Compaction::new(plan, Ts::ZERO);
            let nodes = state.nodes();
            let takers = nodes.filter(|node| CompactionJobs::may_have(&state, &task, node));
            takers.map(|node| node.id.0).collect::<Vec<i64>>()
        };
        assert_eq!(takers(CompactionKind::Merge), [5, 7]);
        assert_eq!(takers(CompactionKind::Sort), [7]);
    }
}
