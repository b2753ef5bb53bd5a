//! The DataCoord's in-memory state for one term of leadership. The next leader needs none of it, and no request is
//! served from it until a quorum has confirmed the leader.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_leadership::Epoch;
use quorate_meta::plan::milvus_properties::Evidence;
use quorate_meta::{DataNodeId, Ts};
use quorate_replica::Consensus;
use quorate_replica::machine::LeaseClock;
use tokio::sync::watch;

use super::grants::Grants;
use super::move_monitor::MoveMonitor;
use super::node_shortage::ShortageMonitor;
use super::nodes::{IndexSlots, NodeInfos, NodeLease};
use super::object_findings::ObjectFindings;
use super::order_failures::OrderFailures;
use super::scan_schedule::ScanSchedule;
use super::speed_monitor::SpeedMonitor;
use super::store_ownership::StoreOwnership;
use super::ticked_channels::TickedChannels;
use crate::metrics::Flushes;
use crate::milvus::RootClock;
use crate::settings::LeaderPolicy;
use crate::shared_answer::SharedAnswer;

quorate_runtime::opaque! {
    /// The DataCoord's state in one [`Epoch`], to which it dereferences.
    pub struct Scope(ScopeFields);
}

/// The fields of [`Scope`].
pub struct ScopeFields {
    pub(crate) epoch: Arc<Epoch>,
    /// Rows promised to writers.
    pub grants: Grants,
    /// All grants of earlier leaders expire by this time. In Milvus mode, [`RootClock::floor`] is used instead.
    pub floor: Ts,
    /// The clock that Milvus uses to timestamp rows.
    pub root_clock: RootClock,
    /// The clock by which all leases are measured.
    pub lease_clock: Arc<LeaseClock>,
    /// Data nodes' leases. They restart with each epoch.
    pub leases: Mutex<BTreeMap<DataNodeId, NodeLease>>,
    /// Failures of orders that were sent to data nodes.
    pub orders: OrderFailures,
    /// Tracks whether channels are moving between data nodes.
    pub quiet: MoveMonitor,
    /// Whether there are too few data nodes.
    pub scarcity: ShortageMonitor,
    /// Whether data nodes or their object store are slow.
    pub speeds: SpeedMonitor,
    /// Schedules the loops' next scans.
    pub looks: ScanSchedule,
    /// The error for each unreachable data node.
    pub unreachable: Mutex<BTreeMap<DataNodeId, String>>,
    /// The node information for `GetMetrics` responses.
    pub(crate) node_infos: SharedAnswer<Arc<NodeInfos>>,
    /// Channels with a time tick or a requested flush. They wake the loop that seals and flushes.
    pub ticked: TickedChannels,
    /// Serializes garbage collection rounds.
    pub gc_round: tokio::sync::Mutex<()>,
    /// Serializes orphan scans, which may take hours.
    pub gc_scan: tokio::sync::Mutex<()>,
    /// Which cluster owns the object store, once that is known.
    pub(crate) owner: Mutex<Option<StoreOwnership>>,
    /// How long flushes take.
    pub flushes: Flushes,
    /// Serializes the steps of a Milvus metadata migration.
    pub milvus_step: tokio::sync::Mutex<()>,
    /// Whether a Milvus metadata migration is in progress. Loops that change the metadata pause meanwhile.
    pub moves_milvus: watch::Sender<bool>,
    /// Whether this cluster may be a copy, whose state still lists the original's nodes. The loops pause meanwhile.
    pub(crate) may_be_copy: watch::Sender<bool>,
    /// How many builds each of Milvus's index nodes runs at a time.
    pub(crate) index_slots: IndexSlots,
    /// By collection: a revision of RootCoord's key, and how far its properties can be trusted.
    pub(crate) property_evidence: Mutex<BTreeMap<i64, (i64, Evidence)>>,
    /// Missing and truncated files.
    pub(crate) object_findings: ObjectFindings,
    /// Wakes the sweep that copies deltalogs to the segments of Milvus.
    pub(crate) uncopied_deltalogs: tokio::sync::Notify,
    node_lease: Duration,
    consensus: Consensus,
}

impl Scope {
    pub(crate) fn new(epoch: Arc<Epoch>, policy: &LeaderPolicy, consensus: Consensus) -> Self {
        let (nodes, scarcity, moves_milvus, object_findings) = {
            let state = consensus.store().machine().read();
            let nodes: Vec<DataNodeId> = state.nodes().map(|node| node.id).collect();
            let scarcity = ShortageMonitor::foresee(&state, &policy.plan.scarcity);
            (
                nodes,
                scarcity,
                state.is_milvus_moving(),
                ObjectFindings::inherited(&state),
            )
        };
        let expiration = u64::try_from(policy.assignment_expiration.as_millis()).unwrap_or(0);
        let lease_clock = consensus.store().machine().lease_clock().clone();
        let leases = nodes
            .into_iter()
            .map(|id| (id, NodeLease::begin(&lease_clock)));
        Self::from(ScopeFields {
            grants: Grants::default(),
            floor: epoch.began.plus_ms(expiration),
            root_clock: RootClock::default(),
            leases: Mutex::new(leases.collect()),
            orders: OrderFailures::default(),
            quiet: MoveMonitor::default(),
            scarcity,
            speeds: SpeedMonitor::default(),
            looks: ScanSchedule::default(),
            unreachable: Mutex::default(),
            node_infos: SharedAnswer::default(),
            ticked: TickedChannels::default(),
            gc_round: tokio::sync::Mutex::default(),
            gc_scan: tokio::sync::Mutex::default(),
            owner: Mutex::default(),
            flushes: Flushes::default(),
            lease_clock,
            milvus_step: tokio::sync::Mutex::default(),
            moves_milvus: watch::Sender::new(moves_milvus),
            may_be_copy: watch::Sender::new(true),
            index_slots: IndexSlots::default(),
            property_evidence: Mutex::default(),
            object_findings,
            uncopied_deltalogs: tokio::sync::Notify::new(),
            node_lease: policy.node_lease,
            epoch,
            consensus,
        })
    }

    /// Notifies the loops if the local state shows that a Milvus metadata migration has started or finished.
    pub fn follow_milvus_move(&self) {
        let moves = self
            .consensus
            .store()
            .machine()
            .read_again()
            .is_milvus_moving();
        self.moves_milvus.send_if_modified(|current| {
            let changed = *current != moves;
            *current = moves;
            changed
        });
    }

    /// Records that a data node has sent time ticks. They show that it runs, but do not renew its lease.
    pub(crate) fn note_tick(&self, node: DataNodeId) {
        let now = self.lease_clock.now();
        if let Some(lease) = self.leases.lock().get_mut(&node) {
            let previous = lease.ticked.replace(now);
            lease.tick_interval = previous.map(|at| now.saturating_duration_since(at));
        }
    }

    /// Whether any data node can be given work.
    pub fn has_live_nodes(&self) -> bool {
        self.has_live_nodes_within(self.node_lease)
    }

    /// Whether [`live_nodes`](Self::live_nodes) is non-empty. Checking the first reachable node is usually enough.
    pub(crate) fn has_live_nodes_within(&self, lease: Duration) -> bool {
        let first = self.reachable_nodes(lease, 1);
        let takes_work = |id: &DataNodeId| {
            let state = self.consensus.store().machine().read_again();
            state.takes_work(*id)
        };
        first.iter().any(takes_work) || !self.live_nodes(lease).is_empty()
    }

    /// The data nodes that can accept work: they sent a heartbeat within `lease`, are reachable, and are not drained.
    pub fn live_nodes(&self, lease: Duration) -> Vec<DataNodeId> {
        let mut live = self.reachable_nodes(lease, usize::MAX);
        let state = self.consensus.store().machine().read_again();
        live.retain(|id| state.takes_work(*id));
        live
    }

    /// Up to `limit` reachable data nodes with a valid lease.
    fn reachable_nodes(&self, lease: Duration, limit: usize) -> Vec<DataNodeId> {
        let unreachable = self.unreachable.lock();
        let leases = self.leases.lock();
        let now = self.lease_clock.now();
        let reachable = leases.iter().filter(|(id, node)| {
            let age = now.saturating_duration_since(node.renewed);
            age < lease && !unreachable.contains_key(id)
        });
        reachable.map(|(id, _)| *id).take(limit).collect()
    }
}

impl Deref for ScopeFields {
    type Target = Epoch;

    fn deref(&self) -> &Epoch {
        &self.epoch
    }
}
