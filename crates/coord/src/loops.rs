//! The leader's background loops. In each round, a loop reads the state, plans, proposes, and performs the side
//! effects. A wakeup does not say what changed. Nothing is retried within a round: the next round is the retry.

mod announce;
pub(crate) mod balance;
mod channels;
pub(crate) mod gc;
pub(crate) mod jobs;
mod node_exits;
mod node_reachability;
mod nodes;
mod object_check;
mod segments;
pub(crate) use channels::next_owner;
pub(crate) use segments::{SWEEP as SEGMENTS_SWEEP, is_due, reason_to_seal, seal_of};
mod slow_scan;
mod stalls;
mod tombstones;
mod unsettled_channels;

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Loops;
use tokio::sync::{Notify, watch};

use crate::coordinator::Coordinator;
use crate::leader::Scope;
use crate::milvus;

/// Adds every loop of the DataCoord to an epoch.
pub(crate) fn add_all(coordinator: &Arc<Coordinator>, scope: &Arc<Scope>, loops: &mut Loops) {
    macro_rules! add {
        ($name:literal, $run:expr) => {
            loops.add_on(
                &coordinator.runtimes.background,
                $name,
                coordinator,
                scope,
                |coordinator, scope| run_except(|it| &it.may_be_copy, coordinator, scope, $run),
            )
        };
    }
    // For loops that change collection metadata. They pause during a Milvus metadata migration.
    macro_rules! add_settled {
        ($name:literal, $run:expr) => {
            add!($name, |coordinator, scope| run_except(
                |it| &it.moves_milvus,
                coordinator,
                scope,
                $run
            ))
        };
    }
    // For loops that contact Milvus or write outside the data directories. They do not run in a drill.
    macro_rules! add_outbound {
        ($add:ident, $name:literal, $run:expr) => {
            $add!($name, move |coordinator, scope| run_unless_drill(
                coordinator,
                scope,
                $run
            ))
        };
    }
    // Flushes do not queue behind planning, or behind the requests of data nodes.
    let flush =
        |coordinator, scope| run_except(|it| &it.moves_milvus, coordinator, scope, segments::run);
    loops.add_on(
        &coordinator.runtimes.dispatch,
        "segments",
        coordinator,
        scope,
        move |coordinator, scope| run_except(|it| &it.may_be_copy, coordinator, scope, flush),
    );
    add_settled!("channels", channels::run);
    add!("data-nodes", nodes::run);
    add!("data-node-exits", node_exits::run);
    add!("data-nodes-reached", node_reachability::run);
    add_settled!("tombstones", tombstones::run);
    add_settled!("gc", gc::run);
    loops.add_on(
        &coordinator.runtimes.background,
        "store-owner",
        coordinator,
        scope,
        gc::settle_owner,
    );
    add_settled!("gc-orphans", gc::scan);
    add!("object-check", object_check::run);
    add_settled!("compaction", jobs::compaction::run);
    add_settled!("index", jobs::index::run);
    add_settled!("analysis", jobs::analyze::run);
    add_outbound!(add, "milvus", milvus::session::run);
    add_outbound!(add_settled, "deltalog-copies", milvus::deltalogs::sweep);
    add_outbound!(
        add_settled,
        "milvus-collections",
        milvus::root_coord::collections::run
    );
    add_outbound!(add_settled, "milvus-stuck", milvus::stuck::run);
    add_outbound!(add, "root-coord", milvus::root_coord::follow::run);
}

/// Starts a loop unless this cluster is a drill, which becomes a normal cluster when it adopts an object store.
async fn run_unless_drill<F>(
    coordinator: Arc<Coordinator>,
    scope: Arc<Scope>,
    run: impl FnOnce(Arc<Coordinator>, Arc<Scope>) -> F,
) where
    F: Future<Output = ()>,
{
    let never = Notify::new();
    while coordinator.state().is_drill() {
        if !scope.next_round(&never, Duration::from_secs(1)).await {
            return;
        }
    }
    run(coordinator, scope).await;
}

/// Runs a loop except while `pause` is set. After a pause the loop restarts and rescans everything.
async fn run_except<F>(
    pause: fn(&Scope) -> &watch::Sender<bool>,
    coordinator: Arc<Coordinator>,
    scope: Arc<Scope>,
    run: impl Fn(Arc<Coordinator>, Arc<Scope>) -> F,
) where
    F: Future<Output = ()>,
{
    let mut is_paused = pause(&scope).subscribe();
    loop {
        tokio::select! {
            biased;
            () = scope.cancel.cancelled() => return,
            () = wait_for(&mut is_paused, false) => {}
        }
        tokio::select! {
            biased;
            () = run(coordinator.clone(), scope.clone()) => return,
            () = wait_for(&mut is_paused, true) => {}
        }
    }
}

/// Waits until the value is `wanted`. The channel cannot close first, because the scope owns the sender.
async fn wait_for(receiver: &mut watch::Receiver<bool>, wanted: bool) {
    while *receiver.borrow_and_update() != wanted {
        if receiver.changed().await.is_err() {
            return;
        }
    }
}
