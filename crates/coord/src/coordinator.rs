//! The DataCoord's state on one replica. Its request handlers are in `service`, and `subsystem` starts it.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::RwLockReadGuard;
use quorate_admin::alarm::{Alarm, Alarms};
use quorate_etcd_server::EtcdServer;
use quorate_leadership::Node;
use quorate_meta::State;
use quorate_objects::store::Objects;
use quorate_replica::Consensus;
use quorate_replica::machine::Wakes;
use quorate_replica::machine::handoffs::Handoffs;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::error::Result;
use crate::leader::{self, Scope};
use crate::milvus::RootCoord;
use crate::outbound::DataNodes;
use crate::settings::Settings;

/// What the backup requires of garbage collection.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupRetention {
    /// The backup is lagging, so it may need any file.
    pub is_behind: bool,
    /// The backup needs every file that was in use at any point since this time, in Unix milliseconds.
    pub files_since_ms: Option<u64>,
}

/// Where the DataCoord's loops run.
#[derive(Clone, Debug)]
pub struct Runtimes {
    /// Seals and flushes segments.
    pub dispatch: Handle,
    /// Runs all other loops.
    pub background: Handle,
}

quorate_runtime::opaque! {
    /// One replica's DataCoord.
    pub struct Coordinator(CoordinatorFields);
}

/// The fields of [`Coordinator`].
pub struct CoordinatorFields {
    pub(crate) settings: watch::Sender<Arc<Settings>>,
    pub(crate) node: Arc<Node>,
    /// The etcd server, in which Milvus keeps its sessions and metadata.
    pub(crate) etcd: Arc<EtcdServer>,
    pub(crate) retention: Box<dyn Fn() -> BackupRetention + Send + Sync>,
    pub(crate) data_nodes: Arc<dyn DataNodes>,
    /// Used only while this cluster is Milvus's DataCoord.
    pub(crate) root_coord: Arc<dyn RootCoord>,
    pub(crate) objects: Option<Arc<dyn Objects>>,
    pub(crate) alarms: Arc<Alarms>,
    pub(crate) scope: ArcSwapOption<Scope>,
    /// Limits how many large responses are built at a time.
    pub(crate) long_answers: Semaphore,
    /// Limits the open `Handoff.Watch` streams.
    pub(crate) watches: Arc<Semaphore>,
    /// Limits the running bulk inserts.
    pub(crate) imports: Arc<Semaphore>,
    pub(crate) runtimes: Runtimes,
}

impl Coordinator {
    /// The current settings. Loops should read them again in each round.
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Applies new settings, and wakes every loop.
    pub fn apply_settings(&self, settings: Settings) {
        self.settings.send_replace(Arc::new(settings));
        self.wakes().wake_all();
    }

    /// Sleeps for a duration taken from the settings. If the setting changes meanwhile, the deadline is recomputed.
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

    pub(crate) fn consensus(&self) -> &Consensus {
        self.node.consensus()
    }

    /// The signals that wake the loops.
    pub(crate) fn wakes(&self) -> &Arc<Wakes> {
        self.consensus().store().machine().wakes()
    }

    /// The data nodes' object store, if there is one.
    pub fn objects(&self) -> Option<&Arc<dyn Objects>> {
        self.objects.as_ref()
    }

    /// Recent changes to the segments that readers should load.
    pub(crate) fn handoffs(&self) -> &Handoffs {
        self.consensus().store().machine().handoffs()
    }

    /// The DataCoord's in-memory state for the current epoch.
    ///
    /// # Errors
    /// This replica is not the leader, or is not serving yet.
    pub fn scope(&self) -> Result<Arc<Scope>> {
        let scope = self.scope.load_full();
        scope.ok_or_else(|| self.node.not_leading())
    }

    /// The alarms that only the leader can detect: object store ownership, and too few or slow data nodes.
    pub fn leader_alarms(&self) -> Vec<(Alarm, String)> {
        let Some(scope) = self.scope.load_full() else {
            return Vec::new();
        };
        let mut alarms = scope.speeds.alarms(|node| {
            let state = self.state();
            let node = state.node(node);
            node.map_or_else(String::new, |node| node.address.clone())
        });
        let owner = scope.owner.lock().as_ref().and_then(|owner| owner.alarm());
        // A drill reads another cluster's store by design.
        alarms.extend(owner.filter(|_| !self.state().is_drill()));
        let shortage = scope.scarcity.shortage();
        alarms
            .extend(shortage.map(|few| (Alarm::FewDataNodes, leader::advice(few, &self.state()))));
        alarms
    }

    /// Locks the local state without a read barrier, so it may be stale.
    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.node.state()
    }
}
