//! Reasons why no compaction is planned, regardless of the segments (`docs/rules.md` §7.1, §7.15, §7.21).

use quorate_meta::pb::CompactionKind;
use quorate_meta::plan::compact::{CompactionGroup, IdleReason};
use quorate_meta::{State, Ts};

use super::age_ms;
use crate::coordinator::Coordinator;
use crate::leader::Scope;
use crate::settings::{LeaderPolicy, WorkConfig};

/// Whether compactions are planned automatically. Without data nodes they are not: no task would run, and its segments
/// could not be dropped or merged meanwhile.
///
/// # Errors
/// Not an error: why they are not.
pub(super) fn may_plan(coordinator: &Coordinator, scope: &Scope) -> Result<(), IdleReason> {
    let policy = &coordinator.settings().policy;
    if !policy.compaction.enabled || !policy.compaction.auto {
        Err(IdleReason::Off)
    } else if !scope.has_live_nodes_within(policy.node_lease) {
        Err(IdleReason::NoNodes)
    } else if let Some(few) = scope.scarcity.shortage() {
        Err(IdleReason::TooFewNodes(few))
    } else {
        Ok(())
    }
}

/// Whether there is room for another task.
///
/// # Errors
/// Not an error: why there is none.
pub(super) fn has_room(state: &State, policy: &LeaderPolicy) -> Result<(), IdleReason> {
    let (tasks, tasks_max) = (
        state.live_compactions().count(),
        policy.compaction.tasks_max,
    );
    match tasks < tasks_max {
        true => Ok(()),
        false => Err(IdleReason::QueueFull { tasks, tasks_max }),
    }
}

/// Whether a group can do without tasks of this kind. Data nodes of an earlier release refuse them, which must not hold
/// up the other tasks.
pub(super) fn is_optional(kind: CompactionKind) -> bool {
    matches!(kind, CompactionKind::Sort | CompactionKind::Clustering)
}

/// Checks that a group is not in backoff after failed tasks. `optional` says which kinds of tasks count.
///
/// # Errors
/// Not an error: the group is in backoff.
pub(super) fn pause(
    state: &State,
    group: &CompactionGroup,
    scope: &Scope,
    work: &WorkConfig,
    optional: bool,
) -> Result<(), IdleReason> {
    let failed = state
        .failed_compactions(group.collection, group.partition, &group.channel)
        .filter(|row| is_optional(row.kind()) == optional);
    let (failures, last) = failed.fold((0u32, Ts::ZERO), |(failures, last), row| {
        (
            failures.saturating_add(1),
            row.ended_at().unwrap_or_default().max(last),
        )
    });
    if failures == 0 {
        return Ok(());
    }
    match work
        .backoff_ms(failures)
        .saturating_sub(age_ms(state, scope, last))
    {
        0 => Ok(()),
        left_ms => Err(IdleReason::Pauses { failures, left_ms }),
    }
}

/// Why nothing is planned in a group now; none if something may be.
pub(crate) fn idle(
    coordinator: &Coordinator,
    scope: &Scope,
    state: &State,
    group: &CompactionGroup,
) -> Option<IdleReason> {
    let work = &coordinator.settings().policy.work;
    Brakes::new(coordinator, scope, state).on(state, group, scope, work)
}

/// Why nothing is planned now, for callers that ask about many groups.
pub(crate) struct Brakes {
    may_plan: Result<(), IdleReason>,
    has_room: Result<(), IdleReason>,
}

impl Brakes {
    /// Checks what is the same for all groups.
    pub(crate) fn new(coordinator: &Coordinator, scope: &Scope, state: &State) -> Self {
        Self {
            may_plan: may_plan(coordinator, scope),
            has_room: has_room(state, &coordinator.settings().policy),
        }
    }

    /// Why nothing is planned in a group; none if something may be.
    pub(crate) fn on(
        &self,
        state: &State,
        group: &CompactionGroup,
        scope: &Scope,
        work: &WorkConfig,
    ) -> Option<IdleReason> {
        self.may_plan
            .and_then(|()| pause(state, group, scope, work, false))
            .and(self.has_room)
            .err()
    }
}
