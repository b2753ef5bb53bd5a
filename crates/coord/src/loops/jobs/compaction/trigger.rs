//! Compaction triggers. A group is planned after a flush, a finished task or a settings change that affects it, and
//! repeatedly while it has L0 segments. All groups are planned at long intervals, and on request.

use std::collections::{BTreeMap, BTreeSet};

use quorate_meta::State;
use quorate_meta::command::Command;
use quorate_meta::model::Level;
use quorate_meta::model::compaction::kind_name;
use quorate_meta::pb::{self, CompactionKind};
use quorate_meta::plan;
use quorate_meta::plan::compact::{
    self, CompactionGroup, IdleReason, PlannedCompaction, SkipReason,
};
use quorate_runtime::millis;
use tokio::time::Instant;

use super::expiry::{self, Aging, aging, drop_expired, rewrite_or_drop};
use super::idle::{has_room, is_optional, may_plan, pause};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::{ScanKind, Scope};
use crate::settings::LeaderPolicy;

/// Groups planned while the state is locked once. Each can have hundreds of segments.
const SLICE: usize = 16;

/// Groups to plan. These are hints: the scan of all groups finds the ones that are missing.
#[derive(Default)]
pub(super) struct CompactionTrigger {
    dirty: BTreeSet<CompactionGroup>,
    /// Groups with level-zero segments: these become due as checkpoints advance.
    level0: BTreeSet<CompactionGroup>,
    /// Live tasks of the last round, with their channels: when a task ends, its channel is planned again.
    live: BTreeMap<i64, String>,
    scanned: Option<Instant>,
    looked: Option<Instant>,
    /// The cluster's settings in the last round.
    settings: Option<plan::PlanPolicy>,
    /// Segments that may hold expired rows, as the latest planning found them.
    aging: Vec<Aging>,
}

impl CompactionTrigger {
    /// Plans and starts what is due.
    pub(super) async fn round(&mut self, coordinator: &Coordinator, scope: &Scope) {
        let policy = &coordinator.settings().policy;
        let config = &policy.compaction;
        let idle = may_plan(coordinator, scope).err();
        if idle == Some(IdleReason::Off) {
            return;
        }
        let is_other = self.settings.as_ref() != Some(&policy.plan);
        if is_other {
            self.settings = Some(policy.plan.clone());
        }
        let is_time = |at: Instant| at.elapsed() >= config.scan_interval;
        let scan = is_other || self.scanned.is_none_or(is_time);
        self.note(coordinator, scan);
        if self
            .looked
            .is_none_or(|at| at.elapsed() >= config.level0_interval)
        {
            self.looked = Some(Instant::now());
            self.dirty.extend(self.level0.iter().cloned());
        }
        for (look, last, interval) in [
            (ScanKind::Groups, self.scanned, config.scan_interval),
            (ScanKind::Deletes, self.looked, config.level0_interval),
        ] {
            let next = last.unwrap_or_else(Instant::now) + interval;
            scope.looks.set(look, next);
        }
        if idle.is_some() {
            return;
        }
        let mut left = self.rested(coordinator, scope);
        while !left.is_empty() {
            let slice: Vec<CompactionGroup> = left.drain(..left.len().min(SLICE)).collect();
            for (group, tasks) in self.plan(coordinator, scope, slice) {
                if let Err(error) = start_all(coordinator, scope, &tasks).await {
                    // Another task excludes it, or the state has changed: it is planned again.
                    tracing::debug!(%error, channel = %group.channel, "failed to start compaction; will retry");
                    self.dirty.insert(group);
                }
            }
            for aging in std::mem::take(&mut self.aging) {
                if let Err(error) = remove_expired(coordinator, scope, &aging).await {
                    tracing::debug!(%error, channel = %aging.group.channel, "failed to remove expired rows; will retry");
                }
            }
            // Mostly there was nothing to wait for, and calls are answered by the same thread.
            tokio::task::yield_now().await;
        }
    }

    /// Marks groups as dirty: after flushes, ended tasks and new settings, and when a scan of all is due.
    fn note(&mut self, coordinator: &Coordinator, scan: bool) {
        let wakes = coordinator.wakes();
        let (flushed, altered) = (wakes.flushed.take(), wakes.altered.take());
        let state = coordinator.state();
        let all = scan || flushed.is_none() || altered.is_none();
        let altered = altered.unwrap_or_default();
        if all {
            self.scanned = Some(Instant::now());
            self.dirty.extend(compact::groups(&state));
        } else if !altered.is_empty() {
            let groups = compact::groups(&state).into_iter();
            self.dirty
                .extend(groups.filter(|group| altered.contains(&group.collection)));
        }
        for id in flushed.unwrap_or_default() {
            if let Some(segment) = state.segment(id) {
                self.dirty.insert(CompactionGroup::of(segment));
            }
        }
        let live: BTreeMap<i64, String> = state
            .live_compactions()
            .map(|row| (row.id(), row.plan.channel.clone()))
            .collect();
        for (id, channel) in &self.live {
            if !live.contains_key(id) {
                self.dirty.extend(groups_on(&state, channel));
            }
        }
        self.live = live;
    }

    /// Groups that are dirty and do not pause after failures.
    fn rested(&self, coordinator: &Coordinator, scope: &Scope) -> Vec<CompactionGroup> {
        if self.dirty.is_empty() {
            return Vec::new();
        }
        let work = &coordinator.settings().policy.work;
        let state = coordinator.state();
        let rests = |group: &&CompactionGroup| pause(&state, group, scope, work, false).is_ok();
        self.dirty.iter().filter(rests).cloned().collect()
    }

    /// Plans groups, and forgets that they are dirty unless there is more to plan in them.
    fn plan(
        &mut self,
        coordinator: &Coordinator,
        scope: &Scope,
        groups: Vec<CompactionGroup>,
    ) -> Vec<(CompactionGroup, Vec<PlannedCompaction>)> {
        let settings = coordinator.settings();
        let now = scope.clock.stamp();
        let state = coordinator.state();
        let mut planned = Vec::with_capacity(groups.len());
        for group in groups {
            if has_level0(&state, &group) {
                self.level0.insert(group.clone());
            } else {
                self.level0.remove(&group);
            }
            let policy = settings.policy.plan.of(&state, group.collection);
            let mut plan = compact::plan_group(&state, &group, now, &policy, false);
            let sorts = compact::plan_sorts(&state, &group, now, &policy, &plan, false);
            let mut waits = plan
                .skipped
                .iter()
                .any(|(_, why)| *why == SkipReason::NextLook);
            waits |= sorts.has_more();
            plan.tasks.extend(sorts.tasks);
            if pause(&state, &group, scope, &settings.policy.work, true).is_err() {
                let found = plan.tasks.len();
                plan.tasks.retain(|task| !is_optional(task.kind));
                waits |= plan.tasks.len() < found;
            }
            if !waits {
                self.dirty.remove(&group);
            }
            self.aging.extend(aging(&state, &group, &plan, scope));
            if !plan.tasks.is_empty() {
                planned.push((group, plan.tasks));
            }
        }
        planned
    }
}

fn groups_on(state: &State, channel: &str) -> BTreeSet<CompactionGroup> {
    state
        .segments_on(channel)
        .map(CompactionGroup::of)
        .collect()
}

fn has_level0(state: &State, group: &CompactionGroup) -> bool {
    state.segments_on(&group.channel).any(|segment| {
        segment.level == Level::L0
            && CompactionGroup::of(segment) == *group
            && state.healthy_segment(segment.id).is_some()
    })
}

/// Drops segments of which every row has expired, and has others rewritten where that is worth it.
async fn remove_expired(coordinator: &Coordinator, scope: &Scope, aging: &Aging) -> Result<()> {
    let judged = rewrite_or_drop(coordinator, scope, aging, false).await?;
    drop_expired(scope, aging, &judged.over).await?;
    start_all(coordinator, scope, &judged.tasks).await
}

/// Starts what was planned for a group.
async fn start_all(
    coordinator: &Coordinator,
    scope: &Scope,
    tasks: &[PlannedCompaction],
) -> Result<()> {
    let policy = &coordinator.settings().policy;
    for planned in tasks {
        has_room(&coordinator.state(), policy)
            .map_err(|full| ApiError::Overloaded(full.to_string()))?;
        if planned.kind == CompactionKind::Sort {
            // Other groups of the collection were planned at the same time.
            let collection = planned.group.collection;
            compact::sort_capacity(&coordinator.state(), collection, &policy.plan)
                .map_err(|full| ApiError::Overloaded(full.to_string()))?;
        }
        let plan_id = start(coordinator, scope, planned, 0).await?;
        tracing::info!(
            plan_id,
            kind = kind_name(planned.kind),
            channel = %planned.group.channel,
            inputs = planned.inputs.len(),
            targets = planned.targets.len(),
            rows = planned.rows,
            "compaction planned"
        );
    }
    Ok(())
}

fn timeout_ms(policy: &LeaderPolicy) -> u64 {
    millis(policy.compaction.timeout)
}

/// Starts a planned task: a row of the state that holds its segments. Returns the plan's id.
///
/// # Errors
/// Apply refuses it, because its segments have changed; no quorum, or leadership is gone.
pub(crate) async fn start(
    coordinator: &Coordinator,
    scope: &Scope,
    planned: &PlannedCompaction,
    trigger_id: i64,
) -> Result<i64> {
    let plan_id = scope.alloc_ids(1).await?;
    let policy = &coordinator.settings().policy;
    let collection = planned.group.collection;
    let own = policy.plan.of(&coordinator.state(), collection);
    let (segment, compact) = (&own.segment, &own.compact);
    // Level zero rewrites nothing.
    let (expired_before, ttl_ms) = match planned.kind {
        CompactionKind::Level0 => (0, 0),
        _ => expiry::limits(coordinator, scope, collection),
    };
    let expand = |value: u64| value.saturating_mul(u64::from(compact.expansion_permille)) / 1000;
    let capacity = segment.rows_max;
    let expanded = i64::try_from(expand(u64::try_from(capacity).unwrap_or(0))).unwrap_or(i64::MAX);
    scope
        .propose_fenced(Command::StartCompaction(pb::StartCompaction {
            plan_id,
            trigger_id,
            kind: planned.kind.into(),
            collection_id: planned.group.collection.0,
            partition_id: planned.group.partition.0,
            channel: planned.group.channel.to_string(),
            inputs: planned.inputs.clone(),
            targets: planned.targets.iter().map(|id| id.0).collect(),
            // What fits into one segment with some excess is not split.
            max_rows: if planned.rows <= expanded {
                expanded
            } else {
                capacity
            },
            max_size_bytes: expand(segment.size_bytes_max),
            timeout_ms: timeout_ms(policy),
            priority: planned.priority,
            expired_before,
            ttl_ms,
            ..Default::default()
        }))
        .await?;
    Ok(plan_id)
}
