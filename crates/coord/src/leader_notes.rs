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

/// The leases of data nodes, and why some nodes cannot be called.
type NodeNotes = (
    BTreeMap<DataNodeId, NodeLease>,
    BTreeMap<DataNodeId, String>,
);

/// What a leader has in memory beside the state, for listings.
pub(crate) enum LeaderNotes {
    /// This replica leads. The second part says whether any data node takes work, once that was asked.
    Known(Arc<Scope>, OnceLock<bool>),
    /// The answer goes without.
    Missing,
    /// Another replica leads, and must answer if any of it is asked for.
    Elsewhere,
}

impl Coordinator {
    /// What a leader has in memory beside the state.
    ///
    /// # Errors
    /// This replica does not lead, and the answer is to be linearizable.
    pub(crate) fn notes(&self, consistency: Consistency) -> Result<LeaderNotes> {
        Ok(match consistency {
            Consistency::Linearizable => LeaderNotes::Known(self.scope()?, OnceLock::new()),
            Consistency::CaughtUp => LeaderNotes::Elsewhere,
            Consistency::Stale(_) => LeaderNotes::Missing,
        })
    }
}

impl LeaderNotes {
    /// None: the answer goes without.
    ///
    /// # Errors
    /// `NotLeader`: another replica must answer.
    fn scope(&self) -> Result<Option<&Arc<Scope>>> {
        match self {
            Self::Known(scope, _) => Ok(Some(scope)),
            Self::Missing => Ok(None),
            Self::Elsewhere => Err(ApiError::NotLeader { hint: None }),
        }
    }

    /// Why an order is not carried out, as a text; empty if no problem is known. `node` is the data node that has the
    /// order.
    ///
    /// # Errors
    /// `NotLeader`: another replica must answer.
    pub(crate) fn hindrance(&self, order: &NodeOrder, node: Option<DataNodeId>) -> Result<String> {
        let scope = self.scope()?;
        // A listing can have many thousand orders that no data node has yet.
        if let Self::Known(scope, has_nodes) = self
            && node.is_none()
            && !*has_nodes.get_or_init(|| scope.has_live_nodes())
        {
            return Ok("there is no data node, or all data nodes are drained".into());
        }
        Ok(scope.map_or_else(String::new, |scope| scope.orders.describe(order)))
    }

    /// What is wrong with a segment's files; empty if nothing is known.
    ///
    /// # Errors
    /// `NotLeader`: another replica must answer.
    pub(crate) fn file_problem(&self, state: &State, segment: SegmentId) -> Result<String> {
        let mut alarms = state.noted_replicas().iter().flat_map(|note| &note.alarms);
        // Without the alarm there is nothing that only the leader could add.
        if matches!(self, Self::Elsewhere)
            && alarms.all(|alarm| alarm.name != Alarm::FilesMissing.name())
        {
            return Ok(String::new());
        }
        Ok(self
            .scope()?
            .map_or_else(String::new, |scope| scope.object_findings.problem(segment)))
    }

    /// Leases of data nodes, and why some nodes cannot be called.
    ///
    /// # Errors
    /// `NotLeader`: another replica must answer.
    pub(crate) fn nodes(&self) -> Result<NodeNotes> {
        let told = |scope: &Arc<Scope>| {
            // One lock at a time: `Scope::live_nodes` takes them in the other order.
            let leases = scope.leases.lock().clone();
            (leases, scope.unreachable.lock().clone())
        };
        Ok(self.scope()?.map(told).unwrap_or_default())
    }

    /// In what a data node is slow, for people; empty: in nothing.
    ///
    /// # Errors
    /// `NotLeader`: another replica must answer.
    pub(crate) fn slow_in(&self, node: DataNodeId) -> Result<String> {
        let scope = self.scope()?;
        Ok(scope.map_or_else(String::new, |scope| scope.speeds.slow_in(node)))
    }

    /// Why channels stay with their data nodes, by name.
    ///
    /// # Errors
    /// `NotLeader`: another replica must answer.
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
