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

fn mark(told: &peer::StateMark) -> Option<StateMark> {
    Some(StateMark {
        index: told.index,
        digest: told.digest.as_ref().try_into().ok()?,
    })
}

/// The answer of a replica. `applied` is the last entry applied here before it was asked.
fn report_of(answer: HealthResponse, applied: u64) -> PeerReport {
    PeerReport {
        at: Instant::now(),
        applied,
        disk: DiskState {
            slow: answer.disk_slow,
            low: answer.disk_low,
            free_bytes: answer.disk_free_bytes,
        },
        marks: answer.marks.iter().filter_map(mark).collect(),
        row_hashes: answer.row_hashes.iter().filter_map(mark).collect(),
        leaderless: answer.leaderless,
        feature_level: answer.feature_level,
        acknowledged: (answer.acknowledged_term, answer.acknowledged_index),
        stalled: answer.stalled,
        response: Arc::new(answer),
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
        let asked = links.iter().map(async |(id, peer)| {
            let answer = async { peer.first_link(TIMEOUT).await?.health(TIMEOUT).await };
            (*id, answer.await)
        });
        let answers = join_all(asked).await;
        let others: Vec<MemberId> = consensus.other_voters().iter().map(|it| it.id).collect();
        let voters = others.len() + usize::from(consensus.is_voter());
        replica.clocks().set_voters(voters, &others);
        for (id, answer) in &answers {
            if let Ok(answer) = answer
                && answer.wall_ms > 0
                && others.contains(id)
            {
                replica.clocks().set_member_clock(*id, answer.wall_ms);
            }
        }
        replica.node().check_clocks();
        let mut peers = replica.health().peers.lock();
        let mut silent = replica.health().silent.lock();
        peers.retain(|id, _| links.contains_key(id));
        for (id, answer) in answers {
            match answer {
                Ok(answer) => {
                    silent.remove(&id);
                    peers.insert(id, report_of(answer, applied));
                }
                // Its last answer is still used for a while.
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
        let answer = HealthResponse {
            leaderless: true,
            ..Default::default()
        };
        health.peers.lock().insert(leader, report_of(answer, 7));
        assert!(health.is_leaderless(leader, 7));
        assert!(!health.is_leaderless(leader, 8));
    }
}
