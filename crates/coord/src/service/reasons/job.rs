//! Why a job has not finished: a compaction that holds a segment, or an index build.

use quorate_meta::model::{IndexBuild, Segment};
use quorate_meta::plan::index_build::{Unbuilt, lacking};
use quorate_meta::plan::schedule::NodeSlots;
use quorate_meta::{CollectionId, SegmentId, State};
use quorate_rpc::proto::quorate::admin::{GetReasonsResponse, Reason};

use super::{Due, reason};
use crate::coordinator::Coordinator;
use crate::error::{Result, no_index};
use crate::leader::Scope;
use crate::loops::jobs::compaction::{self, CompactionJobs};
use crate::loops::jobs::index::{self, IndexBuilds};
use crate::loops::jobs::{JobKind, free_slots, next_node};

/// Most segments named for one index.
const NAMED_MAX: usize = 100;

impl Coordinator {
    /// Why a compaction has not ended.
    pub(super) fn why_compaction_runs(
        &self,
        scope: &Scope,
        state: &State,
        plan_id: i64,
    ) -> Option<Reason> {
        if let Some(reason) = self.why_unanalyzed(scope, state, plan_id) {
            return Some(reason);
        }
        let policy = &self.settings().policy;
        let row = state.compaction(plan_id)?;
        let limits = compaction::limits(policy);
        let mut slots = free_slots::<CompactionJobs>(self, scope, state, limits);
        slots.retain(|slot| {
            let node = state.node(slot.node);
            node.is_some_and(|node| CompactionJobs::may_have(state, row, node))
        });
        let time_max = compaction::time_max(policy, row);
        let next = Some(policy.compaction.check_interval);
        let reason = match next_node::<CompactionJobs>(scope, row, time_max, &slots) {
            Ok(_) => reason("compacted", &Due(&["7.13"]), next),
            Err(undone) => reason("compacted", &undone, next),
        };
        let inputs = row.plan.inputs.iter().map(|it| SegmentId(it.segment_id));
        Some(Reason {
            of: format!("compaction {plan_id}"),
            ..self.blocked(reason, scope, &CompactionJobs::order(plan_id), inputs)
        })
    }

    fn build_slots(&self, scope: &Scope, state: &State) -> Vec<NodeSlots> {
        let limits = index::limits(&self.settings().policy);
        free_slots::<IndexBuilds>(self, scope, state, limits)
    }

    /// Why a build is not finished, or does not exist.
    fn unbuilt(&self, scope: &Scope, build: Option<&IndexBuild>, slots: &[NodeSlots]) -> Reason {
        let policy = &self.settings().policy;
        let next = Some(policy.compaction.check_interval);
        let Some(row) = build else {
            return reason("indexed", &Unbuilt::NotOpened, next);
        };
        if let Some(why) = row.fail_reason() {
            let mut reason = reason("indexed", &Unbuilt::Failed, None);
            reason.text = format!("{}: {why}", reason.text);
            return reason;
        }
        let time_max = policy.work.build_timeout;
        let reason = match next_node::<IndexBuilds>(scope, row, time_max, slots) {
            Ok(_) => reason("indexed", &Due(&["8.4"]), next),
            Err(undone) => reason("indexed", &Unbuilt::Undone(undone), next),
        };
        self.blocked(reason, scope, &IndexBuilds::order(row.id), [row.segment])
    }

    /// Why a flushed segment lacks indexes.
    pub(super) fn why_unindexed(
        &self,
        scope: &Scope,
        state: &State,
        segment: &Segment,
    ) -> Vec<Reason> {
        let slots = self.build_slots(scope, state);
        lacking(state, segment)
            .map(|(name, _, build)| Reason {
                of: format!("index {name}"),
                ..self.unbuilt(scope, build, &slots)
            })
            .collect()
    }

    /// Why segments lack an index.
    pub(super) async fn index_reasons(
        &self,
        scope: &Scope,
        index_id: i64,
    ) -> Result<GetReasonsResponse> {
        let (collection, slots) = {
            let state = self.state();
            let row = state.index(index_id).filter(|row| row.dropped_at == 0);
            let index = row.and_then(|row| row.index.as_ref());
            let index = index.ok_or_else(|| no_index(&index_id.to_string()))?;
            (
                CollectionId(index.collection_id),
                self.build_slots(scope, &state),
            )
        };
        let mut response = GetReasonsResponse::default();
        self.in_slices(&self.segments_of(collection), |state, slice| {
            for segment in slice.iter().filter_map(|id| state.segment(*id)) {
                let build = lacking(state, segment).find(|(_, id, _)| *id == index_id);
                match build {
                    Some(_) if response.reasons.len() == NAMED_MAX => response.more = true,
                    Some((_, _, build)) => response.reasons.push(Reason {
                        of: format!("segment {}", segment.id),
                        ..self.unbuilt(scope, build, &slots)
                    }),
                    None => {}
                }
            }
            Ok(())
        })
        .await?;
        Ok(response)
    }
}
