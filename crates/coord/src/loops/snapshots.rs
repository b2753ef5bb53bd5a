//! Saves a snapshot to the backup target on schedule, and whenever the log archive needs one. Deletes old snapshots and
//! the log pieces that follow them.
//!
//! The next due time is derived from the file names at the target, so a new leader continues the schedule.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::coordinator::Coordinator;
use crate::error::{CoordError, Result};
use crate::leader::{BackupProgress, Scope};
use crate::metrics;
use quorate_backup::{SnapshotName, due_in_ms, newest_ms, outdated};

/// The pause after a failure doubles from the first to the second, but stays below the schedule's interval.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Saves and deletes until the epoch ends.
pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>, interval: Duration) {
    let rounds = async {
        let mut pause = RETRY_MIN;
        loop {
            let Err(error) = save_when_due(&coordinator, &scope, interval).await else {
                pause = RETRY_MIN;
                continue;
            };
            metrics::SNAPSHOT_FAILURES.increment(1);
            tracing::error!(%error, "failed to save scheduled snapshot");
            scope
                .backup
                .send_modify(|it| it.snapshot_error = Some(error.to_string()));
            tokio::time::sleep(interval.min(pause)).await;
            pause = RETRY_MAX.min(pause * 2);
        }
    };
    tokio::select! {
        biased;
        () = scope.cancel.cancelled() => {}
        () = rounds => {}
    }
}

async fn wait_for(scope: &Scope, condition: impl Fn(&BackupProgress) -> bool) {
    // It cannot fail: the scope holds the sender.
    let _ = scope.backup.subscribe().wait_for(condition).await;
}

async fn save_when_due(coordinator: &Coordinator, scope: &Scope, interval: Duration) -> Result<()> {
    let folder = coordinator.backup_target()?;
    let cluster_id = coordinator.consensus().cluster_id();
    let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
    let kept = folder.list().await?;
    if let Some(newest) = newest_ms(&kept, &cluster_id) {
        scope.snapshot_saved_ms.store(newest, Ordering::Relaxed);
    }
    let now_ms = coordinator.node().clocks_ms();
    let due = Duration::from_millis(due_in_ms(&kept, &cluster_id, interval_ms, now_ms));
    let _on_schedule =
        tokio::time::timeout(due, wait_for(scope, BackupProgress::needs_snapshot)).await;
    // Until then the files may be those of another cluster with the same id.
    wait_for(scope, |progress| progress.base_index.is_some()).await;

    // A corrupt table would be copied as it is, and in time such snapshots would replace the sound ones.
    let state = coordinator.consensus().store();
    let scrubbed = state.scrub_in_background().await;
    scrubbed
        .map_err(|error| CoordError::Internal(format!("the state failed verification: {error}")))?;
    scope.confirm().await?;
    let (created_ms, read) = coordinator.read_snapshot(true).await?;
    let name = SnapshotName {
        cluster_id: cluster_id.clone(),
        created_ms,
        index: read.applied.index().unwrap_or(0),
    };
    // This comes first, because such files may take the room that the new snapshot needs.
    folder.delete_unfinished(&cluster_id, created_ms).await?;
    let file = folder.file(&name.to_string());
    let bytes = file.write(read.frames, |_| Ok(())).await?;
    scope
        .snapshot_saved_ms
        .store(name.created_ms, Ordering::Relaxed);
    scope.backup.send_modify(|progress| {
        progress.snapshot_index = Some(name.index);
        progress.snapshot_error = None;
    });
    tracing::info!(file = file.display_name(), bytes, "snapshot saved");

    let kept = folder.list().await?;
    // Read again, because the setting may have changed since this snapshot was due.
    let old = outdated(&kept, &cluster_id, coordinator.settings().snapshot.keep);
    for file in &old {
        folder.delete(file).await?;
        tracing::info!(file, "old snapshot deleted");
    }
    let left = kept
        .iter()
        .filter(|file| !old.contains(&file.name.as_str()));
    let own = left.filter_map(|file| file.of.as_ref().filter(|of| of.cluster_id == cluster_id));
    let oldest = own.map(|of| of.index).min().unwrap_or(0);
    Ok(folder.archive(&cluster_id).prune(oldest).await?)
}
