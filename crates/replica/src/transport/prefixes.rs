//! Spares a new leader the search for the end of each follower's log.
//!
//! openraft finds it by bisection, with a round trip and up to 256 entries for each step, and commits nothing
//! meanwhile. A granted vote already names the voter's last entry. If that is of the same term as the candidate's last
//! entry, the voter's log is a prefix of the candidate's (Log Matching, Raft dissertation §3.5), and it was synced
//! before the vote. Probes within that prefix need not be sent.

use std::collections::BTreeMap;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use quorate_raft_store::types::term_of;
use quorate_raft_store::{LogId, MemberId, TypeConfig};

/// For each voter: the term in which it voted for this replica, and the index up to which it had this replica's log.
#[derive(Default)]
pub(super) struct KnownPrefixes(Mutex<BTreeMap<MemberId, (u64, u64)>>);

impl KnownPrefixes {
    /// Records that `voter`, whose log ends at `last`, has granted this request.
    pub(super) fn record(
        &self,
        voter: MemberId,
        request: &VoteRequest<TypeConfig>,
        last: Option<LogId>,
    ) {
        if let Some((own, last)) = request.last_log_id.zip(last)
            && term_of(&last) == term_of(&own)
            && last.index <= own.index
        {
            let term = request.vote.leader_id.term();
            self.0.lock().insert(voter, (term, last.index));
        }
    }

    /// The last entry of a request, if `voter` is known to have it.
    pub(super) fn covers(
        &self,
        voter: MemberId,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<LogId> {
        let last = request.entries.last()?.log_id;
        let (term, index) = *self.0.lock().get(&voter)?;
        (term == request.vote.leader_id.term() && last.index <= index).then_some(last)
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft_store::Vote;
    use quorate_raft_store::types::log_id;

    use super::*;
    use crate::transport::tests::request;

    const VOTER: MemberId = MemberId(2);

    /// Whether entry `index` need not be sent in term 1, after a vote in `term` by a voter whose log ended at `last`.
    fn is_covered(term: u64, last: LogId, index: u64) -> bool {
        let prefixes = KnownPrefixes::default();
        let vote = VoteRequest::new(Vote::new(term, MemberId(1)), Some(log_id(1, 20)));
        prefixes.record(VOTER, &vote, Some(last));
        let probe = request(Some(index - 1), Some(index));
        prefixes.covers(VOTER, &probe).is_some()
    }

    #[test]
    fn only_entries_that_the_voter_provably_has_are_skipped() {
        assert!(is_covered(1, log_id(1, 18), 18));
        assert!(!is_covered(1, log_id(1, 18), 19));
        assert!(
            !is_covered(1, log_id(0, 18), 5),
            "its log may have diverged"
        );
        assert!(!is_covered(2, log_id(1, 18), 5), "a vote of another term");
    }
}
