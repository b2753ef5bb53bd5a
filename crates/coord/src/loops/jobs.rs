//! Jobs: the work that data nodes do in the background, of all kinds.
//!
//! A job is a row of the state, written before any data node gets it. Each time that a node gets it is a
//! try with a number, which is on the log before the call. This leader's memory has only hints beside that:
//! a new leader finds the jobs in the state and asks their nodes.
//!
//! All kinds share `dispatch` and `poll`: free slots, tries, time limits, taking jobs back, backoff and
//! forgetting. Each kind implements [`JobKind`] in a file of its own (`docs/changing.md`, "A kind of job").

pub(crate) mod analyze;
pub(crate) mod compaction;
mod dispatch;
mod drain;
pub(crate) mod index;
mod kind;
mod leader;
mod node_choice;
mod poll;

use std::collections::BTreeMap;

use quorate_meta::{DataNodeId, text};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::coordinator::Coordinator;
use crate::leader::Scope;

pub(crate) use kind::{JobKind, JobLimits};
use kind::{JobRefusal, JobRow, JobStanding};
use leader::{JobLeader, LocalLeader};
pub(crate) use node_choice::{free_slots, next_node};

/// Data nodes called at a time.
const PARALLEL: usize = 16;
/// Ended jobs forgotten by one command.
const FORGET_SLICE: usize = 256;
/// Prefix of the reason if a job ran too long. GetCompactionState counts such jobs separately.
pub(crate) const TIMED_OUT: &str = "timed out";

/// The jobs of one kind, as this leader runs them.
struct Jobs<L, K: JobKind> {
    leader: L,
    kind: K,
    /// What this leader gave to data nodes, by job id.
    given: BTreeMap<i64, Given<K::Note>>,
}

/// A try that a data node was given.
struct Given<N> {
    node: DataNodeId,
    /// The node's endpoint.
    address: String,
    attempt: u32,
    /// Why the node may not have accepted it.
    refusal: Option<String>,
    note: N,
}

/// Runs the jobs of a kind until the epoch ends.
async fn run<K: JobKind>(coordinator: &Coordinator, scope: &Scope, kind: K, wake: &Notify) {
    let mut jobs = Jobs::new(LocalLeader { coordinator, scope }, kind);
    let mut asked: Option<Instant> = None;
    loop {
        let interval = coordinator.settings().policy.compaction.check_interval;
        jobs.kind.plan().await;
        jobs.dispatch().await;
        if asked.is_none_or(|at| at.elapsed() >= interval) {
            asked = Some(Instant::now());
            jobs.poll_data_nodes().await;
            jobs.take_from_drained().await;
            jobs.forget().await;
            jobs.kind.settle().await;
        }
        if !scope.next_round(wake, interval).await {
            return;
        }
    }
}

impl<L: JobLeader, K: JobKind> Jobs<L, K> {
    fn new(leader: L, kind: K) -> Self {
        Self {
            leader,
            kind,
            given: BTreeMap::new(),
        }
    }

    /// Ends a job without a result.
    async fn fail(&self, row: &K::Row, reason: &str) {
        let id = K::job(row).id;
        let reason = text::truncate_reason(reason).into_owned();
        tracing::warn!(id, reason, "{} failed", K::NAME);
        if let Err(error) = self.leader.propose(K::fail(row, reason)).await {
            tracing::info!(id, %error, "{} not ended yet", K::NAME);
        }
    }

    /// Forgets jobs that ended long ago.
    async fn forget(&self) {
        let keep_ms = self.kind.limits().keep_ended.as_millis();
        loop {
            let command = {
                let now = self.leader.now();
                let state = self.leader.state();
                let is_old = |ended_at| u128::from(state.age_ms(ended_at, now)) >= keep_ms;
                K::forget(&state, &is_old)
            };
            let Some(command) = command else {
                return;
            };
            if let Err(error) = self.leader.propose(command).await {
                tracing::info!(%error, "ended jobs not forgotten yet: {}", K::NAME);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
