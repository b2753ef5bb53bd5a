//! The checks after all faults were undone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_coord::ApiError;
use quorate_leadership::Consistency::Linearizable;
use quorate_meta::invariants;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::admin::GetCheckRequest;
use quorate_rpc::proto::quorate::meta::{GetRequest, PutRequest};
use quorate_rpc::proto::quorate::node::GetCoverageRequest;
use quorate_rpc::proto::quorate::oracle::{AllocIdRequest, AllocTimestampRequest};
use tokio::time::Instant;

use super::check::rows::{self, Channel};
use super::check::{lineage, view};
use super::client::{Repeat, Session};
use super::data_node::STREAM;
use super::deleter::Deleter;
use super::observer;
use super::reader;
use super::replica::{Cluster, NoAnswer};
use super::workload::{Client, KEYS, Shared, register};
use super::world::Place;
use super::writer::Writer;

/// The timeout of a call in a healed cluster.
const CALL: Duration = Duration::from_secs(1);
/// How long it may take to flush the writers' last rows: leases of dead data nodes expire, channels move, grants
/// expire.
const FLUSH: Duration = Duration::from_secs(60);
/// How long replicas may take to reach the same applied index.
const EQUAL: Duration = Duration::from_secs(10);
const PLACE: Place = Place::Client(300);

/// Checks that every kind of operation works at every replica, directly or at the leader that it names.
pub(super) async fn every_replica_serves(cluster: &Arc<Cluster>) {
    for id in cluster.ids() {
        let mut to = id;
        for hop in 0..2 {
            match one_of_each(cluster, to).await {
                Ok(()) => break,
                Err(NoAnswer::Error(ApiError::NotLeader { hint: Some(hint) })) if hop == 0 => {
                    to = cluster.at_address(&hint).unwrap_or(id);
                }
                Err(problem) => {
                    cluster
                        .world
                        .violation(format!("after healing r{id} does not serve: {problem:?}"));
                    break;
                }
            }
        }
    }
}

async fn one_of_each(cluster: &Arc<Cluster>, to: MemberId) -> Result<(), NoAnswer> {
    let key = "calm".to_owned();
    cluster
        .call(PLACE, to, "calm", CALL, |c| async move {
            c.coordinator
                .alloc_id(AllocIdRequest { count: 1 }, Linearizable)
                .await?;
            c.coordinator
                .alloc_timestamp(AllocTimestampRequest { count: 1 }, Linearizable)
                .await?;
            let put = PutRequest {
                key: key.clone(),
                ..PutRequest::default()
            };
            c.admin.put(put).await?;
            c.admin.get(GetRequest { key }, Linearizable).await?;
            c.coordinator
                .list_nodes(Default::default(), Linearizable)
                .await?;
            Ok(())
        })
        .await
        .map(|_| ())
}

/// Waits until the last rows and deletes are sent and flushed.
pub(super) async fn everything_is_stored(
    shared: &Arc<Shared>,
    writers: &[Arc<Writer>],
    deleters: &[Arc<Deleter>],
) {
    let world = &shared.cluster.world;
    let client = Client::new(shared.clone(), 300);
    for writer in writers {
        writer.ending.store(true, Ordering::Relaxed);
    }
    let deadline = Instant::now() + FLUSH;
    let mut flushed = false;
    while Instant::now() < deadline {
        let all_sent = writers.iter().all(|w| w.done.load(Ordering::Relaxed))
            && deleters.iter().all(|d| d.done.load(Ordering::Relaxed));
        if let Some((segments, flush_ts)) = client.ask_flush().await {
            for _ in 0..30 {
                tokio::time::sleep(Duration::from_millis(100)).await;
                flushed = client.is_flushed(&segments, flush_ts).await;
                if flushed {
                    break;
                }
            }
        }
        if all_sent && flushed {
            break;
        }
    }
    for writer in writers.iter().filter(|w| !w.done.load(Ordering::Relaxed)) {
        let channel = &writer.channel;
        world.violation(format!(
            "rows of {channel} are not stored {FLUSH:?} after healing"
        ));
    }
    for deleter in deleters.iter().filter(|d| !d.done.load(Ordering::Relaxed)) {
        let channel = &deleter.channel;
        world.violation(format!(
            "deletes of {channel} are not stored {FLUSH:?} after healing"
        ));
    }
    if !flushed {
        world.violation(format!(
            "no flush came to an end in {FLUSH:?} after healing"
        ));
    }
}

/// Reads everything, compares it with what was promised, and the replicas with each other.
pub(super) async fn everything_is_there(shared: &Arc<Shared>, writers: &[Arc<Writer>]) {
    let client = Client::new(shared.clone(), 300);
    for key in 0..KEYS {
        client.read_key(&register(key)).await;
    }
    rows_and_promises(shared, &client, writers).await;
    replicas_are_equal(&shared.cluster).await;
}

async fn rows_and_promises(shared: &Arc<Shared>, client: &Client, writers: &[Arc<Writer>]) {
    let world = &shared.cluster.world;
    let session = Session::new(shared.cluster.clone(), PLACE);
    let Some(snapshot) = observer::snapshot(&session, shared.main).await else {
        world.violation("segments cannot be listed after healing".into());
        return;
    };
    let mut channels = BTreeMap::new();
    for writer in writers {
        let request = GetCoverageRequest {
            channel: writer.channel.clone(),
            stream: STREAM.to_vec(),
        };
        let answer = session
            .ask("coverage", CALL, Repeat::Always, |c| {
                let request = request.clone();
                async move { c.coordinator.get_coverage(request, Linearizable).await }
            })
            .await;
        let ranges = answer.ok().map(|served| served.value.ranges);
        let stored = ranges.unwrap_or_default();
        let channel = Channel {
            stored: stored.iter().map(|range| (range.from, range.to)).collect(),
            made: writer.made.load(Ordering::Relaxed),
        };
        channels.insert(writer.channel.clone(), channel);
    }
    let promises = shared.cluster.ledger.hold().clone();
    let mut found = rows::snapshot(&snapshot, &promises);
    found.extend(rows::all_stored(&channels));
    match reader::read(&session, shared.main).await {
        Some(views) => {
            let judged = views.iter().flat_map(|seen| view::judge(seen, &promises));
            found.extend(judged);
        }
        None => found.push("nothing can be read after healing".into()),
    }
    for problem in found {
        world.violation(problem);
    }
    // A flush that is done stays done. Some twenty stand for all.
    let every = (promises.flushed.len() / 20).max(1);
    for (segments, flush_ts) in promises.flushed.iter().step_by(every) {
        if !client.is_flushed(segments, *flush_ts).await {
            world.violation(format!(
                "the flush of {flush_ts} was done and is not any more"
            ));
        }
    }
}

/// Checks that at the same applied index all replicas have the same digest and the same rows, and break no invariant.
pub(super) async fn replicas_are_equal(cluster: &Arc<Cluster>) {
    let world = &cluster.world;
    let deadline = Instant::now() + EQUAL;
    loop {
        let applied: Vec<_> = cluster
            .all_running()
            .into_iter()
            .map(|(_, running)| running.subsystems.node.consensus().store().applied())
            .collect();
        if let Some(first) = applied.first()
            && applied.iter().all(|a| a.log_id == first.log_id)
        {
            if applied.iter().any(|a| a.digest != first.digest) {
                world.violation("replicas differ at the same applied index".into());
            }
            break;
        }
        if Instant::now() > deadline {
            world.violation(format!("replicas do not reach the same index in {EQUAL:?}"));
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let ids = cluster.ids();
    for (id, running) in cluster.all_running() {
        let members = running.subsystems.node.consensus().members();
        let members: Vec<MemberId> = members.into_iter().map(|(id, _)| id).collect();
        if members != ids {
            world.violation(format!("members are {ids:?}, and r{id} knows {members:?}"));
        }
    }
    let session = Session::new(cluster.clone(), PLACE);
    let marked = session
        .ask("mark", CALL * 5, Repeat::Always, |c| async move {
            c.admin.mark_check(Default::default()).await
        })
        .await;
    let Some(index) = marked.ok().map(|served| served.value.index) else {
        world.violation("no check can be marked after healing".into());
        return;
    };
    let mut hashes = Vec::new();
    for (id, running) in cluster.all_running() {
        let request = GetCheckRequest {
            index,
            timeout_ms: 5000,
        };
        match running.subsystems.admin.get_check(request).await {
            Ok(check) => {
                for problem in check.violations {
                    world.violation(format!("rows of r{id}: {problem}"));
                }
                hashes.push((check.state_hash, check.digest));
            }
            Err(error) => world.violation(format!("r{id} has no check at {index}: {error}")),
        }
        let state = running.subsystems.node.state();
        let mut found = invariants::violations(&state);
        found.extend(lineage::violations(&state));
        for problem in found {
            world.violation(format!("state of r{id}: {problem}"));
        }
    }
    if hashes.windows(2).any(|pair| pair[0] != pair[1]) {
        world.violation(format!("rows of the replicas differ at index {index}"));
    }
}
