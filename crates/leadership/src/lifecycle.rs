//! The leadership lifecycle: `Follower → Starting → Leading → Stopping`.
//!
//! The epoch is withdrawn early: when the leader lease expires (openraft still reports Leader without a quorum), on
//! leadership transfer, and on shutdown. One term stops completely before the next starts, even if this replica leads
//! both.

use std::sync::Arc;
use std::time::Duration;

use quorate_meta::command::{Command, encode_entry_at, fenced};
use quorate_meta::{Ts, pb};
use quorate_planted::planted;
use quorate_replica::consensus::new_epoch_id;
use tokio::task::JoinSet;

use crate::downtime::wait_for_member_clocks;
use crate::epoch::Epoch;
use crate::error::Result;
use crate::loops::Loops;
use crate::metrics;
use crate::node::Node;

/// How long loops may take to exit before they are aborted.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A component that has its own state and loops while the replica is the leader.
pub trait Subsystem: Send + Sync {
    /// Creates the subsystem's state for the epoch and adds its loops, which start once all subsystems are ready.
    fn begin_epoch(self: Arc<Self>, epoch: &Arc<Epoch>, loops: &mut Loops);

    /// Drops the subsystem's state for the epoch. The loops are cancelled afterwards.
    fn end_epoch(&self) {}
}

struct Leading {
    epoch: Arc<Epoch>,
    tasks: JoinSet<()>,
}

/// Begins and ends epochs as this replica gains and loses leadership, until the node stops.
pub(crate) async fn run(node: Arc<Node>, subsystems: Vec<Arc<dyn Subsystem>>) {
    let mut changes = node.consensus().changes();
    let check = node.settings().lease_check_interval;
    let mut leading: Option<Leading> = None;
    loop {
        let term = node.consensus().leading_term();
        let serves = term.is_some() && node.consensus().lease_runs();
        let keep = serves && leading.as_ref().map(|l| l.epoch.term) == term;
        if !keep && let Some(ended) = leading.take() {
            stop(&node, &subsystems, ended).await;
            continue;
        }
        if leading.is_none()
            && serves
            && let Some(term) = term
        {
            match start(&node, &subsystems, term).await {
                Ok(started) => leading = Some(started),
                Err(error) => tracing::info!(term, %error, "failed to start as leader; will retry"),
            }
        }
        tokio::select! {
            biased;
            () = node.stopping().cancelled() => break,
            // Leadership may also end without a change of Raft's metrics, so the lease is checked often.
            () = tokio::time::sleep(check) => {}
            is_running = changes.next() => if !is_running { break },
        }
    }
    if let Some(ended) = leading.take() {
        stop(&node, &subsystems, ended).await;
    }
}

async fn start(node: &Arc<Node>, subsystems: &[Arc<dyn Subsystem>], term: u64) -> Result<Leading> {
    let started = tokio::time::Instant::now();
    let (consensus, timeout) = (node.consensus(), node.settings().propose_timeout);
    consensus.wait_writable(term, timeout).await?;
    wait_for_member_clocks(node, started).await;
    let wall_ms = node.clocks_ms();
    // Once this entry is applied, so are all earlier entries. It has no timestamp, as the local clock may be wrong.
    let mut begin = vec![Command::BeginEpoch(pb::BeginEpoch {
        term,
        node_id: consensus.node_id().0,
        wall_ms,
        handed_over: consensus.handover_before(term).unwrap_or_default(),
        epoch_id: new_epoch_id(),
    })];
    let level = node.first_level();
    if level > 0 && node.state().epoch() == 0 {
        // Raise the level first, so that the first leader's election is recorded as an event.
        begin.insert(
            0,
            Command::RaiseFeatureLevel(pb::RaiseFeatureLevel { level, epoch_id: 0 }),
        );
    }
    let begin = begin
        .into_iter()
        .map(|command| fenced(term, Ts::ZERO, command));
    consensus
        .propose(encode_entry_at(wall_ms, begin.collect()), timeout)
        .await?;
    // The entries that were applied just now may have changed the reason to wait.
    wait_for_member_clocks(node, started).await;
    let epoch = Epoch::open(node, term).await?;
    epoch.check_lease()?;
    let mut loops = Loops::new(node, &epoch);
    for subsystem in subsystems {
        subsystem.clone().begin_epoch(&epoch, &mut loops);
    }
    // Publish last, so that a request that sees the epoch also finds every subsystem ready.
    node.publish(Some(epoch.clone()));
    let tasks = loops.spawn();
    metrics::LEADER_READY_SECONDS.record(started.elapsed().as_secs_f64());
    tracing::info!(term, took = ?started.elapsed(), "leading");
    Ok(Leading { epoch, tasks })
}

async fn stop(node: &Arc<Node>, subsystems: &[Arc<dyn Subsystem>], mut ended: Leading) {
    node.publish(None);
    for subsystem in subsystems {
        subsystem.end_epoch();
    }
    if planted("loops-outlive-leadership") {
        ended.tasks.detach_all();
        return;
    }
    ended.epoch.cancel.cancel();
    let all = async { while ended.tasks.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, all).await.is_err() {
        tracing::warn!(
            term = ended.epoch.term,
            "leader loops did not stop in time; aborting them"
        );
        ended.tasks.shutdown().await;
    }
    tracing::info!(term = ended.epoch.term, "no longer leading");
}
