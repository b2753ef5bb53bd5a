//! Lists the target every minute, when another loop requests it, and when the key or the relevant state changes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Scope;
use crate::catalog::Position;
use crate::chain::{hedged, instant_of};
use crate::error::BackupError;
use crate::metrics;
use crate::subsystem::Backup;
use crate::survey::{Continuation, Survey};
use crate::target::Target;

const INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a failure doubles from this value up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(4);
/// How often the key file and the state are checked for changes.
const POLL: Duration = Duration::from_secs(1);

/// What a survey depends on, besides the target.
fn inputs(backup: &Backup) -> (Option<String>, u32, u64) {
    let key_id = backup.keys().ok().map(|keys| keys.key_id().to_owned());
    let state = backup.node.state();
    (
        key_id,
        state.feature_level(),
        state.backup().snapshot_from_index,
    )
}

pub(super) async fn run(backup: &Backup, scope: &Scope) -> Infallible {
    let mut requests = scope.survey_requests.subscribe();
    let mut retry = RETRY_MIN;
    while backup.is_expected() {
        let (request, before) = (*requests.borrow_and_update(), inputs(backup));
        let pause = match round(backup, scope, request).await {
            Ok(()) => {
                retry = RETRY_MIN;
                INTERVAL
            }
            Err(error) => {
                report(scope, &error);
                let pause = retry;
                retry = RETRY_MAX.min(retry * 2);
                pause
            }
        };
        let changed = async {
            while inputs(backup) == before {
                sleep(POLL).await;
            }
        };
        tokio::select! {
            biased;
            _ = requests.changed() => {}
            _ = timeout(pause, changed) => {}
        }
    }
    // An operator has disabled the backup.
    std::future::pending().await
}

fn report(scope: &Scope, error: &BackupError) {
    metrics::ARCHIVE_FAILURES.increment(1);
    if scope.progress.borrow().survey_error.is_none() {
        tracing::error!(%error, "cannot continue the backup");
    }
    scope.update(|progress| {
        progress.survey_error = Some(error.to_string());
        // Keep uploading if only the listing failed, but never write to the wrong target.
        if matches!(error, BackupError::Mismatch(_)) {
            (progress.survey, progress.continuous_from, progress.foreign) = (None, None, None);
        }
    });
}

async fn round(backup: &Backup, scope: &Scope, request: u64) -> Result<(), BackupError> {
    // Entries up to this index were uploaded before the listing starts, so the listing must contain them.
    let archived = {
        let progress = scope.progress.borrow();
        progress.continuous_from.map(|_| progress.archived_index)
    };
    let survey = checked_survey(backup, scope, archived.is_none()).await?;
    let own = survey.own();
    let latest = own.and_then(|own| own.last_restorable());
    let snapshot = own.and_then(|own| own.snapshots().last().map(Position::from));
    let mut snapshot_from = backup.node.state().backup().snapshot_from_index;
    if let Continuation::Gap {
        is_corrupt: true, ..
    } = survey.continuation
    {
        snapshot_from = snapshot_from.max(own.map_or(0, |own| own.last_index()));
    }
    let (now_ms, foreign) = (backup.node.clocks_ms(), foreign(&survey));
    let was_restorable = scope.progress.borrow().restorable_index().is_some();
    scope.update(|progress| {
        progress.listed = latest.map(|it| (it.index, instant_of(it.ms, now_ms)));
        progress.continuous_from = progress
            .continuous_from
            .map(|it| it.max(archived.unwrap_or(0)));
        progress.snapshot_from = progress.snapshot_from.max(snapshot_from);
        (progress.snapshot, progress.foreign) = (snapshot, foreign);
        (progress.survey, progress.surveyed_request) = (Some(Arc::new(survey)), request);
        if progress.survey_error.take().is_some() {
            tracing::info!("the backup target is usable again");
        }
    });
    if was_restorable && latest.map(|it| it.index) < archived {
        let index = backup.node.applied_index();
        scope
            .report_gap("files were deleted from the target", index)
            .await;
    }
    Ok(())
}

/// Lists the target, and records it in the state if it is new.
async fn checked_survey(
    backup: &Backup,
    scope: &Scope,
    is_urgent: bool,
) -> Result<Survey, BackupError> {
    loop {
        if backup.recorded().is_none() && !backup.settings().snapshot.target.is_empty() {
            Target::create(&backup.settings().store).await?;
        }
        let survey = match is_urgent {
            true => hedged(Duration::ZERO, || backup.survey()).await?,
            false => backup.survey().await?,
        };
        if let Continuation::Unknown(place) = &survey.continuation {
            // If this leader was deposed, the unknown entries may be its successor's, so confirm leadership first.
            scope.epoch.confirm().await?;
            return Err(BackupError::Mismatch(format!(
                "{place} has log entries that this cluster does not have: another cluster uses or used the same ID, or \
                 the files were copied there. Move that archive elsewhere, or change quorate.snapshot.target"
            )));
        }
        if !backup.update_destination(scope, &survey).await? {
            survey.target.archive(&survey.cluster_id).create().await?;
            return Ok(survey);
        }
    }
}

/// Why a restore from the target would not choose this cluster.
fn foreign(survey: &Survey) -> Option<String> {
    let catalog = &survey.catalog;
    let successors = survey
        .own()
        .into_iter()
        .flat_map(|own| catalog.successors(own));
    let others = catalog
        .heads()
        .chain(successors)
        .filter(|it| it.id != survey.cluster_id);
    let others: BTreeSet<&str> = others.map(|it| it.id.as_str()).collect();
    (!others.is_empty()).then(|| {
        format!(
            "{} also has the backup of cluster {}, so a restore does not choose this cluster by default. If the other \
             cluster is running, give one of them another target. If this cluster replaces it, run `quorate snapshot \
             adopt`. If this cluster started empty by mistake, stop it and restore the other",
            survey.target.display_name(),
            Vec::from_iter(others).join(", ")
        )
    })
}
