//! Object store ownership. A store belongs to the cluster named in its marker, which that cluster renews while it runs.
//! A store without a marker is claimed if this cluster knows every object in it; otherwise an operator must decide, and
//! until then no unknown object is deleted. Nothing at all is deleted from another cluster's store, because the two
//! clusters may have used the same IDs for different segments.
//!
//! The marker also contains a store ID, which is replicated. A replica that is configured with a different store than
//! the others detects this from the ID, and does not claim that store.
//!
//! A copy of the cluster has both IDs, so the marker also names a position in the owner's history.

use std::time::Duration;

use quorate_meta::command::Command;
use quorate_meta::{RejectReason, feature, pb};
use quorate_objects::StoreOwner;

use super::{ALL, Gc, orphans, store_failed};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::leader::{ELSEWHERE, StoreOwnership};

/// How many epochs a marker lists.
const MARKER_EPOCHS: usize = 32;
/// A clone begins its first epoch within this many entries.
const CLONE_LEAD_MAX: usize = 16;
/// A cluster that wrote its marker within this time is alive. Five renewals may fail.
const FRESH: Duration = Duration::from_secs(1800);

/// The owner of a store with this marker, for the cluster `own`. `known` is the number of its store; 0: not known.
fn judge(marker: Option<&StoreOwner>, own: &str, known: i64) -> StoreOwnership {
    match marker {
        None if known == 0 => StoreOwnership::Nobody,
        Some(marker) if marker.cluster_id != own => {
            StoreOwnership::Other(marker.cluster_id.clone())
        }
        Some(marker) if known == 0 || marker.store_id == known => {
            StoreOwnership::Own(marker.store_id)
        }
        _ => StoreOwnership::Elsewhere,
    }
}

/// Whether a marker of this cluster names a position that the leader, which has applied `applied`, has not passed.
fn is_forked(marker: &StoreOwner, history: &pb::History, applied: u64) -> bool {
    let is_unknown =
        |id: &u64| marker.log_index > applied || history.contradicts(marker.log_index, *id);
    marker.epochs.first().is_some_and(is_unknown)
}

impl Coordinator {
    /// Checks whether this replica was given the object store that has the cluster's files, and returns what is
    /// wrong if not.
    pub async fn misplaced_store(&self) -> Option<String> {
        // A store that does not answer has an alarm of its own.
        let marker = self.objects()?.owner().await.ok()?;
        // Read after the marker, because a number is in the marker before it is on the log.
        let known = self.state().store_id();
        let found = marker.map_or(0, |marker| marker.store_id);
        (known != 0 && found != known).then(|| ELSEWHERE.to_owned())
    }
}

/// Finds out which cluster owns the store.
pub(super) async fn read_ownership(gc: &Gc<'_>) -> Result<StoreOwnership> {
    let (owner, _) = read(gc).await?;
    // A store without a marker may be about to be claimed.
    let is_settled = !matches!(*gc.scope.owner.lock(), None | Some(StoreOwnership::Unknown));
    Ok(match owner {
        StoreOwnership::Nobody if !is_settled => owner,
        _ => remember(gc, owner),
    })
}

async fn read(gc: &Gc<'_>) -> Result<(StoreOwnership, Option<StoreOwner>)> {
    let marker = gc.objects.owner().await.map_err(store_failed)?;
    let own = gc.coordinator.consensus().cluster_id();
    let known = gc.coordinator.state().store_id();
    let owner = judge(marker.as_ref(), &own, known);
    let applied = gc.coordinator.node.applied_index();
    let history = gc.coordinator.state().history().clone();
    let (StoreOwnership::Own(store_id), Some(forked)) = (
        &owner,
        marker
            .as_ref()
            .filter(|it| is_forked(it, &history, applied)),
    ) else {
        return Ok((owner, marker));
    };
    // A deposed leader may have read its successor's marker.
    gc.scope.confirm().await?;
    // The other side has ended an epoch that still lasts here, so it has started from a copy.
    if history
        .epochs
        .last()
        .is_some_and(|current| forked.epochs[1..].contains(&current.id))
    {
        tracing::error!(
            "a clone of this cluster has claimed the object store; taking it back. Stop the clone"
        );
        // If this cluster has been idle since the copy, its position is still a part of the clone's history.
        for _ in (applied..forked.log_index).take(CLONE_LEAD_MAX) {
            gc.scope
                .propose_fenced(Command::ReserveIds(pb::ReserveIds { count: 1 }))
                .await?;
        }
        write(gc, *store_id, Some(&own)).await?;
        return Ok((owner, marker));
    }
    Ok((StoreOwnership::Forked(own), marker))
}

/// Writes the marker if the store still belongs to `instead_of`.
async fn write(gc: &Gc<'_>, store_id: i64, instead_of: Option<&str>) -> Result<()> {
    let mut marker = StoreOwner::new(&gc.coordinator.consensus().cluster_id(), store_id);
    marker.log_index = gc.coordinator.node.applied_index();
    let history = gc.coordinator.state().history().clone();
    let begun = history
        .epochs
        .iter()
        .rev()
        .filter(|it| it.index <= marker.log_index);
    marker.epochs = begun.take(MARKER_EPOCHS).map(|it| it.id).collect();
    gc.scope.confirm().await?;
    gc.objects
        .claim(&marker, instead_of)
        .await
        .map_err(store_failed)
}

/// Remembers the owner in the scope, and logs a problem once.
fn remember(gc: &Gc<'_>, owner: StoreOwnership) -> StoreOwnership {
    let before = gc.scope.owner.lock().replace(owner.clone());
    gc.coordinator.update_may_be_copy(gc.scope);
    if before.as_ref() != Some(&owner)
        && let Some((alarm, text)) = owner.alarm()
    {
        tracing::warn!("{}: {text}", alarm.name());
    }
    owner
}

/// Finds out which cluster owns the store, and claims it if this cluster knows everything in it.
pub(super) async fn claim_if_known(gc: &Gc<'_>) -> Result<StoreOwnership> {
    let (owner, _) = read(gc).await?;
    // A restored cluster is paused because its original may live on.
    let is_paused = || {
        let now = gc.scope.clock.stamp();
        gc.coordinator.state().gc_pause(ALL, now).is_some()
    };
    if owner != StoreOwnership::Nobody || is_paused() || orphans::any_unknown(gc).await? {
        return Ok(remember(gc, owner));
    }
    claim(gc, 0, None).await
}

/// Writes the marker, and returns who owns the store then. With `store_id` 0 the store gets a new number.
pub(super) async fn claim(
    gc: &Gc<'_>,
    store_id: i64,
    instead_of: Option<&str>,
) -> Result<StoreOwnership> {
    let store_id = match store_id {
        // A new timestamp: no other cluster uses this number, and this one never has.
        0 => i64::try_from(gc.scope.clock.alloc(1).await?.0).unwrap_or(i64::MAX),
        known => known,
    };
    write(gc, store_id, instead_of).await?;
    read_ownership(gc).await
}

/// Puts the store's number on the log, once every replica supports that.
pub(super) async fn record(gc: &Gc<'_>, store_id: i64) -> Result<()> {
    let (level, known) = {
        let state = gc.coordinator.state();
        (state.feature_level(), state.store_id())
    };
    if store_id == 0 || store_id == known || level < feature::KNOWN_STORE {
        return Ok(());
    }
    let command = Command::SetStore(pb::SetStore {
        store_id,
        instead_of: known,
    });
    gc.scope.propose_fenced(command).await?;
    Ok(())
}

/// Claims the store because an operator says that nobody else uses it, and ends the pause with which a restored cluster
/// begins. `from` is the cluster that owned it; `None`: there must be none.
///
/// # Errors
/// It belongs to another cluster than `from`, or to one that seems to live, unless `force` is set; the store failed, or
/// this replica lost its leadership.
pub(crate) async fn claim_by_order(
    coordinator: &Coordinator,
    scope: &Scope,
    from: Option<&str>,
    force: bool,
) -> Result<()> {
    let refused = |why: String| Err(ApiError::Rejected(RejectReason::IllegalState, why));
    let gc = Gc::of(coordinator, scope)?;
    if let Some(reason) = coordinator.consensus().possible_copy() {
        return refused(reason.to_owned());
    }
    gc.lead().await?;
    let (owner, marker) = read(&gc).await?;
    let store_id = marker.as_ref().map_or(0, |marker| marker.store_id);
    let adopted = match (&owner, &marker) {
        (StoreOwnership::Other(id) | StoreOwnership::Forked(id), _) if from != Some(id) => {
            return refused(owner.reason());
        }
        (StoreOwnership::Other(id) | StoreOwnership::Forked(id), Some(marker)) => {
            if !force {
                may_take_over(&gc, marker).await?;
            }
            tracing::warn!(from = id, force, "taking over the object store");
            claim(&gc, store_id, Some(id)).await?
        }
        (_, None) if from.is_some() => {
            return refused("the object store belongs to no cluster; omit --from".to_owned());
        }
        (StoreOwnership::Own(_), _) => owner,
        (_, marker) => {
            let own = marker.as_ref().map(|marker| marker.cluster_id.as_str());
            claim(&gc, store_id, own).await?
        }
    };
    // If the files have moved, the log gets the number of their new store.
    let (_, marker) = match adopted {
        StoreOwnership::Own(_) | StoreOwnership::Elsewhere => read(&gc).await?,
        _ => return refused(adopted.reason()),
    };
    record(&gc, marker.map_or(0, |marker| marker.store_id)).await?;
    read_ownership(&gc).await?;
    let commands = coordinator.state().end_of_restore();
    for command in commands {
        scope.propose_unfenced(command).await?;
    }
    Ok(())
}

/// Whether the cluster that the marker names seems to be gone.
async fn may_take_over(gc: &Gc<'_>, marker: &StoreOwner) -> Result<()> {
    let id = &marker.cluster_id;
    let why = if gc.coordinator.state().is_drill() {
        format!(
            "this cluster was restored as a drill, and the object store belongs to cluster {id}; if it is a copy that only \
             this cluster uses, add --force"
        )
    } else {
        let now_ms = gc.objects.now_ms().await.map_err(store_failed)?;
        let age = Duration::from_millis(now_ms.saturating_sub(marker.written_ms));
        let Some(left) = FRESH.checked_sub(age).filter(|left| !left.is_zero()) else {
            return Ok(());
        };
        format!(
            "cluster {id} appears to be running: it renewed its marker in the object store {} s ago. This cluster \
             would delete its files. Stop its replicas permanently and retry after {} min; if they are already gone, \
             add --force",
            age.as_secs(),
            left.as_secs().div_ceil(60)
        )
    };
    Err(ApiError::Rejected(RejectReason::IllegalState, why))
}

/// Checks that the pause with which a restored cluster begins may end, as the cluster has its store for itself.
///
/// # Errors
/// The store is not this cluster's, or failed.
pub(crate) async fn may_end_restore(coordinator: &Coordinator, scope: &Scope) -> Result<()> {
    let Ok(gc) = Gc::of(coordinator, scope) else {
        return Ok(());
    };
    match read_ownership(&gc).await? {
        owner if owner.forbids() => Err(ApiError::Rejected(
            RejectReason::IllegalState,
            format!(
                "nothing has been deleted since the restore: {}",
                owner.reason()
            ),
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_known_by_whose_it_is_and_by_its_number() {
        let marker = |cluster_id: &str, store_id| Some(StoreOwner::new(cluster_id, store_id));
        for (marker, known, owner) in [
            (None, 0, StoreOwnership::Nobody),
            (None, 7, StoreOwnership::Elsewhere),
            (marker("own", 0), 0, StoreOwnership::Own(0)),
            (marker("own", 7), 0, StoreOwnership::Own(7)),
            (marker("own", 7), 7, StoreOwnership::Own(7)),
            (marker("own", 8), 7, StoreOwnership::Elsewhere),
            (marker("own", 0), 7, StoreOwnership::Elsewhere),
            (
                marker("other", 7),
                7,
                StoreOwnership::Other("other".to_owned()),
            ),
        ] {
            assert_eq!(
                judge(marker.as_ref(), "own", known),
                owner,
                "{marker:?} {known}"
            );
        }
    }
}
