//! Sequences of events that random faults seldom cause, each played step by step:
//!
//! - replication to a follower whose next entries were purged;
//! - request tokens and a leader whose clock is ahead;
//! - a former leader that gets late answers after a partition, and must not take them for a confirmation;
//! - a leader that receives nothing from its followers while clients read from it;
//! - a leadership transfer whose target has died;
//! - a leader that dies during a change of members, which must not stay half done;
//! - a leader that loses power after it has sent entries and before it has synced them, and is back at once.

mod canceled;
mod ended_epoch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency::Linearizable;
use quorate_raft_store::MemberId;
use quorate_replica::consensus::{Consensus, MembershipChange};
use quorate_replica::testing;
use quorate_rpc::proto::quorate::meta::{GetRequest, PutRequest};
use quorate_server::Subsystems;
use quorate_sim::client::{Repeat, Session};
use quorate_sim::replica::{Cluster, Stop, member};
use quorate_sim::script;
use quorate_sim::world::Place;

const PATIENCE: Duration = Duration::from_secs(10);

struct Teller {
    cluster: Arc<Cluster>,
    session: Session,
}

impl Teller {
    fn new(cluster: Arc<Cluster>) -> Self {
        let session = Session::new(cluster.clone(), Place::Client(1));
        Self { cluster, session }
    }

    async fn put(&self, key: &str, value: &str, token: &str) {
        let request = PutRequest {
            key: key.into(),
            value: value.as_bytes().to_vec(),
            token: token.as_bytes().to_vec(),
        };
        let answer = self
            .session
            .ask("put", PATIENCE, Repeat::Always, |c| {
                let request = request.clone();
                async move { c.admin.put(request).await }
            })
            .await;
        if answer.ok().is_none() {
            let world = &self.cluster.world;
            world.violation(format!("{key} = {value} was not taken in {PATIENCE:?}"));
        }
    }

    async fn get(&self, key: &str) -> Option<Vec<u8>> {
        let request = GetRequest { key: key.into() };
        let answer = self
            .session
            .ask("get", PATIENCE, Repeat::Always, |c| {
                let request = request.clone();
                async move { c.admin.get(request, Linearizable).await }
            })
            .await;
        Some(answer.ok()?.value.annotation?.value.to_vec())
    }
}

#[test]
fn issue_seed_109_a_leader_whose_clock_is_ahead_remembers_tokens() {
    let found = script(109, 3, |cluster| async move {
        let teller = Teller::new(cluster.clone());
        teller.put("register", "first", "a token of its own").await;
        teller.put("register", "second", "").await;
        let leader = cluster.leader().unwrap();
        for id in cluster.ids().into_iter().filter(|id| *id != leader) {
            cluster.clocks(id).unwrap().set_skew_ms(3_600_000);
        }
        cluster.stop(leader, Stop::Kill).await;
        // Longer than a round of the loop that deletes expired tokens, shorter than the tokens' lifetime.
        tokio::time::sleep(Duration::from_secs(15)).await;
        teller.put("register", "first", "a token of its own").await;
        if teller.get("register").await.as_deref() != Some(b"second") {
            let world = &cluster.world;
            world.violation("a request took effect twice".into());
        }
        cluster.start(leader).await.unwrap();
    });
    assert_eq!(found, Ok(Vec::new()));
}

#[test]
fn issue_seeds_313_and_328_a_follower_behind_a_purge_catches_up() {
    for seed in 313..319 {
        let found = script(seed, 3, |cluster| async move {
            let teller = Teller::new(cluster.clone());
            teller.put("register", "0", "").await;
            let leader = cluster.leader().unwrap();
            let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
            let (here, there) = (Place::Replica(leader), Place::Replica(follower));
            let world = cluster.world.clone();
            for round in 0..12 {
                world.cut(here, there);
                world.cut(there, here);
                // More entries than are kept behind a snapshot.
                for value in 0..world.draw(60, 220) {
                    teller
                        .put("register", &format!("{round}-{value}"), "")
                        .await;
                }
                world.mend(here, there);
                world.mend(there, here);
                // This is hardly enough time to catch up, so replication is ended and restarted all the time.
                let pause = world.between(Duration::from_millis(1), Duration::from_millis(300));
                tokio::time::sleep(pause).await;
            }
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}

#[test]
fn issue_seed_592_answers_from_before_confirm_no_leader() {
    for seed in 592..612 {
        let found = script(seed, 3, |cluster| async move {
            let world = cluster.world.clone();
            let teller = Teller::new(cluster.clone());
            teller.put("register", "old", "").await;
            let former = cluster.leader().unwrap();
            let here = Place::Replica(former);
            let others = cluster.ids().into_iter().filter(|id| *id != former);
            let others: Vec<Place> = others.map(Place::Replica).collect();
            for other in &others {
                world.cut(*other, here);
            }
            // Its append requests arrive, but the answers are delayed.
            for number in 0..20 {
                let cluster = cluster.clone();
                let write = move |c: Arc<Subsystems>| async move {
                    let key = format!("another-{number}");
                    let request = PutRequest {
                        key,
                        ..PutRequest::default()
                    };
                    c.admin.put(request).await
                };
                tokio::spawn(async move {
                    let from = Place::Client(2);
                    cluster.call(from, former, "put", PATIENCE, write).await
                });
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
            tokio::time::sleep(Duration::from_secs(2)).await;
            teller.put("register", "new", "").await;
            let reads: Vec<_> = (0..20)
                .map(|number| {
                    let cluster = cluster.clone();
                    tokio::spawn(async move {
                        tokio::time::sleep(Duration::from_millis(number)).await;
                        let key = "register".to_owned();
                        let read = |c: Arc<Subsystems>| async move {
                            c.admin.get(GetRequest { key }, Linearizable).await
                        };
                        let from = Place::Client(3);
                        cluster.call(from, former, "get", PATIENCE, read).await
                    })
                })
                .collect();
            tokio::time::sleep(Duration::from_millis(10)).await;
            for other in &others {
                world.mend(*other, here);
            }
            for read in reads {
                let Ok(answer) = read.await.unwrap() else {
                    continue;
                };
                let value = answer.value.annotation.map(|row| row.value);
                if value.as_deref() != Some(b"new") {
                    world.violation("a former leader reads what was replaced".into());
                }
            }
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}

/// The leader loses power in the middle of writes, and is back before anybody misses it.
async fn leaders_lose_what_they_sent(cluster: Arc<Cluster>) {
    let teller = Teller::new(cluster.clone());
    for round in 0..20 {
        teller.put("register", &format!("{round}"), "").await;
        let Some(leader) = cluster.leader() else {
            continue;
        };
        for number in 0..10 {
            let caller = cluster.clone();
            let request = PutRequest {
                key: format!("another-{round}-{number}"),
                ..PutRequest::default()
            };
            tokio::spawn(async move {
                let write = |c: Arc<Subsystems>| async move { c.admin.put(request).await };
                let from = Place::Client(2);
                caller.call(from, leader, "put", PATIENCE, write).await
            });
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        cluster.stop(leader, Stop::PowerLoss).await;
        cluster.start(leader).await.unwrap();
    }
    teller.put("register", "last", "").await;
}

#[test]
fn a_leader_that_lost_power_writes_no_other_entries_in_its_old_term() {
    for seed in 1..=3 {
        let found = script(seed, 3, leaders_lose_what_they_sent);
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}

/// Waits for a leader and returns its Raft node.
async fn leading(cluster: &Cluster) -> Consensus {
    loop {
        let leader = cluster.leader().and_then(|id| cluster.running(id));
        match leader {
            Some(leader) => return leader.subsystems.node.consensus().clone(),
            None => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

/// Changes the members as `quorate member` does, which waits until an earlier change is complete.
async fn change(cluster: &Cluster, change: MembershipChange) {
    let changed = async {
        loop {
            let consensus = leading(cluster).await;
            let settled = consensus
                .membership_view()
                .is_ok_and(|group| !group.changing);
            if settled
                && consensus
                    .change_members(change.clone(), PATIENCE)
                    .await
                    .is_ok()
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    if tokio::time::timeout(PATIENCE, changed).await.is_err() {
        let world = &cluster.world;
        world.violation(format!("{change:?} is not possible in {PATIENCE:?}"));
    }
}

/// Adds a replica without a vote.
async fn learner(cluster: &Arc<Cluster>) -> MemberId {
    let joins = cluster.add_host();
    cluster.start(joins).await.unwrap();
    change(cluster, MembershipChange::AddLearner(joins, member(joins))).await;
    let caught_up = leading(cluster).await.wait_caught_up(joins, PATIENCE).await;
    caught_up.unwrap();
    joins
}

#[test]
fn issue_seed_5109_a_leader_that_dies_while_members_change_hinders_no_later_change() {
    for after_ms in 0..10 {
        let found = script(5109, 3, move |cluster| async move {
            let joins = learner(&cluster).await;
            let leader = cluster.leader().unwrap();
            let consensus = leading(&cluster).await;
            let dies = tokio::time::sleep(Duration::from_millis(after_ms));
            tokio::select! {
                _ = consensus.change_members(MembershipChange::Promote(joins), PATIENCE) => {}
                () = dies => {}
            }
            cluster.stop(leader, Stop::Kill).await;
            change(&cluster, MembershipChange::Promote(joins)).await;
            cluster.start(leader).await.unwrap();
        });
        assert_eq!(found, Ok(Vec::new()), "killed after {after_ms} ms");
    }
}

#[test]
fn a_group_that_was_left_joint_takes_changes_again() {
    let found = script(5109, 3, |cluster| async move {
        let (first, second) = (learner(&cluster).await, learner(&cluster).await);
        let consensus = leading(&cluster).await;
        testing::leave_joint(&consensus, first).await.unwrap();

        change(&cluster, MembershipChange::Promote(second)).await;
        let members = testing::voter_sets(&leading(&cluster).await);
        let voters: BTreeSet<MemberId> = cluster.ids().into_iter().collect();
        if members != [voters] {
            cluster
                .world
                .violation(format!("the voters are {members:?}"));
        }
    });
    assert_eq!(found, Ok(Vec::new()));
}

#[test]
fn reads_do_not_keep_a_leader_without_a_quorum_in_office() {
    for seed in 1..=10 {
        let found = script(seed, 3, |cluster| async move {
            Teller::new(cluster.clone()).put("key", "1", "").await;
            let (former, world) = (cluster.leader().unwrap(), &cluster.world);
            let followers: Vec<_> = cluster
                .ids()
                .into_iter()
                .filter(|id| *id != former)
                .collect();
            for follower in &followers {
                world.cut(Place::Replica(*follower), Place::Replica(former));
            }
            for _ in 0..40 {
                let reader = cluster.clone();
                tokio::spawn(async move {
                    let get = |c: Arc<Subsystems>| async move {
                        c.admin
                            .get(GetRequest { key: "key".into() }, Linearizable)
                            .await
                    };
                    reader
                        .call(Place::Client(2), former, "get", PATIENCE, get)
                        .await
                });
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            let leads = |id: &MemberId| {
                let replica = cluster.running(*id).unwrap();
                replica.subsystems.node.consensus().leading_term().is_some()
            };
            if !followers.iter().any(leads) {
                world.violation("no follower leads after two seconds".into());
            }
            world.heal();
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}

#[test]
fn a_leader_whose_transfer_is_lost_ends_its_term_although_its_log_is_the_longest() {
    let found = script(1, 3, |cluster| async move {
        let consensus = leading(&cluster).await;
        let (own, term) = (consensus.node_id(), consensus.term());
        let others = cluster.ids().into_iter().filter(|id| *id != own);
        let [target, other] = Vec::from_iter(others)[..] else {
            unreachable!()
        };
        cluster.stop(other, Stop::Kill).await;
        let session = Session::new(cluster.clone(), Place::Client(1));
        let put = || {
            session.ask("put", PATIENCE, Repeat::Always, |it| async move {
                let key = "k".to_owned();
                it.admin
                    .put(PutRequest {
                        key,
                        ..Default::default()
                    })
                    .await
            })
        };
        put().await.ok().unwrap();
        cluster.stop(target, Stop::Kill).await;
        cluster.world.lose(Some(("append", 1000)));
        consensus.stop_serving().unwrap();
        cluster.start(other).await.unwrap();
        assert!(consensus.transfer_leadership(target).await.is_err());
        assert!(consensus.term() > term);
        cluster.world.lose(None);
        put().await.ok().unwrap();
        cluster.start(target).await.unwrap();
    });
    assert_eq!(found, Ok(Vec::new()));
}
