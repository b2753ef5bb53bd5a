//! Requests that outlive the epoch in which they began.

use std::time::Duration;

use quorate_sim::world::Place;
use quorate_sim::{script, upgrade};
use tokio::time::{sleep, timeout};

use super::PATIENCE;

#[test]
fn an_ended_epoch_issues_no_timestamp_after_its_leader_has_regained_the_quorum() {
    for seed in 1..=5 {
        let found = script(seed, 3, |cluster| async move {
            upgrade::finish(cluster.clone()).await;
            let leader = cluster.leader().unwrap();
            let node = cluster.running(leader).unwrap().subsystems.node.clone();
            // A request that waits for a commit holds its epoch like this.
            let ended = node.epoch().unwrap();

            // The followers cannot reach each other either, so they elect nobody.
            for from in cluster.ids() {
                for to in cluster.ids() {
                    cluster.world.cut(Place::Replica(from), Place::Replica(to));
                }
            }
            timeout(PATIENCE, ended.cancel.cancelled())
                .await
                .expect("the epoch ends without a quorum");
            for follower in cluster.ids() {
                let (leader, follower) = (Place::Replica(leader), Place::Replica(follower));
                cluster.world.mend(leader, follower);
                cluster.world.mend(follower, leader);
            }
            let serving = async {
                while cluster.leader().is_none() {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            timeout(PATIENCE, serving)
                .await
                .expect("a new epoch begins with a quorum");

            let issued = ended.clock.alloc(1).await;
            assert!(issued.is_err(), "the ended epoch issued {issued:?}");
            cluster.world.heal();
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}
