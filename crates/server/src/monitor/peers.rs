//! Polls the other members for their disk and state status.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft_store::{MemberId, StateMark};
use quorate_replica::transport::MemberLinks;
use quorate_rpc::proto::quorate::peer::{self, HealthResponse};
use tokio::time::Instant;

use super::Replica;
use crate::replica::disk::DiskState;
use crate::replica::health::PeerReport;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_millis(900);

fn to_mark(mark: &peer::StateMark) -> Option<StateMark> {
    Some(StateMark {
        index: mark.index,
        digest: mark.digest.as_ref().try_into().ok()?,
    })
}

/// Converts a peer's health response. `applied` is this replica's applied index before it sent the request.
fn report_of(response: HealthResponse, applied: u64) -> PeerReport {
    PeerReport {
        at: Instant::now(),
        applied,
        disk: DiskState {
            slow: response.disk_slow,
            low: response.disk_low,
            free_bytes: response.disk_free_bytes,
        },
        marks: response.marks.iter().filter_map(to_mark).collect(),
        row_hashes: response.row_hashes.iter().filter_map(to_mark).collect(),
        response: Arc::new(response),
    }
}

pub(super) async fn watch(replica: &Replica) -> Infallible {
    let consensus = replica.consensus();
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut connected = 0;
    let mut changes = replica.links().changes();
    loop {
        let is_due = tokio::select! {
            _ = tick.tick() => true,
            Ok(()) = changes.changed() => false,
        };
        let links = replica.links().peers();
        // A new connection can complete a quorum, whose leader needs the members' clocks at once.
        let before = std::mem::replace(
            &mut connected,
            links.values().filter(|it| it.link().is_ok()).count(),
        );
        if !is_due && connected <= before {
            continue;
        }
        let applied = replica.node().applied_index();
        let others: Vec<MemberId> = consensus.other_voters().iter().map(|it| it.id).collect();
        let voters = others.len() + usize::from(consensus.is_voter());
        replica.clocks().set_voters(voters, &others);
        let requests = links.iter().map(async |(id, peer)| {
            let response = async { peer.first_link(TIMEOUT).await?.health(TIMEOUT).await }.await;
            // A new leader may be waiting for this clock, so a silent peer must not delay it.
            if let Ok(response) = &response
                && response.wall_ms > 0
                && others.contains(id)
            {
                replica.clocks().set_member_clock(*id, response.wall_ms);
            }
            (*id, response)
        });
        let responses = join_all(requests).await;
        replica.node().check_clocks();
        let mut peers = replica.health().peers.lock();
        let mut silent = replica.health().silent.lock();
        peers.retain(|id, _| links.contains_key(id));
        for (id, response) in responses {
            match response {
                Ok(response) => {
                    silent.remove(&id);
                    peers.insert(id, report_of(response, applied));
                }
                // The peer's last report remains valid until it expires.
                Err(_) => {
                    silent.insert(id);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::health::ReplicaHealth;

    #[test]
    fn a_leader_whose_entries_are_committed_has_its_quorum_whatever_it_said_before() {
        let (health, leader) = (ReplicaHealth::default(), MemberId(1));
        let response = HealthResponse {
            leaderless: true,
            ..Default::default()
        };
        health.peers.lock().insert(leader, report_of(response, 7));
        assert!(health.is_leaderless(leader, 7));
        assert!(!health.is_leaderless(leader, 8));
    }
}
