//! The components that a replica has in any role: its Raft node, the proposer, read barriers and the clocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::RwLockReadGuard;
use quorate_meta::{State, Ts};
use quorate_planted::planted;
use quorate_replica::Consensus;
use quorate_replica::clock::Clocks;
use quorate_rpc::forward::{Confirmation, Leader, LeaderLocation, Leadership, Settled};
use quorate_runtime::tasks::run_essential;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock_faults::ClockFaults;
use crate::consistency::Consistency;
use crate::epoch::Epoch;
use crate::error::{ApiError, Result};
use crate::lifecycle::{self, Subsystem};
use crate::proposer::Proposer;
use crate::read_barriers::ReadBarriers;
use crate::settings::LeadershipSettings;
use crate::snapshots::SNAPSHOTS_MAX;

quorate_runtime::opaque! {
    /// One replica, as its subsystems see it.
    pub struct Node(NodeFields);
}

/// The fields of [`Node`].
pub struct NodeFields {
    settings: ArcSwap<LeadershipSettings>,
    consensus: Consensus,
    proposer: Proposer,
    reader: ReadBarriers,
    wall: Arc<dyn Clocks>,
    /// See [`set_first_feature_level`](Node::set_first_feature_level).
    first_level: AtomicU32,
    clock_faults: ClockFaults,
    epoch: ArcSwapOption<Epoch>,
    last_time_before_start: Option<Ts>,
    /// Notified of each change of `epoch`.
    published: watch::Sender<()>,
    /// One permit for each snapshot that may be read at a time.
    snapshots: Arc<Semaphore>,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

impl Node {
    /// Wraps a running Raft node. No epoch begins before [`start`](Self::start).
    pub fn new(
        settings: LeadershipSettings,
        consensus: Consensus,
        wall: Arc<dyn Clocks>,
    ) -> Arc<Self> {
        let cancel = CancellationToken::new();
        let timeout = settings.propose_timeout;
        let last_time_before_start = {
            let state = consensus.store().machine().read();
            state
                .pending_restore()
                .is_none()
                .then(|| state.wall_time(state.now()))
        };
        Arc::new(Self::from(NodeFields {
            last_time_before_start,
            proposer: Proposer::start(
                consensus.clone(),
                wall.clone(),
                settings.proposals_max,
                timeout,
                cancel.clone(),
            ),
            reader: ReadBarriers::new(consensus.clone(), timeout),
            settings: ArcSwap::from_pointee(settings),
            consensus,
            wall,
            first_level: AtomicU32::new(0),
            clock_faults: ClockFaults::default(),
            epoch: ArcSwapOption::empty(),
            published: watch::Sender::new(()),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            cancel,
            tasks: TaskTracker::new(),
        }))
    }

    /// Begins an epoch in these subsystems whenever this replica becomes the leader, until [`stop`](Self::stop).
    pub fn start(self: &Arc<Self>, subsystems: Vec<Arc<dyn Subsystem>>) {
        // Essential, because a restarted task could not rebuild its epoch within the same term.
        let leading = lifecycle::run(self.clone(), subsystems);
        self.tasks.spawn(run_essential("leadership", leading));
        self.tasks.close();
    }

    /// Stops the loops and the proposer. The replica remains the Raft leader until the Raft node stops.
    pub async fn stop(&self) {
        self.cancel.cancel();
        // The lifecycle task has its own stop timeout. This one only guards against a bug in that task.
        if tokio::time::timeout(Duration::from_secs(10), self.tasks.wait())
            .await
            .is_err()
        {
            tracing::error!("the leader's tasks did not stop within 10 s");
        }
    }

    /// Cancelled when this replica stops.
    pub fn stopping(&self) -> &CancellationToken {
        &self.cancel
    }

    /// The current settings.
    pub fn settings(&self) -> Arc<LeadershipSettings> {
        self.settings.load_full()
    }

    /// Replaces the settings. The proposer's limits and the current epoch's window sizes do not change.
    pub fn apply_settings(&self, settings: LeadershipSettings) {
        self.settings.store(Arc::new(settings));
    }

    /// Sets the feature level that a new cluster starts with if this replica is its first leader. All initial members
    /// must support the level.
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

    /// The index of the last log entry that this replica has applied.
    pub fn applied_index(&self) -> u64 {
        let applied = self.consensus.store().applied_log_id();
        applied.map_or(0, |id| id.index)
    }

    /// The proposer, for commands that need no epoch.
    pub fn proposer(&self) -> &Proposer {
        &self.proposer
    }

    pub(crate) fn reader(&self) -> &ReadBarriers {
        &self.reader
    }

    pub(crate) fn clocks(&self) -> &Arc<dyn Clocks> {
        &self.wall
    }

    /// The wall-clock time of the last log entry that this replica had applied when it started. `None` after a restore,
    /// whose last entry is from another cluster.
    pub fn last_time_before_start(&self) -> Option<Ts> {
        self.last_time_before_start
    }

    /// The wall-clock time of a majority in Unix milliseconds, or this machine's time while the others are unknown.
    pub fn clocks_ms(&self) -> u64 {
        self.wall.wall_clocks().best_ms()
    }

    pub(crate) fn publish(&self, epoch: Option<Arc<Epoch>>) {
        self.epoch.store(epoch);
        self.published.send_replace(());
    }

    /// The epoch in which this replica serves as the leader.
    ///
    /// # Errors
    /// This replica is not the leader, or is not serving yet.
    pub fn epoch(&self) -> Result<Arc<Epoch>> {
        self.epoch.load_full().ok_or_else(|| self.not_leading())
    }

    /// The current term, if this replica is serving as the leader.
    pub fn serving_term(&self) -> Option<u64> {
        self.epoch.load().as_ref().map(|epoch| epoch.term)
    }

    /// Whether this replica is serving as the leader.
    pub fn is_leading(&self) -> bool {
        self.epoch.load().is_some()
    }

    /// The error for a request that needs an epoch while there is none.
    pub fn not_leading(&self) -> ApiError {
        match self.consensus.leader() {
            Some((id, _)) if id == self.consensus.node_id() => {
                ApiError::NotReady("the leader is still starting or has lost its quorum".into())
            }
            leader => ApiError::NotLeader {
                hint: leader.map(|(_, member)| member.client_addr),
            },
        }
    }

    /// Checks the replicas' clocks for faults. Call it about once a second.
    pub fn check_clocks(&self) {
        let now = self.epoch.load().as_ref().map(|epoch| epoch.clock.stamp());
        let state = self.state();
        self.clock_faults
            .update(state.time(), now, self.wall.wall_clocks());
    }

    /// The alarm message for a current or recent clock fault, if any.
    pub fn clock_fault(&self) -> Option<String> {
        self.clock_faults
            .text(&self.state(), self.settings().clock_confirm)
    }

    /// Locks the local state without a read barrier, so it may be stale.
    pub fn state(&self) -> RwLockReadGuard<'_, State> {
        self.consensus.store().machine().read()
    }

    /// Waits until the local state is as current as `consistency` requires.
    ///
    /// # Errors
    /// The read is linearizable, and this replica is not the leader or no quorum confirms it.
    pub async fn barrier(&self, consistency: Consistency) -> Result<()> {
        let is_unmarked = planted("unmarked-stale-answers") && self.consensus.leader().is_none();
        if matches!(consistency, Consistency::CaughtUp | Consistency::Stale(_)) || is_unmarked {
            return Ok(());
        }
        self.reader.barrier(consistency, false).await
    }

    /// The log index that the follower that sent `confirmation` must apply before it serves a linearizable read.
    ///
    /// # Errors
    /// This replica is not the leader, or no quorum confirms it.
    pub async fn read_index(&self, confirmation: Confirmation) -> Result<u64> {
        if let Some(index) = self.consensus.confirmed_index(confirmation) {
            return Ok(index);
        }
        self.reader
            .barrier(Consistency::Linearizable, false)
            .await?;
        Ok(self.applied_index())
    }

    /// Locks the state after a [`barrier`](Self::barrier).
    ///
    /// # Errors
    /// The barrier fails.
    pub async fn read(&self, consistency: Consistency) -> Result<RwLockReadGuard<'_, State>> {
        self.barrier(consistency).await?;
        Ok(self.state())
    }

    /// Reserves one of the slots for concurrent snapshot downloads, until the permit is dropped.
    ///
    /// # Errors
    /// Too many snapshots are being read already.
    pub fn snapshot_permit(&self) -> Result<OwnedSemaphorePermit> {
        let permit = self.snapshots.clone().try_acquire_owned();
        permit.map_err(|_| {
            ApiError::Overloaded(format!(
                "this replica is already streaming {SNAPSHOTS_MAX} snapshots"
            ))
        })
    }
}

impl Leadership for Node {
    fn leader(&self) -> LeaderLocation {
        if self.consensus.leader_id() == Some(self.consensus.node_id()) {
            return match self.is_leading() {
                true => LeaderLocation::Here,
                // This replica was elected, but is not serving yet or has lost contact with its quorum.
                false => LeaderLocation::Unknown,
            };
        }
        match self.consensus.leader() {
            Some((id, _)) if id == self.consensus.node_id() => LeaderLocation::Unknown,
            // Raft keeps reporting the old leader until a new one is elected, so check that it is still in contact.
            Some((id, member)) if self.consensus.follows_leader() => {
                LeaderLocation::There(Leader {
                    id: id.0,
                    client_addr: member.client_addr,
                })
            }
            _ => LeaderLocation::Unknown,
        }
    }

    fn settled(&self) -> Settled<'_> {
        Box::pin(async {
            // Subscribed before the first check, so that no change is missed.
            let mut raft = self.consensus.changes();
            let mut published = self.published.subscribe();
            let mut following = self.consensus.following();
            while self.leader() == LeaderLocation::Unknown {
                tokio::select! {
                    is_running = raft.next() => if !is_running { return },
                    _ = published.changed() => {}
                    _ = following.changed() => {}
                }
            }
        })
    }

    fn leaderless_for(&self) -> Duration {
        // Only the server knows when a leader was last heard from.
        Duration::ZERO
    }
}
