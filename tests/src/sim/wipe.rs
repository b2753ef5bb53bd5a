//! A replica loses its disk and restarts empty. Whichever replica leads replaces it with the product's own code, while
//! the other faults continue.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::replacement::Successor;
use quorate_meta::feature;
use quorate_raft_store::MemberId;
use quorate_replica::consensus::MembershipChange;
use tokio::time::{Instant, sleep, timeout};

use super::Sabotage;
use super::fault::Nemesis;
use super::replica::{Running, Stop, member};
use super::world::Place;

const PAUSE: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a replacement may take despite all faults.
const REPLACEMENT_MAX: Duration = Duration::from_secs(60);

impl Nemesis {
    /// Wipes one replica at a time, and only a voter of a cluster that has no other change in progress.
    pub(super) async fn wipe(&self) {
        let (cluster, lost) = (&self.cluster, self.victim());
        let leader = cluster.leader().and_then(|id| cluster.running(id));
        let level = leader.map_or(0, |it| it.subsystems.node.state().feature_level());
        let single = self
            .members
            .try_lock()
            .ok()
            .filter(|_| level >= feature::REPLACEMENTS);
        let (Some(_single), Some(address)) = (single, cluster.address_of(lost)) else {
            return self.partition().await;
        };
        let world = &cluster.world;
        world.note(format_args!("r{lost} loses its disk"));
        cluster.stop(lost, Stop::PowerLoss).await;
        cluster.remove_host(lost);
        sleep(self.some_time() / 4).await;
        let since = Instant::now();
        while since.elapsed() < REPLACEMENT_MAX {
            sleep(PAUSE).await;
            let Some(leader) = cluster.leader().and_then(|id| cluster.running(id)) else {
                continue;
            };
            let step = self.replace_step(&leader, lost, address);
            if let Some(Some(successor)) = leader.life.run_until_cancelled(step).await {
                return world.note(format_args!("r{successor} has replaced r{lost}"));
            }
        }
        world.violation(format!("r{lost} was not replaced in {REPLACEMENT_MAX:?}"));
    }

    /// Does what the leader's loops do next. Returns the successor once it is a voter.
    async fn replace_step(
        &self,
        leader: &Arc<Running>,
        lost: MemberId,
        address: MemberId,
    ) -> Option<MemberId> {
        let (cluster, node) = (&self.cluster, &leader.subsystems.node);
        let (consensus, addresses) = (node.consensus(), member(address));
        let group = consensus
            .membership_view()
            .ok()
            .filter(|group| !group.changing)?;
        let joined = cluster.at_address(&addresses.client_addr);
        match joined.filter(|id| group.members.contains_key(id)) {
            // A replaced leader may have old members, so a quorum must confirm it.
            Some(id) if group.voters.contains(&id) => {
                return consensus.barrier(PATIENCE).await.ok().map(|()| id);
            }
            Some(id) => {
                let is_due = node
                    .state()
                    .member_attributes()
                    .iter()
                    .any(|it| it.node_id == id.0 && it.awaits_promotion);
                if is_due && consensus.wait_caught_up(id, PATIENCE).await.is_ok() {
                    let _ = consensus
                        .change_members(MembershipChange::Promote(id), PATIENCE)
                        .await;
                }
            }
            None => {
                let (from, to) = (Place::Replica(consensus.node_id()), Place::Replica(lost));
                let carry = async |from, to| {
                    let arrived = timeout(PATIENCE, cluster.world.carry(from, to, "join")).await;
                    arrived
                        .unwrap_or(false)
                        .then_some(())
                        .ok_or("the message was lost")
                };
                let join = |id| async move {
                    carry(from, to).await?;
                    let id = if cluster.sabotage == Some(Sabotage::KeptId) {
                        lost
                    } else {
                        id
                    };
                    cluster.add_host_at(id, address);
                    // The leader may end meanwhile, and the replica starts anyway.
                    let starting = cluster.clone();
                    let started =
                        tokio::spawn(async move { starting.start_unless_running(id).await });
                    started.await.map_err(|error| error.to_string())?;
                    carry(to, from).await?;
                    // With the planted bug, the leader has nothing to change.
                    (id != lost)
                        .then_some(())
                        .ok_or_else(|| "it is a member already".to_owned())
                };
                let successor = Successor {
                    node: joined,
                    member: addresses,
                    peer_urls: String::new(),
                };
                let admin = &leader.subsystems.admin;
                if let Err(error) = admin
                    .replace_member(lost, successor, usize::MAX, join)
                    .await
                {
                    cluster
                        .world
                        .note(format_args!("r{lost} is not replaced yet: {error}"));
                }
            }
        }
        None
    }
}
