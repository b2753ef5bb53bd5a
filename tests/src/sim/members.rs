//! Replaces replicas: one joins with an empty disk and becomes a voter, and another is removed. The removed replica is
//! not notified and keeps running for a while.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_raft_store::MemberId;
use quorate_replica::consensus::{Consensus, MembershipChange, MembershipView};
use tokio::time::Instant;

use super::fault::Nemesis;
use super::replica::{Cluster, Stop, member};

/// The timeout of one step; after it, the members are read again.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);
/// How long a change may take despite all faults.
const CHANGE_MAX: Duration = Duration::from_secs(60);

/// What a leader has to do next.
enum Step {
    Nothing,
    Wait,
    Change(MembershipChange),
    HandOver,
}

impl Nemesis {
    /// Replaces an old replica by a new one. It is random whether the new one joins before or after the old one leaves.
    pub(super) async fn replace_member(&self) {
        let Ok(_single) = self.members.try_lock() else {
            return;
        };
        let cluster = &self.cluster;
        let leaves = self.victim();
        let joins = cluster.add_host();
        let world = &cluster.world;
        world.note(format_args!("r{joins} is to take the place of r{leaves}"));
        self.cluster.start_unless_running(joins).await;
        if world.chance(500) {
            settle(cluster, |_, group| join(group, joins)).await;
            settle(cluster, |consensus, group| leave(consensus, group, leaves)).await;
        } else {
            settle(cluster, |consensus, group| leave(consensus, group, leaves)).await;
            settle(cluster, |_, group| join(group, joins)).await;
        }
        world.note(format_args!("r{joins} has taken the place of r{leaves}"));
        tokio::time::sleep(self.some_time()).await;
        cluster.stop(leaves, Stop::Kill).await;
        cluster.remove_host(leaves);
    }
}

/// Lets the current leader take steps until there is nothing left to do.
async fn settle(cluster: &Cluster, next: impl Fn(&Consensus, &MembershipView) -> Step) {
    let since = Instant::now();
    loop {
        tokio::time::sleep(PAUSE).await;
        if since.elapsed() > CHANGE_MAX {
            let world = &cluster.world;
            world.violation(format!("members cannot be changed in {CHANGE_MAX:?}"));
            return;
        }
        let leader = cluster.leader().and_then(|id| cluster.running(id));
        let Some(leader) = leader else { continue };
        let consensus = leader.subsystems.node.consensus();
        let Ok(group) = consensus.membership_view() else {
            continue;
        };
        // The effect of a step shows in the next round.
        match next(consensus, &group) {
            _ if group.changing => {}
            Step::Wait => {}
            // A replaced leader may have old members, so a quorum must confirm it.
            Step::Nothing if consensus.barrier(PATIENCE).await.is_ok() => return,
            Step::Nothing => {}
            Step::Change(MembershipChange::Promote(node))
                if consensus.wait_caught_up(node, PATIENCE).await.is_err() => {}
            Step::Change(change) => {
                let _ = consensus.change_members(change, PATIENCE).await;
            }
            Step::HandOver => {
                if let Some(successor) = consensus.successor()
                    && consensus.stop_serving().is_ok()
                {
                    let _ = consensus.transfer_leadership(successor).await;
                }
            }
        }
    }
}

fn join(group: &MembershipView, node: MemberId) -> Step {
    match (
        group.members.contains_key(&node),
        group.voters.contains(&node),
    ) {
        (false, _) => Step::Change(MembershipChange::AddLearner(node, member(node))),
        (true, false) => Step::Change(MembershipChange::Promote(node)),
        (true, true) => Step::Nothing,
    }
}

/// The next step to remove a replica. As usual, a leader hands over first, and a majority of the others must be up.
fn leave(consensus: &Consensus, group: &MembershipView, node: MemberId) -> Step {
    let mut others: BTreeSet<MemberId> = group.voters.clone();
    others.remove(&node);
    if !group.members.contains_key(&node) {
        Step::Nothing
    } else if group.must_have_quorum(&others).is_err() {
        Step::Wait
    } else if consensus.node_id() == node {
        Step::HandOver
    } else {
        Step::Change(MembershipChange::RemoveVoter(node))
    }
}
