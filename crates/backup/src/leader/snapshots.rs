//! Saves a snapshot on schedule, and whenever the log archive needs one. Deletes old snapshots and the pieces that only
//! they need.
//!
//! The next due time is derived from the file names at the target, so a new leader continues the schedule.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::ApiError;
use tokio::time::sleep;

use super::Scope;
use crate::error::BackupError;
use crate::metrics;
use crate::retention::{due_in, outdated};
use crate::subsystem::Backup;
use crate::survey::Survey;
use crate::target::SnapshotName;

/// The pause after a failure doubles from this value up to [`RETRY_MAX`], and never exceeds the snapshot interval.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

pub(super) async fn run(backup: &Backup, scope: &Scope) -> Infallible {
    let Some(interval) = backup.settings().snapshot.interval() else {
        return std::future::pending().await;
    };
    let mut settings = backup.settings.subscribe();
    let (mut pause, mut request, mut saved) = (RETRY_MIN, 0, None);
    loop {
        // Wait for the archiver's chain: until then, the files may belong to another cluster with the same ID.
        let (survey, needs_snapshot) = scope
            .wait_for(|it| {
                let is_current = it.surveyed_request >= request && it.continuous_from.is_some();
                Some((
                    it.survey.clone().filter(|_| is_current)?,
                    it.needs_snapshot(),
                ))
            })
            .await;
        let snapshots = survey.own().map_or(&[][..], |own| own.snapshots());
        let (keep, now_ms) = (
            settings.borrow_and_update().snapshot.keep,
            backup.node.clocks_ms(),
        );
        // Delete before saving, because the target may be full.
        let old = outdated(snapshots, interval, keep, now_ms);
        if !old.is_empty() {
            match delete(&survey, old, &snapshots[old.len()]).await {
                Ok(()) => request = scope.request_survey(),
                Err(error) => tracing::warn!(%error, "failed to delete old backup files"),
            }
        }
        let due = due_in(snapshots.last(), interval, now_ms);
        let result = match saved.take() {
            Some(name) if !snapshots.contains(&name) => Err(BackupError::NoFile {
                place: survey.target.snapshot(&name).display_name().to_owned(),
                problem: "was saved, but the target does not list it",
            }),
            _ if needs_snapshot || due.is_zero() => save(backup, scope).await,
            _ => {
                let changed = scope.wait_for(|it| {
                    let is_new = it
                        .survey
                        .as_ref()
                        .is_some_and(|it| !Arc::ptr_eq(it, &survey));
                    (is_new || it.needs_snapshot()).then_some(())
                });
                pause = RETRY_MIN;
                tokio::select! {
                    biased;
                    () = changed => {}
                    _ = settings.changed() => {}
                    () = sleep(due) => {}
                }
                continue;
            }
        };
        match result {
            Ok(name) => {
                scope.update(|it| it.snapshot_error = None);
                saved = Some(name);
            }
            Err(error) => {
                metrics::SNAPSHOT_FAILURES.increment(1);
                tracing::error!(%error, "failed to save scheduled snapshot");
                scope.update(|it| it.snapshot_error = Some(error.to_string()));
                sleep(interval.min(pause)).await;
                pause = RETRY_MAX.min(pause * 2);
            }
        }
        request = scope.request_survey();
    }
}

async fn save(backup: &Backup, scope: &Scope) -> Result<SnapshotName, BackupError> {
    // A corrupt table would be copied unnoticed, and corrupt snapshots would eventually replace all valid ones.
    let scrubbed = backup.node.consensus().store().scrub_in_background().await;
    scrubbed
        .map_err(|error| ApiError::Internal(format!("the state failed verification: {error}")))?;
    scope.epoch.confirm().await?;
    // The key may have changed during the scrub.
    let survey = scope.wait_for(|it| it.survey.clone()).await;
    let (created_ms, export) = backup.read_snapshot(true).await?;
    let name = SnapshotName {
        cluster_id: survey.cluster_id.clone(),
        created_ms,
        index: export.applied.index().unwrap_or(0),
    };
    // Unfinished files may occupy disk space that the new snapshot needs.
    survey
        .target
        .delete_unfinished(&name.cluster_id, created_ms)
        .await?;
    let file = survey.target.snapshot(&name);
    let bytes = file.write(export.bytes, export.frames, |_| Ok(())).await?;
    tracing::info!(file = file.display_name(), bytes, "snapshot saved");
    Ok(name)
}

async fn delete(
    survey: &Survey,
    old: &[SnapshotName],
    oldest_kept: &SnapshotName,
) -> Result<(), BackupError> {
    for name in old {
        survey.target.delete(&name.to_string()).await?;
        tracing::info!(file = %name, "old snapshot deleted");
    }
    survey
        .target
        .archive(&survey.cluster_id)
        .prune(oldest_kept.index)
        .await
}
