//! etcd's API in situations that random faults seldom cause: a replica gets a snapshot while it is watched, and a
//! leader dies right after a keep-alive.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use quorate_coord::ApiError;
use quorate_etcd::KeyBounds;
use quorate_etcd::api::watch_request::RequestUnion;
use quorate_etcd::api::{
    CompactionRequest, LeaseGrantRequest, PutRequest, RangeRequest, ResponseHeader,
    WatchCreateRequest, WatchRequest,
};
use quorate_jepsen::etcd::{Told, WATCHED, Watcher};
use quorate_jepsen::history::{Call, Event, Watching};
use quorate_leadership::Consistency::Linearizable;
use quorate_raft_store::MemberId;
use quorate_server::Subsystems;
use quorate_sim::client::{Repeat, Session};
use quorate_sim::replica::{Cluster, Stop};
use quorate_sim::world::Place;
use quorate_sim::{script, upgrade};
use tokio::time::Instant;

const PATIENCE: Duration = Duration::from_secs(10);
/// Time to live of leases, in seconds.
const TTL: i64 = 4;
const LEASE: i64 = 7;

/// Asks the leader until it has answered.
async fn ask<T, F, Fut>(cluster: &Arc<Cluster>, make: F) -> T
where
    T: Send + 'static,
    F: Fn(Arc<Subsystems>) -> Fut + Send + Sync,
    Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
{
    let session = Session::new(cluster.clone(), Place::Client(1));
    let answer = session.ask("etcd", PATIENCE, Repeat::Always, make).await;
    answer.ok().unwrap().value
}

fn refused(error: impl std::fmt::Display) -> ApiError {
    ApiError::NotReady(error.to_string())
}

async fn put(cluster: &Arc<Cluster>, key: &str, value: u64, lease: i64) {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: value.to_string().into(),
        lease,
        ..PutRequest::default()
    };
    ask(cluster, |c| {
        let request = request.clone();
        async move { c.etcd.put(request).await.map_err(refused) }
    })
    .await;
}

/// All events that a replica reports up to this value.
async fn watch(cluster: &Cluster, id: MemberId, mut watcher: Watcher, last: u64) -> Vec<Event> {
    let replica = cluster.running(id).unwrap().subsystems.clone();
    let requests = stream::iter([Ok(watcher.begin())]).chain(stream::pending());
    let caught_up = || async { Ok(()) }.boxed();
    let header = |revision| ResponseHeader {
        revision,
        ..ResponseHeader::default()
    };
    let mut messages = replica.etcd.watch(
        requests,
        caught_up,
        header,
        KeyBounds::all(),
        Default::default(),
        String::new(),
    );
    let mut told = Vec::new();
    while told
        .last()
        .is_none_or(|event: &Event| event.value != Some(last.to_string()))
    {
        let message = messages.next().await.unwrap().unwrap();
        let message = message.into_response().unwrap();
        assert_eq!(watcher.take(message), Told::GoesOn);
        if let Some(Call::Watching(Watching::Watch { events, .. })) = watcher.cut() {
            told.extend(events);
        }
    }
    told
}

#[test]
fn a_watcher_misses_nothing_when_its_replica_gets_a_snapshot() {
    // More entries than are kept behind a snapshot.
    const CHANGES: u64 = 400;
    let found = script(3, 3, |cluster| async move {
        upgrade::finish(cluster.clone()).await;
        let key = format!("{WATCHED}key");
        put(&cluster, &key, 0, 0).await;
        let leader = cluster.leader().unwrap();
        let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
        let watching = {
            let cluster = cluster.clone();
            tokio::spawn(async move {
                let watcher = Watcher::new(WATCHED);
                watch(&cluster, follower, watcher, CHANGES).await
            })
        };
        put(&cluster, &key, 1, 0).await;
        let world = cluster.world.clone();
        for other in cluster.ids().into_iter().filter(|id| *id != follower) {
            let (here, there) = (Place::Replica(follower), Place::Replica(other));
            world.cut(here, there);
            world.cut(there, here);
        }
        for value in 2..=CHANGES {
            put(&cluster, &key, value, 0).await;
        }
        world.heal();
        let told = tokio::time::timeout(PATIENCE, watching).await;
        let told = told.unwrap().unwrap();
        let values = told.iter().map(|event| event.value.clone());
        let values: Vec<u64> = values
            .map(|value| value.unwrap().parse().unwrap())
            .collect();
        let first = values[0];
        if !values.iter().copied().eq(first..=CHANGES) || first > 2 {
            world.violation(format!("a watcher was told of {values:?}"));
        }
    });
    assert_eq!(found, Ok(Vec::new()));
}

#[test]
fn an_event_at_the_compacted_revision_has_no_previous_value() {
    let found = script(1, 3, |cluster| async move {
        upgrade::finish(cluster.clone()).await;
        for value in 0..3 {
            put(&cluster, "key", value, 0).await;
        }
        let leader = cluster.running(cluster.leader().unwrap()).unwrap();
        let etcd = &leader.subsystems.etcd;
        let revision = etcd.head().unwrap().revision - 1;
        let compaction = CompactionRequest {
            revision,
            physical: false,
        };
        etcd.compact(compaction).await.unwrap();
        let create = RequestUnion::CreateRequest(WatchCreateRequest {
            key: "key".into(),
            start_revision: revision,
            prev_kv: true,
            ..WatchCreateRequest::default()
        });
        let request_union = Some(create);
        let responses = etcd.watch(
            stream::iter([Ok(WatchRequest { request_union })]),
            || async { Ok(()) }.boxed(),
            |_| ResponseHeader::default(),
            KeyBounds::all(),
            Default::default(),
            String::new(),
        );
        let events =
            responses.flat_map(|it| stream::iter(it.unwrap().into_response().unwrap().events));
        let previous = events.map(|event| event.prev_kv.map(|kv| kv.mod_revision));
        assert_eq!(
            previous.take(2).collect::<Vec<_>>().await,
            [None, Some(revision)]
        );
    });
    assert_eq!(found, Ok(Vec::new()));
}

#[test]
fn a_lease_has_its_whole_time_again_after_a_change_of_leader() {
    for seed in 1..=5 {
        let found = script(seed, 3, |cluster| async move {
            upgrade::finish(cluster.clone()).await;
            ask(&cluster, |c| async move {
                let request = LeaseGrantRequest {
                    ttl: TTL,
                    id: LEASE,
                };
                c.etcd.lease_grant(request).await.map_err(refused)
            })
            .await;
            put(&cluster, "held", 1, LEASE).await;
            // The successor will not know of this renewal.
            tokio::time::sleep(Duration::from_secs(3)).await;
            ask(&cluster, |c| async move {
                c.etcd
                    .renew_lease(LEASE, Linearizable)
                    .await
                    .map_err(refused)
            })
            .await;
            let renewed = Instant::now();
            let former = cluster.leader().unwrap();
            cluster.stop(former, Stop::Kill).await;
            let ttl = Duration::from_secs(TTL.unsigned_abs());
            let ended = loop {
                let read = ask(&cluster, |c| async move {
                    c.node.barrier(Linearizable).await?;
                    let request = RangeRequest {
                        key: "held".into(),
                        ..RangeRequest::default()
                    };
                    c.etcd.range(request).await.map_err(refused)
                })
                .await;
                if read.kvs.is_empty() || renewed.elapsed() > 4 * ttl {
                    break renewed.elapsed();
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            };
            // Elections and the rounds of the loop delay the end, but it must come.
            if ended < ttl || ended > 3 * ttl {
                let world = &cluster.world;
                world.violation(format!("a lease of {ttl:?} ended after {ended:?}"));
            }
            cluster.start(former).await.unwrap();
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}
