//! Decides whether this process may act as its member towards a peer. A copy of a data directory has the member's IDs,
//! but the peer does not find it at the member's address (`docs/adr/0033-a-copy-is-not-a-member.md`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_planted::planted;
use quorate_rpc::proto::quorate::peer::PeerProcess;
use tokio::time::Instant;

/// This long after a start, no peer can mistake the member's previous process for a running one.
pub(super) const SETTLED: Duration = Duration::from_secs(5);

/// Why this process does not use its connection to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrecognized {
    /// Another process runs as this member.
    #[error(
        "it is connected to another process with this replica's ID, so this one may run on a copy of the data directory"
    )]
    Duplicate,
    /// This process may be a copy, and the peer has not connected to it.
    #[error(
        "it has not found this process at the replica's registered peer address; check that address and DNS"
    )]
    Unproven,
}

/// `found` is what the peer finds at this member's address. Without `needs_proof`, it need not reach that address.
///
/// # Errors
/// Why the process `own` must not act as the member.
pub fn check(own: u64, found: Option<PeerProcess>, needs_proof: bool) -> Result<(), Unrecognized> {
    match found {
        Some(found) if found.process_id == own || planted("copies-recognized") => Ok(()),
        Some(found) if found.is_running => Err(Unrecognized::Duplicate),
        Some(_) if needs_proof => Err(Unrecognized::Unproven),
        _ => Ok(()),
    }
}

/// This process, and the evidence that it may be a copy.
pub(super) struct OwnProcess {
    pub(super) id: u64,
    started: Instant,
    /// It advertises another peer address than the member list has.
    pub(super) is_displaced: AtomicBool,
    /// Never cleared, or a copy would step in whenever the original restarts.
    had_duplicate: AtomicBool,
}

impl OwnProcess {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            started: Instant::now(),
            is_displaced: AtomicBool::new(false),
            had_duplicate: AtomicBool::new(false),
        }
    }

    /// Checks a peer's response. With `is_remembered`, the peer's IP address is known only from the data directory.
    pub(super) fn check(
        &self,
        found: Option<PeerProcess>,
        is_remembered: bool,
    ) -> Result<(), Unrecognized> {
        let needs_proof = is_remembered
            || self.is_displaced.load(Ordering::Relaxed)
            || self.had_duplicate.load(Ordering::Relaxed);
        let outcome = check(self.id, found, needs_proof);
        if outcome == Err(Unrecognized::Duplicate) && self.started.elapsed() >= SETTLED {
            self.had_duplicate.store(true, Ordering::Relaxed);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::Unrecognized::{Duplicate, Unproven};
    use super::*;

    fn found(process_id: u64, is_running: bool) -> Option<PeerProcess> {
        Some(PeerProcess {
            process_id,
            is_running,
        })
    }

    #[test]
    fn only_a_possible_copy_needs_a_connection_in_both_directions() {
        for (found, ordinary, in_doubt) in [
            (None, Ok(()), Ok(())),
            (found(7, true), Ok(()), Ok(())),
            (found(7, false), Ok(()), Ok(())),
            (found(0, false), Ok(()), Err(Unproven)),
            (found(8, false), Ok(()), Err(Unproven)),
            (found(8, true), Err(Duplicate), Err(Duplicate)),
            (found(0, true), Err(Duplicate), Err(Duplicate)),
        ] {
            assert_eq!(check(7, found, false), ordinary, "{found:?}");
            assert_eq!(check(7, found, true), in_doubt, "{found:?}");
        }
    }

    #[test]
    fn a_copy_stays_out_while_the_original_restarts() {
        let mut own = OwnProcess::new(7);
        own.started -= SETTLED;
        assert_eq!(own.check(found(8, false), false), Ok(()));
        assert_eq!(own.check(found(8, true), false), Err(Duplicate));
        assert_eq!(own.check(found(8, false), false), Err(Unproven));
        assert_eq!(own.check(found(7, true), false), Ok(()));
    }
}
