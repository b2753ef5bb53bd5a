//! Detects data nodes that are alive but do not flush, and moves the affected channels to other nodes.
//!
//! Each further move of a channel waits longer. If no node can write, for example while the object store is down, a
//! move does not help and loses the rows that the node has buffered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_meta::model::SegmentState;
use quorate_meta::plan::flush::is_durable;
use quorate_meta::{DataNodeId, State};
use tokio::time::Instant;

use super::channels::release;
use crate::coordinator::Coordinator;
use crate::leader::{NodeOrder, Scope};

/// How often a node's timeout doubles at most.
const DOUBLINGS_MAX: u32 = 5;

/// What a flush can wait for on a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    /// Sealed segments.
    Segments,
    /// The checkpoint, which has not passed a manual flush.
    Checkpoint,
}

/// Progress of what a flush waits for: the file revision of each sealed segment, by its id, or the timestamp of
/// the checkpoint, under 0.
type Marks = BTreeMap<i64, u64>;

struct Stall {
    node: DataNodeId,
    marks: Marks,
    /// When there was progress last.
    since: Instant,
}

/// What flushes wait for, by channel.
#[derive(Default)]
pub(super) struct Stalls {
    by_channel: BTreeMap<(String, Awaited), Stall>,
}

impl Stalls {
    /// Takes channels back whose nodes have written out nothing for too long. `channels` are all on which a flush waits
    /// for something.
    pub(super) async fn round(
        &mut self,
        coordinator: &Coordinator,
        scope: &Scope,
        mut channels: BTreeSet<Arc<str>>,
    ) {
        let now = Instant::now();
        let work = &coordinator.settings().policy.work;
        // What a flush waited for a moment ago may be done.
        let before = self.by_channel.keys().map(|(name, _)| name.as_str().into());
        channels.extend(before);
        let awaited = awaited(&coordinator.state(), &channels);
        self.by_channel.retain(|key, _| awaited.contains_key(key));
        for ((name, what), (node, marks)) in awaited {
            let order = NodeOrder::Flush(name.clone());
            let stall = self
                .by_channel
                .entry((name.clone(), what))
                .or_insert_with(|| Stall {
                    node,
                    marks: Marks::new(),
                    since: now,
                });
            // Segments that were sealed since the last round are no progress.
            let moved = |(id, mark): (&i64, &u64)| marks.get(id) != Some(mark);
            let moved = stall.node == node && stall.marks.iter().any(moved);
            if moved {
                scope.orders.done(&order);
            }
            if moved || stall.node != node || stall.marks.is_empty() {
                stall.since = now;
            }
            (stall.node, stall.marks) = (node, marks);
            let doublings = scope.orders.failures(&order).min(DOUBLINGS_MAX);
            let waited = now - stall.since;
            if stall.marks.is_empty() || waited < work.flush_timeout * (1 << doublings) {
                continue;
            }
            let problem = problem(node, what, stall.marks.len(), waited);
            tracing::warn!(
                channel = name,
                problem,
                "channel released from a stalled data node"
            );
            scope.orders.note_failure(order, node, problem, work);
            release(scope, &name).await;
        }
        self.by_channel.retain(|_, stall| !stall.marks.is_empty());
    }
}

fn problem(node: DataNodeId, what: Awaited, count: usize, waited: Duration) -> String {
    let seconds = waited.as_secs();
    match what {
        Awaited::Segments => {
            format!("data node {node} flushed none of {count} sealed segments in {seconds} s")
        }
        Awaited::Checkpoint => {
            format!("data node {node} did not complete a requested flush in {seconds} s")
        }
    }
}

/// What flushes wait for on those channels that are watched, each with its data node.
fn awaited(
    state: &State,
    channels: &BTreeSet<Arc<str>>,
) -> BTreeMap<(String, Awaited), (DataNodeId, Marks)> {
    let mut awaited = BTreeMap::new();
    for row in channels.iter().filter_map(|name| state.channel(name)) {
        let is_live = !row.is_dropped() && state.live_collection(row.collection).is_some();
        let Some(node) = row.watcher().filter(|_| is_live) else {
            continue;
        };
        let sealed = state
            .unflushed_on(&row.name)
            .filter(|segment| state.effective_state(segment) == SegmentState::Sealed)
            .map(|segment| (segment.id.0, segment.files_rev.into()))
            .collect();
        let behind = is_durable(state, row).err();
        let behind = behind.map(|behind| (0, behind.checkpoint.0));
        for (what, marks) in [
            (Awaited::Segments, sealed),
            (Awaited::Checkpoint, behind.into_iter().collect()),
        ] {
            awaited.insert((row.name.to_string(), what), (node, marks));
        }
    }
    awaited
}
