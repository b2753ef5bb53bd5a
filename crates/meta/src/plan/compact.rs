//! Plans compactions (`docs/rules.md` §7): L0 deletes first, then rewrites in order of score.

mod cluster;
mod idle;
mod level0;
mod outlook;
mod pack;
mod score;
mod skip;
mod sort;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::PlanPolicy;
use super::milvus_properties::is_auto_compaction_disabled;
use crate::id::{CollectionId, PartitionId, SegmentId};
use crate::model::{Level, Segment};
use crate::pb::{self, CompactionKind};
use crate::state::State;
use crate::time::Ts;
use crate::validation::latest;

pub use cluster::{ClusterPolicy, Clustering, Unclustered, keyed_groups, plan_clustering};
pub use idle::IdleReason;
pub use outlook::{PossibleCompaction, outlook};
pub use score::score;
pub use skip::{Fit, LevelZeroDeletes, SegmentFill, SkipReason};
pub use sort::{Sorts, Unsorted, plan_sorts, sort_capacity};

/// Most tasks that one run plans for a group; the next run plans the rest.
pub const TASKS_MAX: usize = 64;

/// What is compacted, and how much at a time. The capacity of a segment is that of
/// [`SegmentPolicy`](super::allocate::SegmentPolicy).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactPolicy {
    /// Share of deleted rows from which a segment is rewritten (`compaction.single.ratio.threshold`).
    pub delete_ratio_permille: u32,
    /// Bytes of delete logs above which a segment is rewritten (`compaction.single.deltalog.maxsize`).
    pub delta_bytes_max: u64,
    /// Delete logs above which a segment is rewritten (`compaction.single.deltalog.maxnum`).
    pub delta_files_max: u32,
    /// A segment below this part of the capacity is small (`segment.smallProportion`).
    pub small_permille: u32,
    /// Part of the capacity that a merge must reach (`segment.compactableProportion`).
    pub full_permille: u32,
    /// How full a merge may become when small segments that are left over are squeezed into it
    /// (`segment.expansionRate`).
    pub expansion_permille: u32,
    /// Fewest segments of a merge (`compaction.minSegmentToMerge`).
    pub merge_inputs_min: usize,
    /// Most segments of a merge (`compaction.maxSegmentToMerge`).
    pub merge_inputs_max: usize,
    /// Least benefit of an automatic merge or mix (`quorate.compaction.minBenefit`).
    pub benefit_permille_min: u32,
    /// Bytes of level-zero deletes at which they are handed out (`compaction.levelzero.forceTrigger.minSize`).
    pub level0_bytes_min: u64,
    /// Files of level-zero deletes at which they are handed out (`compaction.levelzero.forceTrigger.deltalogMinNum`).
    pub level0_files_min: usize,
    /// Most bytes of level zero in a task (`compaction.levelzero.forceTrigger.maxSize`).
    pub level0_bytes_max: u64,
    /// Most files of level zero in a task (`compaction.levelzero.forceTrigger.deltalogMaxNum`).
    pub level0_files_max: usize,
    /// Whether segments are sorted automatically (`sortCompaction.enable`).
    pub sort: bool,
    /// Most sorts of a collection that wait or run at a time (`sortCompactionTriggerCount`).
    pub sorts_max: usize,
    /// Whose rules choose the segments of a merge.
    pub packing: Packing,
    /// Only segments with a finished vector index are rewritten (`compaction.indexBasedCompaction`).
    pub needs_index: bool,
}

/// The rules that choose the segments of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    /// Few rewrites: small segments wait until they nearly fill one.
    Quorate,
    /// Those of Milvus 2.3.5 (`docs/rules.md` §7.47): a few small segments are enough, and a manual compaction rewrites
    /// every segment.
    Milvus,
}

impl Default for CompactPolicy {
    fn default() -> Self {
        Self {
            delete_ratio_permille: 200,
            delta_bytes_max: 16 << 20,
            delta_files_max: 200,
            small_permille: 500,
            full_permille: 850,
            expansion_permille: 1250,
            merge_inputs_min: 4,
            merge_inputs_max: 30,
            benefit_permille_min: 0,
            level0_bytes_min: 8 << 20,
            level0_files_min: 10,
            level0_bytes_max: 64 << 20,
            level0_files_max: 1000,
            sort: false,
            sorts_max: 100,
            packing: Packing::Quorate,
            needs_index: false,
        }
    }
}

/// Segments that may be compacted together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CompactionGroup {
    /// Their collection.
    pub collection: CollectionId,
    /// Their partition; -1: level-zero segments that hold for all.
    pub partition: PartitionId,
    /// Their channel.
    pub channel: Arc<str>,
}

impl CompactionGroup {
    /// The group of a segment.
    pub fn of(segment: &Segment) -> Self {
        Self {
            collection: segment.collection,
            partition: segment.partition,
            channel: segment.channel.clone(),
        }
    }
}

/// A task to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedCompaction {
    /// Its kind.
    pub kind: CompactionKind,
    /// Its group.
    pub group: CompactionGroup,
    /// Segments to replace, or, at level zero, whose deletes are handed out.
    pub inputs: Vec<pb::SegmentRev>,
    /// Level zero: segments that get the deletes.
    pub targets: Vec<SegmentId>,
    /// The score, per mille.
    pub priority: u32,
    /// Its benefit, per mille. `None`: deletes are always handed out, and a sort frees no room.
    pub benefit: Option<u32>,
    /// Rows of the inputs.
    pub rows: i64,
}

/// What to start in a group, the most useful first, and why the rest is left alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPlan {
    /// Tasks to start.
    pub tasks: Vec<PlannedCompaction>,
    /// Segments left alone.
    pub skipped: Vec<(SegmentId, SkipReason)>,
}

/// All groups with Flushed or level-zero segments.
pub fn groups(state: &State) -> Vec<CompactionGroup> {
    let flushed = state
        .flushed
        .keys()
        .map(|(collection, partition, channel)| CompactionGroup {
            collection: *collection,
            partition: *partition,
            channel: channel.clone(),
        });
    let level0 = state.level0.values().flatten();
    let level0 = level0
        .filter_map(|id| state.segment(*id))
        .map(CompactionGroup::of);
    let groups: BTreeSet<CompactionGroup> = flushed.chain(level0).collect();
    groups.into_iter().collect()
}

/// Plans one group. Deletes of level zero go first, and exclude other tasks on their channel. `forced` (by hand)
/// ignores the lower limits: any deletes of level zero, any deleted row, any two small segments.
pub fn plan_group(
    state: &State,
    group: &CompactionGroup,
    now: Ts,
    policy: &PlanPolicy,
    forced: bool,
) -> GroupPlan {
    let mut plan = GroupPlan::default();
    let collection = state.collection(group.collection);
    if !forced && collection.is_some_and(|row| is_auto_compaction_disabled(row)) {
        let all = candidates(state, group, now, policy, &mut plan.skipped);
        plan.skipped
            .extend(all.iter().map(|it| (it.id, SkipReason::Disabled)));
        return plan;
    }
    let own = level0::assess(state, group, now, policy, forced, &mut plan.skipped);
    let due = own.due.or_else(|| {
        level0::groups_on(state, &group.channel)
            .filter(|other| other != group)
            .find_map(|other| {
                let skipped = &mut Vec::new();
                level0::assess(state, &other, now, policy, false, skipped).due
            })
    });
    plan.tasks.extend(own.task);
    let candidates = candidates(state, group, now, policy, &mut plan.skipped);
    if let Some(deletes) = due {
        let skipped = candidates
            .iter()
            .map(|s| (s.id, SkipReason::DeletesFirst(deletes)));
        plan.skipped.extend(skipped);
    } else if let Some(level0) = live_on(state, &group.channel, true) {
        let skipped = candidates
            .iter()
            .map(|s| (s.id, SkipReason::Excluded(level0)));
        plan.skipped.extend(skipped);
    } else {
        rewrite(group, candidates, now, policy, forced, &mut plan);
    }
    plan
}

/// The live task on a channel that hands out deletes (`level0`), or one that rewrites segments.
fn live_on(state: &State, channel: &str, level0: bool) -> Option<i64> {
    state
        .live_compactions()
        .map(|task| &task.plan)
        .find(|plan| *plan.channel == *channel && (plan.kind() == CompactionKind::Level0) == level0)
        .map(|plan| plan.plan_id)
}

/// Flushed segments of the group that may be rewritten, by id.
fn candidates<'a>(
    state: &'a State,
    group: &CompactionGroup,
    now: Ts,
    policy: &PlanPolicy,
    skipped: &mut Vec<(SegmentId, SkipReason)>,
) -> Vec<&'a Segment> {
    let key = (group.collection, group.partition, group.channel.clone());
    let mut found = Vec::new();
    for &id in state.flushed.get(&key).into_iter().flatten() {
        let Some(segment) = state.healthy_segment(id) else {
            continue;
        };
        match state.compaction_holding(id) {
            Some(plan) => skipped.push((id, SkipReason::Held(plan))),
            None if segment.is_importing => skipped.push((id, SkipReason::Importing)),
            None if segment.is_damaged() => skipped.push((id, SkipReason::Damaged)),
            None if segment.dml > latest(now) => skipped.push((id, SkipReason::Future)),
            None if policy.compact.needs_index && !state.has_built_vector_index(segment) => {
                skipped.push((id, SkipReason::Unindexed))
            }
            None => found.push(segment),
        }
    }
    found
}

/// Whether a segment has so many deletes that it is worth rewriting by itself.
fn has_many_deletes(segment: &Segment, policy: &PlanPolicy, forced: bool) -> bool {
    if segment.delta_rows <= 0 {
        return false;
    }
    let policy = &policy.compact;
    let limit = i128::from(segment.rows) * i128::from(policy.delete_ratio_permille);
    forced
        || i128::from(segment.delta_rows) * 1000 >= limit
        || segment.delta_bytes > policy.delta_bytes_max
        || segment.delta_files > policy.delta_files_max
}

/// Plans merges and mixes of a group's candidates, if they are worth it and up to [`TASKS_MAX`].
fn rewrite(
    group: &CompactionGroup,
    candidates: Vec<&Segment>,
    now: Ts,
    policy: &PlanPolicy,
    forced: bool,
    plan: &mut GroupPlan,
) {
    let benefit_permille_min = match forced {
        true => 0,
        false => policy.compact.benefit_permille_min,
    };
    for task in rewrites(group, candidates, now, policy, forced, &mut plan.skipped) {
        let why = match task.benefit {
            Some(benefit_permille) if benefit_permille < benefit_permille_min => {
                SkipReason::LowBenefit {
                    benefit_permille,
                    benefit_permille_min,
                }
            }
            _ if plan.tasks.len() >= TASKS_MAX => SkipReason::NextLook,
            _ => {
                plan.tasks.push(task);
                continue;
            }
        };
        let inputs = task.inputs.iter();
        let skipped = inputs.map(|input| (SegmentId(input.segment_id), why));
        plan.skipped.extend(skipped);
    }
}

/// All possible merges and mixes, the highest score first.
fn rewrites(
    group: &CompactionGroup,
    candidates: Vec<&Segment>,
    now: Ts,
    policy: &PlanPolicy,
    forced: bool,
    skipped: &mut Vec<(SegmentId, SkipReason)>,
) -> Vec<PlannedCompaction> {
    // Clustered segments are not merged: each has a range of the key.
    let (clustered, candidates): (Vec<_>, Vec<_>) = candidates
        .into_iter()
        .partition(|segment| segment.level == Level::L2);
    let (worn, clustered): (Vec<_>, Vec<_>) = clustered
        .into_iter()
        .partition(|segment| has_many_deletes(segment, policy, forced));
    let clustered = clustered.iter().map(|segment| {
        (
            segment.id,
            SkipReason::Clustered(SegmentFill::of(segment, policy)),
        )
    });
    skipped.extend(clustered);
    let takes_all = forced && policy.compact.packing == Packing::Milvus;
    let (priority, rest): (Vec<_>, Vec<_>) = candidates
        .into_iter()
        .partition(|segment| takes_all || has_many_deletes(segment, policy, forced));
    let (small, mut rest): (Vec<_>, Vec<_>) = rest
        .into_iter()
        .partition(|segment| pack::is_small(segment, policy));
    let packed = match policy.compact.packing {
        Packing::Quorate => pack::pack(priority, small, policy, forced),
        Packing::Milvus => pack::pack_as_milvus(priority, small, &mut rest, policy),
    };
    let within = rest.iter().map(|segment| {
        (
            segment.id,
            SkipReason::WithinLimits(SegmentFill::of(segment, policy)),
        )
    });
    skipped.extend(within);
    let too_few = match policy.compact.packing {
        Packing::Quorate => SkipReason::TooFew,
        Packing::Milvus => SkipReason::TooFewForMilvus,
    };
    let why = packed.short.map_or(SkipReason::NextLook, too_few);
    let left = packed.left.iter().map(|segment| (segment.id, why));
    skipped.extend(left);
    let worn = worn.iter().map(std::slice::from_ref);
    let mut tasks: Vec<PlannedCompaction> = packed
        .buckets
        .iter()
        .map(Vec::as_slice)
        .chain(worn)
        .map(|inputs| planned(group, inputs, now, policy))
        .collect();
    tasks.sort_by_key(|task| {
        let first = task.inputs.first().map(|input| input.segment_id);
        (std::cmp::Reverse(task.priority), first)
    });
    tasks
}

pub(super) fn planned(
    group: &CompactionGroup,
    inputs: &[&Segment],
    now: Ts,
    policy: &PlanPolicy,
) -> PlannedCompaction {
    let mut revs: Vec<pb::SegmentRev> = inputs.iter().map(|segment| rev_of(segment)).collect();
    revs.sort_by_key(|rev| rev.segment_id);
    PlannedCompaction {
        kind: if inputs.len() == 1 {
            CompactionKind::Mix
        } else {
            CompactionKind::Merge
        },
        group: group.clone(),
        inputs: revs,
        targets: Vec::new(),
        priority: score(inputs, now, policy),
        benefit: Some(score::benefit(inputs, policy)),
        rows: total(inputs.iter().map(|segment| segment.rows)),
    }
}

/// A sum that saturates, because stored counts may be wrong.
fn total(rows: impl Iterator<Item = i64>) -> i64 {
    rows.fold(0, i64::saturating_add)
}

fn rev_of(segment: &Segment) -> pb::SegmentRev {
    pb::SegmentRev {
        segment_id: segment.id.0,
        files_rev: segment.files_rev.into(),
    }
}
