//! One replica's coordinator, without its sockets: what the gRPC services, the simulation and the
//! tests call.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::RwLockReadGuard;
use quorate_meta::State;
use quorate_planted::planted;
use quorate_replica::Consensus;
use quorate_replica::clock::Clocks;
use quorate_replica::machine::Wakes;
use quorate_replica::machine::handoffs::Handoffs;
use quorate_rpc::forward::{LeaderLocation, Leadership, Settled};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alarm::{Alarm, Alarms};
use crate::backup::DRILL_TICKET;
use crate::error::{CoordError, Result};
use crate::etcd::RANGES_MAX;
use crate::leader::{self, ClockFaults, Scope};
use crate::outbound::objects::Objects;
use crate::outbound::{DataNodes, MilvusNodes, RootCoord};
use crate::proposer::Proposer;
use crate::read_barriers::ReadBarriers;
use crate::service::limits::{BULK_INSERTS_MAX, LONG_ANSWERS_MAX, SNAPSHOTS_MAX, WATCHES_MAX};
use crate::settings::Settings;
use crate::stale_reads::{is_caught_up, staleness};

/// One replica's coordinator.
pub struct Coordinator {
    /// Replaced as a whole when the settings are reloaded.
    settings: watch::Sender<Arc<Settings>>,
    consensus: Consensus,
    proposer: Proposer,
    reader: ReadBarriers,
    wall: Arc<dyn Clocks>,
    data_nodes: Arc<dyn DataNodes>,
    root_coord: Arc<dyn RootCoord>,
    objects: Option<Arc<dyn Objects>>,
    alarms: Arc<Alarms>,
    /// See [`set_first_feature_level`](Self::set_first_feature_level).
    first_level: AtomicU32,
    clock_faults: ClockFaults,
    scope: ArcSwapOption<Scope>,
    /// Notified of each change of `scope`.
    published: watch::Sender<()>,
    /// One permit for each snapshot that may be read at a time.
    snapshots: Arc<Semaphore>,
    /// One permit for each long answer that may be made at a time.
    long_answers: Semaphore,
    /// One permit for each reader that may follow this replica.
    watches: Arc<Semaphore>,
    /// One permit for each bulk insert that data nodes may work on at a time.
    imports: Arc<Semaphore>,
    /// One permit for each range of etcd's keys that may be read at a time.
    etcd_ranges: Semaphore,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

impl Coordinator {
    /// Starts the coordinator on a running Raft node. Without an object store, no garbage is collected. Problems that
    /// an operator must look at go to `alarms`.
    pub fn start(
        settings: Settings,
        consensus: Consensus,
        wall: Arc<dyn Clocks>,
        data_nodes: Arc<dyn DataNodes>,
        root_coord: Arc<dyn RootCoord>,
        objects: Option<Arc<dyn Objects>>,
        alarms: Arc<Alarms>,
    ) -> Arc<Self> {
        let cancel = CancellationToken::new();
        let policy = &settings.policy;
        let proposer = Proposer::start(
            consensus.clone(),
            policy.proposals_max,
            policy.propose_timeout,
            cancel.clone(),
        );
        let reader = ReadBarriers::new(consensus.clone(), policy.propose_timeout);
        let coordinator = Arc::new_cyclic(|own| Self {
            proposer,
            reader,
            consensus,
            wall,
            data_nodes: Arc::new(MilvusNodes::new(data_nodes, own.clone())),
            root_coord,
            objects,
            alarms,
            first_level: AtomicU32::new(0),
            clock_faults: ClockFaults::default(),
            scope: ArcSwapOption::empty(),
            published: watch::Sender::new(()),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            long_answers: Semaphore::new(LONG_ANSWERS_MAX),
            watches: Arc::new(Semaphore::new(WATCHES_MAX)),
            imports: Arc::new(Semaphore::new(BULK_INSERTS_MAX)),
            etcd_ranges: Semaphore::new(RANGES_MAX),
            tasks: TaskTracker::new(),
            cancel: cancel.clone(),
            settings: watch::Sender::new(Arc::new(settings)),
        });
        // Essential, because what this task knows of its epoch cannot be learned again within the same term.
        let leading = leader::run(coordinator.clone(), cancel);
        coordinator
            .tasks
            .spawn(quorate_runtime::tasks::run_essential("leadership", leading));
        coordinator.tasks.close();
        coordinator
    }

    /// Stops loops and proposing; leadership itself ends with the Raft node.
    pub async fn stop(&self) {
        self.cancel.cancel();
        // Leadership bounds the time of its own stop. This timeout only guards against a bug there.
        if tokio::time::timeout(Duration::from_secs(10), self.tasks.wait())
            .await
            .is_err()
        {
            tracing::error!("the coordinator's tasks did not end in 10 s");
        }
    }

    /// The current settings. Whoever works in rounds reads them anew in each.
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Applies new settings, and wakes every loop.
    pub fn apply_settings(&self, settings: Settings) {
        self.settings.send_replace(Arc::new(settings));
        self.wakes().wake_all();
    }

    /// Sleeps for a time from the settings. If they change meanwhile, the new length counts, from the same start.
    pub(crate) async fn sleep_for_setting(&self, length: impl Fn(&Settings) -> Duration) {
        let began = Instant::now();
        let mut settings = self.settings.subscribe();
        loop {
            let end = began + length(&settings.borrow_and_update());
            tokio::select! {
                () = tokio::time::sleep_until(end) => return,
                Ok(()) = settings.changed() => {}
            }
        }
    }

    /// Sets the feature level with which a new cluster begins, if this replica is its first leader. All first members
    /// must support it: the cluster can then use all that they have in common at once.
    pub fn set_first_feature_level(&self, level: u32) {
        self.first_level.store(level, Ordering::Relaxed);
    }

    pub(crate) fn first_level(&self) -> u32 {
        self.first_level.load(Ordering::Relaxed)
    }

    /// The Raft node.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Index of the last log entry that is applied here.
    pub fn applied_index(&self) -> u64 {
        let applied = self.consensus.store().applied();
        applied.log_id.map_or(0, |id| id.index)
    }

    /// The signals that wake the loops.
    pub(crate) fn wakes(&self) -> &Arc<Wakes> {
        self.consensus.store().machine().wakes()
    }

    pub(crate) fn proposer(&self) -> &Proposer {
        &self.proposer
    }

    pub(crate) fn reader(&self) -> &ReadBarriers {
        &self.reader
    }

    pub(crate) fn clocks(&self) -> &Arc<dyn Clocks> {
        &self.wall
    }

    /// The time by the wall clocks of a majority, in milliseconds since the Unix epoch; by this machine's while the
    /// others are not known.
    pub(crate) fn clocks_ms(&self) -> u64 {
        let shown = self.wall.wall_clocks();
        shown.reached_ms.unwrap_or(shown.own_ms)
    }

    pub(crate) fn data_nodes(&self) -> &Arc<dyn DataNodes> {
        &self.data_nodes
    }

    /// The client for the RootCoord of a Milvus. Only the DataCoord of that Milvus may call it.
    pub(crate) fn root_coord(&self) -> &Arc<dyn RootCoord> {
        &self.root_coord
    }

    /// The data nodes' object store, if there is one.
    pub fn objects(&self) -> Option<&Arc<dyn Objects>> {
        self.objects.as_ref()
    }

    /// Where alarms are switched on and off.
    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    pub(crate) fn snapshots(&self) -> &Arc<Semaphore> {
        &self.snapshots
    }

    pub(crate) fn watches(&self) -> &Arc<Semaphore> {
        &self.watches
    }

    pub(crate) fn imports(&self) -> &Arc<Semaphore> {
        &self.imports
    }

    /// Cancelled when this coordinator stops.
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.cancel
    }

    /// Recent changes of what readers load.
    pub(crate) fn handoffs(&self) -> &Handoffs {
        self.consensus.store().machine().handoffs()
    }

    pub(crate) fn long_answers(&self) -> &Semaphore {
        &self.long_answers
    }

    pub(crate) fn etcd_ranges(&self) -> &Semaphore {
        &self.etcd_ranges
    }

    pub(crate) fn publish(&self, scope: Option<Arc<Scope>>) {
        self.scope.store(scope);
        self.published.send_replace(());
    }

    /// The epoch this replica leads.
    ///
    /// # Errors
    /// This replica does not lead, or does not serve yet.
    pub fn scope(&self) -> Result<Arc<Scope>> {
        if let Some(scope) = self.scope.load_full() {
            return Ok(scope);
        }
        match self.consensus.leader() {
            Some((id, _)) if id == self.consensus.node_id() => Err(CoordError::NotReady(
                "leadership is being taken up or has lost its quorum".into(),
            )),
            leader => Err(CoordError::NotLeader {
                hint: leader.map(|(_, member)| member.client_addr),
            }),
        }
    }

    /// The term this replica serves in as the leader; none when it does not.
    pub fn epoch(&self) -> Option<u64> {
        self.scope.load().as_ref().map(|scope| scope.term)
    }

    /// The alarm about the object store's owner, if any; only the leader knows. In a drill it is another cluster's.
    pub fn store_alarm(&self) -> Option<(Alarm, String)> {
        let scope = self.scope.load();
        let alarm = scope.as_ref()?.owner.lock().as_ref()?.alarm()?;
        (!self.state().has_gc_pause(DRILL_TICKET)).then_some(alarm)
    }

    /// The alarm about too few data nodes, if there is one; only the leader knows.
    pub fn scarcity_alarm(&self) -> Option<(Alarm, String)> {
        let scope = self.scope.load();
        let few = scope.as_ref()?.scarcity.shortage()?;
        Some((Alarm::FewDataNodes, leader::advice(few, &self.state())))
    }

    /// The alarms about data nodes that are slow, and about their object store; only the leader knows.
    pub fn speed_alarms(&self) -> Vec<(Alarm, String)> {
        let address = |node| {
            let state = self.state();
            let node = state.node(node);
            node.map_or_else(String::new, |node| node.address.clone())
        };
        let scope = self.scope.load();
        let scope = scope.as_ref();
        scope.map_or_else(Vec::new, |scope| scope.speeds.alarms(address))
    }

    /// Compares the replicas' clocks; to be called about once a second.
    pub fn check_clocks(&self) {
        let scope = self.scope.load();
        let now = scope.as_ref().map(|scope| scope.clock.stamp());
        let state = self.state();
        self.clock_faults
            .update(state.time(), now, self.wall.wall_clocks());
    }

    /// The alarm about the replicas' clocks, if there is one.
    pub fn clock_alarm(&self) -> Option<(Alarm, String)> {
        let confirm = self.settings().policy.clock_confirm;
        let text = self.clock_faults.text(&self.state(), confirm)?;
        Some((Alarm::Clock, text))
    }

    /// Whether this replica leads and its loops run.
    pub fn is_leading(&self) -> bool {
        self.scope.load().is_some()
    }

    /// The state as applied here, without a barrier.
    pub fn state(&self) -> RwLockReadGuard<'_, State> {
        self.consensus.store().machine().read()
    }

    /// Waits until the state here holds everything acknowledged before this call, then reads. A call that may be
    /// answered from this replica's own state (`stale_reads`) reads at once.
    ///
    /// # Errors
    /// This replica does not lead, or no quorum confirms it.
    pub async fn read(&self) -> Result<RwLockReadGuard<'_, State>> {
        self.barrier().await?;
        Ok(self.state())
    }

    /// Waits like [`read`](Self::read), but does not lock the state; for readers of rows on disk.
    ///
    /// # Errors
    /// This replica does not lead, or no quorum confirms it.
    pub async fn barrier(&self) -> Result<()> {
        let is_unmarked = planted("unmarked-stale-answers") && self.consensus.leader().is_none();
        if staleness().is_some() || is_caught_up() || is_unmarked {
            return Ok(());
        }
        self.reader.barrier().await
    }
}

impl Leadership for Coordinator {
    fn leader(&self) -> LeaderLocation {
        match self.consensus.leader() {
            // Elected, but it does not serve yet, or has lost touch with its quorum.
            Some((id, _)) if id == self.consensus.node_id() && !self.is_leading() => {
                LeaderLocation::Unknown
            }
            Some((id, _)) if id == self.consensus.node_id() => LeaderLocation::Here,
            Some((_, member)) => LeaderLocation::There {
                client_addr: member.client_addr,
            },
            None => LeaderLocation::Unknown,
        }
    }

    fn settled(&self) -> Settled<'_> {
        Box::pin(async {
            // Subscribed before the first check, so that no change is missed.
            let mut raft = self.consensus.changes();
            let mut published = self.published.subscribe();
            while self.leader() == LeaderLocation::Unknown {
                tokio::select! {
                    goes_on = raft.next() => if !goes_on { return },
                    _ = published.changed() => {}
                }
            }
        })
    }

    fn leaderless_for(&self) -> Duration {
        // Only the server knows when a leader was last heard from.
        Duration::ZERO
    }
}
