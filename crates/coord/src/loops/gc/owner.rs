//! Object store ownership. A store belongs to the cluster named in its marker, which that cluster renews while it runs.
//! A store without a marker is claimed if this cluster knows every object in it; otherwise an operator must decide, and
//! until then no unknown object is deleted. Nothing at all is deleted from another cluster's store, because the two
//! clusters may have used the same IDs for different segments.
//!
//! The marker also contains a store ID, which is replicated. A replica that is configured with a different store than
//! the others detects this from the ID, and does not claim that store.

use std::sync::Arc;
use std::time::Duration;

use quorate_meta::command::Command;
use quorate_meta::{RejectReason, feature, pb};
use quorate_objects::StoreOwner;
use tokio::time::Instant;

use super::{ALL, Gc, orphans, store_failed};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::leader::{ELSEWHERE, StoreOwnership};

/// Time between two attempts to find the owner while the store does not answer.
const PAUSE: Duration = Duration::from_secs(10);
/// Time between two checks whether all replicas support the store's number on the log.
const LEVEL_PAUSE: Duration = Duration::from_secs(1);
/// Time between two renewals of the marker by the leader.
const RENEWAL: Duration = Duration::from_secs(300);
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
    Ok((judge(marker.as_ref(), &own, known), marker))
}

/// Remembers the owner in the scope, and logs a problem once.
fn remember(gc: &Gc<'_>, owner: StoreOwnership) -> StoreOwnership {
    let before = gc.scope.owner.lock().replace(owner.clone());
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

/// Writes the marker if the store still belongs to `instead_of`. With `store_id` 0 the store gets a new number.
async fn claim(gc: &Gc<'_>, store_id: i64, instead_of: Option<&str>) -> Result<StoreOwnership> {
    let store_id = match store_id {
        // A new timestamp: no other cluster uses this number, and this one never has.
        0 => i64::try_from(gc.scope.clock.alloc(1).await?.0).unwrap_or(i64::MAX),
        known => known,
    };
    let own = gc.coordinator.consensus().cluster_id();
    gc.scope.confirm().await?;
    let claimed = gc.objects.claim(&own, store_id, instead_of).await;
    claimed.map_err(store_failed)?;
    read_ownership(gc).await
}

/// Puts the store's number on the log, once every replica supports that.
async fn record(gc: &Gc<'_>, store_id: i64) -> Result<()> {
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
    gc.lead().await?;
    let (owner, marker) = read(&gc).await?;
    let store_id = marker.as_ref().map_or(0, |marker| marker.store_id);
    let adopted = match (&owner, &marker) {
        (StoreOwnership::Other(id), _) if from != Some(id) => return refused(owner.reason()),
        (StoreOwnership::Other(id), Some(marker)) => {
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

/// Finds the owner when an epoch begins, so that a new cluster's store is claimed before there are rows. Renews the
/// marker from then on.
pub(crate) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let kept = async {
        let mut settled = false;
        let mut next = Instant::now();
        loop {
            let Ok(gc) = Gc::of(&coordinator, &scope) else {
                return;
            };
            if Instant::now() >= next {
                let kept = keep(&gc, settled).await;
                settled |= kept.is_ok();
                if let Err(error) = &kept {
                    tracing::info!(%error, "failed to determine the owner of the object store; will retry");
                    scope.owner.lock().get_or_insert(StoreOwnership::Unknown);
                }
                next = Instant::now() + if kept.is_ok() { RENEWAL } else { PAUSE };
            }
            let own = match *scope.owner.lock() {
                Some(StoreOwnership::Own(store_id)) => store_id,
                _ => 0,
            };
            if let Err(error) = record(&gc, own).await {
                tracing::info!(%error, "failed to record the object store's ID in the Raft log; will retry");
            }
            let waits = own != 0 && coordinator.state().store_id() == 0;
            let pause = if waits { LEVEL_PAUSE } else { PAUSE };
            tokio::time::sleep(pause.min(next.saturating_duration_since(Instant::now()))).await;
        }
    };
    tokio::select! {
        biased;
        () = scope.cancel.cancelled() => {}
        () = kept => {}
    }
}

/// Finds out which cluster owns the store, and renews the marker if it is this one.
async fn keep(gc: &Gc<'_>, settled: bool) -> Result<()> {
    let before = gc.scope.owner.lock().clone();
    let owner = match settled {
        false => claim_if_known(gc).await?,
        // Listing all objects is left to the scans of garbage collection.
        true => read_ownership(gc).await?,
    };
    let StoreOwnership::Own(store_id) = owner else {
        return Ok(());
    };
    let own = gc.coordinator.consensus().cluster_id();
    claim(gc, store_id, Some(&own)).await?;
    if before.as_ref() != Some(&owner) {
        tracing::info!("the object store belongs to this cluster");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_known_by_whose_it_is_and_by_its_number() {
        let marker = |cluster_id: &str, store_id| {
            Some(StoreOwner {
                cluster_id: cluster_id.to_owned(),
                store_id,
                written_ms: 0,
            })
        };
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
