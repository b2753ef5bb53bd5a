//! Takes a replica out of service whose data is intact, but is no longer its cluster's
//! (`docs/adr/0033-a-copy-is-not-a-member.md`). Only other replicas can reveal that:
//!
//! - The directory was rolled back. Each member remembers the last entry that each peer acknowledged to it as leader.
//! - The leader lacks entries that this replica has applied.
//! - A cluster that was recovered or restored from this one has a member's address.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft_store::{DataDir, LogMonitor, REJOIN};
use quorate_replica::links::GrpcLinks;
use quorate_rpc::proto::quorate::peer::HealthResponse;

use super::Replica;
use super::host::Host;
use super::markers;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long startup waits for the other members to respond. Connecting to one that is down or starting fails at once.
const START_TIMEOUT: Duration = Duration::from_secs(2);
/// A cluster that has had no leader for this long yields to a successor.
const UNSERVED: Duration = Duration::from_secs(10);
/// So does one that has just returned from an outage, because the successor may have been starting at the same time.
const RETURNING: Duration = Duration::from_secs(60);

/// Returns an error message if the log ends at `position` although this replica has `acknowledged` a later entry. Both
/// are (term, index). `position` must be read after the report of the acknowledgment has arrived.
fn lacking(data_dir: &Path, position: (u64, u64), acknowledged: (u64, u64)) -> Option<String> {
    (position < acknowledged).then(|| {
        format!(
            "the log in {} ends at index {} of term {}, but this replica had acknowledged index {} of term {}: the \
             data directory or the machine was rolled back to an earlier state; {REJOIN}. If no quorum is left, run \
             `quorate recover` on the replica with the newest data",
            data_dir.display(),
            position.1,
            position.0,
            acknowledged.1,
            acknowledged.0
        )
    })
}

/// Asks the other members for their health, before Raft starts. Afterwards a new leader could fill in the log, which
/// would hide that this replica has lost votes and entries.
pub(super) async fn first_reports(links: &GrpcLinks) -> Vec<HealthResponse> {
    let reports = links.peers().into_values().map(|peer| async move {
        let request = async {
            let link = peer.first_contact(START_TIMEOUT).await?;
            link.health(START_TIMEOUT).await.ok()
        };
        tokio::time::timeout(START_TIMEOUT, request).await.ok()?
    });
    join_all(reports).await.into_iter().flatten().collect()
}

/// Returns an error message if the log lacks an entry that this replica has acknowledged, according to `reports`.
pub(super) fn lost_entries(
    data_dir: &DataDir,
    reports: &[HealthResponse],
    log: &LogMonitor,
) -> Option<String> {
    let acknowledged = reports
        .iter()
        .map(|it| (it.acknowledged_term, it.acknowledged_index));
    lacking(data_dir.path(), log.position()?, acknowledged.max()?)
}

/// Returns an error message if a successor of this cluster has a member's address.
pub(super) fn replaced(data_dir: &DataDir, links: &GrpcLinks) -> Option<String> {
    links.peers().values().find_map(|peer| {
        Some(format!(
            "this replica's cluster was replaced by cluster {} at {}, through a recovery or a restore; to join it, \
             start with an empty directory instead of {}, and run `quorate member add`. If that cluster is a \
             mistake, stop it, and delete the file DIVERGED in this directory",
            peer.successor()?,
            peer.address(),
            data_dir.path().display()
        ))
    })
}

fn forked(data_dir: &DataDir, conflict: &str) -> String {
    format!(
        "the data in {} has diverged from the cluster's: {conflict}. This replica or the others were rolled \
         back, so keep a copy: it may have writes that they lack, and `quorate recover` accepts it. Otherwise {REJOIN}",
        data_dir.path().display()
    )
}

/// Waits until the replica has diverged, marks its directory, and returns the reason.
pub(crate) async fn wait(host: &Host, replica: &Replica) -> String {
    let reason = tokio::select! {
        conflict = replica.consensus().wait_forked() => forked(host.data_dir(), conflict),
        reason = poll(host.data_dir(), replica) => reason,
    };
    markers::DIVERGED.write_reason(host.data_dir(), &reason);
    reason
}

/// The result is permanent, so two consecutive checks must agree.
async fn poll(data_dir: &DataDir, replica: &Replica) -> String {
    let mut is_suspected = false;
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let is_returning =
            replica.was_formed && !replica.found_leader && replica.started_ago() < RETURNING;
        let yields = replica.unserved_for() >= UNSERVED || is_returning;
        let acknowledged = replica.health().acknowledged();
        let found = replaced(data_dir, replica.links())
            .filter(|_| yields)
            .or_else(|| lacking(data_dir.path(), replica.log().position()?, acknowledged));
        let was_suspected = std::mem::replace(&mut is_suspected, found.is_some());
        if let Some(reason) = found.filter(|_| was_suspected) {
            return reason;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_term_takes_entries_back() {
        let lacks = |position, acknowledged| lacking(Path::new("f"), position, acknowledged);
        assert_eq!(lacks((3, 10), (3, 10)), None);
        assert_eq!(lacks((4, 7), (3, 10)), None);
        assert_eq!(lacks((3, 10), (0, 0)), None);
        let reason = lacks((3, 9), (3, 10)).unwrap_or_default();
        assert!(reason.contains("quorate member remove"), "{reason}");
        assert!(lacks((2, 12), (3, 10)).is_some());
    }
}
