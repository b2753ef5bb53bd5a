//! Machines that are suspended: their monotonic clocks stop while the others go on.

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency::Linearizable;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::admin::RunGcRequest;
use quorate_rpc::proto::quorate::oracle::AllocTimestampRequest;
use quorate_server::Subsystems;
use quorate_sim::client::{Repeat, Session};
use quorate_sim::replica::Cluster;
use quorate_sim::world::Place;
use quorate_sim::{script, upgrade};

const PATIENCE: Duration = Duration::from_secs(10);

async fn timestamp(cluster: &Arc<Cluster>) -> u64 {
    let session = Session::new(cluster.clone(), Place::Client(1));
    let answer = session
        .ask("timestamp", PATIENCE, Repeat::Always, |c| async move {
            c.coordinator
                .alloc_timestamp(AllocTimestampRequest { count: 1 }, Linearizable)
                .await
        })
        .await;
    answer.ok().unwrap().value.first
}

// Rule 9.2
#[test]
fn a_suspended_leader_gives_no_timestamp_below_its_successors() {
    for seed in 1..=20 {
        let found = script(seed, 3, |cluster| async move {
            timestamp(&cluster).await;
            let former = cluster.leader().unwrap();
            let suspending = cluster.clone();
            let resumed = tokio::spawn(async move {
                suspending.suspend(former, PATIENCE).await;
            });
            tokio::time::sleep(Duration::from_secs(2)).await;
            let newest = timestamp(&cluster).await;
            let calls: Vec<_> = (0..20)
                .map(|_| {
                    let cluster = cluster.clone();
                    let ask = |c: Arc<Subsystems>| async move {
                        c.coordinator
                            .alloc_timestamp(AllocTimestampRequest { count: 1 }, Linearizable)
                            .await
                    };
                    tokio::spawn(async move {
                        let from = Place::Client(2);
                        cluster.call(from, former, "timestamp", PATIENCE, ask).await
                    })
                })
                .collect();
            resumed.await.unwrap();
            for call in calls {
                if let Ok(answer) = call.await.unwrap()
                    && answer.value.first <= newest
                {
                    let world = &cluster.world;
                    world.violation("a former leader gives a timestamp of the past".into());
                }
            }
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}

#[test]
fn garbage_is_collected_after_a_suspension() {
    // The only replica stays leader.
    let found = script(1, 1, |cluster| async move {
        timestamp(&cluster).await;
        upgrade::finish(cluster.clone()).await;
        cluster.suspend(MemberId(1), PATIENCE).await;
        let coordinator = cluster.running(MemberId(1)).unwrap().subsystems.clone();
        let collected = coordinator
            .coordinator
            .run_gc(RunGcRequest { orphans: true })
            .await;
        if let Err(error) = collected {
            cluster.world.violation(error.to_string());
        }
    });
    assert_eq!(found, Ok(Vec::new()));
}
