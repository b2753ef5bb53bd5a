//! Raft membership and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::{ClientWriteError, NodeNotFound, RaftError};
use openraft::{ChangeMembers, Precondition, RaftMetrics};
use quorate_raft_store::types::{EntryPayload, LogId, Membership, term_of};
use quorate_raft_store::{Member, MemberId, TypeConfig};

use super::{Consensus, stopped};
use crate::error::{ConsensusError, Result};
use crate::transport::SentRequest;

/// A member counts as down after this many longest election timeouts without an acknowledgement.
const DOWN_TIMEOUTS: u32 = 5;

/// The members of the group, as its leader sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipView {
    /// Members with a vote.
    pub voters: BTreeSet<MemberId>,
    /// All members with their addresses.
    pub members: BTreeMap<MemberId, Member>,
    /// Members that have acknowledged something lately, the leader among them.
    pub up: BTreeSet<MemberId>,
    /// A change is not committed yet.
    pub changing: bool,
}

/// How many of this number of voters are a majority.
pub fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// A change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a member without a vote.
    AddLearner(MemberId, Member),
    /// Gives a member a vote.
    Promote(MemberId),
    /// Removes a member.
    Remove(MemberId),
    /// Removes the first member, and adds the second without a vote.
    Replace(MemberId, MemberId, Member),
}

impl Consensus {
    /// All members this replica knows, with their addresses.
    pub fn members(&self) -> Vec<(MemberId, Member)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        membership
            .nodes()
            .map(|(id, member)| (*id, member.clone()))
            .collect()
    }

    /// Term and index of the last entry of this replica's log; zeros when it is empty. While that entry is not applied,
    /// the term is that of the vote, which is never below the entry's.
    pub fn last_log(&self) -> (u64, u64) {
        let metrics = self.metrics();
        let Some(index) = metrics.last_log_index else {
            return (0, 0);
        };
        match metrics.last_applied {
            Some(applied) if applied.index == index => (term_of(&applied), index),
            _ => (metrics.current_term, index),
        }
    }

    /// Whether the membership applied here lacks `node` and is not older than `position`, term and index of the last
    /// entry that `node` has. Also returns the index of that membership.
    ///
    /// An older membership proves nothing, because a later entry in `node`'s log may have added it, unless this replica
    /// leads and so has every such entry. A removed member can have received entries after the one that removed it.
    pub fn removed_since(&self, node: MemberId, position: (u64, u64)) -> (bool, u64) {
        let applied = self.store.applied().membership;
        let Some(log_id) = applied.log_id() else {
            return (false, 0);
        };
        let is_member = applied.membership().get_node(&node).is_some();
        let is_newer = (term_of(log_id), log_id.index) >= position;
        let leads = self.lease_runs() && self.term() >= position.0;
        let is_unlisted = leads && self.members().iter().all(|(id, _)| *id != node);
        (!is_member && (is_newer || is_unlisted), log_id.index)
    }

    /// The members as this leader sees them.
    ///
    /// # Errors
    /// This replica does not lead.
    pub fn membership_view(&self) -> Result<MembershipView> {
        let time = self.timing().election_max * DOWN_TIMEOUTS;
        self.view_with(|sent| self.acks.now() < sent.at + time)
    }

    /// Sends a heartbeat to every member. Returns the mark for [`membership_view_since`](Self::membership_view_since).
    pub fn poll_members(&self) -> u64 {
        let mark = self.acks.mark();
        self.heartbeats.send_now();
        mark
    }

    /// The members, of which only those are up that have acknowledged a request sent after `mark`.
    ///
    /// # Errors
    /// This replica does not lead.
    pub fn membership_view_since(&self, mark: u64) -> Result<MembershipView> {
        self.view_with(|sent| sent.order > mark)
    }

    fn view_with(&self, is_recent: impl Fn(SentRequest) -> bool) -> Result<MembershipView> {
        let metrics = self.metrics();
        if metrics.replication.is_none() {
            return Err(ConsensusError::NotLeader {
                hint: self.leader().map(|(_, member)| member.client_addr),
            });
        }
        let is_up = |id: &MemberId| {
            let answered = self.acks.answered_by(*id, metrics.current_term);
            answered.is_some_and(&is_recent)
        };
        let membership = metrics.membership_config.membership();
        let mut up: BTreeSet<MemberId> = membership
            .nodes()
            .map(|(id, _)| *id)
            .filter(is_up)
            .collect();
        up.insert(self.node_id());
        Ok(MembershipView {
            voters: voters(membership),
            members: members(membership),
            up,
            changing: metrics.membership_config != metrics.committed_membership_config,
        })
    }

    /// Carries out one change and waits until it is committed.
    ///
    /// The change is one entry of the log: when one voter comes or goes, majorities before and after it share a member
    /// (Raft dissertation §4.1). A joint group takes two entries. If the leader died between them, the change would
    /// stay half done and block every later one.
    ///
    /// # Errors
    /// `NotLeader`. `Refused`: Raft does not allow it. `Unknown`: it may still be committed.
    pub async fn change_members(&self, change: MembershipChange, timeout: Duration) -> Result<()> {
        let current = self.metrics().membership_config;
        if let MembershipChange::Replace(old, ..) = &change
            && current.membership().get_node(old).is_none()
        {
            return Err(refused(format!("replica {old} is not a member")));
        }
        let entries =
            entries(current.membership(), change).map_err(|error| refused(error.to_string()))?;
        let written = async {
            let mut last = *current.log_id();
            for members in entries {
                let written = self
                    .raft
                    .append_membership(members, EntryPayload::Blank, [unless_changed_since(last)])
                    .await?;
                last = Some(written.log_id);
            }
            Ok(())
        };
        self.committed(written, timeout).await
    }

    /// Changes the addresses of a member and waits until that is committed. The member keeps its vote. The caller has
    /// made sure that the same member answers there.
    ///
    /// # Errors
    /// As for [`change_members`](Self::change_members).
    pub async fn move_member(&self, id: MemberId, member: Member, timeout: Duration) -> Result<()> {
        let last = *self.metrics().membership_config.log_id();
        // No voter comes or goes, so this is one entry, too.
        let moved = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        let written = async {
            self.raft
                .change_membership_if(moved, true, [unless_changed_since(last)])
                .await
                .map(drop)
        };
        self.committed(written, timeout).await
    }

    async fn committed(
        &self,
        written: impl Future<
            Output = std::result::Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>>,
        >,
        timeout: Duration,
    ) -> Result<()> {
        match tokio::time::timeout(timeout, written).await {
            Err(_) => Err(ConsensusError::Unknown(format!(
                "the change was not committed within {timeout:?}; run `quorate member list` to see the outcome"
            ))),
            Ok(Ok(())) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(self.not_leader(&forward))
            }
            Ok(Err(RaftError::APIError(error))) => Err(refused(error.to_string())),
            Ok(Err(RaftError::Fatal(fatal))) => Err(ConsensusError::Unknown(stopped(&fatal))),
        }
    }

    /// Index up to which the leader knows `node`'s log to be equal to its own, and the index of its own last entry.
    pub fn progress(&self, node: MemberId) -> (u64, u64) {
        progress(&self.metrics(), node)
    }

    /// Waits until `node` has every entry this leader has now.
    ///
    /// # Errors
    /// Up to which index `node` has the log, for people.
    pub async fn wait_caught_up(
        &self,
        node: MemberId,
        timeout: Duration,
    ) -> std::result::Result<(), String> {
        let (_, target) = self.progress(node);
        let wait = self.raft.wait(Some(timeout));
        let reached = wait.metrics(
            |metrics| progress(metrics, node).0 >= target,
            "a learner has caught up",
        );
        match reached.await {
            Ok(_) => Ok(()),
            Err(_) => {
                let (matched, last) = self.progress(node);
                Err(format!("it is at log index {matched} of {last}"))
            }
        }
    }

    /// While this replica leads, waits until a quorum of other voters has every entry that it has: before that, they
    /// could commit nothing without it. Does not wait when too few of them are up. Returns whether they can go on
    /// without it.
    pub async fn wait_dispensable(&self, timeout: Duration) -> bool {
        let Ok(group) = self.membership_view() else {
            return true;
        };
        let quorum = quorum(group.voters.len());
        let mut others = group.voters;
        others.remove(&self.node_id());
        if others.is_empty() {
            return true;
        }
        others.retain(|node| group.up.contains(node));
        if others.len() < quorum {
            return false;
        }
        let last = self.metrics().last_log_index.unwrap_or(0);
        let have_all = |metrics: &RaftMetrics<TypeConfig>| {
            let there = others
                .iter()
                .filter(|node| progress(metrics, **node).0 >= last);
            metrics.current_leader != Some(metrics.id) || there.count() >= quorum
        };
        let wait = self.raft.wait(Some(timeout));
        wait.metrics(have_all, "others have the log").await.is_ok()
    }
}

fn refused(reason: String) -> ConsensusError {
    ConsensusError::Refused(reason)
}

/// Allows a change of members only if they are still those from which it was computed.
fn unless_changed_since(last_membership_log_id: Option<LogId>) -> Precondition<TypeConfig> {
    Precondition::LastMembershipLogId {
        last_membership_log_id,
    }
}

/// The members with a vote; in a joint group, those after the change.
fn voters(membership: &Membership) -> BTreeSet<MemberId> {
    let sets = membership.get_joint_config();
    sets.last().cloned().unwrap_or_default()
}

/// The entries that a change writes: one, unless an earlier release has left the group joint. Raft allows only one of
/// its halves to follow a joint group, so that change is finished first.
fn entries(
    current: &Membership,
    change: MembershipChange,
) -> std::result::Result<Vec<Membership>, NodeNotFound<MemberId>> {
    if current.get_joint_config().len() < 2 {
        return Ok(vec![changed(current, change)?]);
    }
    let voters = voters(current);
    let left: BTreeSet<MemberId> = current
        .voter_ids()
        .filter(|id| !voters.contains(id))
        .collect();
    let mut members = members(current);
    members.retain(|id, _| !left.contains(id));
    let ended = Membership::new(vec![voters], members)?;
    let changed = changed(&ended, change)?;
    Ok(match changed == ended {
        true => vec![ended],
        false => vec![ended, changed],
    })
}

fn members(membership: &Membership) -> BTreeMap<MemberId, Member> {
    let members = membership.nodes();
    members.map(|(id, member)| (*id, member.clone())).collect()
}

fn changed(
    current: &Membership,
    change: MembershipChange,
) -> std::result::Result<Membership, NodeNotFound<MemberId>> {
    let mut voters = voters(current);
    let mut members = members(current);
    match change {
        MembershipChange::AddLearner(id, member) => {
            members.entry(id).or_insert(member);
        }
        MembershipChange::Promote(id) => {
            voters.insert(id);
        }
        MembershipChange::Remove(id) => {
            voters.remove(&id);
            members.remove(&id);
        }
        MembershipChange::Replace(old, new, member) => {
            voters.remove(&old);
            members.remove(&old);
            members.insert(new, member);
        }
    }
    Membership::new(vec![voters], members)
}

pub(super) fn progress(metrics: &RaftMetrics<TypeConfig>, node: MemberId) -> (u64, u64) {
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|replication| replication.get(&node).copied().flatten());
    (
        matched.map_or(0, |log_id| log_id.index),
        metrics.last_log_index.unwrap_or(0),
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn ids(of: &[u64]) -> BTreeSet<MemberId> {
        of.iter().copied().map(MemberId).collect()
    }

    fn membership(sets: &[&[u64]], learners: &[u64]) -> Membership {
        let all = sets.iter().copied().flatten().chain(learners);
        let member = |id: &u64| Member {
            peer_addr: format!("peer-{id}"),
            client_addr: format!("client-{id}"),
        };
        let members: BTreeMap<MemberId, Member> =
            all.map(|id| (MemberId(*id), member(id))).collect();
        let sets = sets.iter().map(|set| ids(set));
        Membership::new(sets.collect(), members).unwrap()
    }

    #[test]
    fn a_change_is_one_entry() {
        let written = entries(
            &membership(&[&[1, 2, 3]], &[4]),
            MembershipChange::Promote(MemberId(4)),
        );
        assert_eq!(written.unwrap(), [membership(&[&[1, 2, 3, 4]], &[])]);
        let written = entries(
            &membership(&[&[1, 2, 3]], &[4]),
            MembershipChange::Remove(MemberId(1)),
        );
        assert_eq!(written.unwrap(), [membership(&[&[2, 3]], &[4])]);
        let replaced = membership(&[&[2, 3]], &[4]);
        let successor = replaced.get_node(&MemberId(4)).unwrap().clone();
        let written = entries(
            &membership(&[&[1, 2, 3]], &[]),
            MembershipChange::Replace(MemberId(1), MemberId(4), successor),
        );
        assert_eq!(written.unwrap(), [replaced]);
    }

    #[test]
    fn a_group_that_was_left_joint_is_ended_before_it_changes() {
        let joining = membership(&[&[1, 2, 3], &[1, 2, 3, 4]], &[5]);
        let joined = membership(&[&[1, 2, 3, 4]], &[5]);
        let written = entries(&joining, MembershipChange::Remove(MemberId(1))).unwrap();
        assert_eq!(written, [joined, membership(&[&[2, 3, 4]], &[5])]);

        let leaving = membership(&[&[1, 2, 3, 4], &[1, 2, 3]], &[5]);
        let left = membership(&[&[1, 2, 3]], &[5]);
        assert_eq!(voters(&leaving), ids(&[1, 2, 3]));
        let written = entries(&leaving, MembershipChange::Remove(MemberId(4))).unwrap();
        assert_eq!(written, std::slice::from_ref(&left));
        let written = entries(&leaving, MembershipChange::Promote(MemberId(5))).unwrap();
        assert_eq!(written, [left, membership(&[&[1, 2, 3, 5]], &[])]);
    }
}
