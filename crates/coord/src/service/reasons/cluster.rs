//! Why a segment is not clustered, and why a clustering has no centroids yet.

use quorate_meta::State;
use quorate_meta::model::{Level, Segment};
use quorate_meta::plan::compact::{self, CompactionGroup, Unclustered};
use quorate_rpc::proto::quorate::admin::Reason;

use super::{Due, reason};
use crate::coordinator::Coordinator;
use crate::leader::{ScanKind, Scope};
use crate::loops::jobs::analyze::{self, AnalysisJobs};
use crate::loops::jobs::{JobKind, free_slots, next_node};

impl Coordinator {
    /// Why a flushed segment of a collection with a clustering key is not clustered. There is no reason while another
    /// compaction has the segment.
    pub(super) fn why_unclustered(
        &self,
        scope: &Scope,
        state: &State,
        segment: &Segment,
    ) -> Option<Reason> {
        let is_wanted = segment.level != Level::L0
            && segment.clustered_at.is_zero()
            && state.compaction_holding(segment.id).is_none();
        if !is_wanted {
            return None;
        }
        let (group, now) = (CompactionGroup::of(segment), scope.clock.stamp());
        let settings = self.settings();
        let policy = settings.policy.plan.of(state, group.collection);
        let next = scope.looks.left(ScanKind::Clusterings);
        Some(
            match compact::plan_clustering(state, &group, now, &policy, false) {
                Err(Unclustered::NoKey) => return None,
                Err(why @ (Unclustered::Off | Unclustered::OnRequest)) => {
                    reason("clustered", &why, None)
                }
                Err(why) => reason("clustered", &why, next),
                Ok(_) => reason("clustered", &Due(&["7.41"]), next),
            },
        )
    }

    /// Why the centroids of a clustering are not found; `None`: they are, or it needs none.
    pub(super) fn why_unanalyzed(
        &self,
        scope: &Scope,
        state: &State,
        plan_id: i64,
    ) -> Option<Reason> {
        let row = state.analysis(plan_id)?;
        if row.stage.is_finished() {
            return None;
        }
        let policy = &self.settings().policy;
        let next = Some(policy.compaction.check_interval);
        let slots = free_slots::<AnalysisJobs>(self, scope, state, analyze::limits());
        let reason = match next_node::<AnalysisJobs>(scope, row, analyze::time_max(policy), &slots)
        {
            Ok(_) => reason("compacted", &Due(&["7.42"]), next),
            Err(undone) => reason("compacted", &undone, next),
        };
        Some(Reason {
            of: format!("centroids of compaction {plan_id}"),
            ..self.blocked(reason, scope, &AnalysisJobs::order(plan_id), [])
        })
    }
}
