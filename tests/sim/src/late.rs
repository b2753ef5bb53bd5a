//! Late proposals: what the loops of a leader proposed is proposed again under its successor, where it must change
//! nothing.

use std::time::Duration;

use quorate_meta::command::{CommandOutcome, decode_entry, decode_outcomes, encode_entry};
use quorate_meta::pb::Stamped;
use quorate_raft_store::{EntryPayload, codec};

use super::fault::Nemesis;
use super::replica::Stop;

/// Most commands that are proposed again.
const COMMANDS_MAX: usize = 200;
/// Commands in one log entry.
const ENTRY: usize = 20;
/// How long to wait for a successor; without one, nothing is proposed.
const SUCCESSION: Duration = Duration::from_secs(6);

/// The commands of a leader's loops in an append request.
pub(super) fn fenced(body: &[u8]) -> Vec<Stamped> {
    let Ok(request) = codec::decode_append_request(body) else {
        return Vec::new();
    };
    let entries = request
        .entries
        .iter()
        .filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(data) => decode_entry(&data.0).ok().map(|entry| entry.commands),
            _ => None,
        });
    let commands = entries.flatten();
    commands.filter(|command| command.fence != 0).collect()
}

impl Nemesis {
    /// Records what the leader's loops propose, kills the leader, and proposes the same under its successor.
    pub(super) async fn propose_late(&self) {
        let cluster = &self.cluster;
        cluster.overhear(true);
        tokio::time::sleep(self.some_time() * 2).await;
        let mut commands = cluster.overhear(false);
        commands.truncate(COMMANDS_MAX);
        let Some(term) = commands.iter().map(|command| command.fence).max() else {
            return;
        };
        let world = &cluster.world;
        world.note(format_args!(
            "{} proposals of term {term} will be late",
            commands.len()
        ));
        if let Some(leader) = cluster.leader() {
            cluster.stop(leader, Stop::Kill).await;
            tokio::time::sleep(self.some_time()).await;
            self.cluster.start_unless_running(leader).await;
        }
        let deadline = tokio::time::Instant::now() + SUCCESSION;
        let successor = loop {
            let leader = cluster.leader().and_then(|id| cluster.running(id));
            match leader {
                Some(leader) if leader.subsystems.node.serving_term() > Some(term) => {
                    break leader;
                }
                _ if tokio::time::Instant::now() > deadline => return,
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        };
        let consensus = successor.subsystems.node.consensus();
        for slice in commands.chunks(ENTRY) {
            let proposed = consensus.propose(encode_entry(slice.to_vec()), SUCCESSION);
            // If the successor is replaced in turn, these proposals are lost.
            let Ok(applied) = proposed.await else { return };
            let outcomes = decode_outcomes(&applied.reply).unwrap_or_default();
            let carried_out = |outcome: &CommandOutcome| matches!(outcome, CommandOutcome::Done(_));
            if outcomes.iter().any(carried_out) {
                world.violation(format!(
                    "a proposal of a leader of term {term} was carried out in term {}",
                    applied.term
                ));
            }
        }
        world.note(format_args!("proposals of term {term} came late"));
    }
}
