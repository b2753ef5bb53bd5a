//! Predicts which data node gets a job next, or explains why none can.

use std::time::Duration;

use quorate_meta::plan::schedule::{NodeSlots, NotDispatched};
use quorate_meta::{DataNodeId, State};
use quorate_runtime::millis;

use super::{JobKind, JobLimits, LocalLeader, dispatch};
use crate::coordinator::Coordinator;
use crate::leader::Scope;

/// Free slots of data nodes for a kind of job.
pub(crate) fn free_slots<K: JobKind>(
    coordinator: &Coordinator,
    scope: &Scope,
    state: &State,
    limits: JobLimits,
) -> Vec<NodeSlots> {
    dispatch::free_slots::<K>(&LocalLeader { coordinator, scope }, state, limits.per_node)
}

/// The data node that gets a job in the next round.
///
/// # Errors
/// Not an error: why none does, or which one has it. `time_max` is how long a node may have it.
pub(crate) fn next_node<K: JobKind>(
    scope: &Scope,
    row: &K::Row,
    time_max: Duration,
    slots: &[NodeSlots],
) -> Result<DataNodeId, NotDispatched> {
    let job = K::job(row);
    let Some(holder) = job.holder else {
        return scope.orders.pick_node(&K::order(job.id), slots);
    };
    Err(NotDispatched::Runs {
        node: holder.node,
        ms: scope.clock.stamp().ms_since(holder.since),
        ms_max: millis(time_max),
    })
}
