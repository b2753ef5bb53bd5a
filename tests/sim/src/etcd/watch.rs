//! Watchers that move from replica to replica, and continue after the last reported revision.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use quorate_etcd::api::ResponseHeader;
use quorate_etcd::{KeyBounds, WatchAnswer};
use quorate_jepsen::etcd::{Told, WATCHED, Watcher};
use quorate_jepsen::history::Outcome;
use quorate_raft_store::MemberId;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::super::own_reads::catch_up;
use super::super::world::Place;
use super::CALM;
use super::client::Client;

/// How often a watcher asks up to which revision it has all changes.
const PROGRESS: Duration = Duration::from_millis(700);
/// How long it stays with a replica after all changes have ended.
const LAST: Duration = Duration::from_millis(500);
/// Most requests in flight.
const REQUESTS: usize = 8;

/// Watches until all changes have ended and it has received them.
pub(super) async fn run(client: Client, newest: Arc<AtomicU64>, still: CancellationToken) {
    let world = client.world().clone();
    let mut watcher = Watcher::new(WATCHED);
    let mut deadline = None;
    loop {
        if still.is_cancelled() {
            let newest = newest.load(Ordering::Relaxed);
            if watcher.until() >= newest {
                return;
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + CALM);
            if Instant::now() > deadline {
                world.violation(format!(
                    "{} was told of all up to revision {}, and not of {newest}, {CALM:?} after the last change",
                    client.place,
                    watcher.until()
                ));
                return;
            }
        }
        let ids = client.shared.cluster.ids();
        let at = usize::try_from(world.draw(0, ids.len() as u64)).unwrap_or(0);
        let time = match deadline {
            None => world.between(Duration::from_millis(200), Duration::from_secs(6)),
            Some(_) => LAST,
        };
        let invoked = world.now_ns();
        if let Some(id) = ids.get(at) {
            // It leaves the replica when all changes have ended, to check what it lacks.
            tokio::select! {
                () = follow(&client, *id, &mut watcher, time) => {}
                () = still.cancelled(), if deadline.is_none() => {}
            }
        }
        if let Some(told) = watcher.cut() {
            client.record(told, invoked, Outcome::Ok, None);
        }
        tokio::time::sleep(Duration::from_millis(world.draw(1, 50))).await;
    }
}

/// Watches through one replica for `time`, or until the stream breaks.
async fn follow(client: &Client, id: MemberId, watcher: &mut Watcher, time: Duration) {
    let cluster = &client.shared.cluster;
    let world = &cluster.world;
    let (here, there) = (client.place, Place::Replica(id));
    let until = Instant::now() + time;
    let resets = world.resets(there, here);
    if !world.carry(here, there, "watch").await {
        return;
    }
    let Some(running) = cluster.running(id) else {
        return;
    };
    let (requests, received) = mpsc::channel(REQUESTS);
    let ask = |request| {
        // A replica that does not read requests is left soon anyway.
        let _ = requests.try_send(Ok(request));
    };
    ask(watcher.begin());
    let caught_up = {
        let (cluster, replica) = (cluster.clone(), running.subsystems.clone());
        move || {
            let (cluster, replica) = (cluster.clone(), replica.clone());
            let caught_up = async move {
                let caught_up = catch_up(&cluster, &replica).await;
                caught_up.map_err(|error| error.to_grpc())
            };
            caught_up.boxed()
        }
    };
    let header = |revision| ResponseHeader {
        revision,
        ..ResponseHeader::default()
    };
    let received = ReceiverStream::new(received);
    let mut messages = running.subsystems.etcd.watch(
        received,
        caught_up,
        header,
        KeyBounds::all(),
        Default::default(),
        String::new(),
    );
    let mut progress = tokio::time::interval_at(Instant::now() + PROGRESS, PROGRESS);
    loop {
        let message = tokio::select! {
            biased;
            () = running.life.cancelled() => return,
            () = tokio::time::sleep_until(until) => return,
            _ = progress.tick() => {
                ask(Watcher::ask_progress());
                continue;
            }
            message = messages.next() => message,
        };
        tokio::time::sleep(world.pipeline_transit()).await;
        if !world
            .pass(
                there,
                here,
                || world.resets(there, here) != resets,
                "watched",
            )
            .await
        {
            return;
        }
        let message = message.map(|told| told.map(WatchAnswer::into_response));
        match message {
            Some(Ok(Err(error))) => {
                world.violation(format!("{here} watches at r{id}: {error}"));
                return;
            }
            Some(Ok(Ok(message))) => match watcher.take(message) {
                Told::GoesOn => {}
                Told::Ended => return,
                Told::Wrong(what) => {
                    world.violation(format!("{here} watches at r{id}: {what}"));
                    return;
                }
            },
            Some(Err(status)) => {
                world.note(format_args!("{here} watches at r{id}: {status}"));
                return;
            }
            None => return,
        }
    }
}
