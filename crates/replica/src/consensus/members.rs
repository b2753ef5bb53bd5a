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

impl MembershipView {
    /// Checks that a majority of these voters is up.
    ///
    /// # Errors
    /// Which voters are down, for people.
    pub fn must_have_quorum(&self, voters: &BTreeSet<MemberId>) -> std::result::Result<(), String> {
        let up = voters.intersection(&self.up).count();
        let quorum = voters.len() / 2 + 1;
        if up >= quorum {
            return Ok(());
        }
        let down: Vec<String> = voters
            .difference(&self.up)
            .map(ToString::to_string)
            .collect();
        Err(format!(
            "the cluster would lose its quorum: it would have {} voters, of which {quorum} must be up, but only {up} \
             would be (down: {})",
            voters.len(),
            down.join(", ")
        ))
    }
}

/// A change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a member without a vote.
    AddLearner(MemberId, Member),
    /// Gives a member a vote.
    Promote(MemberId),
    /// Removes a member that has a vote.
    RemoveVoter(MemberId),
    /// Removes a member that has none.
    RemoveLearner(MemberId),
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
        self.members_up_within(self.timing().election_max * DOWN_TIMEOUTS)
    }

    /// The same, but a member is up only if it has acknowledged what was sent after `since`. So one that has just died
    /// is down.
    ///
    /// # Errors
    /// This replica does not lead.
    pub fn membership_view_since(&self, since: tokio::time::Instant) -> Result<MembershipView> {
        self.members_up_within(since.elapsed())
    }

    fn members_up_within(&self, time: Duration) -> Result<MembershipView> {
        let metrics = self.metrics();
        if metrics.replication.is_none() {
            return Err(ConsensusError::NotLeader {
                hint: self.leader().map(|(_, member)| member.client_addr),
            });
        }
        let is_up = |id: &MemberId| {
            let answered = self.acks.answered_by(*id, metrics.current_term);
            answered.is_some_and(|sent| self.acks.now() < sent.at + time)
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
            return Err(refused(format!("node {old} is not a member")));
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
        let quorum = group.voters.len() / 2 + 1;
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

    /// Waits until a majority of these voters has every entry that this leader has now.
    ///
    /// # Errors
    /// How far the others have come, for people.
    pub async fn wait_replicated_to(
        &self,
        voters: &BTreeSet<MemberId>,
        timeout: Duration,
    ) -> std::result::Result<(), String> {
        let own = self.node_id();
        let last = self.metrics().last_log_index.unwrap_or(0);
        let quorum = voters.len() / 2 + 1;
        let has_all = |metrics: &RaftMetrics<TypeConfig>, node: MemberId| {
            node == own || progress(metrics, node).0 >= last
        };
        let is_held = |metrics: &RaftMetrics<TypeConfig>| {
            voters
                .iter()
                .filter(|node| has_all(metrics, **node))
                .count()
                >= quorum
        };
        let wait = self.raft.wait(Some(timeout));
        if wait
            .metrics(is_held, "a majority has the log")
            .await
            .is_ok()
        {
            return Ok(());
        }
        let metrics = self.metrics();
        let lagging = voters.iter().filter(|node| !has_all(&metrics, **node));
        let lagging = lagging.map(|node| {
            let (matched, _) = progress(&metrics, *node);
            format!("node {node} is at log index {matched} of {last}")
        });
        Err(format!(
            "the cluster would have {} voters, of which {quorum} must have the whole log, but {}; try again when they \
             have caught up",
            voters.len(),
            lagging.collect::<Vec<_>>().join(", ")
        ))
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
        MembershipChange::RemoveVoter(id) | MembershipChange::RemoveLearner(id) => {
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

    fn group(voters: &[u64], up: &[u64]) -> MembershipView {
        MembershipView {
            voters: ids(voters),
            members: BTreeMap::new(),
            up: ids(up),
            changing: false,
        }
    }

    #[test]
    fn a_majority_of_the_new_voters_must_be_up() {
        let three = group(&[1, 2, 3], &[1, 2]);
        assert_eq!(three.must_have_quorum(&three.voters), Ok(()));
        // Without node 2, nodes 1 and 3 would have to agree, and 3 is down.
        let reason = three.must_have_quorum(&ids(&[1, 3])).unwrap_err();
        assert!(reason.contains("down: 3"), "{reason}");
        assert_eq!(three.must_have_quorum(&ids(&[1, 2])), Ok(()));
        // A fourth voter that is down makes the quorum three of four.
        assert!(three.must_have_quorum(&ids(&[1, 2, 3, 4])).is_err());
        assert!(three.must_have_quorum(&BTreeSet::new()).is_err());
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
            MembershipChange::RemoveVoter(MemberId(1)),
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
        let written = entries(&joining, MembershipChange::RemoveVoter(MemberId(1))).unwrap();
        assert_eq!(written, [joined, membership(&[&[2, 3, 4]], &[5])]);

        let leaving = membership(&[&[1, 2, 3, 4], &[1, 2, 3]], &[5]);
        let left = membership(&[&[1, 2, 3]], &[5]);
        assert_eq!(voters(&leaving), ids(&[1, 2, 3]));
        let written = entries(&leaving, MembershipChange::RemoveLearner(MemberId(4))).unwrap();
        assert_eq!(written, std::slice::from_ref(&left));
        let written = entries(&leaving, MembershipChange::Promote(MemberId(5))).unwrap();
        assert_eq!(written, [left, membership(&[&[1, 2, 3, 5]], &[])]);
    }
}
