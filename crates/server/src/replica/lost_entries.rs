//! Detects the loss of acknowledged log entries. A data directory or machine that was rolled back looks intact locally;
//! only members that received later acknowledgments can detect it.
//!
//! Each member therefore remembers the last entry that each peer acknowledged to it as leader. A replica compares that
//! with its log at startup and periodically, and goes out of service if the entry is missing.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft_store::{LogMonitor, REJOIN};
use quorate_replica::links::GrpcLinks;

use super::Replica;
use super::host::Host;
use super::markers;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long startup waits for the other members to respond. Connecting to one that is down or starting fails at once.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns an error message if the log ends at `position` although this replica has `acknowledged` a later entry. Both
/// are (term, index). `position` must be read after the report of the acknowledgment has arrived.
fn lacking(data_dir: &Path, position: (u64, u64), acknowledged: (u64, u64)) -> Option<String> {
    (position < acknowledged).then(|| {
        format!(
            "the log in {} ends at index {} of term {}, but this replica had acknowledged index {} of term {}: the \
             data directory or the machine was rolled back to an earlier state; {REJOIN}",
            data_dir.display(),
            position.1,
            position.0,
            acknowledged.1,
            acknowledged.0
        )
    })
}

/// Checks with the other members for lost entries, before Raft starts. Afterwards a new leader could fill in the log,
/// which would hide that this replica has lost votes and entries.
pub(crate) async fn find_lost_entries(
    data_dir: &Path,
    links: &GrpcLinks,
    log: &LogMonitor,
) -> Option<String> {
    let reports = links.peers().into_values().map(|peer| async move {
        let request = async {
            peer.first_link(START_TIMEOUT)
                .await?
                .health(START_TIMEOUT)
                .await
        };
        let report = tokio::time::timeout(START_TIMEOUT, request)
            .await
            .ok()?
            .ok()?;
        Some((report.acknowledged_term, report.acknowledged_index))
    });
    let acknowledged = join_all(reports).await.into_iter().flatten().max()?;
    lacking(data_dir, log.position()?, acknowledged)
}

/// Waits until a peer reports an entry that this replica has acknowledged but no longer has. This takes the replica out
/// of service permanently, so two consecutive checks must agree.
pub(crate) async fn wait_lost_entries(host: &Host, replica: &Replica) -> String {
    let mut is_suspected = false;
    let mut tick = tokio::time::interval(INTERVAL);
    loop {
        tick.tick().await;
        let acknowledged = replica.health().acknowledged();
        let Some(position) = replica.log().position() else {
            continue;
        };
        let lacks = lacking(host.data_dir().path(), position, acknowledged);
        let was_suspected = std::mem::replace(&mut is_suspected, lacks.is_some());
        if let Some(reason) = lacks.filter(|_| was_suspected) {
            markers::OUT_OF_SERVICE.write_reason(host.data_dir(), &reason);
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
