//! The parts of the leader's in-memory state that listings show, including listings that a follower serves.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use quorate_admin::alarm::Alarm;
use quorate_leadership::Consistency;
use quorate_meta::plan::channel_balance::StayReason;
use quorate_meta::{DataNodeId, SegmentId, State};

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::{NodeLease, NodeOrder, Scope};
use crate::loops::balance;
use crate::settings::LeaderPolicy;

/// The data nodes' leases, and the error for each unreachable node.
type NodeNotes = (
    BTreeMap<DataNodeId, NodeLease>,
    BTreeMap<DataNodeId, String>,
);

/// Access to the leader's in-memory state for a listing. On a follower, methods that need it fail with `NotLeader`.
pub(crate) enum LeaderNotes {
    /// This replica is the leader. The `OnceLock` caches whether any data node can accept work.
    Known(Arc<Scope>, OnceLock<bool>),
    /// The read is stale, so the response omits the leader's in-memory state.
    Missing,
    /// Another replica is the leader, and must serve the request if the response needs its in-memory state.
    Elsewhere,
}

impl Coordinator {
    /// The leader's in-memory state for a read. Fails for a linearizable read if this replica is not the leader.
    pub(crate) fn notes(&self, consistency: Consistency) -> Result<LeaderNotes> {
        Ok(match consistency {
            Consistency::Linearizable | Consistency::Forwarded(_) => {
                LeaderNotes::Known(self.scope()?, OnceLock::new())
            }
            Consistency::CaughtUp => LeaderNotes::Elsewhere,
            Consistency::Stale(_) => LeaderNotes::Missing,
        })
    }

    /// Adds to `text` the alarms that can explain why a node does not finish work that reads the segments `inputs`.
    pub(crate) fn with_alarms(
        &self,
        text: String,
        inputs: impl IntoIterator<Item = SegmentId>,
    ) -> String {
        let Ok(scope) = self.scope() else {
            return text;
        };
        let files = inputs.into_iter().find_map(|id| {
            let problem = scope.object_findings.problem(id);
            (!problem.is_empty()).then(|| (Alarm::FilesMissing, format!("segment {id}: {problem}")))
        });
        let store = self
            .alarms
            .on()
            .into_iter()
            .filter(|(alarm, _)| *alarm == Alarm::ObjectStore);
        let alarms = store
            .chain(files)
            .map(|(alarm, cause)| format!("alarm {}: {cause}", alarm.name()));
        let parts = Some(text).filter(|it| !it.is_empty()).into_iter();
        parts.chain(alarms).collect::<Vec<_>>().join("; ")
    }
}

impl LeaderNotes {
    /// The leader's scope, or `None` for a stale read. Fails with `NotLeader` if the request must be forwarded.
    fn scope(&self) -> Result<Option<&Arc<Scope>>> {
        match self {
            Self::Known(scope, _) => Ok(Some(scope)),
            Self::Missing => Ok(None),
            Self::Elsewhere => Err(ApiError::NotLeader { hint: None }),
        }
    }

    /// Why `order` is not being executed, or empty if no problem is known. `node` is its assigned data node.
    pub(crate) fn hindrance(&self, order: &NodeOrder, node: Option<DataNodeId>) -> Result<String> {
        let scope = self.scope()?;
        // Cached, because a listing can contain thousands of unassigned orders.
        if let Self::Known(scope, has_nodes) = self
            && node.is_none()
            && !*has_nodes.get_or_init(|| scope.has_live_nodes())
        {
            return Ok("there is no data node, or all data nodes are drained".into());
        }
        Ok(scope.map_or_else(String::new, |scope| scope.orders.describe(order)))
    }

    /// What is wrong with a segment's files, or empty if no problem is known.
    pub(crate) fn file_problem(&self, state: &State, segment: SegmentId) -> Result<String> {
        let mut alarms = state.noted_replicas().iter().flat_map(|note| &note.alarms);
        // Unless the alarm is raised, the leader has no findings, so a follower can respond.
        if matches!(self, Self::Elsewhere)
            && alarms.all(|alarm| alarm.name != Alarm::FilesMissing.name())
        {
            return Ok(String::new());
        }
        Ok(self
            .scope()?
            .map_or_else(String::new, |scope| scope.object_findings.problem(segment)))
    }

    pub(crate) fn nodes(&self) -> Result<NodeNotes> {
        let read_notes = |scope: &Arc<Scope>| {
            // One lock at a time: `Scope::live_nodes` takes them in the other order.
            let leases = scope.leases.lock().clone();
            (leases, scope.unreachable.lock().clone())
        };
        Ok(self.scope()?.map(read_notes).unwrap_or_default())
    }

    /// Describes which operations are slow on a data node. Empty if none is.
    pub(crate) fn slow_in(&self, node: DataNodeId) -> Result<String> {
        let scope = self.scope()?;
        Ok(scope.map_or_else(String::new, |scope| scope.speeds.slow_in(node)))
    }

    /// Why the balancer leaves each channel on its current data node, by channel name.
    pub(crate) fn stays(
        &self,
        state: &State,
        policy: &LeaderPolicy,
    ) -> Result<BTreeMap<String, StayReason>> {
        let scope = self.scope()?;
        Ok(scope.map_or_else(BTreeMap::new, |scope| {
            balance::reasons(state, scope, policy)
        }))
    }
}
