//! Manual clustering: ManualCompaction with `majorCompaction` (`docs/rules.md` §7.44).

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::RejectReason;
use quorate_meta::plan::compact::{self, CompactionGroup, Unclustered};
use quorate_rpc::proto::milvus::milvus::{ManualCompactionRequest, ManualCompactionResponse};

use super::compaction::{collection_of, count, nothing_started, wanted_groups};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::loops::jobs::compaction::start_clustering;

impl Coordinator {
    /// Clusters everything in a collection that can be clustered, however little it is. Partition and channel narrow it
    /// down. If there is nothing to do, the id is -1.
    pub(super) async fn cluster_by_hand(
        &self,
        scope: &Scope,
        request: &ManualCompactionRequest,
    ) -> Result<ManualCompactionResponse> {
        if !request.segment_ids.is_empty() {
            return Err(ApiError::Invalid(
                "clustering applies to whole partitions; do not specify segments".into(),
            ));
        }
        self.node.barrier(Linearizable).await?;
        let policy = &self.settings().policy;
        let now = scope.clock.stamp();
        let groups: Vec<CompactionGroup> = {
            let state = self.state();
            let collection = collection_of(&state, request)?;
            let groups = collection.map(|id| wanted_groups(&state, id, request));
            let groups = groups.into_iter().flatten();
            groups.filter(|group| group.partition.0 >= 0).collect()
        };
        let (mut planned, mut obstacle) = (Vec::new(), None);
        for group in &groups {
            let plan = {
                let state = self.state();
                let own = policy.plan.of(&state, group.collection);
                compact::plan_clustering(&state, group, now, &own, true)
            };
            match plan {
                Ok(clustering) => planned.push(clustering),
                Err(Unclustered::Done) => {}
                Err(why) => obstacle = obstacle.or(Some(why)),
            }
            tokio::task::yield_now().await;
        }
        let mut response = nothing_started();
        if planned.is_empty() {
            return obstacle.map_or(Ok(response), |why| Err(refused(why)));
        }
        let trigger_id = scope.alloc_ids(1).await?;
        for clustering in &planned {
            let started = start_clustering(self, scope, clustering, trigger_id).await;
            count(&mut response, trigger_id, started)?;
        }
        Ok(response)
    }
}

/// The error of a request that clusters nothing.
fn refused(why: Unclustered) -> ApiError {
    let text = format!("nothing was clustered: {why}");
    match why {
        Unclustered::NoKey => ApiError::Invalid(text),
        _ => ApiError::Rejected(RejectReason::IllegalState, text),
    }
}
