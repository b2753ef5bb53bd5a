//! Checks that this replica's state matches the other replicas' and that its files are not corrupt. If either check
//! fails, the replica goes out of service permanently.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_raft_store::{MemberId, REJOIN, ScrubError, StateMark, background_pace};
use tokio_util::sync::CancellationToken;

use super::state_verdict::{StateVerdict, verdict};
use super::{Host, Replica};
use crate::replica::markers;

const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a failed replica scans its data for corruption.
const LAST_VERIFY: Duration = Duration::from_secs(10);
/// The longest delay before the first scrub, so that a replica that restarts often is still checked.
const FIRST_VERIFY: Duration = Duration::from_secs(600);

/// Waits until a majority of the voters agrees on a state that differs from this replica's. Returns the reason.
pub(super) async fn wait_diverged(host: &Host, replica: &Replica) -> String {
    let consensus = replica.consensus();
    let mut tick = tokio::time::interval(COMPARE_INTERVAL);
    loop {
        tick.tick().await;
        let voters = consensus.other_voters();
        let quorum = quorate_replica::quorum(voters.len() + usize::from(consensus.is_voter()));
        let reports = voters
            .iter()
            .filter_map(|voter| replica.health().report_of(voter.id));
        let (marks, row_hashes): (Vec<Vec<StateMark>>, Vec<Vec<StateMark>>) =
            reports.map(|it| (it.marks, it.row_hashes)).unzip();
        let state = consensus.store();
        let of_entries = verdict(&state.marks(), &marks, quorum);
        let of_rows = verdict(&state.machine().checks().hashes(), &row_hashes, quorum);
        let dispute = match of_entries.max(of_rows) {
            StateVerdict::Agreed => rival(replica).map(|id| {
                format!("replica {id} leads another history of this cluster; stop the side that was copied or rolled back")
            }),
            StateVerdict::Disputed(index) => Some(format!(
                "another replica has a different state at log index {index}; `quorate check --full` shows which"
            )),
            StateVerdict::Outvoted(index) => {
                let reason = format!(
                    "the state in {} differs from that of the other replicas; it diverged at or before log index \
                     {index}; {REJOIN}",
                    host.data_dir().path().display()
                );
                markers::OUT_OF_SERVICE.write_reason(host.data_dir(), &reason);
                return reason;
            }
        };
        host.alarms().set(Alarm::StateDiffers, dispute);
    }
}

/// A member that sends the entries of another history, or leads in the same term as this replica.
fn rival(replica: &Replica) -> Option<MemberId> {
    replica.consensus().rival().or_else(|| {
        let term = replica.consensus().leading_term()?;
        replica
            .health()
            .peer_reports()
            .into_iter()
            .find_map(|(id, (_, report))| {
                let status = report.status.as_ref()?;
                (status.leading && status.term == term && status.leader_id == id.0).then_some(id)
            })
    })
}

/// Scrubs all files periodically. Returns the reason once the log or the state is found to be corrupt.
pub(super) async fn wait_corrupt(host: &Host, replica: &Arc<Replica>) -> String {
    let interval = host.config().disk.scrub_interval;
    let mut pause = interval.min(FIRST_VERIFY);
    // Stops a running scrub when this future is dropped.
    let stop = CancellationToken::new();
    let _stop_on_drop = stop.clone().drop_guard();
    loop {
        tokio::time::sleep(pause).await;
        pause = interval;
        // A scrub pins files that would otherwise be deleted.
        if !replica.health().has_disk_space() {
            continue;
        }
        let (checked, cancel) = (replica.clone(), stop.clone());
        let found = tokio::task::spawn_blocking(move || scrub(&checked, &cancel)).await;
        match found {
            Ok(Found::Corrupt(damage)) => {
                let reason = format!("{damage}; {REJOIN}");
                markers::OUT_OF_SERVICE.write_reason(host.data_dir(), &reason);
                return reason;
            }
            // The state is intact, so a new snapshot can be built from it.
            Ok(Found::CorruptSnapshot) => replica.consensus().renew_snapshot().await,
            Ok(Found::Nothing) => {}
            Err(error) => tracing::error!(%error, "the table integrity check panicked"),
        }
    }
}

/// Scans for corruption after a failure has stopped this replica. If there is any, restarting cannot help, so the
/// replica is marked out of service.
pub(crate) async fn find_corruption(host: &Arc<Host>) -> Option<String> {
    let checked = host.clone();
    let until = std::time::Instant::now() + LAST_VERIFY;
    let found = tokio::task::spawn_blocking(move || {
        let mut pace = |_| match std::time::Instant::now() < until {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        };
        let directory = checked.data_dir();
        corruption_in("data", quorate_raft_store::scrub(directory, &mut pace))
    });
    // If the disk hangs, report no corruption.
    let damage = tokio::time::timeout(LAST_VERIFY, found)
        .await
        .ok()?
        .ok()??;
    let reason = format!("{damage}; {REJOIN}");
    markers::OUT_OF_SERVICE.write_reason(host.data_dir(), &reason);
    Some(reason)
}

enum Found {
    Nothing,
    CorruptSnapshot,
    /// The log or the state is corrupt.
    Corrupt(String),
}

/// Describes the corruption that a scrub found. A scrub that could not run is only logged.
fn corruption_in(name: &str, checked: Result<(), ScrubError>) -> Option<String> {
    match checked {
        Ok(()) => None,
        Err(ScrubError::Unable(error)) => {
            tracing::warn!(%error, "cannot check the {name} now");
            None
        }
        Err(ScrubError::Unsound(error)) => {
            Some(format!("the {name} of this replica is corrupt: {error}"))
        }
    }
}

/// Reads and verifies the whole log, state and snapshot.
fn scrub(replica: &Replica, cancel: &CancellationToken) -> Found {
    let state = replica.consensus().store();
    let started = std::time::Instant::now();
    let mut pace = background_pace(|| !cancel.is_cancelled());
    let found = corruption_in("log", replica.log().scrub(&mut pace))
        .or_else(|| corruption_in("state", state.scrub(&mut pace)));
    if let Some(damage) = found {
        return Found::Corrupt(damage);
    }
    if let Err(error) = state.scrub_snapshot(&mut pace) {
        tracing::warn!(%error, "the latest snapshot is unusable");
        return Found::CorruptSnapshot;
    }
    tracing::debug!(took = ?started.elapsed(), "all tables passed the integrity check");
    Found::Nothing
}
