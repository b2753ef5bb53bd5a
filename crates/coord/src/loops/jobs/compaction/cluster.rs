//! Plans clustering compactions, at their own interval or on request (`docs/rules.md` §7.41).

use quorate_meta::command::Command;
use quorate_meta::pb::{self, CompactionKind};
use quorate_meta::plan::compact::{self, Clustering, CompactionGroup};
use quorate_runtime::millis;
use tokio::time::Instant;

use super::expiry;
use super::idle::{has_room, may_plan, pause};
use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::leader::{ScanKind, Scope};

/// When groups were last checked.
#[derive(Default)]
pub(super) struct Clusterings {
    looked: Option<Instant>,
}

impl Clusterings {
    /// Starts the clusterings that are due, if the interval is over.
    pub(super) async fn round(&mut self, coordinator: &Coordinator, scope: &Scope) {
        let policy = &coordinator.settings().policy;
        let (own, interval) = (&policy.plan.cluster, policy.compaction.clustering_interval);
        let is_time = self.looked.is_none_or(|at| at.elapsed() >= interval);
        if !own.enabled || !own.auto || !is_time || may_plan(coordinator, scope).is_err() {
            return;
        }
        self.looked = Some(Instant::now());
        scope
            .looks
            .set(ScanKind::Clusterings, Instant::now() + interval);
        let groups = compact::keyed_groups(&coordinator.state());
        for group in groups {
            let Some(planned) = plan(coordinator, scope, &group) else {
                tokio::task::yield_now().await;
                continue;
            };
            if let Err(error) = start_clustering(coordinator, scope, &planned, 0).await {
                // The state has changed since: the next round plans it again.
                tracing::info!(%error, channel = %group.channel, "failed to start clustering; will retry");
            }
        }
    }
}

/// The clustering that is due in a group, unless the group is in backoff.
fn plan(coordinator: &Coordinator, scope: &Scope, group: &CompactionGroup) -> Option<Clustering> {
    let policy = &coordinator.settings().policy;
    let state = coordinator.state();
    let now = scope.clock.stamp();
    let own = policy.plan.of(&state, group.collection);
    let planned = compact::plan_clustering(&state, group, now, &own, false).ok()?;
    has_room(&state, policy).ok()?;
    pause(&state, group, scope, &policy.work, true).ok()?;
    Some(planned)
}

/// Starts a clustering: a row of the state that holds its segments. Returns the plan's id.
///
/// # Errors
/// Apply refuses it, because its segments have changed; no quorum, or leadership is gone.
pub(crate) async fn start_clustering(
    coordinator: &Coordinator,
    scope: &Scope,
    planned: &Clustering,
    trigger_id: i64,
) -> Result<i64> {
    let plan_id = scope.alloc_ids(1).await?;
    let policy = &coordinator.settings().policy;
    let timeout = policy.compaction.clustering_timeout;
    let collection = planned.group.collection;
    let own = policy.plan.of(&coordinator.state(), collection);
    let (expired_before, ttl_ms) = expiry::limits(coordinator, scope, collection);
    scope
        .propose_fenced(Command::StartCompaction(pb::StartCompaction {
            plan_id,
            trigger_id,
            kind: CompactionKind::Clustering.into(),
            collection_id: planned.group.collection.0,
            partition_id: planned.group.partition.0,
            channel: planned.group.channel.to_string(),
            inputs: planned.inputs.clone(),
            max_rows: own.segment.rows_max,
            max_size_bytes: own.segment.size_bytes_max,
            timeout_ms: millis(timeout),
            clustering_field: planned.field,
            preferred_rows: planned.preferred_rows,
            centroids: planned.centroids,
            expired_before,
            ttl_ms,
            ..Default::default()
        }))
        .await?;
    tracing::info!(
        plan_id,
        channel = %planned.group.channel,
        inputs = planned.inputs.len(),
        rows = planned.rows,
        "clustering planned"
    );
    Ok(plan_id)
}
