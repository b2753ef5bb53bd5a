//! The parts of the backup that involve the other members or this machine. `quorate-backup` has the rest.

pub(crate) mod verification;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_backup::BackupError;
use quorate_coord::alarm::Alarm;
use tokio::time::{Instant, sleep, timeout};

use crate::replica::Replica;
use crate::replica::host::Host;

const POLL: Duration = Duration::from_secs(1);
/// Time between two checks of the target, and between two attempts after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(2);
/// A target that fails for less than this raises no alarm.
const FAILURE_TOLERANCE: Duration = Duration::from_secs(15);
/// After this time without a leader, a replica archives its own entries.
const LEADERLESS: Duration = Duration::from_secs(3);
/// How long a stopping replica tries to archive its last entries.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a member's backup tasks.
pub(crate) async fn watch(host: Arc<Host>, replica: Arc<Replica>) -> Infallible {
    tokio::select! {
        never = check_target(&host, &replica) => never,
        never = follow_changed_target(&replica) => never,
        never = archive_without_leader(&replica) => never,
        never = verification::schedule(&host, &replica) => never,
    }
}

/// The cluster-wide alarms, if this replica is the leader.
pub(crate) fn alarms(replica: &Replica) -> impl Iterator<Item = (Alarm, String)> {
    let alarms = replica.coordinator().backup().alarms();
    let all = [
        (Alarm::BackupBehind, alarms.behind),
        (Alarm::BackupForeign, alarms.foreign),
        (Alarm::BackupUnverified, alarms.unverified),
    ];
    all.into_iter()
        .filter_map(|(alarm, text)| Some((alarm, text?)))
}

/// Raises an alarm if this replica could not continue the backup, before it becomes the leader.
async fn check_target(host: &Host, replica: &Replica) -> Infallible {
    let coordinator = replica.coordinator();
    let destination = || coordinator.state().backup().destination.clone();
    let misplaced = host.config().target_in_data_dir();
    let mut failing_since = None;
    // An outdated state may name an earlier target or key.
    while !replica.is_caught_up() {
        sleep(POLL).await;
    }
    loop {
        let (checked, began) = (destination(), Instant::now());
        let problem = match timeout(FAILURE_TOLERANCE, coordinator.backup().check_target()).await {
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
    let (backup, consensus) = (
        replica.coordinator().backup(),
        replica.coordinator().consensus(),
    );
    loop {
        sleep(RETRY).await;
        let (own, reports) = (
            backup.settings().store.redacted_url(),
            replica.health().told(),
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

/// Without a quorum, a replica may be the only one left that has the last writes.
async fn archive_without_leader(replica: &Replica) -> Infallible {
    let mut archived = None;
    loop {
        sleep(RETRY).await;
        let applied = replica.coordinator().applied_index();
        if replica.unserved_for() < LEADERLESS || archived == Some(applied) {
            continue;
        }
        match replica.coordinator().backup().flush().await {
            Ok(()) => archived = Some(applied),
            Err(error) => {
                tracing::debug!(%error, "failed to archive the log without a leader; will retry")
            }
        }
    }
}

/// Archives a stopping replica's last entries, which may have no next leader to do it.
pub(crate) async fn flush(replica: &Replica) {
    let problem = match timeout(FLUSH_TIMEOUT, replica.coordinator().backup().flush()).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the target did not respond within {FLUSH_TIMEOUT:?}"),
    };
    tracing::warn!("the backup may lack the last writes, so keep this data directory: {problem}");
}
