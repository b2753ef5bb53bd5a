//! Tracks which members have acknowledged this leader, and when the acknowledged requests were sent.
//!
//! openraft tracks this too, but credits a response to every request that ends at the same entry, including requests
//! sent much later. After a partition, a deposed leader could therefore mistake late responses for a fresh quorum and
//! serve a stale read.
//!
//! Invariant: a response is credited to the oldest unacknowledged request on its stream.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_raft_store::{MemberId, Membership};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clock::{Clocks, SystemClock};

/// When a request was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentRequest {
    /// The term it was sent in.
    pub term: u64,
    /// Its number among all that this replica sent and [marked](ReplicationAcks::mark).
    pub order: u64,
    /// When it was sent.
    pub at: Instant,
}

/// The newest request that each member has answered, and the last entry that it has acknowledged.
pub struct ReplicationAcks {
    clocks: Arc<dyn Clocks>,
    order: AtomicU64,
    answered: watch::Sender<BTreeMap<MemberId, SentRequest>>,
    /// Term of this leader, and index. Kept after its leadership: members must not lose what they acknowledged.
    acknowledged: Mutex<BTreeMap<MemberId, (u64, u64)>>,
}

impl Default for ReplicationAcks {
    fn default() -> Self {
        Self::new(Arc::new(SystemClock))
    }
}

impl ReplicationAcks {
    /// Nobody has answered yet. Times are read from these clocks.
    pub fn new(clocks: Arc<dyn Clocks>) -> Self {
        Self {
            clocks,
            order: AtomicU64::default(),
            answered: watch::Sender::default(),
            acknowledged: Mutex::default(),
        }
    }

    /// The time, to compare with that of a request.
    pub fn now(&self) -> Instant {
        self.clocks.instant()
    }

    /// Marks a moment: requests that are sent later have a higher order.
    pub fn mark(&self) -> u64 {
        self.order.fetch_add(1, Ordering::AcqRel)
    }

    /// Reports every answer.
    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<MemberId, SentRequest>> {
        self.answered.subscribe()
    }

    /// Records that a request is about to be sent.
    pub(crate) fn record_sent(&self, term: u64) -> SentRequest {
        let at = self.now();
        let order = self.mark();
        SentRequest { term, order, at }
    }

    /// Records that a member follows the sender of this request.
    pub(crate) fn record_answered(&self, member: MemberId, sent: SentRequest) {
        self.answered.send_modify(|answered| {
            let newest = answered.entry(member).or_insert(sent);
            if newest.order < sent.order {
                *newest = sent;
            }
        });
    }

    /// The newest request of `term` that a member has acknowledged.
    pub(crate) fn answered_by(&self, member: MemberId, term: u64) -> Option<SentRequest> {
        let answered = self.answered.borrow();
        answered
            .get(&member)
            .copied()
            .filter(|sent| sent.term == term)
    }

    /// Records that a member has the log of the leader of `term`, up to `index`.
    pub(super) fn record_matched(&self, member: MemberId, term: u64, index: u64) {
        let mut acknowledged = self.acknowledged.lock();
        let last = acknowledged.entry(member).or_default();
        *last = (*last).max((term, index));
    }

    /// The last entry that a member has acknowledged to this replica, as the term in which this one led, and the
    /// index; zeros when there is none.
    pub fn acknowledged_by(&self, member: MemberId) -> (u64, u64) {
        let acknowledged = self.acknowledged.lock();
        acknowledged.get(&member).copied().unwrap_or_default()
    }

    /// The newest request of `own` in `term` that a quorum has answered; answers to later requests count, too. `None`
    /// also for a lone voter, which is its own quorum.
    pub fn quorum_acked(
        &self,
        membership: &Membership,
        own: MemberId,
        term: u64,
    ) -> Option<SentRequest> {
        let answered = self.answered.borrow();
        let mut quorum: Option<SentRequest> = None;
        // In a joint group, a majority of both the old and the new voters must have answered.
        for voters in membership.get_joint_config() {
            let wanted = voters.len() / 2 + usize::from(!voters.contains(&own));
            let Some(last) = wanted.checked_sub(1) else {
                continue;
            };
            let others = voters.iter().filter(|id| **id != own);
            let mut sent: Vec<SentRequest> = others
                .filter_map(|id| answered.get(id).copied())
                .filter(|sent| sent.term == term)
                .collect();
            sent.sort_unstable_by_key(|sent| Reverse(sent.order));
            let of_these = *sent.get(last)?;
            quorum = Some(match quorum {
                Some(sent) if sent.order < of_these.order => sent,
                _ => of_these,
            });
        }
        quorum
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use quorate_raft_store::Member;

    use super::*;

    fn group(configs: &[&[u64]]) -> Membership {
        let configs: Vec<BTreeSet<MemberId>> = configs
            .iter()
            .map(|ids| ids.iter().copied().map(MemberId).collect())
            .collect();
        let members: BTreeMap<MemberId, Member> = configs
            .iter()
            .flatten()
            .map(|id| (*id, Member::default()))
            .collect();
        Membership::new(configs, members).unwrap()
    }

    #[test]
    fn a_quorum_has_answered_what_all_but_a_minority_have() {
        let acks = ReplicationAcks::default();
        let own = MemberId(1);
        let sent: Vec<SentRequest> = (0..4).map(|_| acks.record_sent(7)).collect();
        let five = group(&[&[1, 2, 3, 4, 5]]);
        acks.record_answered(MemberId(2), sent[3]);
        assert_eq!(acks.quorum_acked(&five, own, 7), None);
        acks.record_answered(MemberId(3), sent[1]);
        acks.record_answered(MemberId(4), sent[0]);
        assert_eq!(acks.quorum_acked(&five, own, 7), Some(sent[1]));
        // An older answer changes nothing, and answers count for their own term only.
        acks.record_answered(MemberId(2), sent[0]);
        assert_eq!(acks.quorum_acked(&five, own, 7), Some(sent[1]));
        assert_eq!(acks.quorum_acked(&five, own, 8), None);
        // A leader that is no voter needs a majority of the others.
        assert_eq!(
            acks.quorum_acked(&group(&[&[2, 3, 4]]), own, 7),
            Some(sent[1])
        );
        // In a joint group, both sets of voters count.
        let joint = group(&[&[1, 2, 3], &[1, 4, 6]]);
        assert_eq!(acks.quorum_acked(&joint, own, 7), Some(sent[0]));
        assert_eq!(acks.quorum_acked(&group(&[&[1]]), own, 7), None);
    }

    #[test]
    fn what_a_member_has_acknowledged_is_never_less() {
        let (acks, member) = (ReplicationAcks::default(), MemberId(2));
        assert_eq!(acks.acknowledged_by(member), (0, 0));
        for (term, index) in [(3, 9), (3, 8), (2, 20)] {
            acks.record_matched(member, term, index);
            assert_eq!(acks.acknowledged_by(member), (3, 9));
        }
        acks.record_matched(member, 4, 7);
        assert_eq!(acks.acknowledged_by(member), (4, 7));
    }
}
