//! The parts of the backup that involve the other members or this machine. `quorate-backup` has the rest.

pub(crate) mod verification;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_backup::BackupError;
use tokio::time::{Instant, sleep, timeout};

use super::Monitor;
use crate::replica::Replica;
use crate::replica::host::Host;

const POLL: Duration = Duration::from_secs(1);
/// The interval between checks of the backup target while it is healthy.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(2);
/// A target that fails for less than this raises no alarm.
const FAILURE_TOLERANCE: Duration = Duration::from_secs(15);
/// After this time without a leader, a replica archives its own entries.
const LEADERLESS: Duration = Duration::from_secs(3);

pub(crate) async fn watch(monitor: Arc<Monitor>, replica: Arc<Replica>) -> Infallible {
    tokio::select! {
        never = check_target(&monitor.host, &replica) => never,
        never = follow_changed_target(&replica) => never,
        never = archive_without_leader(&replica) => never,
        never = verification::schedule(&monitor, &replica) => never,
    }
}

/// Raises an alarm in advance if this replica would be unable to continue the backup as the leader.
async fn check_target(host: &Host, replica: &Replica) -> Infallible {
    let destination = || replica.node().state().backup().destination.clone();
    let misplaced = host.config().target_in_data_dir();
    let mut failing_since = None;
    // An outdated state may name an earlier target or key.
    while !replica.is_caught_up() {
        sleep(POLL).await;
    }
    loop {
        let (checked, began) = (destination(), Instant::now());
        let problem = match timeout(FAILURE_TOLERANCE, replica.backup().check_target()).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some((matches!(error, BackupError::Mismatch(_)), error.to_string())),
            Err(_) => Some((
                true,
                format!("the backup target did not respond within {FAILURE_TOLERANCE:?}"),
            )),
        };
        failing_since = problem.as_ref().map(|_| failing_since.unwrap_or(began));
        let has_lasted = failing_since.is_some_and(|since| since.elapsed() >= FAILURE_TOLERANCE);
        let pause = if problem.is_some() {
            RETRY
        } else {
            CHECK_INTERVAL
        };
        let problem = problem.filter(|(is_certain, _)| *is_certain || has_lasted);
        let text = problem.map(|(_, text)| text).or_else(|| misplaced.clone());
        host.alarms().set(Alarm::BackupTarget, text);
        let changed = async {
            while destination() == checked {
                sleep(POLL).await;
            }
        };
        let _unchanged = timeout(pause, changed).await;
    }
}

/// Moves the backup once a rolling restart has given all members a new `quorate.snapshot.target`.
async fn follow_changed_target(replica: &Replica) -> Infallible {
    let (backup, consensus) = (replica.backup(), replica.consensus());
    loop {
        sleep(RETRY).await;
        let (own, reports) = (
            backup.settings().store.redacted_url(),
            replica.health().peer_reports(),
        );
        let is_unanimous = consensus.members().iter().all(|(id, _)| {
            *id == consensus.node_id()
                || reports
                    .get(id)
                    .is_some_and(|(_, it)| it.backup_target == own)
        });
        if is_unanimous && let Err(error) = backup.follow_changed_target().await {
            tracing::debug!(%error, "failed to move the backup; will retry");
        }
    }
}

/// Archives this replica's entries while there is no leader, because it may be the only survivor with the last writes.
async fn archive_without_leader(replica: &Replica) -> Infallible {
    let mut archived = None;
    loop {
        sleep(RETRY).await;
        let applied = replica.node().applied_index();
        if replica.unserved_for() < LEADERLESS || archived == Some(applied) {
            continue;
        }
        match replica.backup().flush().await {
            Ok(()) => archived = Some(applied),
            Err(error) => {
                tracing::debug!(%error, "failed to archive the log without a leader; will retry")
            }
        }
    }
}
