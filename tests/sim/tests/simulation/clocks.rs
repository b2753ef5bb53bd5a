//! Wall clocks that are wrong at most replicas, for so long that timestamps follow them.

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency::Linearizable;
use quorate_leadership::LeadershipSettings;
use quorate_meta::Ts;
use quorate_meta::plan::expiry::TTL;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::milvus::common::KeyValuePair;
use quorate_rpc::proto::quorate::admin::{
    CountClockJumpRequest, HoldClockJumpRequest, TakeBackClockJumpRequest,
};
use quorate_rpc::proto::quorate::collection::{AlterCollectionRequest, DescribeCollectionRequest};
use quorate_rpc::proto::quorate::oracle::AllocTimestampRequest;
use quorate_sim::client::{Repeat, Session};
use quorate_sim::replica::{Cluster, Running, Stop};
use quorate_sim::world::Place;
use quorate_sim::{script, upgrade, workload};

const PATIENCE: Duration = Duration::from_secs(10);
const DAY_MS: u64 = 86_400_000;
const YEAR_MS: i64 = 365 * 86_400_000;

/// A collection whose rows live for a day.
struct Rows {
    cluster: Arc<Cluster>,
    session: Session,
    id: i64,
}

impl Rows {
    async fn new(cluster: &Arc<Cluster>) -> Self {
        upgrade::finish(cluster.clone()).await;
        let session = Session::new(cluster.clone(), Place::Client(1));
        let id = workload::create(&session, "day", 1).await.id;
        let rows = Self {
            cluster: cluster.clone(),
            session,
            id,
        };
        let request = AlterCollectionRequest {
            id,
            properties: vec![KeyValuePair {
                key: TTL.to_owned(),
                value: "86400".to_owned(),
            }],
            ..Default::default()
        };
        let alter = rows.session.ask("alter", PATIENCE, Repeat::Always, |c| {
            let request = request.clone();
            async move { c.coordinator.alter_collection(request).await }
        });
        alter.await.ok().unwrap();
        rows
    }

    async fn timestamp(&self) -> Ts {
        let answer = self
            .session
            .ask("timestamp", PATIENCE, Repeat::Always, |c| async move {
                c.coordinator
                    .alloc_timestamp(AllocTimestampRequest { count: 1 }, Linearizable)
                    .await
            });
        Ts(answer.await.ok().unwrap().value.first)
    }

    /// Rows below this timestamp have expired.
    async fn expired_before(&self) -> Ts {
        let id = self.id;
        let answer = self
            .session
            .ask("describe", PATIENCE, Repeat::Always, |c| async move {
                let request = DescribeCollectionRequest {
                    id,
                    ..Default::default()
                };
                c.coordinator
                    .describe_collection(request, Linearizable)
                    .await
            });
        let collection = answer.await.ok().unwrap().value.collection.unwrap();
        Ts(collection.expired_before)
    }

    /// Reports a violation unless a row of that time lives, and rows that are a day older have expired.
    async fn lives(&self, row: Ts, when: &str) {
        let before = self.expired_before().await;
        let is_right = before < row && before.plus_ms(DAY_MS) >= row;
        if !is_right {
            let world = &self.cluster.world;
            world.violation(format!(
                "{when}: rows before {before:?} have expired, not {row:?}"
            ));
        }
    }

    fn set_clocks(&self, ids: &[MemberId], skew_ms: i64) {
        for id in ids {
            self.cluster.clocks(*id).unwrap().set_skew_ms(skew_ms);
        }
    }

    /// Stops all replicas, and starts them with clocks that are `down_ms` later.
    async fn restart_after(&self, down_ms: i64) {
        let ids = self.cluster.ids();
        for id in &ids {
            self.cluster.stop(*id, Stop::Kill).await;
        }
        self.set_clocks(&ids, down_ms);
        for id in ids {
            self.cluster.start(id).await.unwrap();
        }
    }

    fn leader(&self) -> Arc<Running> {
        self.cluster
            .running(self.cluster.leader().unwrap())
            .unwrap()
    }

    async fn change_leader(&self) {
        let leader = self.cluster.leader().unwrap();
        self.cluster.stop(leader, Stop::Kill).await;
        self.timestamp().await;
        self.cluster.start(leader).await.unwrap();
    }
}

#[test]
fn timestamps_are_reserved_on_the_log_before_callers_need_them() {
    let found = script(1, 3, |cluster| async move {
        let rows = Rows::new(&cluster).await;
        for _ in 0..100 {
            let given = rows.timestamp().await;
            let leader = cluster.running(cluster.leader().unwrap()).unwrap();
            let left_ms = leader.subsystems.node.state().clock_bound().ms_since(given);
            assert!(left_ms > 100, "{left_ms} ms are left");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    assert_eq!(found, Ok(Vec::new()));
}

#[test]
fn no_row_gets_older_while_most_clocks_are_a_year_ahead() {
    for seed in 1..=5 {
        let found = script(seed, 3, |cluster| async move {
            let rows = Rows::new(&cluster).await;
            let row = rows.timestamp().await;
            let wrong = &cluster.ids()[..2];
            rows.set_clocks(wrong, YEAR_MS);
            tokio::time::sleep(Duration::from_secs(40)).await;
            let ahead = rows.timestamp().await;
            assert!(
                ahead.ms_since(row) > 300 * DAY_MS,
                "timestamps have followed"
            );
            rows.lives(row, "while they are wrong").await;
            rows.change_leader().await;
            rows.lives(row, "under the next leader").await;
            rows.set_clocks(wrong, 0);
            tokio::time::sleep(Duration::from_secs(40)).await;
            rows.lives(row, "when they are right again").await;
            rows.change_leader().await;
            rows.lives(row, "in the end").await;
            assert!(rows.timestamp().await > ahead);
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}

#[test]
fn an_operator_says_whether_a_week_has_passed() {
    let found = script(1, 3, |cluster| async move {
        let rows = Rows::new(&cluster).await;
        let row = rows.timestamp().await;
        // Timestamps within a second of a jump count as later than it.
        tokio::time::sleep(Duration::from_secs(3)).await;
        rows.set_clocks(&cluster.ids(), YEAR_MS / 52);
        tokio::time::sleep(Duration::from_secs(40)).await;
        rows.lives(row, "before anybody says so").await;
        let coordinator = || {
            let leader = cluster.leader().unwrap();
            cluster.running(leader).unwrap().subsystems.clone()
        };
        let leader = coordinator();
        let counted = leader
            .admin
            .count_clock_jump(CountClockJumpRequest {})
            .await;
        assert!(counted.unwrap().jump_ms > 6 * DAY_MS);
        assert!(rows.expired_before().await > row);
        let leader = coordinator();
        let taken = leader
            .admin
            .take_back_clock_jump(TakeBackClockJumpRequest {})
            .await;
        assert!(taken.unwrap().jump_ms > 6 * DAY_MS);
        rows.lives(row, "after it was taken back").await;
        rows.change_leader().await;
        tokio::time::sleep(Duration::from_secs(40)).await;
        rows.lives(row, "with the clocks as they are").await;
    });
    assert_eq!(found, Ok(Vec::new()));
}

// Rules 9.12, 9.13
#[test]
fn after_a_weekend_timestamps_are_current_at_once_and_expiry_can_be_held() {
    const WEEKEND_MS: u64 = 60 * 3_600_000;
    let found = script(1, 3, |cluster| async move {
        let rows = Rows::new(&cluster).await;
        let row = rows.timestamp().await;
        rows.restart_after(WEEKEND_MS as i64).await;
        assert!(rows.timestamp().await.ms_since(row) >= WEEKEND_MS);
        let leader = rows.leader();
        let held = leader
            .subsystems
            .admin
            .hold_clock_jump(HoldClockJumpRequest {});
        assert!(held.await.unwrap().jump_ms > 2 * DAY_MS);
        drop(leader);

        rows.change_leader().await;
        for id in cluster.ids() {
            let node = &cluster.running(id).unwrap().subsystems.node;
            node.apply_settings(LeadershipSettings {
                clock_confirm: Duration::ZERO,
                ..(*node.settings()).clone()
            });
        }
        tokio::time::sleep(Duration::from_secs(40)).await;
        rows.lives(row, "while the jump is held").await;
        let leader = rows.leader();
        let alarm = leader.subsystems.node.clock_fault().unwrap();
        assert!(alarm.contains("holds it"), "{alarm}");
        let counted = leader
            .subsystems
            .admin
            .count_clock_jump(CountClockJumpRequest {});
        counted.await.unwrap();
        assert!(rows.expired_before().await > row);
    });
    assert_eq!(found, Ok(Vec::new()));
}

// Rule 9.12
#[test]
fn a_jump_can_be_taken_back_before_the_leader_has_followed_it() {
    let found = script(1, 3, |cluster| async move {
        let rows = Rows::new(&cluster).await;
        let row = rows.timestamp().await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        rows.set_clocks(&cluster.ids(), YEAR_MS);
        let leader = rows.leader();
        let taken = leader
            .subsystems
            .admin
            .take_back_clock_jump(TakeBackClockJumpRequest {});
        assert!(taken.await.unwrap().jump_ms > 364 * DAY_MS);
        tokio::time::sleep(Duration::from_secs(40)).await;
        assert_eq!(leader.subsystems.node.state().time().ahead_ms, 0);
        rows.lives(row, "after it was taken back").await;
    });
    assert_eq!(found, Ok(Vec::new()));
}
