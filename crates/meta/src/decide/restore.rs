//! Initializes a cluster that was restored from a snapshot.
//!
//! The original cluster continued after the snapshot, and may still be running. Object stores and data nodes may hold
//! ids that it has allocated since, which the snapshot does not show. Those ids must not be allocated again.

use super::{RejectReason, node, reject};
use crate::command::CommandOutcome;
use crate::state::{Delta, State, StateChange, StateEvent};
use crate::{feature, pb};

/// Most ancestors that a cluster remembers.
const ANCESTORS_MAX: usize = 64;

/// The first command of a restored cluster. The data nodes of the snapshot's cluster are not this
/// one's; they register again. Nothing is collected until an operator has said that no other cluster
/// uses the same objects: what is unknown here may be live there.
/// The first leader repeats it, with the numbers of ids that follow from the time.
pub(super) fn restore_cluster(
    state: &State,
    cmd: &pb::RestoreCluster,
    out: &mut Delta,
) -> CommandOutcome {
    let mut row = state.singleton;
    let beyond = |bound: i64, burnt: u64| bound.checked_add(i64::try_from(burnt).ok()?);
    let (Some(id_bound), Some(next_node_id)) = (
        beyond(state.id_bound(), cmd.ids_burnt),
        beyond(state.next_node_id(), cmd.node_ids_burnt),
    ) else {
        return reject(RejectReason::OverLimit, "the id space is exhausted");
    };
    row.id_bound = id_bound;
    row.next_node_id = next_node_id;
    row.clock_bound = row.clock_bound.max(cmd.clock_bound);
    let nodes = state.nodes().chain(state.missing_nodes());
    for id in nodes.map(|node| node.id).collect::<Vec<_>>() {
        node::forget(state, id, out);
    }
    out.changes.push(StateChange::Singleton(row));
    out.changes.push(StateChange::GcPause(pb::GcPauseRow {
        ticket: cmd.gc_ticket.clone(),
        collection_id: 0,
        until: u64::MAX,
        since: 0,
    }));
    if let Some(source) = &cmd.source
        && state.feature_level() >= feature::KNOWN_BACKUP
    {
        let row = inherited_backup(&state.backup, source);
        out.changes.push(StateChange::Backup(Box::new(row)));
    }
    out.events.push(StateEvent::Gc);
    CommandOutcome::done()
}

/// The new cluster has no backup yet. It keeps the key ID, so that it does not start an unencrypted one by accident.
fn inherited_backup(old: &pb::BackupRow, source: &pb::Ancestor) -> pb::BackupRow {
    let ancestors = std::iter::once(source).chain(&old.ancestors);
    pb::BackupRow {
        ancestors: ancestors.take(ANCESTORS_MAX).cloned().collect(),
        destination: old.destination.as_ref().map(|old| pb::BackupDestination {
            key_id: old.key_id.clone(),
            ..Default::default()
        }),
        ..Default::default()
    }
}
