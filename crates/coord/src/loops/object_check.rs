//! Checks the files of all segments in the background: normally at a slow pace, but immediately after a restore, and
//! if the previous leader found damage.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use tokio::time::sleep;

use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::leader::Scope;
use crate::leader::StoreOwnership;

/// Time until a leader's first pass, and between two passes.
const FIRST_PAUSE: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_secs(24 * 3600);
/// Time for each file in a slow pass. Every file is one request to the object store.
const PER_FILE: Duration = Duration::from_millis(50);
/// Time after a pass that failed.
const RETRY: Duration = Duration::from_secs(60);
/// Time between two checks of damaged segments, plus [`PER_FILE`] for each of them.
const RECHECK: Duration = Duration::from_secs(5);

pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    if coordinator.objects().is_none() {
        return;
    }
    tokio::select! {
        biased;
        () = scope.cancel.cancelled() => {}
        () = passes(&coordinator, &scope) => {}
        () = rechecks(&coordinator, &scope) => {}
    }
    coordinator.alarms.set(Alarm::FilesMissing, None);
}

async fn passes(coordinator: &Coordinator, scope: &Scope) {
    let is_restored = coordinator.state().restore_ticket().is_some();
    let mut is_urgent = is_restored || scope.object_findings.is_inherited();
    coordinator.report_findings(scope);
    if !is_urgent {
        sleep(FIRST_PAUSE).await;
    }
    loop {
        match pass(coordinator, scope, is_urgent).await {
            Ok(()) => {
                is_urgent = false;
                sleep(PAUSE).await;
            }
            Err(error) => {
                tracing::info!(%error, "failed to check segment files; will retry");
                sleep(RETRY).await;
            }
        }
    }
}

async fn pass(coordinator: &Coordinator, scope: &Scope, is_urgent: bool) -> Result<()> {
    // In the wrong store every file is missing, and another alarm says so.
    while matches!(
        *scope.owner.lock(),
        None | Some(StoreOwnership::Unknown | StoreOwnership::Elsewhere)
    ) {
        sleep(Duration::from_secs(1)).await;
    }
    let pace = |files: u64| match is_urgent {
        true => sleep(Duration::ZERO),
        false => sleep(PER_FILE.saturating_mul(u32::try_from(files).unwrap_or(u32::MAX))),
    };
    coordinator.check_all_objects(scope, pace).await
}

async fn rechecks(coordinator: &Coordinator, scope: &Scope) {
    loop {
        let damaged = u32::try_from(scope.object_findings.segments().len()).unwrap_or(u32::MAX);
        sleep(RECHECK + PER_FILE.saturating_mul(damaged)).await;
        if let Err(error) = coordinator.recheck_objects(scope).await {
            tracing::info!(%error, "failed to recheck damaged segments; will retry");
        }
    }
}
