//! The data node's shared state, startup and shutdown.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_binlog::BinlogStore;
use quorate_rpc::access::CertificateRoles;
use quorate_rpc::proto::milvus::data::ChannelWatchState;
use quorate_rpc::proto::quorate::node::CertificateLimits;
use quorate_rpc::proto::quorate::node::Speeds;
use quorate_runtime::tasks::run_restarting_until;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::channel::SyncLimits;
use crate::config::Config;
use crate::coordinator::CoordinatorClient;
use crate::error::Error;
use crate::memory::RowMemory;
use crate::ownership::{Ownership, OwnershipPhase};
use crate::speed::CallSpeeds;
use crate::worker::analyze::Analyses;
use crate::worker::compaction::CompactionPlans;
use crate::worker::index::IndexJobs;
use crate::{health, membership, metrics, service, tick};

/// Results of finished channel operations that are remembered.
const FINISHED_MAX: usize = 1024;
/// How long running requests may take to end when the server stops.
const SERVER_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// What all parts of the data node share.
pub(crate) struct Node {
    pub config: Config,
    pub coordinator: CoordinatorClient,
    pub store: BinlogStore,
    pub memory: Arc<RowMemory>,
    pub sync_permits: Semaphore,
    pub compactions: CompactionPlans,
    pub index_jobs: IndexJobs,
    pub analyses: Analyses,
    /// How fast inserts and writes to the store are.
    pub call_speeds: Arc<CallSpeeds>,
    pub tasks: TaskTracker,
    /// Cancelled when the node ends; the tokens of ownerships are its children.
    pub stop: CancellationToken,
    pub stopping: AtomicBool,
    node_id: AtomicI64,
    /// See [`Node::absence`].
    absence: Mutex<Option<String>>,
    /// Session of the current registration, which may still be in progress.
    session: Mutex<String>,
    /// Milliseconds; see [`Node::object_refresh`].
    object_refresh_ms: AtomicU64,
    /// The role of each certificate name, as the coordinator sent them.
    roles: Mutex<Arc<CertificateRoles>>,
    channels: Mutex<BTreeMap<String, Arc<Ownership>>>,
    finished: Mutex<VecDeque<(String, i64, ChannelWatchState)>>,
}

impl Node {
    /// 0 until it is registered.
    pub fn node_id(&self) -> i64 {
        self.node_id.load(Ordering::Acquire)
    }

    pub fn set_node_id(&self, id: i64) {
        self.node_id.store(id, Ordering::Release);
    }

    /// Why the cluster does not count on this node; `None` while it does.
    pub fn absence(&self) -> Option<String> {
        let absence = self.absence.lock();
        absence.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set_absence(&self, reason: Option<String>) {
        *self.absence.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    /// Tells this registration apart from others at the same address.
    pub fn session(&self) -> String {
        let session = self.session.lock();
        session.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set_session(&self, session: String) {
        *self.session.lock().unwrap_or_else(PoisonError::into_inner) = session;
    }

    /// Age at which an object is written again if its save has no answer yet, as set by the coordinator.
    pub fn object_refresh(&self) -> Duration {
        Duration::from_millis(self.object_refresh_ms.load(Ordering::Acquire))
    }

    /// A coordinator that does not know the setting sends 0. That means an hour, far below any sensible tolerance.
    pub fn set_object_refresh(&self, ms: u64) {
        let ms = if ms == 0 { 3_600_000 } else { ms };
        self.object_refresh_ms.store(ms, Ordering::Release);
    }

    /// The role of each certificate name; empty where callers need no role.
    pub fn roles(&self) -> Arc<CertificateRoles> {
        let roles = self.roles.lock();
        Arc::clone(&roles.unwrap_or_else(PoisonError::into_inner))
    }

    /// Applies the rules that the coordinator sent. Roles that only newer releases know permit nothing here.
    pub fn set_access(&self, text: &str, limits: Option<&CertificateLimits>) {
        if let Some((tls, limits)) = self.config.listen_tls.as_ref().zip(limits) {
            tls.credentials().set_limits(limits);
        }
        let known = |part: &&str| part.parse::<CertificateRoles>().is_ok();
        let known: Vec<&str> = text.split(',').filter(known).collect();
        if let Ok(roles) = known.join(",").parse() {
            *self.roles.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(roles);
        }
    }

    pub fn limits(&self) -> SyncLimits {
        SyncLimits {
            segment_sync_bytes: self.config.segment_sync_bytes,
            sync_interval: self.config.sync_interval,
        }
    }

    pub fn channels(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Ownership>>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn channel(&self, name: &str) -> Option<Arc<Ownership>> {
        self.channels().get(name).cloned()
    }

    pub fn all_channels(&self) -> Vec<Arc<Ownership>> {
        self.channels().values().cloned().collect()
    }

    /// What keeps rows of some channel from being written out; empty when nothing does.
    pub fn problem(&self) -> String {
        let problems = self.all_channels().into_iter().map(|own| own.problem());
        problems.max_by_key(String::len).unwrap_or_default()
    }

    /// How fast this node works.
    pub fn speeds(&self) -> Speeds {
        Speeds {
            insert: self.call_speeds.inserts.speed(),
            store_write: self.call_speeds.store_writes.speed(),
            compaction: self.compactions.speed(),
            index_build: self.index_jobs.speed(),
        }
    }

    /// Remembers how an operation on a channel ended.
    pub fn finish(&self, channel: &str, op_id: i64, state: ChannelWatchState) {
        let mut finished = self.finished();
        if finished.len() == FINISHED_MAX {
            finished.pop_front();
        }
        finished.push_back((channel.to_owned(), op_id, state));
    }

    /// How an operation ended, if it is remembered.
    pub fn finished_state(&self, channel: &str, op_id: i64) -> Option<ChannelWatchState> {
        self.finished()
            .iter()
            .rev()
            .find(|(name, op, _)| name == channel && *op == op_id)
            .map(|(_, _, state)| *state)
    }

    fn finished(&self) -> MutexGuard<'_, VecDeque<(String, i64, ChannelWatchState)>> {
        self.finished.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives up a channel and drops its buffers; writers send again what is not stored. Does nothing if `own` is no
    /// longer the channel's current ownership.
    pub fn abandon_channel(&self, own: &Arc<Ownership>, reason: &str) {
        {
            let mut channels = self.channels();
            match channels.get(&own.name) {
                Some(current) if Arc::ptr_eq(current, own) => channels.remove(&own.name),
                _ => return,
            };
        }
        own.cancel();
        let (phase, op_id, (rows, bytes)) = {
            let state = own.lock();
            (state.phase, state.op_id, state.channel.buffered_totals())
        };
        self.finish(&own.name, own.watch_op_id, ChannelWatchState::WatchFailure);
        if phase == OwnershipPhase::Releasing {
            self.finish(&own.name, op_id, ChannelWatchState::ReleaseSuccess);
        }
        tracing::warn!(channel = %own.name, epoch = own.epoch, rows, bytes, reason,
            "lost channel ownership; its unsaved rows are discarded and writers will resend them");
    }

    pub fn forfeit_all(&self, reason: &str) {
        for own in self.all_channels() {
            self.abandon_channel(&own, reason);
        }
    }

    /// Rows and bytes held on all channels.
    pub fn buffered_totals(&self) -> (u64, u64) {
        let rows = self
            .all_channels()
            .iter()
            .map(|own| own.lock().channel.buffered_totals().0)
            .sum();
        (rows, self.memory.used_bytes())
    }
}

/// A running data node.
///
/// Dropping it ends it at once; [`DataNode::stop`] saves its rows first. Either way no row that
/// counts as stored is lost.
pub struct DataNode {
    node: Arc<Node>,
    local_addr: SocketAddr,
    health_addr: Option<SocketAddr>,
    server: JoinHandle<()>,
    ended: CancellationToken,
    _end_on_drop: DropGuard,
}

impl DataNode {
    /// Listens, registers with the coordinator (retrying until that works) and starts working.
    ///
    /// Boxed, or every crate that calls it would compile all of it again.
    pub fn start(config: Config) -> BoxFuture<'static, Result<DataNode, Error>> {
        Box::pin(Self::begin(config))
    }

    async fn begin(config: Config) -> Result<DataNode, Error> {
        config.check()?;
        let (listener, local_addr) = listen(config.listen)?;
        let health_port = match config.listen_health {
            Some(address) => {
                // What is counted before is lost.
                quorate_rpc::health::start_recording(&metrics::declared());
                Some(listen(address)?)
            }
            None => None,
        };
        let health_addr = health_port.as_ref().map(|(_, address)| *address);
        let call_speeds = Arc::new(CallSpeeds::new());
        let store = BinlogStore::open(&config.object_store, config.object_store_timeout)?
            .observed_by(call_speeds.clone());
        let coordinator = CoordinatorClient::new(
            &config.coordinators,
            config.coordinator_tls.clone(),
            config.coordinator_token.clone(),
            config.coordinator_timeout,
        )?;
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let ended = CancellationToken::new();
        let tasks = TaskTracker::new();
        let compactions = CompactionPlans::new(
            store.clone(),
            config.compactions_at_once,
            config.compactions_queued,
            tasks.clone(),
            stop.clone(),
        );
        let index_jobs = IndexJobs::new(
            store.clone(),
            config.index_jobs_at_once,
            config.index_jobs_queued,
            tasks.clone(),
            stop.clone(),
        );
        let analyses = Analyses::new(store.clone(), tasks.clone(), stop.clone());
        let node = Arc::new(Node {
            memory: RowMemory::new(config.buffer_max_bytes),
            sync_permits: Semaphore::new(config.syncs_at_once),
            compactions,
            index_jobs,
            analyses,
            call_speeds,
            tasks,
            stopping: AtomicBool::new(false),
            node_id: AtomicI64::new(0),
            absence: Mutex::new(Some("the cluster has not responded yet".to_owned())),
            session: Mutex::default(),
            object_refresh_ms: AtomicU64::new(3_600_000),
            roles: Mutex::default(),
            channels: Mutex::default(),
            finished: Mutex::default(),
            stop,
            store,
            coordinator,
            config,
        });
        let serving = service::serve(Arc::clone(&node), listener, ended.clone().drop_guard());
        let server = tokio::spawn(async {
            quorate_runtime::tasks::run_once("data-node-port", serving).await;
        });
        // It is served while the node still waits for the cluster.
        if let Some((listener, _)) = health_port {
            let serving = health::serve(Arc::clone(&node), listener);
            node.tasks
                .spawn(quorate_runtime::tasks::run_once("health-port", serving));
        }
        let advertise = match node.config.advertise.as_str() {
            "" => local_addr.to_string(),
            address => address.to_owned(),
        };
        let member = membership::register(&node, &advertise).await;
        let (own, member) = (Arc::clone(&node), Mutex::new(member));
        node.tasks.spawn(async move {
            let keep = || membership::run_heartbeats(&own, &advertise, &member);
            run_restarting_until("membership", &own.stop, keep).await;
        });
        let own = Arc::clone(&node);
        node.tasks.spawn(async move {
            run_restarting_until("time-ticks", &own.stop, || tick::run(&own)).await;
        });
        Ok(DataNode {
            node,
            local_addr,
            health_addr,
            server,
            ended,
            _end_on_drop: guard,
        })
    }

    /// The id the coordinator has given; a new one after the node was expired.
    pub fn node_id(&self) -> i64 {
        self.node.node_id()
    }

    /// The address it listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// The address of its health port, if it has one.
    pub fn health_addr(&self) -> Option<SocketAddr> {
        self.health_addr
    }

    /// Waits until the node has stopped or its server has failed.
    pub async fn wait(&self) {
        self.ended.cancelled().await;
    }

    /// Takes no more rows, saves what it has as far as the deadline allows, and ends.
    pub async fn stop(self) {
        let started = Instant::now();
        self.node.stopping.store(true, Ordering::Release);
        let channels = self.node.all_channels();
        let draining = futures::future::join_all(channels.iter().map(|own| self.drain(own)));
        let timeout = self.node.config.stop_timeout;
        let drained = tokio::time::timeout(timeout, draining).await.is_ok();
        let (rows, bytes) = self.node.buffered_totals();
        self.node.stop.cancel();
        self.node.tasks.close();
        let mut server = self.server;
        let ending = async {
            let _ = tokio::time::timeout(SERVER_STOP_TIMEOUT, &mut server).await;
            let _ = tokio::time::timeout(SERVER_STOP_TIMEOUT, self.node.tasks.wait()).await;
        };
        tokio::join!(ending, membership::sign_off(&self.node));
        server.abort();
        let elapsed_ms = started.elapsed().as_millis() as u64;
        if drained {
            tracing::info!(elapsed_ms, "data node stopped");
        } else {
            tracing::warn!(
                elapsed_ms,
                rows,
                bytes,
                "data node stopped before all rows were saved; writers will resend them"
            );
        }
    }

    async fn drain(&self, own: &Arc<Ownership>) {
        own.lock().channel.draining = true;
        self.node.sync_due(own);
        Node::wait_drained(own).await;
    }
}

fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), Error> {
    let failed = |source| Error::Listen { address, source };
    let listener = quorate_rpc::socket::listen(address).map_err(failed)?;
    let local_addr = listener.local_addr().map_err(failed)?;
    Ok((listener, local_addr))
}

impl Node {
    /// Waits until the channel has nothing left to save, or the ownership has ended.
    pub async fn wait_drained(own: &Arc<Ownership>) {
        let mut changed = own.subscribe();
        loop {
            if own.token.is_cancelled() || own.lock().channel.is_drained() {
                return;
            }
            // `own` holds the sender, so this cannot fail.
            let _ = changed.changed().await;
        }
    }
}
