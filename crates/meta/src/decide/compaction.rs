//! Starts, assigns, fails and removes compaction tasks (`docs/rules.md` §7). Results are handled in
//! `compaction_result`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::collection::no_collection;
use super::expiry;
use super::node::refuse_job;
use super::segment::no_segment;
use super::{Ctx, RejectReason, changed, reject};
use crate::command::CommandOutcome;
use crate::feature::{CLUSTERING, SORTED_SEGMENTS};
use crate::id::{CollectionId, DataNodeId, SegmentId};
use crate::model::compaction::{CompactionAttempt, MILVUS_IDS, state_name};
use crate::model::{
    Analysis, Channel, Compaction, CompactionStage, Holder, Level, Segment, SegmentState,
};
use crate::pb::{self, CompactionKind};
use crate::state::{Delta, State, StateChange, StateEvent};

/// Most segments a task may read or add to.
pub const COMPACTION_SEGMENTS_MAX: usize = 100_000;

pub(super) fn no_task(plan_id: i64) -> CommandOutcome {
    reject(
        RejectReason::IllegalState,
        format!("there is no compaction task {plan_id}; discard its result"),
    )
}

/// Starts a task. The leader's plan may be outdated, so every input is checked again.
pub(super) fn start(
    state: &State,
    ctx: Ctx,
    cmd: &pb::StartCompaction,
    out: &mut Delta,
) -> CommandOutcome {
    if let Some(existing) = state.compaction(cmd.plan_id) {
        return if existing.plan == *cmd {
            CommandOutcome::already()
        } else {
            reject(
                RejectReason::Exists,
                format!("compaction plan id {} is already in use", cmd.plan_id),
            )
        };
    }
    if let Some(refusal) = refuse_senseless(state, cmd)
        .or_else(|| refuse_dropped(state, cmd))
        .or_else(|| refuse_excluded(state, cmd))
        .or_else(|| expiry::refuse_living(state, ctx, cmd))
    {
        return refusal;
    }
    if let Some(refusal) = refuse_clustering(state, cmd) {
        return refusal;
    }
    for input in &cmd.inputs {
        if let Err(refusal) = check_input(state, cmd, input) {
            return refusal;
        }
    }
    for &target in &cmd.targets {
        if let Err(refusal) = check_target(state, cmd, target) {
            return refusal;
        }
    }
    out.put_compaction(Compaction::new(cmd.clone(), ctx.now));
    if cmd.centroids > 0 {
        out.put_analysis(Analysis::new(cmd.plan_id));
    }
    CommandOutcome::Done(pb::Reply {
        id: cmd.plan_id,
        ..Default::default()
    })
}

fn refuse_senseless(state: &State, cmd: &pb::StartCompaction) -> Option<CommandOutcome> {
    let inputs = cmd.inputs.iter().map(|input| input.segment_id);
    let named: BTreeSet<i64> = inputs.chain(cmd.targets.iter().copied()).collect();
    let count = cmd.inputs.len() + cmd.targets.len();
    let problem = match cmd.kind() {
        _ if cmd.plan_id <= 0 || cmd.plan_id >= state.id_bound() => "its id was never allocated",
        _ if named.len() != count => "it lists a segment twice",
        _ if cmd.inputs.is_empty() => "it has no inputs",
        _ if count > COMPACTION_SEGMENTS_MAX => "it lists too many segments",
        CompactionKind::Unspecified => "its kind is unknown",
        CompactionKind::Sort if state.feature_level() < SORTED_SEGMENTS => {
            "sort compaction is not available until every replica supports it; upgrade the older replicas"
        }
        kind if kind != CompactionKind::Level0 && !cmd.targets.is_empty() => {
            "only L0 compactions have targets"
        }
        kind if kind != CompactionKind::Level0 && cmd.max_rows <= 0 => {
            "its outputs have no capacity"
        }
        CompactionKind::Mix if cmd.inputs.len() > 1 => "a mix compaction takes exactly one segment",
        CompactionKind::Sort if cmd.inputs.len() > 1 => {
            "a sort compaction takes exactly one segment"
        }
        _ => return None,
    };
    Some(reject(
        RejectReason::Invalid,
        format!("compaction plan {}: {problem}", cmd.plan_id),
    ))
}

/// Refuses centroids without a clustering, and clusterings that are incomplete or not supported by every replica.
fn refuse_clustering(state: &State, cmd: &pb::StartCompaction) -> Option<CommandOutcome> {
    let problem = if cmd.kind() != CompactionKind::Clustering {
        if cmd.centroids == 0 {
            return None;
        }
        "only a clustering compaction has centroids"
    } else if state.feature_level() < CLUSTERING {
        return Some(reject(
            RejectReason::IllegalState,
            "clustering compaction is not available until every replica supports it",
        ));
    } else if cmd.clustering_field <= 0 {
        "it has no clustering key"
    } else if cmd.preferred_rows <= 0 {
        "its outputs have no rows"
    } else {
        return None;
    };
    Some(reject(
        RejectReason::Invalid,
        format!("compaction plan {}: {problem}", cmd.plan_id),
    ))
}

/// Refuses a task whose collection, partition or channel is dropped.
pub(super) fn refuse_dropped(state: &State, plan: &pb::StartCompaction) -> Option<CommandOutcome> {
    let Some(collection) = state.live_collection(CollectionId(plan.collection_id)) else {
        return Some(no_collection(plan.collection_id));
    };
    let partition = collection
        .partitions
        .iter()
        .find(|partition| partition.id == plan.partition_id);
    if partition.is_some_and(|partition| partition.dropped_at != 0) {
        return Some(reject(
            RejectReason::PartitionNotFound,
            format!("partition not found[partition={}]", plan.partition_id),
        ));
    }
    let dropped = |channel: &&Arc<Channel>| channel.is_dropped();
    state.channel(&plan.channel).filter(dropped).map(|_| {
        reject(
            RejectReason::ChannelNotFound,
            format!("channel not found[channel={}]", plan.channel),
        )
    })
}

/// Deletes and rewriting exclude each other on a channel: a segment born of a merge would miss
/// deletes whose targets were chosen before (Milvus #49706).
fn refuse_excluded(state: &State, cmd: &pb::StartCompaction) -> Option<CommandOutcome> {
    let is_level0 = cmd.kind() == CompactionKind::Level0;
    let other = state
        .live_compactions()
        .map(|task| &task.plan)
        .find(|plan| {
            plan.channel == cmd.channel && (plan.kind() == CompactionKind::Level0) != is_level0
        })?;
    Some(reject(
        RejectReason::IllegalState,
        format!(
            "compaction plan {} has to wait for plan {} on channel {}",
            cmd.plan_id, other.plan_id, cmd.channel
        ),
    ))
}

fn check_member<'a>(
    state: &State,
    cmd: &pb::StartCompaction,
    id: i64,
    segment: Option<&'a Segment>,
) -> Result<&'a Segment, CommandOutcome> {
    let Some(segment) = segment else {
        return Err(no_segment(id));
    };
    let problem = if segment.state != SegmentState::Flushed {
        format!("is {}, not Flushed", segment.state.name())
    } else if segment.collection.0 != cmd.collection_id || *segment.channel != *cmd.channel {
        "belongs to another collection or channel".into()
    } else if let Some(holder) = state.compaction_holding(segment.id) {
        format!("is held by plan {holder}")
    } else {
        return Ok(segment);
    };
    Err(reject(
        RejectReason::IllegalState,
        format!("compaction plan {}: segment {id} {problem}", cmd.plan_id),
    ))
}

fn check_input(
    state: &State,
    cmd: &pb::StartCompaction,
    input: &pb::SegmentRev,
) -> Result<(), CommandOutcome> {
    let id = input.segment_id;
    let segment = check_member(state, cmd, id, state.healthy_segment(SegmentId(id)))?;
    if segment.is_importing {
        let (plan, id) = (cmd.plan_id, segment.id);
        return Err(reject(
            RejectReason::IllegalState,
            format!("compaction plan {plan}: segment {id} is being imported"),
        ));
    }
    let is_of_its_level = match cmd.kind() {
        CompactionKind::Level0 => segment.level == Level::L0,
        CompactionKind::Sort => !matches!(segment.level, Level::L0 | Level::L2),
        _ => segment.level != Level::L0,
    };
    if segment.partition.0 != cmd.partition_id || !is_of_its_level {
        return Err(reject(
            RejectReason::Invalid,
            format!(
                "compaction plan {}: segment {} belongs to another partition or level",
                cmd.plan_id, segment.id
            ),
        ));
    }
    if u64::from(segment.files_rev) != input.files_rev {
        return Err(files_changed(segment, input.files_rev));
    }
    Ok(())
}

fn check_target(state: &State, cmd: &pb::StartCompaction, id: i64) -> Result<(), CommandOutcome> {
    let segment = check_member(state, cmd, id, state.kept_segment(SegmentId(id)))?;
    let in_reach = cmd.partition_id < 0 || segment.partition.0 == cmd.partition_id;
    if segment.level == Level::L0 || !in_reach {
        return Err(reject(
            RejectReason::Invalid,
            format!(
                "compaction plan {}: its deletes cannot be applied to segment {id}",
                cmd.plan_id
            ),
        ));
    }
    Ok(())
}

pub(super) fn files_changed(segment: &Segment, seen: u64) -> CommandOutcome {
    reject(
        RejectReason::FilesChanged,
        format!(
            "segment {}: files are at revision {}, not {seen}",
            segment.id, segment.files_rev
        ),
    )
}

/// Assigns a task to a data node with fresh ids, or takes it back. Late writes of an earlier try have other ids and are
/// ignored.
pub(super) fn assign(
    state: &State,
    ctx: Ctx,
    cmd: &pb::AssignCompaction,
    out: &mut Delta,
) -> CommandOutcome {
    let Some(task) = state.compaction(cmd.plan_id) else {
        return no_task(cmd.plan_id);
    };
    let node = DataNodeId::unless_zero(cmd.node_id);
    let is_repeated = match (&task.stage, node) {
        (CompactionStage::Pending, None) => task.attempt == cmd.attempt,
        (CompactionStage::Executing(current), Some(node)) => {
            current.holder.node == node
                && Some(current.segment_ids) == cmd.segment_ids
                && Some(current.log_ids) == cmd.log_ids
                && task.attempt == cmd.attempt.saturating_add(1)
        }
        _ => false,
    };
    if is_repeated {
        return CommandOutcome::already();
    }
    if !task.is_live() || task.attempt != cmd.attempt {
        return reject(
            RejectReason::IllegalState,
            format!(
                "compaction plan {} is {} at attempt {}, not active at attempt {}",
                cmd.plan_id,
                state_name(task.state()),
                task.attempt,
                cmd.attempt
            ),
        );
    }
    let mut task = Compaction::clone(task);
    task.stage = match node {
        None => CompactionStage::Pending,
        Some(node) => match new_try(state, ctx, cmd, node) {
            Ok(current) => {
                task.attempt = task.attempt.saturating_add(1);
                CompactionStage::Executing(current)
            }
            Err(refusal) => return refusal,
        },
    };
    out.put_compaction(task);
    CommandOutcome::done()
}

fn new_try(
    state: &State,
    ctx: Ctx,
    cmd: &pb::AssignCompaction,
    node: DataNodeId,
) -> Result<CompactionAttempt, CommandOutcome> {
    if let Some(refusal) = refuse_job(state, node) {
        return Err(refusal);
    }
    if !state.is_analyzed(cmd.plan_id) {
        return Err(reject(
            RejectReason::IllegalState,
            format!("compaction plan {} has no centroids yet", cmd.plan_id),
        ));
    }
    let is_of_milvus = state.node(node).is_some_and(|node| node.is_of_milvus());
    let is_handed_out = |range: &pb::IdRange| match is_of_milvus {
        true => *range == MILVUS_IDS,
        false => 0 < range.begin && range.begin <= range.end && range.end <= state.id_bound(),
    };
    let segment_ids = cmd.segment_ids.filter(is_handed_out);
    let log_ids = cmd.log_ids.filter(is_handed_out);
    let Some((segment_ids, log_ids)) = segment_ids.zip(log_ids) else {
        return Err(reject(
            RejectReason::Invalid,
            format!(
                "compaction plan {}: its ids were never allocated",
                cmd.plan_id
            ),
        ));
    };
    Ok(CompactionAttempt {
        holder: Holder {
            node,
            since: ctx.now,
        },
        segment_ids,
        log_ids,
    })
}

/// Fails a task and releases its segments.
pub(super) fn fail(
    state: &State,
    ctx: Ctx,
    cmd: &pb::FailCompaction,
    out: &mut Delta,
) -> CommandOutcome {
    let Some(task) = state.compaction(cmd.plan_id).filter(|task| task.is_live()) else {
        return CommandOutcome::already();
    };
    out.put_compaction(failed(task, ctx, &cmd.reason));
    CommandOutcome::done()
}

pub(super) fn failed(task: &Compaction, ctx: Ctx, reason: &str) -> Compaction {
    Compaction {
        stage: CompactionStage::Failed {
            holder: task.holder(),
            ended_at: ctx.now,
            reason: reason.to_owned(),
        },
        ..task.clone()
    }
}

/// Fails every live task that `doomed` picks, in the same entry.
pub(super) fn cancel(
    state: &State,
    ctx: Ctx,
    out: &mut Delta,
    reason: &str,
    doomed: impl Fn(&pb::StartCompaction) -> bool,
) {
    for task in state.live_compactions() {
        if doomed(&task.plan) {
            out.put_compaction(failed(task, ctx, reason));
        }
    }
}

/// Fails the tasks that have one of these dropped segments as an input.
pub(super) fn cancel_holders(state: &State, ctx: Ctx, out: &mut Delta, dropped: &[SegmentId]) {
    let holders: BTreeSet<i64> = dropped
        .iter()
        .filter_map(|id| state.compaction_holding(*id))
        .collect();
    if holders.is_empty() {
        return;
    }
    cancel(state, ctx, out, "an input was dropped", |plan| {
        holders.contains(&plan.plan_id)
            && plan
                .inputs
                .iter()
                .any(|input| dropped.contains(&SegmentId(input.segment_id)))
    });
}

/// Forgets ended tasks; live ones are skipped.
pub(super) fn forget(
    state: &State,
    cmd: &pb::ForgetCompactions,
    out: &mut Delta,
) -> CommandOutcome {
    for &id in &cmd.plan_ids {
        if state.compaction(id).is_some_and(|task| !task.is_live()) {
            out.changes.push(StateChange::ForgetCompaction(id));
            if state.analysis(id).is_some() {
                out.changes.push(StateChange::ForgetAnalysis(id));
            }
            out.events.push(StateEvent::Compaction(id));
        }
    }
    changed(out)
}
