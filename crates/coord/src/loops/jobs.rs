//! Jobs: all kinds of background work that data nodes perform.
//!
//! A job is recorded in the replicated state before any data node receives it. Each dispatch is a numbered attempt,
//! which is committed before the RPC is sent. The leader keeps only hints in memory: a new leader finds the jobs in the
//! state and polls their nodes.
//!
//! All kinds share `dispatch` and `poll`, which handle slots, attempts, timeouts, requeuing, backoff and cleanup. Each
//! kind implements [`JobKind`] in its own file (see `crates/README.md`).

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

use futures::{Stream, StreamExt};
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

/// Lets the thread's other tasks run before each item. A round can have hundreds of jobs, and a flush must not wait
/// for them at each of its steps.
fn yielding<T>(items: impl IntoIterator<Item = T>) -> impl Stream<Item = T> {
    futures::stream::iter(items).then(after_others)
}

async fn after_others<T>(item: T) -> T {
    tokio::task::yield_now().await;
    item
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
            tracing::info!(id, %error, "cannot record the failure of {}; will retry", K::NAME);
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
                tracing::info!(%error, "failed to remove finished {} jobs; will retry", K::NAME);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
