//! What the leader has learned from data nodes and index nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_meta::DataNodeId;
use quorate_meta::plan::node_exit::NodeActivity;
use quorate_replica::machine::LeaseClock;
use quorate_rpc::proto::quorate::node::Speeds;
use serde_json::Value;
use tokio::time::Instant;

/// A data node's lease, as this leader knows it.
#[derive(Clone, Debug)]
pub struct NodeLease {
    /// The time of the last heartbeat, or else the start of the epoch, on the [`LeaseClock`].
    pub renewed: Instant,
    /// When the last time tick arrived, on the same clock.
    pub ticked: Option<Instant>,
    /// The time between the last two time ticks.
    pub tick_interval: Option<Duration>,
    /// The number of rows that the node buffers in memory.
    pub buffered_rows: u64,
    /// The number of bytes that the node buffers in memory.
    pub buffered_bytes: u64,
    /// Why the node cannot flush its buffers. Empty if it can.
    pub problem: String,
    /// The node's speed measurements, if it reports them.
    pub speeds: Option<Speeds>,
}

impl NodeLease {
    /// Starts a lease for a node that has not reported anything yet.
    pub fn begin(clock: &LeaseClock) -> Self {
        Self {
            renewed: clock.now(),
            ticked: None,
            tick_interval: None,
            buffered_rows: 0,
            buffered_bytes: 0,
            problem: String::new(),
            speeds: None,
        }
    }

    /// The node's activity as of `now` on the [`LeaseClock`].
    pub fn activity(&self, now: Instant) -> NodeActivity {
        NodeActivity {
            heartbeat_age: now.saturating_duration_since(self.renewed),
            tick_age: self.ticked.map(|at| now.saturating_duration_since(at)),
            tick_interval: self.tick_interval,
        }
    }
}

/// When each index node was last queried, and how many concurrent builds it supports (`None` if it did not respond).
#[derive(Debug, Default)]
pub(crate) struct IndexSlots(pub(crate) Mutex<BTreeMap<DataNodeId, (Instant, Option<u32>)>>);

impl IndexSlots {
    /// The node's number of build slots, if known.
    pub fn of(&self, node: DataNodeId) -> Option<u32> {
        self.0.lock().get(&node)?.1
    }
}

/// The nodes in the `GetMetrics` topology. A Quorate data node is in both lists, because it also builds indexes.
#[derive(Debug, Default)]
pub(crate) struct NodeInfos {
    pub(crate) data_nodes: Vec<Value>,
    pub(crate) index_nodes: Vec<Value>,
}
