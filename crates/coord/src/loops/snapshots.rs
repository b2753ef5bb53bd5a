//! Saves a snapshot on schedule to where the cluster keeps them, and deletes old ones.
//!
//! The names of the files there say when the next one is due, so a new leader continues the schedule.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_rpc::with_causes;

use crate::backup::{BackupError, SnapshotFolder, SnapshotName, due_in_ms, newest_ms, outdated};
use crate::coordinator::Coordinator;
use crate::error::{CoordError, Result};
use crate::leader::Scope;
use crate::metrics;

/// Pause after a snapshot that could not be saved, or the schedule's interval if that is shorter.
const RETRY: Duration = Duration::from_secs(60);

/// Saves and deletes until the epoch ends.
pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>, interval: Duration) {
    loop {
        let round = tokio::select! {
            biased;
            () = scope.cancel.cancelled() => return,
            round = save_when_due(&coordinator, &scope, interval) => round,
        };
        if let Err(error) = round {
            metrics::SNAPSHOT_FAILURES.increment(1);
            tracing::error!(%error, "scheduled snapshot was not saved");
            tokio::select! {
                biased;
                () = scope.cancel.cancelled() => return,
                () = tokio::time::sleep(interval.min(RETRY)) => {}
            }
        }
    }
}

async fn save_when_due(coordinator: &Coordinator, scope: &Scope, interval: Duration) -> Result<()> {
    let settings = coordinator.settings();
    let failed = |error: BackupError| CoordError::Internal(with_causes(&error));
    let folder = SnapshotFolder::from_config(&settings.snapshot.store(&settings.object_store))
        .map_err(failed)?;
    let cluster_id = coordinator.consensus().cluster_id();
    let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
    let kept = folder.list().await.map_err(failed)?;
    if let Some(newest) = newest_ms(&kept, &cluster_id) {
        scope.snapshot_saved_ms.store(newest, Ordering::Relaxed);
    }
    let now_ms = coordinator.node().clocks_ms();
    let due = due_in_ms(&kept, &cluster_id, interval_ms, now_ms);
    tokio::time::sleep(Duration::from_millis(due)).await;

    // A corrupt table would be copied as it is, and in time such snapshots would replace the sound ones.
    let state = coordinator.consensus().store();
    let scrubbed = state.scrub_in_background().await;
    scrubbed.map_err(|error| CoordError::Internal(format!("the state is not sound: {error}")))?;
    scope.confirm().await?;
    let (created_ms, read) = coordinator.read_snapshot(true).await?;
    let name = SnapshotName {
        cluster_id: cluster_id.clone(),
        created_ms,
        index: read.applied.index().unwrap_or(0),
    };
    // This comes first, because such files may take the room that the new snapshot needs.
    let unfinished = folder.delete_unfinished(&cluster_id, created_ms);
    unfinished.await.map_err(failed)?;
    let file = folder.file(&name.to_string());
    let bytes = file.write(read.frames, |_| Ok(())).await.map_err(failed)?;
    scope
        .snapshot_saved_ms
        .store(name.created_ms, Ordering::Relaxed);
    tracing::info!(file = file.display_name(), bytes, "snapshot saved");

    let kept = folder.list().await.map_err(failed)?;
    // Read anew, because the setting may have changed since this snapshot was due.
    let keep = coordinator.settings().snapshot.keep;
    for old in outdated(&kept, &cluster_id, keep) {
        folder.delete(old).await.map_err(failed)?;
        tracing::info!(file = old, "old snapshot deleted");
    }
    Ok(())
}
