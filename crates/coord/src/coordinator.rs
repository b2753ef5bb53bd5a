//! A replica's coordinator, independent of networking: the entry point for the gRPC services, the simulation and tests.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::RwLockReadGuard;
use quorate_backup::Backup;
use quorate_etcd_server::EtcdServer;
use quorate_leadership::{Epoch, Loops, Node, Subsystem};
use quorate_meta::State;
use quorate_replica::Consensus;
use quorate_replica::clock::Clocks;
use quorate_replica::machine::Wakes;
use quorate_replica::machine::handoffs::Handoffs;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::alarm::{Alarm, Alarms};
use crate::error::Result;
use crate::leader::{self, Scope};
use crate::loops;
use crate::milvus::{MilvusNodes, RootCoord};
use crate::outbound::DataNodes;
use crate::outbound::objects::Objects;
use crate::service::limits::{BULK_INSERTS_MAX, LONG_ANSWERS_MAX, WATCHES_MAX};
use crate::settings::Settings;

/// One replica's coordinator.
pub struct Coordinator {
    /// Replaced as a whole when the settings are reloaded.
    settings: watch::Sender<Arc<Settings>>,
    node: Arc<Node>,
    etcd: Arc<EtcdServer>,
    backup: Arc<Backup>,
    data_nodes: Arc<dyn DataNodes>,
    root_coord: Arc<dyn RootCoord>,
    objects: Option<Arc<dyn Objects>>,
    alarms: Arc<Alarms>,
    scope: ArcSwapOption<Scope>,
    /// One permit for each long answer that may be made at a time.
    long_answers: Semaphore,
    /// One permit for each reader that may follow this replica.
    watches: Arc<Semaphore>,
    /// One permit for each bulk insert that data nodes may work on at a time.
    imports: Arc<Semaphore>,
    background: Handle,
}

/// What a coordinator is started with.
pub struct CoordinatorParts {
    /// Its first settings.
    pub settings: Settings,
    /// A running Raft node.
    pub consensus: Consensus,
    /// The members' clocks.
    pub clocks: Arc<dyn Clocks>,
    /// The client for data nodes.
    pub data_nodes: Arc<dyn DataNodes>,
    /// The client for Milvus's RootCoord.
    pub root_coord: Arc<dyn RootCoord>,
    /// The object store. Without one, no garbage is collected.
    pub objects: Option<Arc<dyn Objects>>,
    /// Where problems go that an operator must look at.
    pub alarms: Arc<Alarms>,
    /// The runtime of the DataCoord's loops.
    pub background: Handle,
}

impl Coordinator {
    /// Starts the coordinator. The proposer and read barriers run in the current runtime.
    pub fn start(parts: CoordinatorParts) -> Arc<Self> {
        let settings = parts.settings;
        let node = Node::new(settings.leadership(), parts.consensus, parts.clocks);
        let etcd = EtcdServer::new(settings.etcd.clone(), node.clone());
        let backup = Backup::new(
            settings.backup.clone(),
            node.clone(),
            parts.background.clone(),
        );
        let coordinator = Arc::new_cyclic(|own| Self {
            node: node.clone(),
            etcd: etcd.clone(),
            backup: backup.clone(),
            data_nodes: Arc::new(MilvusNodes::new(parts.data_nodes, own.clone())),
            root_coord: parts.root_coord,
            objects: parts.objects,
            alarms: parts.alarms,
            background: parts.background,
            scope: ArcSwapOption::empty(),
            long_answers: Semaphore::new(LONG_ANSWERS_MAX),
            watches: Arc::new(Semaphore::new(WATCHES_MAX)),
            imports: Arc::new(Semaphore::new(BULK_INSERTS_MAX)),
            settings: watch::Sender::new(Arc::new(settings)),
        });
        node.start(vec![etcd, backup, coordinator.clone()]);
        coordinator
    }

    /// Stops loops and proposing; leadership itself ends with the Raft node.
    pub async fn stop(&self) {
        self.node.stop().await;
    }

    /// This replica's leadership.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// This replica's etcd server. Milvus keeps its sessions and metadata there.
    pub fn etcd(&self) -> &Arc<EtcdServer> {
        &self.etcd
    }

    /// This replica's backup subsystem. Garbage collection keeps the files that the backup needs.
    pub fn backup(&self) -> &Arc<Backup> {
        &self.backup
    }

    /// The current settings. Whoever works in rounds reads them anew in each.
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Applies new settings, and wakes every loop.
    pub fn apply_settings(&self, settings: Settings) {
        self.node.apply_settings(settings.leadership());
        self.etcd.apply_settings(settings.etcd.clone());
        self.backup.apply_settings(settings.backup.clone());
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

    /// The Raft node.
    pub fn consensus(&self) -> &Consensus {
        self.node.consensus()
    }

    /// Index of the last log entry that is applied here.
    pub fn applied_index(&self) -> u64 {
        self.node.applied_index()
    }

    /// The signals that wake the loops.
    pub(crate) fn wakes(&self) -> &Arc<Wakes> {
        self.consensus().store().machine().wakes()
    }

    /// The runtime of the loops.
    pub(crate) fn background(&self) -> &Handle {
        &self.background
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

    pub(crate) fn watches(&self) -> &Arc<Semaphore> {
        &self.watches
    }

    pub(crate) fn imports(&self) -> &Arc<Semaphore> {
        &self.imports
    }

    /// Recent changes of what readers load.
    pub(crate) fn handoffs(&self) -> &Handoffs {
        self.consensus().store().machine().handoffs()
    }

    pub(crate) fn long_answers(&self) -> &Semaphore {
        &self.long_answers
    }

    /// The DataCoord's state in the epoch that this replica leads.
    ///
    /// # Errors
    /// This replica does not lead, or does not serve yet.
    pub fn scope(&self) -> Result<Arc<Scope>> {
        let scope = self.scope.load_full();
        scope.ok_or_else(|| self.node.not_leading())
    }

    /// The alarm about the object store's owner, if any; only the leader knows. In a drill it is another cluster's.
    pub fn store_alarm(&self) -> Option<(Alarm, String)> {
        let scope = self.scope.load();
        let alarm = scope.as_ref()?.owner.lock().as_ref()?.alarm()?;
        (!self.state().is_drill()).then_some(alarm)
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

    /// The alarm about the replicas' clocks, if there is one.
    pub fn clock_alarm(&self) -> Option<(Alarm, String)> {
        Some((Alarm::Clock, self.node.clock_fault()?))
    }

    /// Whether this replica leads and its loops run.
    pub fn is_leading(&self) -> bool {
        self.node.is_leading()
    }

    /// The state as applied here, without a barrier.
    pub fn state(&self) -> RwLockReadGuard<'_, State> {
        self.node.state()
    }

    /// Waits until the state here holds everything acknowledged before this call, then reads. A call that may be
    /// answered from this replica's own state (`own_state`) reads at once.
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
        self.node.barrier().await
    }
}

impl Subsystem for Coordinator {
    fn begin_epoch(self: Arc<Self>, epoch: &Arc<Epoch>, loops: &mut Loops) {
        let scope = Scope::new(
            epoch.clone(),
            &self.settings().policy,
            self.consensus().clone(),
        );
        let scope = Arc::new(scope);
        self.scope.store(Some(scope.clone()));
        loops::add_all(&self, &scope, loops);
    }

    fn end_epoch(&self) {
        self.scope.store(None);
    }
}
