//! The loss of all disks, at random moments among the other faults. The bucket is copied at that moment, and a replica
//! is restored from the copy. The cluster itself keeps running, so that one seed covers many such losses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use quorate_backup::{
    BackupRestoreError, Catalog, Destination, InitialMember, RestorePoint, Target, plan,
};
use quorate_meta::invariants;
use quorate_raft_store::{MemDisk, open_mem};
use quorate_replica::machine::MetaMachine;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::replica::Cluster;

/// A write is in the backup after this time, if a leader served and reached the bucket throughout.
const PROMISE: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(100);

/// Loses all disks now and then, until `stop`.
pub(super) async fn run(cluster: Arc<Cluster>, bucket: Arc<InMemory>, stop: CancellationToken) {
    let world = &cluster.world;
    // What the present leader had applied when, since it last had trouble.
    let (mut seen, mut epoch) = (VecDeque::new(), None);
    let mut promised = 0;
    while !stop.is_cancelled() {
        tokio::time::sleep(STEP).await;
        let leader = cluster.leader().and_then(|id| cluster.running(id));
        let scope = leader
            .as_ref()
            .and_then(|it| it.subsystems.coordinator.scope().ok());
        let now = scope
            .map(|scope| scope.began)
            .filter(|_| !cluster.store.is_away());
        if now.is_none() || std::mem::replace(&mut epoch, now) != now {
            seen.clear();
        }
        seen.extend(leader.map(|it| (Instant::now(), it.subsystems.node.applied_index())));
        while let Some((_, index)) = seen.pop_front_if(|(at, _)| at.elapsed() > PROMISE) {
            promised = index;
        }
        if world.chance(15) {
            let copy = Target::in_store(Arc::new(bucket.fork()), "bucket");
            match restore(&copy).await {
                Ok(index) if index >= promised => {
                    world.note(format_args!("all disks lost: restored until {index}"))
                }
                Ok(index) => world.violation(format!(
                    "the backup ends at {index}, and entry {promised} is older than {PROMISE:?}"
                )),
                Err(problem) => {
                    world.violation(format!("the backup cannot be restored: {problem}"))
                }
            }
        }
    }
}

/// Restores the latest state as an operator would, and returns its index; 0 before the first snapshot.
async fn restore(target: &Target) -> anyhow::Result<u64> {
    let catalog = Catalog::read(target).await?;
    if catalog.clusters().all(|backup| backup.windows().is_empty()) {
        return Ok(0);
    }
    let point = match RestorePoint::find(target, &catalog, None, None).await {
        Err(BackupRestoreError::Unrestorable(error)) if error.problem.contains("after a gap") => {
            let until = error.choices.first().map(|choice| choice.until);
            RestorePoint::find(target, &catalog, None, until).await?
        }
        found => found?,
    };
    let member = InitialMember {
        name: "new".into(),
        peer_addr: "new:13334".into(),
        client_addr: "new:13333".into(),
    };
    let plan = plan(&point.source, &[member], "new", "", false)?;
    let disk = MemDisk::new();
    point
        .restore(&plan, Destination::Simulated(&disk), |_, _, _| {})
        .await?;
    disk.crash();
    let (_, state) = open_mem(&disk, Arc::new(MetaMachine::new()), Duration::ZERO)?;
    let broken = invariants::violations(&state.machine().read());
    anyhow::ensure!(broken.is_empty(), "{broken:?}");
    // Its last entry set the new members.
    Ok(state.applied().index().unwrap_or(1) - 1)
}
