//! Replicas: the real coordinator, Raft and storage code on a simulated disk, started, crashed and restarted.
//!
//! A run that has ended has no further effect: its links, its clients' requests and its RPCs to data nodes fail, and
//! after a power loss so does its disk.

mod copy;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use object_store::memory::InMemory;
use quorate_backup::Target;
use quorate_coord::ApiError;
use quorate_coord::Runtimes;
use quorate_meta::pb::Stamped;
use quorate_raft_store::{MemDisk, Member, MemberId, open_mem};
use quorate_replica::consensus::{Consensus, ConsensusParts};
use quorate_replica::machine::MetaMachine;
use quorate_replica::transport::MemberNetwork;
use quorate_server::Subsystems;
use quorate_server::config::Config;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Sabotage;
use super::bucket::SimBucket;
use super::cancel::CancelPoint;
use super::clocks::SimClocks;
use super::data_node::DataNode;
use super::late;
use super::ledger::Ledger;
use super::net::SimLinks;
use super::node_work;
use super::objects::{SimObjects, Store};
use super::outbound::{NoRootCoord, SimDataNodes};
use super::peers::Directories;
use super::trap::{Set, Trap};
use super::world::{Place, World};

/// How long a replica may act as the leader after it has led. The loops of a replaced leader get 2 s to end.
const OVERTIME: Duration = Duration::from_secs(3);

/// Where the simulated wall clocks start.
pub(super) const EPOCH_MS: u64 = 1_750_000_000_000;

/// One run of a replica, from a start to its end.
pub struct Running {
    /// Which run of the replica this is.
    pub run: u64,
    /// The coordinator.
    pub subsystems: Arc<Subsystems>,
    /// Cancelled when the run ends.
    pub life: CancellationToken,
}

/// How a run of a replica ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Power loss: what was not synced is gone.
    PowerLoss,
    /// SIGKILL: the disk keeps everything that was written.
    Kill,
    /// SIGTERM: leadership is handed over first.
    Graceful,
}

struct Host {
    /// The first replica that had its addresses, which are named after that one.
    address: MemberId,
    disk: Arc<MemDisk>,
    clocks: Arc<SimClocks>,
    runs: u64,
    running: Option<Arc<Running>>,
    /// When it was last seen to lead.
    led: Instant,
}

impl Host {
    fn new(world: &Arc<World>, id: MemberId) -> Self {
        Self {
            address: id,
            disk: MemDisk::new(),
            clocks: Arc::new(SimClocks::new(world.clone(), id)),
            runs: 0,
            running: None,
            led: Instant::now(),
        }
    }
}

/// All replicas, and the data nodes they call.
pub struct Cluster {
    id: String,
    /// In a copy: the cluster whose members it dials for those that it does not have.
    original: Option<Arc<Cluster>>,
    /// The shared world.
    pub world: Arc<World>,
    /// The settings of every replica.
    pub config: Config,
    /// The data nodes.
    pub data_nodes: Vec<Arc<DataNode>>,
    /// The object store.
    pub store: Arc<Store>,
    /// The backup target, if there is one.
    pub(super) bucket: Option<Arc<InMemory>>,
    /// What was promised to data nodes and clients.
    pub ledger: Arc<Ledger>,
    pub(super) sabotage: Option<Sabotage>,
    pub(super) trap: Mutex<Option<Set>>,
    pub(super) directories: Mutex<Directories>,
    /// Whether the replicas report the highest feature level.
    pub(super) is_upgraded: AtomicBool,
    hosts: Mutex<BTreeMap<MemberId, Host>>,
    hosts_made: AtomicU64,
    /// What leaders' loops propose, while it is recorded.
    overheard: Mutex<Option<Vec<Stamped>>>,
}

/// The client address of a replica.
fn client_addr(id: MemberId) -> String {
    format!("replica-{id}:13333")
}

/// A replica as the others know it.
pub fn member(id: MemberId) -> Member {
    Member {
        peer_addr: format!("replica-{id}:13334"),
        client_addr: client_addr(id),
    }
}

/// Settings for a simulation: the timing of production, but small segments, windows and snapshots, so that a minute has
/// many of each.
pub fn config() -> Config {
    let mut config = Config {
        data_dir: PathBuf::from("simulated"),
        ..Config::default()
    };
    config.initial_cluster.auto_replace = true;
    config.initial_cluster.replacements_max = usize::MAX;
    config.raft.snapshot_entries = 150;
    config.raft.keep_entries = 40;
    let plan = &mut config.policy.plan;
    plan.balance.silence_ms = 2000;
    plan.balance.interval_ms = 4000;
    plan.segment.rows_max = 120;
    plan.seal.binlog_files_max = 8;
    plan.compact.level0_files_min = 3;
    plan.cluster.enabled = true;
    plan.cluster.auto = true;
    plan.cluster.pause_ms = 5000;
    plan.cluster.wait_ms_max = 15_000;
    plan.cluster.new_bytes_min = 2000;
    plan.gc.drop_tolerance_ms = 3000;
    // The clocks of two leaders may differ by 5 s unnoticed, and readers and writers need time beyond that.
    plan.gc.condemn_grace_ms = 8000;
    // Shorter than some network partitions, so that a watcher may find its history compacted.
    config.etcd.history_age = Duration::from_secs(15);
    config.leadership.id_window = 50;
    config.request_token_ttl = Duration::from_secs(30);
    let compaction = &mut config.policy.compaction;
    compaction.scan_interval = Duration::from_secs(5);
    compaction.level0_interval = Duration::from_secs(1);
    compaction.keep_ended = Duration::from_secs(10);
    compaction.timeout = Duration::from_secs(20);
    compaction.clustering_interval = Duration::from_secs(3);
    compaction.clustering_timeout = Duration::from_secs(20);
    let work = &mut config.policy.work;
    work.retry_max = Duration::from_secs(4);
    work.silence_max = Duration::from_secs(5);
    work.build_timeout = Duration::from_secs(20);
    work.flush_timeout = Duration::from_secs(15);
    let gc = &mut config.policy.gc;
    gc.interval = Duration::from_secs(1);
    gc.scan_interval = Duration::from_secs(4);
    gc.missing_tolerance = Duration::from_secs(15);
    config
}

impl Cluster {
    /// `replicas` replicas that are not started yet.
    pub fn new(
        world: Arc<World>,
        replicas: u64,
        data_nodes: Vec<Arc<DataNode>>,
        store: Arc<Store>,
        sabotage: Option<Sabotage>,
        trap: Option<Trap>,
        config: Config,
    ) -> Arc<Self> {
        let hosts = (1..=replicas)
            .map(|id| (MemberId(id), Host::new(&world, MemberId(id))))
            .collect();
        Arc::new(Self {
            id: "simulated".to_owned(),
            original: None,
            world,
            bucket: (!config.snapshot.target.is_empty()).then(Arc::default),
            config,
            data_nodes,
            store,
            ledger: Arc::new(Ledger::default()),
            sabotage,
            trap: Mutex::new(trap.map(Set::new)),
            directories: Mutex::default(),
            is_upgraded: AtomicBool::new(false),
            hosts: Mutex::new(hosts),
            hosts_made: AtomicU64::new(replicas),
            overheard: Mutex::default(),
        })
    }

    fn with<T>(&self, id: MemberId, f: impl FnOnce(&mut Host) -> T) -> Option<T> {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.get_mut(&id).map(f)
    }

    /// All ids.
    pub fn ids(&self) -> Vec<MemberId> {
        let hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.keys().copied().collect()
    }

    /// An address that no replica has had.
    pub(super) fn new_address(&self) -> MemberId {
        MemberId(self.hosts_made.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Adds a replica with an empty disk, which is not started yet.
    pub fn add_host(&self) -> MemberId {
        let id = self.new_address();
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.insert(id, Host::new(&self.world, id));
        id
    }

    /// Adds a replica with an empty disk, which is not started yet, at the addresses of `member(address)`.
    pub(super) fn add_host_at(&self, id: MemberId, address: MemberId) {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.insert(
            id,
            Host {
                address,
                ..Host::new(&self.world, id)
            },
        );
    }

    /// The replica after which this one's addresses are named.
    pub(super) fn address_of(&self, id: MemberId) -> Option<MemberId> {
        self.with(id, |host| host.address)
    }

    /// The replica at a client address.
    pub(super) fn at_address(&self, address: &str) -> Option<MemberId> {
        let mut ids = self.ids().into_iter();
        ids.find(|id| {
            self.address_of(*id)
                .is_some_and(|own| client_addr(own) == address)
        })
    }

    /// Forgets a replica that is down.
    pub(super) fn remove_host(&self, id: MemberId) {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.remove(&id);
        self.world.forget_clock(id);
    }

    /// Starts or stops recording what leaders' loops propose, and returns what was recorded.
    pub(super) fn overhear(&self, listen: bool) -> Vec<Stamped> {
        let mut heard = self
            .overheard
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *heard, listen.then(Vec::new)).unwrap_or_default()
    }

    /// Notes that a replica sends an append request.
    pub(super) fn sends(self: &Arc<Self>, body: &[u8], replica: MemberId) {
        self.springs_behind(body, replica);
        let mut heard = self
            .overheard
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(heard) = heard.as_mut() {
            heard.extend(late::fenced(body));
        }
    }

    /// How long ago a replica led.
    pub(super) fn led(&self, id: MemberId) -> Option<Duration> {
        self.with(id, |host| {
            let running = host.running.as_ref();
            if running.is_some_and(|running| running.subsystems.node.is_leading()) {
                host.led = Instant::now();
            }
            host.led.elapsed()
        })
    }

    /// Checks a replica that calls a data node, which only a leader's loops may do.
    pub(super) fn check_acting(&self, id: MemberId, what: &str) {
        if self.led(id).is_some_and(|led| led > OVERTIME) {
            let problem =
                format!("r{id} has not led for {OVERTIME:?} and acts as a leader: {what}");
            self.world.violation(problem);
        }
    }

    /// The replica's current run, if it is up.
    pub fn running(&self, id: MemberId) -> Option<Arc<Running>> {
        self.with(id, |host| host.running.clone()).flatten()
    }

    /// All that are up.
    pub fn all_running(&self) -> Vec<(MemberId, Arc<Running>)> {
        self.ids()
            .into_iter()
            .filter_map(|id| Some((id, self.running(id)?)))
            .collect()
    }

    /// The replica that claims to lead and serve, in the highest term.
    pub fn leader(&self) -> Option<MemberId> {
        self.all_running()
            .into_iter()
            .filter_map(|(id, running)| {
                Some((running.subsystems.coordinator.scope().ok()?.term, id))
            })
            .max()
            .map(|(_, id)| id)
    }

    /// The clocks of a replica.
    pub fn clocks(&self, id: MemberId) -> Option<Arc<SimClocks>> {
        self.with(id, |host| host.clocks.clone())
    }

    /// Suspends a replica's machine for a while: no message reaches or leaves it, and its monotonic clock stops. The
    /// wall clock is right afterwards.
    pub async fn suspend(&self, id: MemberId, time: Duration) {
        self.world
            .note(format_args!("suspended: r{id} for {time:?}"));
        let until = Instant::now() + time;
        if let Some(clocks) = self.clocks(id) {
            clocks.stand_still(until);
        }
        self.world.pause(Place::Replica(id), until);
        tokio::time::sleep_until(until).await;
    }

    /// Starts a replica from its disk, as the server does.
    ///
    /// # Errors
    /// The disk cannot be opened, which must never happen, whatever the faults were.
    pub async fn start(self: &Arc<Self>, id: MemberId) -> Result<(), String> {
        let opened = self.with(id, |host| {
            host.runs += 1;
            (host.disk.clone(), host.clocks.clone(), host.runs)
        });
        let Some((disk, clocks, run)) = opened else {
            return Err(format!("no replica {id}"));
        };
        let life = CancellationToken::new();
        let latency = self
            .world
            .between(Duration::from_micros(200), Duration::from_millis(4));
        let (log, store) = open_mem(&disk, Arc::new(MetaMachine::new()), latency)
            .map_err(|error| format!("replica {id} does not open: {error:?}"))?;
        let links = Arc::new(SimLinks {
            cluster: self.clone(),
            own: id,
            life: life.clone(),
        });
        let consensus = Consensus::start(ConsensusParts {
            cluster_id: self.id.clone(),
            member_id: id,
            settings: self.config.raft.clone(),
            network: MemberNetwork::new(links.clone()).with_clocks(clocks.clone()),
            log,
            store,
        })
        .await
        .map_err(|error| format!("replica {id} does not start: {error}"))?;
        let data_nodes = SimDataNodes {
            cluster: self.clone(),
            own: id,
            life: life.clone(),
        };
        let objects = SimObjects {
            store: self.store.clone(),
            cluster: self.clone(),
            own: id,
            life: life.clone(),
        };
        let clients = quorate_coord::Clients {
            data_nodes: Arc::new(data_nodes),
            root_coord: Arc::new(NoRootCoord),
            objects: Some(Arc::new(objects)),
        };
        let runtimes = Runtimes {
            dispatch: tokio::runtime::Handle::current(),
            background: tokio::runtime::Handle::current(),
        };
        let subsystems = Arc::new(Subsystems::start(
            &self.config,
            consensus,
            clocks,
            clients,
            links,
            Arc::default(),
            runtimes,
        ));
        if let Some(files) = self.bucket.clone() {
            let bucket = SimBucket {
                files,
                store: self.store.clone(),
                world: self.world.clone(),
                life: life.clone(),
            };
            subsystems
                .backup
                .set_target(Target::in_store(Arc::new(bucket), "bucket"));
        }
        let running = Running {
            run,
            subsystems,
            life,
        };
        self.world.note(format_args!("r{id} started, run {run}"));
        let running = Arc::new(running);
        self.world.with_clock(id, |clock| clock.is_up = true);
        let host = self.with(id, |host| host.running = Some(running.clone()));
        if host.is_none() {
            // It was removed meanwhile.
            wind_down(running);
        }
        self.world.connections_changed();
        Ok(())
    }

    /// Starts a replica that is down, unless it was removed meanwhile.
    pub(super) async fn start_unless_running(self: &Arc<Self>, id: MemberId) {
        if self.ids().contains(&id)
            && self.running(id).is_none()
            && let Err(problem) = self.start(id).await
        {
            self.world.violation(problem);
        }
    }

    /// Starts a data node that is down.
    pub fn boot(self: &Arc<Self>, number: u64) {
        let node = self.data_nodes.iter().find(|node| node.number == number);
        let Some(node) = node.filter(|node| !node.is_up()) else {
            return;
        };
        let life = node.boot(self.world.now_ns());
        tokio::spawn(node_work::run(
            node.clone(),
            self.clone(),
            self.ledger.clone(),
            life,
        ));
    }

    /// Forms the cluster, on the first replica.
    ///
    /// # Errors
    /// openraft refused.
    pub async fn form(&self) -> Result<(), String> {
        let ids = self.ids().into_iter();
        let members: BTreeMap<MemberId, Member> = ids.map(|id| (id, member(id))).collect();
        let first = self.running(MemberId(1)).ok_or("replica 1 is not up")?;
        first
            .subsystems
            .node
            .consensus()
            .initialize(members)
            .await
            .map_err(|error| error.to_string())
    }

    /// Ends everything that runs, which frees the memory of a finished simulation.
    pub fn end(&self) {
        for id in self.ids() {
            if let Some(Some(running)) = self.with(id, |host| host.running.take()) {
                running.life.cancel();
            }
        }
        for node in &self.data_nodes {
            node.kill();
        }
    }

    /// Ends a run. Its tasks end in the background and can reach nothing.
    pub async fn stop(&self, id: MemberId, how: Stop) {
        let Some(running) = self.running(id) else {
            return;
        };
        self.world.note(format_args!("r{id} stops: {how:?}"));
        if how == Stop::Graceful {
            running.subsystems.node.stop().await;
            let consensus = running.subsystems.node.consensus();
            if consensus.leading_term().is_some()
                && let Some(target) = consensus.successor()
            {
                let transfer = consensus.transfer_leadership(target);
                let _ = tokio::time::timeout(Duration::from_millis(200), transfer).await;
            }
        }
        self.world.with_clock(id, |clock| clock.is_up = false);
        self.with(id, |host| {
            let now = host.running.as_ref();
            if !now.is_some_and(|now| Arc::ptr_eq(now, &running)) {
                // Another fault ended this run meanwhile, and the replica may be up again.
                return;
            }
            host.running = None;
            match (how, self.sabotage) {
                (Stop::PowerLoss, Some(Sabotage::ForgetSynced)) => {
                    host.disk.crash();
                    host.disk = MemDisk::new();
                }
                (Stop::PowerLoss, _) => host.disk.crash(),
                _ => {}
            }
        });
        self.world.connections_changed();
        wind_down(running);
    }
}

fn wind_down(running: Arc<Running>) {
    running.life.cancel();
    tokio::spawn(async move {
        running.subsystems.node.stop().await;
        running.subsystems.node.consensus().shutdown().await;
    });
}

/// Why a client got no usable answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// The connection was refused, so the call surely had no effect.
    Refused,
    /// The request or the answer may be lost.
    Silence,
    /// The replica answered with an error.
    Error(ApiError),
}

/// An answer, and the replica that gave it.
#[derive(Clone, Debug)]
pub struct Served<T> {
    /// The answer.
    pub value: T,
    /// The replica.
    pub node: MemberId,
    /// The term under which it leads.
    pub term: Option<u64>,
    /// The last log index in its state, which includes the changes of the call.
    pub applied: u64,
}

impl Cluster {
    /// Calls a replica as over a socket. Messages may get lost. If the caller gives up, the work at the replica may end
    /// or go on. During faults, some requests are canceled at a random point.
    pub async fn call<T, F, Fut>(
        self: &Arc<Self>,
        from: Place,
        to: MemberId,
        what: &'static str,
        timeout: Duration,
        work: F,
    ) -> Result<Served<T>, NoAnswer>
    where
        T: Send + 'static,
        F: FnOnce(Arc<Subsystems>) -> Fut + Send,
        Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        let place = Place::Replica(to);
        let drops_work = self.world.chance(500);
        let cancel = self.world.cancels().then(|| CancelPoint::draw(&self.world));
        let exchange = async {
            if !self.world.carry(from, place, what).await {
                futures::future::pending::<()>().await;
            }
            let answer = match self.running(to) {
                None => Err(NoAnswer::Refused),
                Some(running) => serve(work, &running, to, drops_work, cancel).await,
            };
            if let (Some(point), Err(NoAnswer::Silence)) = (cancel, &answer) {
                self.world
                    .note(format_args!("{from}>{place} {what} canceled: {point:?}"));
            }
            if !self.world.carry(place, from, what).await {
                futures::future::pending::<()>().await;
            }
            answer
        };
        tokio::time::timeout(timeout, exchange)
            .await
            .unwrap_or(Err(NoAnswer::Silence))
    }
}

async fn serve<T, F, Fut>(
    work: F,
    running: &Arc<Running>,
    node: MemberId,
    drops_work: bool,
    cancel: Option<CancelPoint>,
) -> Result<Served<T>, NoAnswer>
where
    T: Send + 'static,
    F: FnOnce(Arc<Subsystems>) -> Fut,
    Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
{
    let subsystems = running.subsystems.clone();
    let handler = work(subsystems.clone());
    let handling = tokio::spawn(async move {
        match cancel {
            Some(point) => point.run(handler).await,
            None => Some(handler.await),
        }
    });
    // If the replica notices that the client hung up, it cancels the handler.
    let _hang_up = drops_work.then(|| AbortOnDrop(handling.abort_handle()));
    let result = tokio::select! {
        biased;
        () = running.life.cancelled() => return Err(NoAnswer::Silence),
        result = handling => result,
    };
    match result {
        Ok(Some(Ok(value))) => Ok(Served {
            value,
            node,
            term: subsystems.coordinator.scope().ok().map(|scope| scope.term),
            applied: subsystems.node.applied_index(),
        }),
        Ok(Some(Err(error))) => Err(NoAnswer::Error(error)),
        Ok(None) | Err(_) => Err(NoAnswer::Silence),
    }
}

struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
