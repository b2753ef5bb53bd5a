//! Commits the time at which the backup fell behind, so that a new leader knows the lag even if the target is down.

use std::convert::Infallible;
use std::time::Duration;

use quorate_meta::feature;
use quorate_meta::pb::update_backup::Update;
use quorate_runtime::millis;

use super::Scope;
use crate::subsystem::Backup;

const INTERVAL: Duration = Duration::from_secs(1);
/// A lag up to this value is normal, and is not written to the log.
const NORMAL_LAG_MS: u64 = 5000;

pub(super) async fn run(backup: &Backup, scope: &Scope) -> Infallible {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (level, recorded_ms) = {
            let state = backup.node.state();
            (state.feature_level(), state.backup().behind_since_ms)
        };
        let (lag_ms, is_failing) = {
            let progress = scope.progress.borrow();
            let error = progress
                .survey_error
                .as_ref()
                .or(progress.archive_error.as_ref());
            (millis(progress.lag()), error.is_some())
        };
        let is_behind = (lag_ms > NORMAL_LAG_MS || is_failing) && backup.active_scope().is_some();
        let since_ms = match is_behind {
            true => backup.node.clocks_ms().saturating_sub(lag_ms),
            false => 0,
        };
        // With a slow target, `since_ms` advances with every piece, so record only large changes.
        let tolerance_ms = if is_behind {
            NORMAL_LAG_MS.max(lag_ms / 2)
        } else {
            0
        };
        if level >= feature::KNOWN_BACKUP
            && since_ms.abs_diff(recorded_ms) > tolerance_ms
            && let Err(error) = scope.propose(Update::BehindSinceMs(since_ms)).await
        {
            tracing::debug!(%error, "failed to record the backup's lag; will retry");
        }
    }
}
