//! Why a segment is not sealed, flushed, compacted, indexed or collected.

use std::fmt;

use quorate_meta::model::{Level, Segment, SegmentState};
use quorate_meta::plan::PlanReason;
use quorate_meta::plan::compact::{self, CompactionGroup, IdleReason, SkipReason};
use quorate_meta::plan::expiry::{ExpiredPart, ExpiryAction, KeptExpiredRows, expiry_action};
use quorate_meta::plan::flush::{NotFlushable, flush_target, flushable};
use quorate_meta::plan::gc::{may_condemn, may_delete};
use quorate_meta::text::format_duration;
use quorate_meta::{DataNodeId, SegmentId, State};
use quorate_rpc::proto::quorate::admin::{GetReasonsResponse, Reason};

use super::{Due, all, reason};
use crate::coordinator::Coordinator;
use crate::error::{Result, no_segment};
use crate::leader::grants::ChannelGrants;
use crate::leader::{NodeOrder, ScanKind, Scope};
use crate::loops::gc::{self, Obstacle};
use crate::loops::jobs::compaction::{self, aging};
use crate::loops::{SEGMENTS_SWEEP, reason_to_seal};
use crate::service::answer::SLICE;

/// A data node was asked to write a segment out.
struct Writing {
    node: DataNodeId,
    sealed_for_ms: u64,
}

impl fmt::Display for Writing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "data node {} is flushing it; it was sealed {} ago",
            self.node,
            format_duration(self.sealed_for_ms)
        )
    }
}

impl PlanReason for Writing {
    fn rules(&self) -> &'static [&'static str] {
        &["4.2", "5.8"]
    }
}

impl Coordinator {
    pub(super) async fn segment_reasons(
        &self,
        scope: &Scope,
        id: SegmentId,
    ) -> Result<GetReasonsResponse> {
        let missing = || no_segment(id);
        let (channel, neighbours) = {
            let state = self.state();
            let channel = state.segment(id).ok_or_else(missing)?.channel.clone();
            let neighbours = state.segments_on(&channel).take(SLICE + 1).count();
            (channel, neighbours)
        };
        // A planner looks at all segments of a group.
        let _turn = self.long_answer_permit(neighbours).await?;
        // The planner reports pauses, too.
        let obstacle = gc::may_collect(self, scope)
            .err()
            .filter(|obstacle| !matches!(obstacle, Obstacle::Paused { .. }));
        let grants = scope.grants.channel(&channel);
        let grants = grants.lock().await;
        let state = self.state();
        let segment = state.segment(id).ok_or_else(missing)?;
        Ok(all(match state.effective_state(segment) {
            SegmentState::Growing => self.growing(scope, &state, segment, &grants),
            SegmentState::Sealed => self.sealed(scope, &state, segment, &grants),
            SegmentState::Flushing => {
                vec![reason("flushed", &Due(&["4.7"]), Some(SEGMENTS_SWEEP))]
            }
            SegmentState::Flushed => {
                let mut reasons = self.uncompacted(scope, &state, segment);
                reasons.extend(self.why_unclustered(scope, &state, segment));
                reasons.extend(self.why_unindexed(scope, &state, segment));
                reasons.extend(self.why_unsorted(scope, &state, segment));
                reasons
            }
            SegmentState::Dropped => {
                let next = scope.looks.left(ScanKind::Garbage);
                let mut reasons = self.uncollected(scope, &state, segment, obstacle.is_none());
                reasons.extend(obstacle.map(|obstacle| reason("collected", &obstacle, next)));
                reasons
            }
            SegmentState::Importing => vec![reason("sealed", &SkipReason::Importing, None)],
        }))
    }

    fn growing(
        &self,
        scope: &Scope,
        state: &State,
        segment: &Segment,
        grants: &ChannelGrants,
    ) -> Vec<Reason> {
        let policy = &self.settings().policy.plan;
        let own = policy.of(state, segment.collection);
        let next = Some(SEGMENTS_SWEEP);
        let seals = reason_to_seal(state, segment, grants, scope, policy);
        let mut reasons = vec![match seals {
            Ok(_) => reason("sealed", &Due(&["3.9"]), next),
            Err(open) => reason("sealed", &open, next),
        }];
        let floor = self.grant_floor(scope, state, segment.collection);
        let floor = floor.unwrap_or(scope.floor);
        let granted = grants
            .candidate(segment, floor)
            .and_then(|candidate| candidate.is_open(own.segment.seal_permille));
        if let Err(closed) = granted {
            reasons.push(reason("given rows", &closed, next));
        }
        if flush_target(state, &segment.channel).is_err() {
            reasons.extend(self.reasons_of_its_channel(scope, state, segment));
        }
        reasons
    }

    /// Why a segment's channel keeps it from being flushed.
    fn reasons_of_its_channel(
        &self,
        scope: &Scope,
        state: &State,
        segment: &Segment,
    ) -> Vec<Reason> {
        let row = state.channel(&segment.channel);
        let reasons = row.map(|row| self.channel_reasons(scope, state, row));
        let mut reasons = reasons.unwrap_or_default();
        for reason in &mut reasons {
            reason.of = format!("channel {}", segment.channel);
        }
        reasons
    }

    fn sealed(
        &self,
        scope: &Scope,
        state: &State,
        segment: &Segment,
        grants: &ChannelGrants,
    ) -> Vec<Reason> {
        let next = Some(SEGMENTS_SWEEP);
        let rows = grants.rows(segment.id, segment.rows);
        let asked = flush_target(state, &segment.channel).and_then(|owner| {
            flushable(segment, rows, grants.consumed(state, &segment.channel))?;
            Ok(owner.id)
        });
        match asked {
            Ok(node) => {
                let writing = Writing {
                    node,
                    sealed_for_ms: scope.clock.stamp().ms_since(segment.sealed_at),
                };
                let order = NodeOrder::Flush(segment.channel.to_string());
                vec![self.blocked(reason("flushed", &writing, next), scope, &order, [])]
            }
            Err(why) => {
                let mut reasons = vec![reason("flushed", &why, next)];
                if matches!(why, NotFlushable::Unwatched(_)) {
                    reasons.extend(self.reasons_of_its_channel(scope, state, segment));
                }
                reasons
            }
        }
    }

    /// Why compaction leaves a flushed segment alone.
    fn uncompacted(&self, scope: &Scope, state: &State, segment: &Segment) -> Vec<Reason> {
        let group = CompactionGroup::of(segment);
        let idle = compaction::idle(self, scope, state, &group);
        let (settings, now) = (self.settings(), scope.clock.stamp());
        let policy = settings.policy.plan.of(state, group.collection);
        let plan = compact::plan_group(state, &group, now, &policy, false);
        let skipped = plan.skipped.iter().find(|(id, _)| *id == segment.id);
        let skip = skipped.map(|(_, skip)| *skip);
        let is_input = |task: &compact::PlannedCompaction| {
            let mut inputs = task.inputs.iter();
            inputs.any(|input| input.segment_id == segment.id.0)
        };
        let is_due = skip.is_none() && plan.tasks.iter().any(is_input);
        let waits_for_deletes =
            segment.level == Level::L0 || matches!(skip, Some(SkipReason::DeletesFirst(_)));
        let next = match idle {
            Some(IdleReason::Off) => None,
            _ if waits_for_deletes => scope.looks.left(ScanKind::Deletes),
            _ => scope.looks.left(ScanKind::Groups),
        };
        let mut reasons = Vec::new();
        match skip {
            // The reasons of that compaction say more.
            Some(SkipReason::Held(plan)) => {
                reasons.extend(self.why_compaction_runs(scope, state, plan))
            }
            Some(skip) => reasons.push(reason("compacted", &skip, next)),
            None if is_due && idle.is_none() => {
                reasons.push(reason("compacted", &Due(&["7.1"]), next));
            }
            None => {}
        }
        let lasting = aging(state, &group, &plan, scope).and_then(|aging| {
            let aging = Some(aging).filter(|aging| aging.segments.contains(&segment.id))?;
            let files = self.files_of(segment.id).ok()?;
            let expired = ExpiredPart::of(&files, aging.before);
            match expiry_action(segment, expired, aging.before, &policy, false) {
                Ok(ExpiryAction::Dropped) => None,
                Ok(ExpiryAction::Rewritten) => {
                    KeptExpiredRows::of(state, segment, &files, aging.before, &policy)
                        .map(|kept| reason("compacted", &kept, next))
                }
                Err(few) => Some(reason("compacted", &few, next)),
            }
        });
        reasons.extend(lasting);
        // What stops all compactions is no reason for a segment that would be left alone anyway.
        let would_stay = matches!(
            skip,
            Some(
                SkipReason::Held(_)
                    | SkipReason::WithinLimits(_)
                    | SkipReason::Clustered(_)
                    | SkipReason::TooFew(_)
                    | SkipReason::NotEnough(_)
                    | SkipReason::LowBenefit { .. }
            )
        );
        if let Some(idle) = idle.filter(|_| is_due || skip.is_some() && !would_stay) {
            reasons.push(reason("compacted", &idle, next));
        }
        reasons
    }

    /// Why a dropped segment still exists. `goes_on`: garbage collection as a whole is not stopped.
    fn uncollected(
        &self,
        scope: &Scope,
        state: &State,
        segment: &Segment,
        goes_on: bool,
    ) -> Vec<Reason> {
        let now = scope.clock.stamp();
        let policy = gc::GcPolicies::new(self, scope).policy(state, segment.collection);
        let next = scope.looks.left(ScanKind::Garbage);
        let (waits, rules): (_, &'static [&'static str]) = match segment.condemned_at.is_zero() {
            true => (may_condemn(state, segment, now, &policy), &["10.2"]),
            false => (may_delete(state, segment, now, &policy), &["10.3"]),
        };
        match waits {
            Err(wait) => vec![reason("collected", &wait, next)],
            Ok(()) if goes_on => vec![reason("collected", &Due(rules), next)],
            Ok(()) => Vec::new(),
        }
    }
}
