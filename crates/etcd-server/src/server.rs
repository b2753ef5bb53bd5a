//! A replica's etcd server, and the in-memory state that it keeps while the replica is the leader.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::available_parallelism;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use quorate_etcd::{RangeCounts, Rows};
use quorate_leadership::{ApiError, Epoch, Loops, Node, Subsystem};
use quorate_meta::command::Command;
use quorate_meta::{RejectReason, pb};
use quorate_raft_store::ReadView;
use quorate_raft_store::runtime::run_blocking;
use quorate_replica::machine::{EtcdRows, UncachedRows};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::activity::Activity;
use crate::auth::Logins;
use crate::error::{EtcdError, EtcdResult};
use crate::expiry::Lessor;
use crate::grant_order::GrantOrder;
use crate::history::HistorySignals;
use crate::inspect::UsageCounts;
use crate::loops;
use crate::queue::Queues;
use crate::quotas::QuotaRejections;
use crate::settings::EtcdSettings;

/// Most ranges that are read at a time. Each read occupies a thread.
pub const RANGES_MAX: usize = 16;
/// How long a read waits for its turn: as long as Kubernetes waits for a response, and longer than Milvus does.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);

quorate_runtime::opaque! {
    /// Serves the requests of etcd's API, without their sockets.
    pub struct EtcdServer(EtcdServerFields);
}

/// The fields of [`EtcdServer`].
pub struct EtcdServerFields {
    pub(crate) node: Arc<Node>,
    settings: ArcSwap<EtcdSettings>,
    scope: ArcSwapOption<Scope>,
    /// One permit for each range that may be read at a time.
    ranges: Semaphore,
    /// One permit for each further chunk of a list that may be read at a time. Large lists get half of the CPUs.
    pub(crate) chunks: Semaphore,
    pub(crate) queues: Queues,
    activity: Activity,
    pub(crate) logins: Logins,
    pub(crate) usage: UsageCounts,
    /// The most bytes of history that the members' disks can take.
    pub(crate) history_bytes_fitting: AtomicU64,
}

/// The etcd server's state in one epoch.
pub(crate) struct Scope {
    pub(crate) epoch: Arc<Epoch>,
    /// When leases expire. Each epoch gives them their whole TTL again.
    pub(crate) leases: Arc<Lessor>,
    /// Keeps the revocation of an expired lease from hitting a new lease with the same ID.
    pub(crate) grant_order: GrantOrder,
    /// Connects the loop that deletes history with the requests that wait for it.
    pub(crate) history: HistorySignals,
    /// When quotas last rejected a write.
    pub(crate) quota_rejected: Mutex<QuotaRejections>,
}

impl Scope {
    /// Proposes a client's change. One that `only_deletes` is accepted while the disks are nearly full: nothing else
    /// can empty them.
    pub(crate) async fn propose(
        &self,
        command: Command,
        only_deletes: bool,
    ) -> Result<pb::Reply, ApiError> {
        match only_deletes {
            true => self.epoch.propose_unfenced_essential(command).await,
            false => self.epoch.propose_unfenced(command).await,
        }
    }
}

pub(crate) fn unreadable(error: io::Error) -> EtcdError {
    ApiError::Internal(format!("cannot read the etcd keyspace: {error}")).into()
}

impl Subsystem for EtcdServer {
    fn begin_epoch(self: Arc<Self>, epoch: &Arc<Epoch>, loops: &mut Loops) {
        let machine = self.node.consensus().store().machine();
        let leases = Arc::new(Lessor::new(machine.lease_clock().clone()));
        machine.lease_feed().subscribe(&leases);
        let scope = Arc::new(Scope {
            epoch: epoch.clone(),
            leases,
            grant_order: GrantOrder::default(),
            history: HistorySignals::default(),
            quota_rejected: Mutex::default(),
        });
        self.scope.store(Some(scope.clone()));
        loops.add("etcd-leases", &self, &scope, loops::leases::run);
        loops.add("etcd-history", &self, &scope, loops::history::run);
        loops.add("etcd-quotas", &self, &scope, loops::quotas::run);
        loops.add("etcd-token-key", &self, &scope, loops::token_key::run);
    }

    fn end_epoch(&self) {
        self.scope.store(None);
    }
}

impl EtcdServer {
    /// A server that accepts changes once it is among the subsystems of [`Node::start`].
    pub fn new(settings: EtcdSettings, node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self::from(EtcdServerFields {
            node,
            settings: ArcSwap::from_pointee(settings),
            scope: ArcSwapOption::empty(),
            ranges: Semaphore::new(RANGES_MAX),
            chunks: Semaphore::new(
                available_parallelism().map_or(1, |cpus| cpus.get().div_ceil(2)),
            ),
            queues: Queues::default(),
            activity: Activity::default(),
            logins: Logins::default(),
            usage: UsageCounts::default(),
            history_bytes_fitting: AtomicU64::new(u64::MAX),
        }))
    }

    /// What the clients of this replica do.
    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Fails unless every member supports a feature level.
    pub(crate) fn require_level(&self, level: u32, feature: &str) -> Result<(), ApiError> {
        if self.node.state().feature_level() >= level {
            return Ok(());
        }
        let problem = format!(
            "{feature} are not available until every replica supports them; upgrade the older replicas"
        );
        Err(ApiError::Rejected(RejectReason::IllegalState, problem))
    }

    /// Replaces the settings.
    pub fn apply_settings(&self, settings: EtcdSettings) {
        self.settings.store(Arc::new(settings));
    }

    pub(crate) fn settings(&self) -> Arc<EtcdSettings> {
        self.settings.load_full()
    }

    /// # Errors
    /// This replica does not lead, or does not serve yet.
    pub(crate) fn scope(&self) -> Result<Arc<Scope>, ApiError> {
        let scope = self.scope.load_full();
        scope.ok_or_else(|| self.node.not_leading())
    }

    /// Reads a few rows as they are applied here.
    ///
    /// # Errors
    /// The disk failed.
    pub fn read<T>(&self, look: impl FnOnce(&dyn Rows) -> io::Result<T>) -> EtcdResult<T> {
        self.with_view(|view| look(&EtcdRows(view)))
    }

    fn with_view<T>(&self, look: impl FnOnce(&dyn ReadView) -> io::Result<T>) -> EtcdResult<T> {
        let found = self.node.consensus().store().with_view(look);
        found.and_then(|found| found).map_err(unreadable)
    }

    pub(crate) fn counts(&self) -> &RangeCounts {
        self.node.consensus().store().machine().etcd_counts()
    }

    /// Like [`read`](Self::read), for any number of rows.
    ///
    /// # Errors
    /// Too many ranges are being read, or the disk failed.
    pub async fn search<T>(
        &self,
        look: impl FnOnce(&dyn Rows) -> io::Result<T> + Send,
    ) -> EtcdResult<T> {
        let _turn = self.turn().await?;
        run_blocking(|| self.read(look))
    }

    /// Like [`search`](Self::search), for a pass over all keys, whose scans bypass the block cache.
    pub(crate) async fn search_uncached<T>(
        &self,
        look: impl FnOnce(&dyn Rows) -> io::Result<T> + Send,
    ) -> EtcdResult<T> {
        let _turn = self.turn().await?;
        run_blocking(|| self.with_view(|view| look(&UncachedRows(view))))
    }

    /// Waits until fewer than [`RANGES_MAX`] ranges are being read.
    ///
    /// # Errors
    /// The other reads take too long.
    pub(crate) async fn turn(&self) -> EtcdResult<SemaphorePermit<'_>> {
        match tokio::time::timeout(TURN_TIMEOUT, self.ranges.acquire()).await {
            Ok(Ok(turn)) => Ok(turn),
            Ok(Err(_)) | Err(_) => {
                let problem =
                    format!("the limit of {RANGES_MAX} concurrent range reads is reached");
                Err(ApiError::Overloaded(problem).into())
            }
        }
    }
}
