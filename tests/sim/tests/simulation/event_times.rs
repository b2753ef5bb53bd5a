//! Under random outages and clock jumps, no recorded time changes, and no two leaders overlap in the timeline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::Consistency::{self, Linearizable};
use quorate_meta::Ts;
use quorate_meta::agreed_time::APART_MS;
use quorate_rpc::proto::quorate::admin::{
    CountClockJumpRequest, ListAuditRequest, ListEventsRequest, TakeBackClockJumpRequest,
};
use quorate_sim::replica::{Cluster, Running, Stop};
use quorate_sim::{script, upgrade};
use tokio::time::{Instant, sleep};

const STEPS: usize = 14;
/// The largest clock steps: within the tolerance, a short jump, a weekend and a year.
const STEPS_MS: [u64; 4] = [3000, 50_000, 60 * 3_600_000, 365 * 86_400_000];

struct Story {
    cluster: Arc<Cluster>,
    /// The error of most clocks.
    skew_ms: i64,
    /// No clock has gone back or been left behind, so every leader must be in the timeline.
    are_clocks_in_order: bool,
    /// The time that each event and audit record had when it was first listed.
    times: BTreeMap<(&'static str, u64), u64>,
}

impl Story {
    fn draw(&self, below: usize) -> usize {
        self.cluster.world.draw(0, below as u64) as usize
    }

    async fn leader(&self) -> Arc<Running> {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let running = self
                .cluster
                .ids()
                .into_iter()
                .filter_map(|id| self.cluster.running(id));
            for replica in running {
                if replica.subsystems.node.barrier(Linearizable).await.is_ok() {
                    return replica;
                }
            }
            assert!(Instant::now() < deadline, "no leader");
            sleep(Duration::from_millis(50)).await;
        }
    }

    fn step_clocks(&mut self, may_be_wrong: bool) {
        let step_ms = self
            .cluster
            .world
            .draw(1, STEPS_MS[self.draw(STEPS_MS.len())]) as i64;
        let goes_back = may_be_wrong && self.draw(2) == 0;
        let left_behind = if may_be_wrong { self.draw(2) } else { 0 };
        self.are_clocks_in_order &= !goes_back && left_behind == 0;
        self.skew_ms += if goes_back { -step_ms } else { step_ms };

        for id in self.cluster.ids().into_iter().skip(left_behind) {
            self.cluster.clocks(id).unwrap().set_skew_ms(self.skew_ms);
        }
    }

    async fn outage(&mut self, count: usize) {
        let leader = self.cluster.leader();
        let mut ids = self.cluster.ids();
        ids.sort_by_key(|id| Some(*id) != leader);
        for id in &ids[..count] {
            self.cluster.stop(*id, Stop::Kill).await;
        }
        sleep(Duration::from_secs(self.cluster.world.draw(1, 20))).await;
        if count == ids.len() {
            self.step_clocks(false);
        }
        for id in &ids[..count] {
            self.cluster.start(*id).await.unwrap();
        }
    }

    async fn step(&mut self, may_be_wrong: bool) {
        let leader = self.leader().await;
        let admin = leader.subsystems.admin.clone();
        drop(leader);
        // The operator's commands are rejected when the clocks have not jumped.
        match self.draw(8) {
            step @ 0..=2 => self.outage(step + 1).await,
            3 | 4 => self.step_clocks(may_be_wrong),
            5 => drop(admin.count_clock_jump(CountClockJumpRequest {}).await),
            6 => drop(
                admin
                    .take_back_clock_jump(TakeBackClockJumpRequest {})
                    .await,
            ),
            _ => sleep(Duration::from_secs(35)).await,
        }
    }

    /// Records an action, which must get the time that the clocks show.
    async fn record(&mut self) {
        let leader = self.leader().await;
        let (node, admin) = (&leader.subsystems.node, &leader.subsystems.admin);
        let before_ms = node.clocks_ms();
        let number = admin.record_audit("operator", "Mark", false).await.unwrap();
        let after_ms = node.clocks_ms();
        self.check_times(&leader, Linearizable).await;
        let at_ms = Ts(self.times[&("action", number)]).ms();
        assert!(
            (before_ms..=after_ms + APART_MS).contains(&at_ms),
            "{at_ms} at {before_ms}"
        );
    }

    /// Checks what one replica lists against all earlier listings.
    async fn check_times(&mut self, replica: &Running, consistency: Consistency) {
        let admin = &replica.subsystems.admin;
        let request = ListEventsRequest {
            limit: 1000,
            with_leaders: true,
            ..Default::default()
        };
        let listed = admin.list_events(request, true, consistency).await.unwrap();
        let audit = admin
            .list_audit(ListAuditRequest::default(), consistency)
            .await
            .unwrap();
        let events = listed.events.iter().map(|it| (("event", it.number), it.at));
        let actions = audit
            .actions
            .iter()
            .map(|it| (("action", it.number), it.at));
        for (record, at) in events.chain(actions) {
            assert_eq!(
                *self.times.entry(record).or_insert(at),
                at,
                "{record:?} has moved"
            );
        }
        let periods = listed.leaders;
        for (later, earlier) in periods.iter().zip(periods.iter().skip(1)) {
            let times = [earlier.from_ms, earlier.until_ms, later.from_ms];
            assert!(times.is_sorted(), "{earlier:?} overlaps {later:?}");
        }
        let elections = listed.events.iter().filter(|it| it.event == "leader-began");
        assert_eq!(
            periods.first().map(|it| it.node_id as i64),
            elections.clone().next().map(|it| it.id)
        );
        if self.are_clocks_in_order {
            assert_eq!(periods.len(), elections.count(), "a leader is missing");
        }
    }
}

// Rule 9.15
#[test]
fn no_recorded_time_changes_and_no_leaders_overlap() {
    for seed in 1..=super::number("SEEDS").unwrap_or(4) {
        let found = script(seed, 3, move |cluster| async move {
            upgrade::finish(cluster.clone()).await;
            let mut story = Story {
                cluster,
                skew_ms: 0,
                are_clocks_in_order: true,
                times: BTreeMap::new(),
            };
            for _ in 0..STEPS {
                story.step(seed % 2 == 0).await;
                story.record().await;
                for id in story.cluster.ids() {
                    let replica = story.cluster.running(id).unwrap();
                    story.check_times(&replica, Consistency::CaughtUp).await;
                }
            }
        });
        assert_eq!(found, Ok(Vec::new()), "seed {seed}");
    }
}
