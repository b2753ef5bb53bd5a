//! Keeps the object store's marker current, and pauses the other loops while this cluster may be a copy.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Gc;
use super::owner::{claim, claim_if_known, read_ownership, record};
use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::leader::{Scope, StoreOwnership};

const TICK: Duration = Duration::from_secs(1);
/// Time between two reads of the marker.
const CHECK: Duration = Duration::from_secs(10);
/// Time between two renewals of the marker.
const RENEWAL: Duration = Duration::from_secs(300);
/// The same while rows are stored. An older copy of the cluster would reuse their paths, unless the marker is ahead of it.
const BUSY_RENEWAL: Duration = Duration::from_secs(5);
/// How long the first leader after a start waits for the marker before it contacts nodes.
const FIRST_READ: Duration = Duration::from_secs(3);

impl Coordinator {
    /// Why this cluster counts as a copy, which must not contact nodes or change the object store.
    pub(crate) fn possible_copy(&self, scope: &Scope) -> Option<String> {
        match &*scope.owner.lock() {
            Some(forked @ StoreOwnership::Forked(_)) => Some(forked.reason()),
            _ => self.consensus().possible_copy().map(str::to_owned),
        }
    }

    /// Fails if this cluster is a drill, or counts as a copy.
    pub(crate) fn check_original(&self) -> std::result::Result<(), String> {
        if self.state().is_drill() {
            return Err("this cluster was restored as a drill, and does not contact Milvus or write objects".to_owned());
        }
        let scope = self.scope().ok();
        scope
            .and_then(|scope| self.possible_copy(&scope))
            .map_or(Ok(()), Err)
    }

    /// Pauses or resumes the loops.
    pub(super) fn update_may_be_copy(&self, scope: &Scope) {
        let is_copy = self.possible_copy(scope).is_some();
        scope
            .may_be_copy
            .send_if_modified(|was| std::mem::replace(was, is_copy) != is_copy);
    }

    /// Waits for the first read of the marker, and returns [`possible_copy`](Self::possible_copy).
    pub(crate) async fn checked_possible_copy(&self, scope: &Scope) -> Option<String> {
        if self.possible_copy(scope).is_none() {
            let mut may_be_copy = scope.may_be_copy.subscribe();
            let _ = tokio::time::timeout(FIRST_READ, may_be_copy.wait_for(|it| !it)).await;
        }
        self.possible_copy(scope)
    }
}

/// Finds the owner when an epoch begins, so that a new cluster's store is claimed before there are rows. Renews the
/// marker from then on.
pub(crate) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let running = async {
        while coordinator.consensus().possible_copy().is_some() {
            sleep(TICK).await;
        }
        let Ok(gc) = Gc::of(&coordinator, &scope) else {
            return coordinator.update_may_be_copy(&scope);
        };
        // A failover does not wait for the store, and a start does not wait for one that is down.
        let resuming = async {
            if !coordinator.consensus().has_followed() {
                sleep(FIRST_READ).await;
            }
            coordinator.update_may_be_copy(&scope);
        };
        tokio::join!(biased; resuming, keep(&gc));
    };
    tokio::select! {
        biased;
        () = scope.cancel.cancelled() => {}
        () = running => {}
    }
}

/// What a renewal tells a copy: the number of stored rows, and the current epoch.
fn progress(gc: &Gc<'_>) -> (u64, Option<u64>) {
    let rows = gc
        .coordinator
        .consensus()
        .store()
        .machine()
        .applied_counts()
        .rows();
    (rows, gc.coordinator.state().history().id_at(u64::MAX))
}

async fn keep(gc: &Gc<'_>) -> Infallible {
    let (mut renewed, mut next_check) = (None, Instant::now());
    loop {
        let current = progress(gc);
        let renews = renewed.is_none_or(|(at, told): (Instant, _)| {
            at.elapsed()
                >= if told == current {
                    RENEWAL
                } else {
                    BUSY_RENEWAL
                }
        });
        let mut pause = TICK;
        if renews || Instant::now() >= next_check {
            match check(gc, renewed.is_none(), renews).await {
                Ok(()) if renews => renewed = Some((Instant::now(), current)),
                Ok(()) => {}
                Err(error) => {
                    tracing::info!(%error, "failed to determine the owner of the object store; will retry");
                    gc.scope.owner.lock().get_or_insert(StoreOwnership::Unknown);
                    gc.coordinator.update_may_be_copy(gc.scope);
                    pause = CHECK;
                }
            }
            next_check = Instant::now() + CHECK;
        }
        let owner = gc.scope.owner.lock().clone();
        if let Some(StoreOwnership::Own(store_id)) = owner
            && let Err(error) = record(gc, store_id).await
        {
            tracing::info!(%error, "failed to record the object store's ID in the Raft log; will retry");
        }
        sleep(pause).await;
    }
}

/// Finds out which cluster owns the store. With `renews`, writes the marker again if this one does.
async fn check(gc: &Gc<'_>, is_first: bool, renews: bool) -> Result<()> {
    let owner = match is_first {
        true => claim_if_known(gc).await?,
        // Listing all objects is left to the scans of garbage collection.
        false => read_ownership(gc).await?,
    };
    if let (StoreOwnership::Own(store_id), true) = (owner, renews) {
        claim(gc, store_id, Some(&gc.coordinator.consensus().cluster_id())).await?;
        if is_first {
            tracing::info!("the object store belongs to this cluster");
        }
    }
    Ok(())
}
