//! What the leader has learned from data nodes and index nodes.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_meta::DataNodeId;
use quorate_replica::machine::LeaseClock;
use quorate_rpc::proto::quorate::node::Speeds;
use serde_json::Value;
use tokio::time::Instant;

/// A data node's lease, as this leader knows it.
#[derive(Clone, Debug)]
pub struct NodeLease {
    /// When the last heartbeat came, or the epoch began, by the [clock of leases](LeaseClock).
    pub renewed: Instant,
    /// Rows it holds in memory.
    pub buffered_rows: u64,
    /// Bytes it holds in memory.
    pub buffered_bytes: u64,
    /// What keeps it from writing them out; empty when nothing does.
    pub problem: String,
    /// How fast it works, if it tells.
    pub speeds: Option<Speeds>,
}

impl NodeLease {
    /// A lease that begins now, of a node that has not reported anything yet.
    pub fn begin(clock: &LeaseClock) -> Self {
        Self {
            renewed: clock.now(),
            buffered_rows: 0,
            buffered_bytes: 0,
            problem: String::new(),
            speeds: None,
        }
    }
}

/// How many builds each index node runs at a time, and when it was asked. `None`: it did not respond.
#[derive(Debug, Default)]
pub(crate) struct IndexSlots(pub(crate) Mutex<BTreeMap<DataNodeId, (Instant, Option<u32>)>>);

impl IndexSlots {
    /// `None`: not known.
    pub fn of(&self, node: DataNodeId) -> Option<u32> {
        self.0.lock().get(&node)?.1
    }
}

/// The nodes in the topology. A data node of Quorate is in both lists, because it does the work of both.
#[derive(Debug, Default)]
pub(crate) struct NodeInfos {
    pub(crate) data_nodes: Vec<Value>,
    pub(crate) index_nodes: Vec<Value>,
}
