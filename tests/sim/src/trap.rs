//! Traps: a crash right after the n-th step of one kind. So every step of every protocol meets a crash, not only those
//! that random faults hit.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use quorate_meta::command::{Command, decode_entry};
use quorate_raft_store::{EntryPayload, MemberId, codec};

use super::replica::{Cluster, Stop};

/// A step of a protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The leader sends a command of this name to a follower for the first time.
    Proposed(&'static str),
    /// This call of a replica has reached a data node.
    Called(&'static str),
    /// A replica has deleted an object.
    Deleted,
}

/// The process that crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The replica that made the step loses power.
    Replica,
    /// The data node that was called, or the one with the most work, is killed.
    DataNode,
}

/// One trap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trap {
    /// The kind of step after which it springs.
    pub point: Point,
    /// The number of the step after which it springs, counted from one.
    pub nth: u64,
    /// The process that crashes.
    pub victim: Victim,
    /// Time from the step to the crash. With zero, nobody has received the step's message yet.
    pub delay: Duration,
}

/// An armed trap, and the steps that it has seen.
#[derive(Debug)]
pub(super) struct Set {
    pub(super) trap: Trap,
    pub(super) seen: u64,
    pub(super) last_index: u64,
}

/// The names and log indexes of the commands of an append request.
pub(super) fn commands(body: &[u8]) -> Vec<(u64, &'static str)> {
    let Ok(request) = codec::decode_append_request(body) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for entry in &request.entries {
        if let EntryPayload::Normal(data) = &entry.payload
            && let Ok(commands) = decode_entry(&data.0).map(|entry| entry.commands)
        {
            let names = commands
                .iter()
                .filter_map(|stamped| stamped.command.as_ref());
            found.extend(names.map(|command| (entry.log_id.index, name(command))));
        }
    }
    found
}

/// Names of the commands after which a trap can spring.
pub const COMMANDS: &[&str] = &[
    "SaveBinlogs",
    "FinishFlush",
    "StartCompaction",
    "AssignCompaction",
    "FinishCompaction",
    "AssignAnalysis",
    "FinishAnalysis",
    "OpenIndexBuilds",
    "AssignIndexBuild",
    "FinishIndexBuild",
    "DropIndex",
    "DropPartition",
    "DropCollection",
    "RewriteDropped",
    "CondemnSegments",
    "ForgetSegments",
    "ForgetIndexes",
    "ForgetCollections",
    "ForgetCompactions",
];

fn name(command: &Command) -> &'static str {
    match command {
        Command::SaveBinlogs(_) => "SaveBinlogs",
        Command::FinishFlush(_) => "FinishFlush",
        Command::StartCompaction(_) => "StartCompaction",
        Command::AssignCompaction(_) => "AssignCompaction",
        Command::FinishCompaction(_) => "FinishCompaction",
        Command::FailCompaction(_) => "FailCompaction",
        Command::ForgetCompactions(_) => "ForgetCompactions",
        Command::AssignAnalysis(_) => "AssignAnalysis",
        Command::FinishAnalysis(_) => "FinishAnalysis",
        Command::OpenIndexBuilds(_) => "OpenIndexBuilds",
        Command::AssignIndexBuild(_) => "AssignIndexBuild",
        Command::FinishIndexBuild(_) => "FinishIndexBuild",
        Command::CreateIndex(_) => "CreateIndex",
        Command::DropIndex(_) => "DropIndex",
        Command::DropPartition(_) => "DropPartition",
        Command::DropCollection(_) => "DropCollection",
        Command::RewriteDropped(_) => "RewriteDropped",
        Command::CondemnSegments(_) => "CondemnSegments",
        Command::ForgetSegments(_) => "ForgetSegments",
        Command::ForgetIndexes(_) => "ForgetIndexes",
        Command::ForgetCollections(_) => "ForgetCollections",
        _ => "other",
    }
}

impl Set {
    pub(super) fn new(trap: Trap) -> Self {
        Self {
            trap,
            seen: 0,
            last_index: 0,
        }
    }

    /// Counts a step. Returns whether the trap springs now.
    pub(super) fn counts(&mut self, point: Point) -> bool {
        let hit = self.trap.point == point;
        self.seen += u64::from(hit);
        hit && self.seen == self.trap.nth
    }

    /// Counts the commands of an append request, each only once, although it goes to every follower and is retried.
    pub(super) fn counts_commands(&mut self, body: &[u8]) -> bool {
        let Point::Proposed(wanted) = self.trap.point else {
            return false;
        };
        let mut springs = false;
        let mut last = self.last_index;
        for (index, name) in commands(body) {
            if name == wanted && index > self.last_index {
                springs |= self.counts(self.trap.point);
                last = last.max(index);
            }
        }
        self.last_index = last;
        springs
    }

    /// Whether it has sprung.
    pub(super) fn has_sprung(&self) -> bool {
        self.seen >= self.trap.nth
    }
}

impl Cluster {
    /// Notes a step of a replica, after which the trap may spring.
    pub(super) fn springs(self: &Arc<Self>, point: Point, replica: MemberId) {
        self.springs_at(point, replica, 0);
    }

    /// Notes a step of a replica that concerns a data node.
    pub(super) fn springs_at(self: &Arc<Self>, point: Point, replica: MemberId, data_node: u64) {
        self.spring(replica, data_node, |set| set.counts(point));
    }

    /// Notes an append request that a replica sends.
    pub(super) fn springs_behind(self: &Arc<Self>, body: &[u8], replica: MemberId) {
        self.spring(replica, 0, |set| set.counts_commands(body));
    }

    fn spring(
        self: &Arc<Self>,
        replica: MemberId,
        data_node: u64,
        counts: impl FnOnce(&mut Set) -> bool,
    ) {
        let mut trap = self.trap.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(set) = trap.as_mut().filter(|set| !set.has_sprung()) else {
            return;
        };
        if counts(set) {
            tokio::spawn(self.clone().crash(set.trap, replica, data_node));
        }
    }

    async fn crash(self: Arc<Self>, trap: Trap, replica: MemberId, data_node: u64) {
        tokio::time::sleep(trap.delay).await;
        self.world
            .note(format_args!("{trap:?} springs at r{replica}"));
        let downtime = Duration::from_millis(2500);
        match trap.victim {
            Victim::Replica => {
                self.stop(replica, Stop::PowerLoss).await;
                tokio::time::sleep(downtime).await;
                if self.running(replica).is_none()
                    && let Err(problem) = self.start(replica).await
                {
                    self.world.violation(problem);
                }
            }
            Victim::DataNode => {
                let busiest = self.data_nodes.iter().max_by_key(|node| node.work());
                let called = self.data_nodes.iter().find(|n| n.number == data_node);
                let Some(node) = called.or(busiest) else {
                    return;
                };
                node.kill();
                tokio::time::sleep(downtime).await;
                self.boot(node.number);
            }
        }
    }

    /// Replaces the trap by another one, or none, and returns the old one.
    pub(super) fn exchange_trap(&self, set: Option<Set>) -> Option<Set> {
        let mut trap = self.trap.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *trap, set)
    }

    /// Whether the trap, if there is one, has sprung.
    pub fn trap_has_sprung(&self) -> bool {
        let trap = self.trap.lock().unwrap_or_else(PoisonError::into_inner);
        trap.as_ref().is_none_or(Set::has_sprung)
    }
}
