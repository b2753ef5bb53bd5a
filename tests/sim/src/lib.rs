//! A deterministic simulation of a whole cluster in one process: the real coordinator, Raft and
//! storage code on simulated disks, clocks, network and data nodes, on one thread, from one seed.
//!
//! Invariants: the same seed gives the same trace; a run counts as *void* when too little happened in it to prove
//! anything.

mod analyzer;
mod bucket;
pub mod cancel;
mod check;
pub mod client;
pub mod clocks;
mod compactor;
mod copies;
pub mod data_node;
pub mod deleter;
mod drainer;
mod etcd;
pub mod fault;
mod final_check;
mod handover;
pub mod history;
mod indexer;
mod late;
mod leader_memory;
pub mod ledger;
mod lifecycle;
mod liveness;
mod lost_disks;
mod members;
mod minority;
mod net;
mod node_sync;
mod node_work;
pub mod objects;
mod observer;
mod outbound;
mod own;
mod own_reads;
pub mod partitions;
mod peers;
mod reader;
mod refused_leader;
pub mod replica;
pub mod runner;
mod settle;
mod stale;
mod thread;
pub mod trap;
pub mod upgrade;
pub mod workload;
pub mod world;
pub mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_jepsen::check as judge;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use client::Session;
use copies::CopyFault;
use data_node::DataNode;
use deleter::Deleter;
use fault::Nemesis;
use history::History;
use minority::Stranded;
use objects::Store;
use partitions::Partitions;
use replica::Cluster;
use thread::on_a_thread;
use trap::Trap;
use workload::{Client, Shared};
use world::{Place, World};
use writer::Writer;

/// Half of a simulation's events allocate memory, so the allocator matters.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Bugs planted by the simulation itself, to prove that it finds any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// A power loss takes synced data, too.
    ForgetSynced,
    /// A replica that has lost its disk keeps its ID.
    KeptId,
    /// Data nodes' time ticks do not count the rows they hold.
    UncountedRows,
}

/// What is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed of all random choices.
    pub seed: u64,
    /// Coordinator replicas.
    pub replicas: u64,
    /// How long the cluster works before everything is healed and checked.
    pub faults: Duration,
    /// Whether faults are injected meanwhile.
    pub nemesis: bool,
    /// Whether clocks may be off by hours and years.
    pub wild_clocks: bool,
    /// Whether one of the data nodes reports wrong results of its work.
    pub liar: bool,
    /// Whether the cluster has a backup target, from which it is restored now and then.
    pub backups: bool,
    /// A crash right after a step of a protocol.
    pub trap: Option<Trap>,
    /// A planted bug.
    pub sabotage: Option<Sabotage>,
    /// Whether the trace is printed.
    pub print: bool,
}

impl Plan {
    /// The plan of a seed: one in four has five replicas, the others three; one in three has wild
    /// clocks, one in five a data node that lies, and every other one has backups.
    pub fn of(seed: u64) -> Self {
        Self {
            seed,
            replicas: if seed % 4 == 3 { 5 } else { 3 },
            faults: Duration::from_secs(60),
            nemesis: true,
            wild_clocks: seed % 3 == 2,
            liar: seed % 5 == 4,
            backups: seed % 2 == 1,
            trap: None,
            sabotage: None,
            print: trace_is_wanted(),
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The plan's seed.
    pub seed: u64,
    /// Hash over every event.
    pub trace_hash: String,
    /// Number of events.
    pub events: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// Acknowledged operations by name.
    pub acknowledged: BTreeMap<&'static str, usize>,
    /// Changes of leader between acknowledged operations.
    pub leader_changes: usize,
    /// Rows written.
    pub rows: u64,
    /// Whether the plan's trap, if it has one, has sprung.
    pub sprung: bool,
    /// All violations.
    pub violations: Vec<String>,
}

/// Acknowledged operations below which a run is void.
const ACKNOWLEDGED_MIN: usize = 500;
/// Changes of leader below which a run is void.
const LEADER_CHANGES_MIN: usize = 2;
/// Time after healing in which every replica must serve again.
const CALM_TIME: Duration = Duration::from_secs(10);
/// Requests that are canceled during the faults, per mille.
const CANCELED_PERMILLE: u64 = 40;
const CLIENTS: u64 = 4;
/// The client that manages the collection.
const KEEPER: u64 = 9;
const DATA_NODES: u64 = 3;
const SHARDS: u32 = 2;

impl Report {
    /// All acknowledged operations.
    pub fn operations(&self) -> usize {
        self.acknowledged.values().sum()
    }

    /// Why the run proves nothing; none if it counts.
    pub fn void(&self) -> Option<String> {
        let operations = self.operations();
        if operations < ACKNOWLEDGED_MIN {
            return Some(format!("only {operations} operations were acknowledged"));
        }
        let changes = self.leader_changes;
        (changes < LEADER_CHANGES_MIN).then(|| format!("only {changes} changes of leader"))
    }

    /// How to run the seed again.
    pub fn repeat(&self) -> String {
        format!("make sim SEED={}", self.seed)
    }
}

/// Runs a plan.
pub fn run(plan: Plan) -> Report {
    if plan.nemesis && plan.trap.is_none() && plan.sabotage.is_none() {
        let violations = [run_liveness(plan), run_copies(plan), run_minority(plan)].concat();
        if !violations.is_empty() {
            return broken_off(plan.seed, violations);
        }
    }
    let ended = on_a_thread(plan.seed, move || async move {
        let world = Arc::new(World::new(plan.seed, plan.print));
        tokio::select! {
            biased;
            report = simulate(plan, world.clone()) => report,
            // The planted bug is found, and a cluster that it has wrecked may never come to an end.
            () = world.until_violated(), if plan.sabotage.is_some() => broken_off(plan.seed, world.violations()),
        }
    });
    ended.unwrap_or_else(|problem| broken_off(plan.seed, vec![problem]))
}

/// Runs only the part of a plan that has its own timeouts and no workload. Returns the violations.
pub fn run_liveness(plan: Plan) -> Vec<String> {
    let ended = on_a_thread(plan.seed, move || async move {
        let world = Arc::new(World::new(plan.seed, plan.print));
        tokio::select! {
            biased;
            () = liveness::run(world.clone(), plan.replicas) => {}
            () = world.until_violated() => {}
        }
        world.violations()
    });
    ended.unwrap_or_else(|problem| vec![problem])
}

/// Runs only the part of a plan that copies or rolls back disks. Consecutive seeds take turns with the faults.
pub fn run_copies(plan: Plan) -> Vec<String> {
    let fault = CopyFault::ALL[(plan.seed % CopyFault::ALL.len() as u64) as usize];
    let ended = on_a_thread(plan.seed, move || async move {
        let world = Arc::new(World::new(plan.seed, plan.print));
        copies::run(cluster(&world, plan.replicas, None, None, true), fault).await;
        world.violations()
    });
    ended.unwrap_or_else(|problem| vec![problem])
}

/// Runs only the part of a plan in which a member reaches a replaced leader. Consecutive seeds take turns with the kind
/// of member.
pub fn run_minority(plan: Plan) -> Vec<String> {
    let stranded = Stranded::ALL[(plan.seed % Stranded::ALL.len() as u64) as usize];
    let ended = on_a_thread(plan.seed, move || async move {
        let world = Arc::new(World::new(plan.seed, plan.print));
        let cluster = cluster(&world, stranded.voters(), None, None, false);
        minority::run(cluster, stranded).await;
        world.violations()
    });
    ended.unwrap_or_else(|problem| vec![problem])
}

/// The report of a run that did not come to its end.
fn broken_off(seed: u64, violations: Vec<String>) -> Report {
    Report {
        seed,
        trace_hash: String::new(),
        events: 0,
        simulated: Duration::ZERO,
        acknowledged: BTreeMap::new(),
        leader_changes: 0,
        rows: 0,
        sprung: false,
        violations,
    }
}

/// Starts replicas and data nodes without faults, and runs `story` on them. Returns all violations, whether found by
/// the checks or reported by the story.
///
/// # Errors
/// The story panicked or did not end.
pub fn script<F, Fut>(seed: u64, replicas: u64, story: F) -> Result<Vec<String>, String>
where
    F: FnOnce(Arc<Cluster>) -> Fut + Send + 'static,
    Fut: Future<Output = ()>,
{
    on_a_thread(seed, move || async move {
        let world = Arc::new(World::new(seed, trace_is_wanted()));
        let cluster = cluster(&world, replicas, None, None, false);
        for id in cluster.ids() {
            if let Err(problem) = cluster.start(id).await {
                world.violation(problem);
            }
        }
        for node in &cluster.data_nodes {
            cluster.boot(node.number);
        }
        if let Err(problem) = cluster.form().await {
            world.violation(problem);
        }
        let stop = CancellationToken::new();
        let watching = tokio::spawn(observer::watch(cluster.clone(), stop.clone()));
        story(cluster.clone()).await;
        final_check::replicas_are_equal(&cluster).await;
        stop.cancel();
        let _ = watching.await;
        cluster.end();
        world.violations()
    })
}

fn trace_is_wanted() -> bool {
    std::env::var_os("SIM_TRACE").is_some_and(|value| value == "1")
}

fn cluster(
    world: &Arc<World>,
    replicas: u64,
    sabotage: Option<Sabotage>,
    trap: Option<Trap>,
    has_backups: bool,
) -> Arc<Cluster> {
    let careless = sabotage == Some(Sabotage::UncountedRows);
    let store = Store::new(world.clone());
    let data_nodes: Vec<_> = (1..=DATA_NODES)
        .map(|number| DataNode::new(number, careless, world.clone(), store.clone()))
        .collect();
    let mut config = replica::config();
    if has_backups {
        // The backup keeps files only if the settings name an object store.
        config.object_store.url = "objects".into();
        // Never contacted. A directory would be created on the real disk, by a thread that the seed does not control.
        config.snapshot.target = "s3://bucket".into();
        config.snapshot.schedule = Some(Duration::from_secs(15));
        config.snapshot.keep = 2;
    }
    Cluster::new(
        world.clone(),
        replicas,
        data_nodes,
        store,
        sabotage,
        trap,
        config,
    )
}

async fn simulate(plan: Plan, world: Arc<World>) -> Report {
    let cluster = cluster(
        &world,
        plan.replicas,
        plan.sabotage,
        plan.trap,
        plan.backups,
    );
    let history = Arc::new(History::default());
    let nemesis = Arc::new(Nemesis {
        cluster: cluster.clone(),
        clients: (1..=CLIENTS).map(Place::Client).collect(),
        wild_clocks: plan.wild_clocks,
        members: tokio::sync::Mutex::default(),
    });
    nemesis.heal().await;
    if let Some(node) = cluster.data_nodes.last() {
        node.set_lies(plan.liar);
    }
    if let Err(problem) = cluster.form().await {
        world.violation(problem);
    }
    let (stop, over) = (CancellationToken::new(), CancellationToken::new());
    let watching = tokio::spawn(observer::watch(cluster.clone(), over.clone()));
    if let Some(bucket) = cluster.bucket.clone() {
        tokio::spawn(lost_disks::run(cluster.clone(), bucket, stop.clone()));
    }
    let session = Session::new(cluster.clone(), Place::Client(0));
    let main = workload::create(&session, "main", SHARDS).await;

    let partition = main.partitions.first().map_or(0, |partition| partition.id);
    let partitions = Arc::new(Partitions::new(partition));
    let shared = Arc::new(Shared {
        cluster: cluster.clone(),
        history: history.clone(),
        unique: AtomicU64::new(1),
        main: main.id,
        channels: main.channels.clone(),
        partitions: partitions.clone(),
    });
    let reading = tokio::spawn(observer::read(shared.clone(), stop.clone()));
    let reading_stale = tokio::spawn(stale::read(shared.clone(), stop.clone()));
    let mut clients = JoinSet::new();
    for number in 1..=CLIENTS {
        clients.spawn(Client::new(shared.clone(), number).run(stop.clone()));
    }
    clients.spawn(Client::new(shared.clone(), KEEPER).keep_house(stop.clone()));
    let of_etcd = etcd::Clients::start(&shared, &stop);
    let session = |number| Session::new(cluster.clone(), Place::Client(number));
    let writers: Vec<Arc<Writer>> = (101..)
        .zip(&main.channels)
        .map(|(number, channel)| {
            Arc::new(Writer {
                session: session(number),
                collection: main.id,
                partitions: partitions.clone(),
                channel: channel.clone(),
                place: Place::Client(number),
                made: AtomicU64::new(0),
                ending: AtomicBool::new(false),
                done: AtomicBool::new(false),
            })
        })
        .collect();
    let deleters: Vec<Arc<Deleter>> = (151..)
        .zip(&main.channels)
        .map(|(number, channel)| {
            Arc::new(Deleter {
                session: session(number),
                channel: channel.clone(),
                place: Place::Client(number),
                ending: AtomicBool::new(false),
                done: AtomicBool::new(false),
            })
        })
        .collect();
    for deleter in &deleters {
        tokio::spawn(deleter.clone().run());
    }
    for writer in &writers {
        tokio::spawn(writer.clone().run());
    }

    let breaking = CancellationToken::new();
    let faults = plan
        .nemesis
        .then(|| tokio::spawn(nemesis.clone().run(breaking.clone())));
    let upgrading = tokio::spawn({
        let (cluster, main) = (cluster.clone(), main.id);
        let old = world.between(Duration::ZERO, plan.faults);
        async move {
            tokio::time::sleep(old).await;
            upgrade::finish(cluster.clone()).await;
            workload::let_expire(&cluster, main).await;
        }
    });
    if plan.nemesis {
        world.cancel_requests(CANCELED_PERMILLE);
    }
    tokio::time::sleep(plan.faults).await;
    world.cancel_requests(0);
    breaking.cancel();
    if let Some(faults) = faults
        && faults.await.is_err()
    {
        world.violation("the faults did not end".into());
    }
    nemesis.heal().await;
    let calm = tokio::time::sleep(CALM_TIME);
    if plan.trap.is_none() {
        liveness::check(&cluster, "the faults").await;
    }
    calm.await;
    // The trap is disarmed while it is checked that everything works. A crash just before gets time to heal.
    let trap = cluster.exchange_trap(None);
    if trap.is_some() {
        tokio::time::sleep(CALM_TIME).await;
    }
    final_check::every_replica_serves(&cluster).await;
    if upgrading.await.is_err() {
        world.violation("the upgrade did not end".into());
    }
    cluster.exchange_trap(trap);
    stop.cancel();
    while clients.join_next().await.is_some() {}
    // They end after `stop`, once their last reads are finished.
    let _ = reading.await;
    let _ = reading_stale.await;
    of_etcd.end().await;
    for deleter in &deleters {
        deleter.ending.store(true, Ordering::Relaxed);
    }
    final_check::everything_is_stored(&shared, &writers, &deleters).await;
    settle::no_garbage_is_left(&shared).await;
    final_check::everything_is_there(&shared, &writers).await;
    over.cancel();
    let _ = watching.await;

    let sprung = cluster.trap_has_sprung();
    cluster.end();
    Report {
        sprung,
        ..report(&plan, &world, &history, &writers)
    }
}

fn report(plan: &Plan, world: &World, history: &History, writers: &[Arc<Writer>]) -> Report {
    let leader_changes = history.terms().saturating_sub(1);
    let ops = history.take();
    for problem in judge::history(&ops) {
        world.violation(problem);
    }
    let (events, trace_hash) = world.trace();
    Report {
        seed: plan.seed,
        trace_hash,
        events,
        simulated: world.now(),
        acknowledged: judge::acknowledged(&ops),
        leader_changes,
        rows: writers.iter().map(|w| w.made.load(Ordering::Relaxed)).sum(),
        sprung: true,
        violations: world.violations(),
    }
}
