//! Confirms leadership without a quorum round, if the follower that sent a request and the leader are a quorum
//! (`docs/adr/0037-a-follower-confirms-its-leader.md`).

use quorate_planted::planted;
use quorate_raft_store::MemberId;
use quorate_raft_store::types::term_of;
use quorate_rpc::forward::Confirmation;

use super::Consensus;

impl Consensus {
    /// What this replica sends to the leader with a request. Call it after the client's request has arrived.
    pub fn confirmation(&self) -> Confirmation {
        Confirmation {
            member: self.node_id().0,
            term: self.stored_term(),
        }
    }

    /// The log index that includes everything a client can have seen before it sent its request. `None` if
    /// `confirmation` does not prove that this replica was still the leader then.
    pub fn confirmed_index(&self, confirmation: Confirmation) -> Option<u64> {
        let Confirmation { member, term } = confirmation;
        let committed = self.log.committed()?;
        // Until an entry of its own term is committed, a leader does not know the commit index.
        let is_confirmed = term_of(&committed) == term
            && self.leading_term() == Some(term)
            && self.lease_runs()
            && self.is_quorum_with(MemberId(member))
            && self.stored_term() == term;
        // A follower may hear of a commit before this replica's log does.
        is_confirmed.then(|| committed.index.max(self.commits.highest_sent()))
    }

    /// The term of the newest vote, or 0 after a disk failure. openraft's metrics may lag behind a vote that was
    /// granted, but the log cannot.
    fn stored_term(&self) -> u64 {
        self.log.vote().map_or(0, |vote| vote.leader_id.term)
    }

    fn is_quorum_with(&self, member: MemberId) -> bool {
        let is_voter = || self.other_voter_ids().contains(&member);
        self.is_quorum(|id| id == member)
            || (planted("learner-confirms") && !is_voter())
            || (planted("two-of-five") && is_voter())
    }
}
