//! A preview of compaction planning: what the planner would start, and what it defers.

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::model::compaction::kind_name;
use quorate_meta::pb::CompactionKind;
use quorate_meta::plan::compact::{
    self, Clustering, CompactPolicy, CompactionGroup, IdleReason, PlannedCompaction,
    PossibleCompaction,
};
use quorate_rpc::proto::quorate::admin::{
    CompactionCandidate, PlanCompactionsRequest, PlanCompactionsResponse, Reason,
};

use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::leader::{ScanKind, Scope};
use crate::loops::jobs::compaction::Brakes;
use crate::service::reasons::{Due, reason};
use quorate_leadership::ResponseBudget;

impl Coordinator {
    /// Possible compactions, and why they wait, from the planner itself.
    ///
    /// # Errors
    /// There is more than fits into an answer, or this replica does not lead.
    pub async fn plan_compactions(
        &self,
        request: PlanCompactionsRequest,
    ) -> Result<PlanCompactionsResponse> {
        let scope = self.scope()?;
        self.node.barrier(Linearizable).await?;
        let policy = &self.settings().policy;
        let (groups, brakes) = {
            let state = self.state();
            let is_wanted = |group: &CompactionGroup| {
                request.collection_id == 0 || group.collection.0 == request.collection_id
            };
            let groups = compact::groups(&state).into_iter().filter(is_wanted);
            let groups: Vec<CompactionGroup> = groups.collect();
            (groups, Brakes::new(self, &scope, &state))
        };
        let _turn = self.long_answer_permit(groups.len()).await?;
        let mut room = ResponseBudget::of_whole("specify a collection");
        let mut candidates = Vec::new();
        for group in &groups {
            let now = scope.clock.stamp();
            let (own, found, clustering) = {
                let state = self.state();
                let own = policy.plan.of(&state, group.collection);
                let found = compact::outlook(&state, group, now, &own);
                let clustering = compact::plan_clustering(&state, group, now, &own, false);
                (own, found, clustering)
            };
            let idle = brakes.on(&self.state(), group, &scope, &policy.work);
            for candidate in found {
                let told = tell(candidate, idle, &own.compact, &scope);
                room.take(&told)?;
                candidates.push(told);
            }
            if let Ok(clustering) = clustering {
                let told = tell(due(clustering), idle, &own.compact, &scope);
                room.take(&told)?;
                candidates.push(told);
            }
            tokio::task::yield_now().await;
        }
        Ok(PlanCompactionsResponse { candidates })
    }
}

/// A clustering that can start now.
fn due(clustering: Clustering) -> PossibleCompaction {
    PossibleCompaction {
        task: PlannedCompaction {
            kind: CompactionKind::Clustering,
            group: clustering.group,
            inputs: clustering.inputs,
            targets: Vec::new(),
            priority: 0,
            benefit: None,
            rows: clustering.rows,
        },
        why: None,
    }
}

fn tell(
    candidate: PossibleCompaction,
    idle: Option<IdleReason>,
    policy: &CompactPolicy,
    scope: &Scope,
) -> CompactionCandidate {
    let PossibleCompaction { task, why } = candidate;
    let (look, rules): (_, &'static [&'static str]) = match task.kind {
        CompactionKind::Level0 => (ScanKind::Deletes, &["7.1"]),
        CompactionKind::Clustering => (ScanKind::Clusterings, &["7.41"]),
        _ => (ScanKind::Groups, &["7.1"]),
    };
    let next = match idle {
        Some(IdleReason::Off) => None,
        _ => scope.looks.left(look),
    };
    let mut reasons: Vec<Reason> = Vec::new();
    reasons.extend(why.map(|why| reason("compacted", &why, next)));
    reasons.extend(idle.map(|idle| reason("compacted", &idle, next)));
    let due = reasons.is_empty();
    if due {
        reasons.push(reason("compacted", &Due(rules), next));
    }
    CompactionCandidate {
        kind: kind_name(task.kind).into(),
        collection_id: task.group.collection.0,
        partition_id: task.group.partition.0,
        channel: task.group.channel.to_string(),
        inputs: task.inputs.iter().map(|input| input.segment_id).collect(),
        targets: task.targets.iter().map(|id| id.0).collect(),
        rows: task.rows,
        benefit_permille: task.benefit,
        benefit_permille_min: policy.benefit_permille_min,
        priority_permille: task.priority,
        due,
        reasons,
    }
}
