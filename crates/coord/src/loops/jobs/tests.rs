//! Tests of job scheduling with an in-memory state and fake data nodes.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use quorate_meta::command::{Command, unfenced};
use quorate_meta::model::{Compaction, DataNode, Presence};
use quorate_meta::pb::{self, CompactionKind, CompactionState};
use quorate_meta::state::{Delta, StateChange};
use quorate_meta::{LogPos, State, Ts};

use super::compaction::CompactionJobs;
use super::*;
use crate::error::{ApiError, Result};
use crate::leader::OrderFailures;
use crate::outbound::NodeError;
use crate::settings::WorkConfig;

/// A leader and its data nodes, called by their ids.
struct World {
    state: RwLock<State>,
    log_index: AtomicU64,
    began: Instant,
    orders: OrderFailures,
    work: WorkConfig,
    nodes: Mutex<BTreeMap<i64, Node>>,
    /// When which job was sent to which node.
    sent: Mutex<Vec<(Duration, i64, i64)>>,
    /// The leader cannot read the files of jobs.
    is_unreadable: AtomicBool,
}

#[derive(Default)]
struct Node {
    /// Jobs it knows, and whether they are done.
    jobs: BTreeMap<i64, bool>,
    is_silent: bool,
    /// It loses every job at once.
    is_forgetful: bool,
    /// It takes no job, and says so.
    refuses: bool,
}

impl World {
    /// Some data nodes and tasks, with ids from 1 on.
    fn new(nodes: i64, tasks: i64) -> Arc<World> {
        let mut changes = vec![StateChange::Collection(pb::CollectionRow {
            id: 1,
            ..Default::default()
        })];
        changes.extend((1..=nodes).map(|id| {
            let node = DataNodeId(id);
            StateChange::Node(DataNode::new(node, &id.to_string(), "s", Ts::ZERO))
        }));
        changes.extend((1..=tasks).map(|plan_id| {
            let plan = pb::StartCompaction {
                plan_id,
                kind: CompactionKind::Level0.into(),
                collection_id: 1,
                ..Default::default()
            };
            StateChange::Compaction(Arc::new(Compaction::new(plan, Ts::ZERO)))
        }));
        let mut state = State::new();
        state.merge(&Delta {
            changes,
            events: Vec::new(),
        });
        Arc::new(World {
            state: RwLock::new(state),
            log_index: AtomicU64::new(1),
            began: Instant::now(),
            orders: OrderFailures::default(),
            work: WorkConfig::default(),
            nodes: Mutex::new((1..=nodes).map(|id| (id, Node::default())).collect()),
            sent: Mutex::default(),
            is_unreadable: AtomicBool::new(false),
        })
    }

    /// A leader that knows of no try yet.
    fn leader(self: &Arc<World>, limits: JobLimits) -> Jobs<Arc<World>, Tasks> {
        let world = self.clone();
        Jobs::new(self.clone(), Tasks { world, limits })
    }

    fn drain(&self, id: i64) {
        let mut node = DataNode::clone(self.state.read().node(DataNodeId(id)).unwrap());
        node.presence = Presence::Registered {
            drained_at: Some(Ts(1)),
            is_excused: false,
        };
        self.state.write().merge(&Delta {
            changes: vec![StateChange::Node(node)],
            events: Vec::new(),
        });
    }

    fn with_node<T>(&self, id: i64, look: impl FnOnce(&mut Node) -> T) -> T {
        look(self.nodes.lock().get_mut(&id).unwrap())
    }

    fn row(&self, id: i64) -> Compaction {
        Compaction::clone(self.state.read().compaction(id).unwrap())
    }

    /// The data node that has a task; 0 = none.
    fn node_of(&self, id: i64) -> i64 {
        DataNodeId::or_zero(self.row(id).holder().map(|holder| holder.node))
    }

    fn call(&self, address: &str) -> std::result::Result<i64, NodeError> {
        let node: i64 = address.parse().unwrap();
        match self.with_node(node, |node| node.is_silent) {
            false => Ok(node),
            true => Err(NodeError {
                address: address.to_owned(),
                problem: "no response".into(),
            }),
        }
    }
}

#[async_trait]
impl JobLeader for Arc<World> {
    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    fn now(&self) -> Ts {
        let ms = 1_000_000 + self.began.elapsed().as_millis();
        Ts::from_ms(ms.try_into().unwrap())
    }

    fn live_nodes(&self) -> Vec<DataNodeId> {
        let state = self.state.read_recursive();
        let nodes = self.nodes.lock();
        let known = nodes.keys().copied().map(DataNodeId);
        known.filter(|id| state.takes_work(*id)).collect()
    }

    fn orders(&self) -> &OrderFailures {
        &self.orders
    }

    fn work(&self) -> WorkConfig {
        self.work.clone()
    }

    async fn propose(&self, command: Command) -> Result<()> {
        let pos = LogPos {
            term: 1,
            index: self.log_index.fetch_add(1, Ordering::Relaxed),
            ordinal: 0,
            wall_ms: 0,
        };
        let now = self.now();
        let mut state = self.state.write();
        let (outcome, delta) = state.decide(pos, &unfenced(now, command));
        state.merge(&delta);
        let rejected = |(reason, detail)| ApiError::Rejected(reason, detail);
        outcome.into_reply().map(drop).map_err(rejected)
    }
}

/// Compaction tasks without files.
struct Tasks {
    world: Arc<World>,
    limits: JobLimits,
}

const LIMITS: JobLimits = JobLimits {
    per_node: 2,
    tries: u32::MAX,
    keep_ended: Duration::from_secs(100),
    time_setting: "a.setting",
};

#[async_trait]
impl JobKind for Tasks {
    const NAME: &'static str = "task";
    type Row = Compaction;
    type Task = i64;
    /// The number of the try.
    type Note = u32;
    type Made = ();

    fn limits(&self) -> JobLimits {
        self.limits
    }

    fn time_max(&self, _row: &Compaction) -> Duration {
        Duration::from_secs(900)
    }

    fn job(row: &Compaction) -> JobRow {
        CompactionJobs::job(row)
    }

    fn open(state: &State) -> impl Iterator<Item = &Arc<Compaction>> {
        state.live_compactions()
    }

    async fn plan(&mut self) {}

    async fn assign(
        &self,
        row: &Compaction,
        node: DataNodeId,
    ) -> std::result::Result<Option<(i64, u32)>, JobRefusal> {
        if self.world.is_unreadable.load(Ordering::Relaxed) {
            return Err(JobRefusal::Again("the disk says no".into()));
        }
        let plan_id = Self::job(row).id;
        let ids = Some(pb::IdRange { begin: 1, end: 2 });
        let command = Command::AssignCompaction(pb::AssignCompaction {
            plan_id,
            node_id: node.0,
            attempt: row.attempt,
            segment_ids: ids,
            log_ids: ids,
        });
        self.world.propose(command).await?;
        Ok(Some((plan_id, row.attempt + 1)))
    }

    async fn send(&self, address: &str, task: i64) -> std::result::Result<(), NodeError> {
        let node = self.world.call(address)?;
        let at = self.world.began.elapsed();
        self.world.sent.lock().push((at, task, node));
        if self.world.with_node(node, |node| node.refuses) {
            return Err(NodeError {
                address: address.to_owned(),
                problem: "no such kind of task".into(),
            });
        }
        self.world.with_node(node, |node| {
            if !node.is_forgetful {
                node.jobs.insert(task, false);
            }
        });
        Ok(())
    }

    async fn ask(
        &self,
        address: &str,
        rows: &[Arc<Compaction>],
    ) -> Vec<std::result::Result<JobStanding<()>, NodeError>> {
        let standing = |row: &Arc<Compaction>| {
            let node = self.world.call(address)?;
            let id = Self::job(row).id;
            let done = self
                .world
                .with_node(node, |node| node.jobs.get(&id).copied());
            Ok(match done {
                None => JobStanding::Lost("not known".into()),
                Some(false) => JobStanding::Runs,
                Some(true) => JobStanding::Done(()),
            })
        };
        rows.iter().map(standing).collect()
    }

    async fn drop_on_node(
        &self,
        address: &str,
        ids: Vec<i64>,
    ) -> std::result::Result<(), NodeError> {
        let node = self.world.call(address)?;
        self.world
            .with_node(node, |node| node.jobs.retain(|id, _| !ids.contains(id)));
        Ok(())
    }

    fn finish(
        &self,
        row: &Compaction,
        _made: &(),
        note: Option<&u32>,
    ) -> std::result::Result<Command, JobRefusal> {
        assert!(note.is_none_or(|attempt| *attempt == row.attempt));
        Ok(Command::FinishCompaction(pb::FinishCompaction {
            plan_id: Self::job(row).id,
            attempt: row.attempt,
            ..Default::default()
        }))
    }

    fn take_back(row: &Compaction) -> Command {
        CompactionJobs::take_back(row)
    }

    fn fail(row: &Compaction, reason: String) -> Command {
        CompactionJobs::fail(row, reason)
    }

    fn forget(state: &State, is_old: &dyn Fn(Ts) -> bool) -> Option<Command> {
        CompactionJobs::forget(state, is_old)
    }
}

// Rule 7.14
#[tokio::test(start_paused = true)]
async fn slots_are_never_exceeded_and_every_job_is_done_once() {
    let world = World::new(3, 20);
    let mut jobs = world.leader(LIMITS);
    for round in 0.. {
        jobs.dispatch().await;
        for node in world.nodes.lock().values_mut() {
            let running = node.jobs.values().filter(|done| !**done).count();
            assert!(running <= 2, "{running} jobs on one node");
            assert!(running == 2 || round > 0, "a slot is left free");
            // Each node is done with one job a round.
            if let Some(done) = node.jobs.values_mut().next() {
                *done = true;
            }
        }
        jobs.poll_data_nodes().await;
        if world.state.read().live_compactions().next().is_none() {
            break;
        }
        assert!(round < 20, "the jobs come to no end");
    }
    assert_eq!(world.sent.lock().len(), 20);
    let completed = |id| world.row(id).state() == CompactionState::Completed;
    assert!((1..=20).all(completed));
    let nodes = world.nodes.lock();
    let dismissed = nodes.values().all(|node| node.jobs.is_empty());
    assert!(dismissed, "nodes are told what is over");
}

// Rule 7.17
#[tokio::test(start_paused = true)]
async fn a_job_of_a_node_that_falls_silent_goes_to_another_one() {
    let world = World::new(2, 1);
    let mut jobs = world.leader(LIMITS);
    jobs.dispatch().await;
    assert_eq!((world.node_of(1), world.row(1).attempt), (1, 1));
    world.with_node(1, |node| node.is_silent = true);
    jobs.poll_data_nodes().await;
    tokio::time::sleep(world.work.silence_max - Duration::from_secs(1)).await;
    jobs.poll_data_nodes().await;
    assert_eq!(world.node_of(1), 1, "it may be back soon");
    tokio::time::sleep(Duration::from_secs(1)).await;
    jobs.poll_data_nodes().await;
    assert_eq!(world.node_of(1), 0);
    let problem = world.orders.describe(&Tasks::order(1));
    assert_eq!(problem, "node 1: no response; requeued once");
    jobs.dispatch().await;
    assert_eq!(world.node_of(1), 0, "it pauses");
    tokio::time::sleep(world.work.retry_min).await;
    jobs.dispatch().await;
    assert_eq!((world.node_of(1), world.row(1).attempt), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn files_that_the_leader_cannot_read_are_no_data_nodes_fault() {
    let world = World::new(2, 1);
    let mut jobs = world.leader(LIMITS);
    world.is_unreadable.store(true, Ordering::Relaxed);
    jobs.dispatch().await;
    let problem = world.orders.describe(&Tasks::order(1));
    assert_eq!(problem, "the disk says no");
    world.is_unreadable.store(false, Ordering::Relaxed);
    jobs.dispatch().await;
    assert_eq!(world.node_of(1), 0, "it pauses");
    tokio::time::sleep(world.work.retry_min).await;
    jobs.dispatch().await;
    assert_eq!(world.node_of(1), 1, "it is the first choice as before");
}

#[tokio::test(start_paused = true)]
async fn a_job_of_a_node_that_is_gone_is_taken_back_at_once() {
    let world = World::new(2, 1);
    let mut jobs = world.leader(LIMITS);
    jobs.dispatch().await;
    world.nodes.lock().remove(&1);
    world.state.write().merge(&Delta {
        changes: vec![StateChange::ForgetNode(DataNodeId(1))],
        events: Vec::new(),
    });
    jobs.poll_data_nodes().await;
    tokio::time::sleep(world.work.retry_min).await;
    jobs.dispatch().await;
    assert_eq!(world.node_of(1), 2);
}

// Rule 5.11
#[tokio::test(start_paused = true)]
async fn a_drained_node_gives_its_jobs_back_one_by_one_and_gets_no_others() {
    let world = World::new(2, 4);
    let mut jobs = world.leader(LIMITS);
    jobs.dispatch().await;
    let held = |node| {
        let has = |id: &i64| world.node_of(*id) == node;
        (1..=4).filter(has).count()
    };
    assert_eq!((held(1), held(2)), (2, 2));
    world.drain(1);
    for left in [1, 0] {
        jobs.take_from_drained().await;
        jobs.dispatch().await;
        assert_eq!((held(1), held(2)), (left, 2));
    }
    world.drain(2);
    jobs.take_from_drained().await;
    assert_eq!(held(2), 2, "there is nobody else to do them");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_takes_too_long_is_taken_back_and_says_which_setting_to_look_at() {
    let world = World::new(1, 1);
    let mut jobs = world.leader(LIMITS);
    jobs.dispatch().await;
    tokio::time::sleep(Duration::from_secs(900)).await;
    jobs.poll_data_nodes().await;
    assert_eq!(world.node_of(1), 1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    jobs.poll_data_nodes().await;
    let problem = world.orders.problem(&Tasks::order(1)).unwrap();
    assert_eq!(
        problem,
        "timed out: no result within 900 s on data node 1 (see a.setting)"
    );
}

#[tokio::test(start_paused = true)]
async fn pauses_double_up_to_the_longest() {
    let world = World::new(1, 1);
    world.with_node(1, |node| node.is_forgetful = true);
    let mut jobs = world.leader(LIMITS);
    while world.sent.lock().len() < 9 {
        jobs.dispatch().await;
        jobs.poll_data_nodes().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let sent = world.sent.lock();
    let pauses = sent.windows(2).map(|two| (two[1].0 - two[0].0).as_secs());
    assert!(pauses.eq([1, 2, 4, 8, 16, 32, 60, 60]), "{sent:?}");
}

// Rule 7.17
#[tokio::test(start_paused = true)]
async fn a_job_fails_after_its_last_try_and_nothing_is_left_of_its_troubles() {
    let world = World::new(1, 1);
    world.with_node(1, |node| node.is_forgetful = true);
    let mut jobs = world.leader(JobLimits { tries: 3, ..LIMITS });
    while world.row(1).state() != CompactionState::Failed {
        jobs.dispatch().await;
        jobs.poll_data_nodes().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(world.sent.lock().len(), 3);
    assert_eq!(
        world.row(1).fail_reason(),
        "not known; gave up after 3 attempts"
    );
    assert_eq!(world.orders.problem(&Tasks::order(1)), None);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_every_node_refuses_fails_with_what_they_say() {
    let world = World::new(2, 1);
    for node in [1, 2] {
        world.with_node(node, |node| node.refuses = true);
    }
    let mut jobs = world.leader(JobLimits { tries: 2, ..LIMITS });
    while world.row(1).state() != CompactionState::Failed {
        jobs.dispatch().await;
        jobs.poll_data_nodes().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let asked: Vec<i64> = world.sent.lock().iter().map(|sent| sent.2).collect();
    let reason = "not known: node 2: no such kind of task; gave up after 2 attempts";
    assert_eq!((asked, world.row(1).fail_reason()), (vec![1, 2], reason));
}

// Rule 7.15
#[tokio::test(start_paused = true)]
async fn a_successor_goes_on_with_what_it_finds() {
    let world = World::new(1, 1);
    world.leader(LIMITS).dispatch().await;
    world.with_node(1, |node| node.jobs.insert(1, true));
    let mut successor = world.leader(LIMITS);
    successor.dispatch().await;
    successor.poll_data_nodes().await;
    assert_eq!(world.row(1).state(), CompactionState::Completed);
    assert_eq!(world.sent.lock().len(), 1);
}

// Rule 7.22
#[tokio::test(start_paused = true)]
async fn a_job_that_ended_is_forgotten_after_its_time() {
    let world = World::new(1, 1);
    let mut jobs = world.leader(LIMITS);
    jobs.dispatch().await;
    world.with_node(1, |node| node.jobs.insert(1, true));
    jobs.poll_data_nodes().await;
    tokio::time::sleep(LIMITS.keep_ended - Duration::from_secs(1)).await;
    jobs.forget().await;
    assert_eq!(world.row(1).state(), CompactionState::Completed);
    tokio::time::sleep(Duration::from_secs(1)).await;
    jobs.forget().await;
    assert!(world.state.read().compaction(1).is_none());
}
