//! The values that the metrics history samples from this replica and its state. None requires a scan of all segments.

use std::sync::Arc;

use quorate_meta::SegmentId;
use quorate_meta::model::Compaction;
use quorate_rpc::proto::quorate::node::{Speed, Speeds};

use crate::coordinator::Coordinator;

/// How many compactions are summed per lock of the state. The lock blocks applying the log.
const SLICE: usize = 200;

impl Coordinator {
    /// The bytes that data nodes buffer in memory, according to their heartbeats. 0 on a follower.
    pub fn buffered_bytes(&self) -> u64 {
        let Ok(scope) = self.scope() else {
            return 0;
        };
        let leases = scope.leases.lock();
        let buffered = leases.values().map(|lease| lease.buffered_bytes);
        buffered.fold(0, u64::saturating_add)
    }

    /// The highest latency in microseconds that any data node reports for one kind of work. 0 on a follower, or if no
    /// node has done such work recently.
    pub fn slowest_node_us(&self, work: fn(Speeds) -> Option<Speed>) -> u64 {
        let Ok(scope) = self.scope() else {
            return 0;
        };
        let leases = scope.leases.lock();
        let speeds = leases.values().filter_map(|lease| work(lease.speeds?));
        let done = speeds.filter(|speed| speed.count > 0);
        done.map(|speed| speed.latency_us).max().unwrap_or(0)
    }

    /// The total size of the input segments of all pending and running compactions.
    pub fn compaction_debt_bytes(&self) -> u64 {
        let tasks: Vec<Arc<Compaction>> = self.state().live_compactions().cloned().collect();
        let mut debt: u64 = 0;
        for slice in tasks.chunks(SLICE) {
            let state = self.state();
            let inputs = slice.iter().flat_map(|task| &task.plan.inputs);
            let segments = inputs.filter_map(|input| state.segment(SegmentId(input.segment_id)));
            let sizes = segments.map(|segment| segment.size_bytes);
            debt = sizes.fold(debt, u64::saturating_add);
        }
        debt
    }
}
