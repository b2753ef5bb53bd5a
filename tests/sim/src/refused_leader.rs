//! A live data node's port refuses only the leader. Other faults may silence the node meanwhile; unless they do, it
//! must keep its registration, and with it its channels.

use std::time::Duration;

use quorate_meta::DataNodeId;
use quorate_raft_store::MemberId;
use tokio::time::Instant;

use super::fault::Nemesis;
use super::world::Place;

const POLL: Duration = Duration::from_millis(50);
/// A node that is never silent for this long must not be expired.
const SILENCE: Duration = Duration::from_millis(700);

impl Nemesis {
    pub(super) async fn refuse_leader(&self) {
        let (world, nodes) = (&self.cluster.world, &self.cluster.data_nodes);
        let at = usize::try_from(world.draw(0, nodes.len() as u64)).unwrap_or(0);
        let (Some(leader), Some(node)) = (self.cluster.leader(), nodes.get(at)) else {
            return;
        };
        let (from, to) = (Place::Replica(leader), Place::DataNode(node.number));
        let end = Instant::now() + self.some_time() * 2;
        world.note(format_args!("d{} refuses r{leader}", node.number));
        world.refuse(from, to);
        let check = self.wrongly_expired(leader, &node.address);
        if let Ok(Some(id)) = tokio::time::timeout_at(end, check).await {
            world.violation(format!(
                "data node {id} lost its channels only because it refused r{leader}"
            ));
        }
        tokio::time::sleep_until(end).await;
        world.accept(from, to);
    }

    /// Returns the node's ID if it is expired while active, or `None` once another fault could explain an expiry.
    async fn wrongly_expired(&self, leader: MemberId, address: &str) -> Option<DataNodeId> {
        let mut registered = None;
        loop {
            {
                let running = self.cluster.running(leader)?;
                let scope = running.subsystems.coordinator.scope().ok()?;
                let state = running.subsystems.node.state();
                let Some(node) = state.nodes().find(|node| node.address == address) else {
                    return registered;
                };
                let now = scope.lease_clock.now();
                let activity = scope.leases.lock().get(&node.id)?.activity(now);
                let lease = super::replica::config().policy.node_lease;
                if activity.silence() >= SILENCE || activity.heartbeat_age + POLL * 2 >= lease {
                    return None;
                }
                registered = Some(node.id);
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
