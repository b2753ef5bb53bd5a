//! The leader's loops. In each round, a loop reads the state, plans, proposes, and carries out the effects. A wake does
//! not say what has changed. Nothing is retried within a round: the next round is the retry.

mod announce;
pub(crate) mod balance;
mod channels;
mod checks;
mod etcd_history;
mod etcd_leases;
pub(crate) mod gc;
pub(crate) mod jobs;
mod milvus;
mod node_reachability;
mod nodes;
mod root_coord;
mod segments;
pub(crate) use channels::next_owner;
pub(crate) use segments::{SWEEP as SEGMENTS_SWEEP, reason_to_seal, seal_of};
mod slow_scan;
mod snapshots;
mod stalls;
pub(crate) mod time;
mod timestamps;
mod tombstones;
mod unsettled_channels;

use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::tasks::run_restarting_until;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::coordinator::Coordinator;
use crate::leader::Scope;

/// Starts every loop of an epoch. Loops remember nothing but hints, so one that panics is started again.
pub(crate) fn spawn_all(
    coordinator: &Arc<Coordinator>,
    scope: &Arc<Scope>,
    tasks: &mut JoinSet<()>,
) {
    macro_rules! spawn {
        ($name:literal, $run:path $(, $more:expr)?) => {{
            let (coordinator, scope) = (coordinator.clone(), scope.clone());
            tasks.spawn(async move {
                let run = || $run(coordinator.clone(), scope.clone() $(, $more)?);
                run_restarting_until($name, &scope.cancel, run).await;
            });
        }};
    }
    // Loops that change collections, and what belongs to them.
    macro_rules! spawn_settled {
        ($name:literal, $run:expr) => {
            spawn!($name, run_settled, $run)
        };
    }
    spawn!("time", time::run);
    spawn!("timestamps", timestamps::run);
    spawn_settled!("segments", segments::run);
    spawn_settled!("channels", channels::run);
    spawn!("data-nodes", nodes::run);
    spawn!("data-nodes-reached", node_reachability::run);
    spawn_settled!("tombstones", tombstones::run);
    spawn_settled!("gc", gc::run);
    spawn!("store-owner", gc::settle_owner);
    spawn_settled!("gc-orphans", gc::scan);
    spawn_settled!("compaction", jobs::compaction::run);
    spawn_settled!("index", jobs::index::run);
    spawn_settled!("analysis", jobs::analyze::run);
    spawn!("row-hashes", checks::run);
    spawn!("etcd-leases", etcd_leases::run);
    spawn!("etcd-history", etcd_history::run);
    spawn!("milvus", milvus::run);
    spawn!("root-coord", root_coord::run);
    if let Some(interval) = coordinator.settings().snapshot.schedule {
        spawn!("snapshots", snapshots::run, interval);
    }
}

/// Runs a loop while the metadata of a Milvus does not move. After a move it begins anew, and looks at everything.
async fn run_settled<F>(
    coordinator: Arc<Coordinator>,
    scope: Arc<Scope>,
    run: impl Fn(Arc<Coordinator>, Arc<Scope>) -> F,
) where
    F: Future<Output = ()>,
{
    let mut moves = scope.moves_milvus.subscribe();
    loop {
        tokio::select! {
            biased;
            () = scope.cancel.cancelled() => return,
            () = wait_for(&mut moves, false) => {}
        }
        tokio::select! {
            biased;
            () = run(coordinator.clone(), scope.clone()) => return,
            () = wait_for(&mut moves, true) => {}
        }
    }
}

/// The sender is in the scope, so this ends with `wanted`.
async fn wait_for(told: &mut watch::Receiver<bool>, wanted: bool) {
    while *told.borrow_and_update() != wanted {
        if told.changed().await.is_err() {
            return;
        }
    }
}

/// Waits for the next round. False = the epoch has ended.
async fn next_round(scope: &Scope, wake: &Notify, period: Duration) -> bool {
    tokio::select! {
        biased;
        () = scope.cancel.cancelled() => false,
        () = wake.notified() => true,
        () = tokio::time::sleep(period) => true,
    }
}
