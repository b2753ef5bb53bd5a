//! Disks that are rolled back or copied. The workload's checks allow no loss at all, so these faults have a cluster of
//! their own, in which every write creates a key. Only the losses that ADR 33 calls impossible to prevent are allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_backup::{Catalog, Destination, InitialMember, RestorePoint, Target, plan};
use quorate_meta::State;
use quorate_raft_store::{MemDisk, MemberId, open_mem};
use quorate_replica::{MetaMachine, quorum};
use quorate_rpc::proto::quorate::admin::AdoptStoreRequest;
use quorate_rpc::proto::quorate::meta::PutRequest;
use quorate_server::Subsystems;
use tokio::time::sleep;

use super::client::{Repeat, Session};
use super::replica::{Cluster, Stop, member};
use super::upgrade;
use super::world::{Place, World};

/// Long enough for an election, and for a write to reach every replica and the archive.
const SETTLE: Duration = Duration::from_secs(6);
/// Long enough for two leaders to read the object store's marker, one after the other.
const MARKER_READS: Duration = Duration::from_secs(25);
/// More writes than the log keeps.
const MANY: u64 = 350;

/// A way in which a second history of a cluster begins.
#[derive(Clone, Copy, Debug)]
pub enum CopyFault {
    /// One member returns with an older disk.
    OneRolledBack,
    /// All return with disks of different moments, the newest last.
    AllRolledBack,
    /// A copy of a member starts at another address.
    CopyElsewhere,
    /// A clone of a majority reaches the other members, the object store and the backup target.
    Clone,
    /// After a restore, the old members return, and reach only the stores.
    OldMajority,
}

impl CopyFault {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::OneRolledBack,
        Self::AllRolledBack,
        Self::CopyElsewhere,
        Self::Clone,
        Self::OldMajority,
    ];
}

type Keys = BTreeSet<String>;

struct Stage {
    cluster: Arc<Cluster>,
    /// The network of a second cluster, and that cluster.
    elsewhere: Arc<World>,
    other: Option<Arc<Cluster>>,
    /// Exactly the keys that the cluster must have.
    keys: Keys,
}

/// Injects a fault into a cluster with backups that is not started yet.
pub(super) async fn run(cluster: Arc<Cluster>, fault: CopyFault) {
    let world = cluster.world.clone();
    let elsewhere = Arc::new(World::new(world.draw(0, u64::MAX), false));
    let mut stage = Stage {
        cluster,
        elsewhere,
        other: None,
        keys: Keys::new(),
    };
    let problem = stage
        .endure(fault)
        .await
        .err()
        .map(|error| format!("{error:#}"));
    for problem in problem.into_iter().chain(stage.elsewhere.violations()) {
        world.violation(format!("{fault:?}: {problem}"));
    }
    stage
        .other
        .iter()
        .chain([&stage.cluster])
        .for_each(|it| it.end());
}

pub(super) fn has_foreign_store(replica: &Subsystems) -> bool {
    let alarms = replica.coordinator.leader_alarms();
    alarms
        .iter()
        .any(|(alarm, _)| alarm.name() == "object-store-foreign")
}

fn keys_of(state: &State) -> Keys {
    state.annotations("", "").map(|it| it.key.clone()).collect()
}

fn replica(cluster: &Cluster, id: MemberId) -> Result<Arc<Subsystems>> {
    Ok(cluster
        .running(id)
        .with_context(|| format!("r{id} is down"))?
        .subsystems
        .clone())
}

fn leader(cluster: &Cluster) -> Result<Arc<Subsystems>> {
    replica(cluster, cluster.leader().context("there is no leader")?)
}

async fn start(cluster: &Arc<Cluster>, ids: &[MemberId]) {
    for id in ids {
        cluster.start_unless_running(*id).await;
    }
}

async fn stop(cluster: &Cluster, ids: &[MemberId]) {
    for id in ids {
        cluster.stop(*id, Stop::PowerLoss).await;
    }
}

/// Creates up to `most` keys, and returns them.
async fn write(cluster: &Arc<Cluster>, most: u64) -> Result<Keys> {
    let (session, mut keys) = (Session::new(cluster.clone(), Place::Client(1)), Keys::new());
    for _ in 0..cluster.world.draw(3, most) {
        let key = cluster.world.draw(0, u64::MAX).to_string();
        let put = |replica: Arc<Subsystems>| {
            let request = PutRequest {
                key: key.clone(),
                ..PutRequest::default()
            };
            async move { replica.admin.put(request).await }
        };
        session
            .ask("put", SETTLE * 2, Repeat::Always, put)
            .await
            .ok()
            .context("a write is not accepted")?;
        keys.insert(key);
    }
    Ok(keys)
}

fn compare(what: &str, found: &Keys, expected: &Keys) -> Result<()> {
    let (lacks, adds) = (
        expected.difference(found).count(),
        found.difference(expected).count(),
    );
    ensure!(
        found == expected,
        "{what} lacks {lacks} keys, and has {adds} of another history"
    );
    Ok(())
}

impl Stage {
    async fn endure(&mut self, fault: CopyFault) -> Result<()> {
        let mut ids = self.cluster.ids();
        start(&self.cluster, &ids).await;
        self.cluster.form().await.map_err(anyhow::Error::msg)?;
        upgrade::finish(self.cluster.clone()).await;
        self.work().await?;
        sleep(SETTLE).await;
        ids.sort_by_cached_key(|_| self.cluster.world.draw(0, 1000));
        let (majority, minority) = ids.split_at(quorum(ids.len()));
        match fault {
            CopyFault::OneRolledBack => self.roll_back_one(ids[0]).await?,
            CopyFault::AllRolledBack => self.roll_back_all(majority, minority).await?,
            CopyFault::CopyElsewhere => self.copy_one(majority).await?,
            CopyFault::Clone => self.clone_majority(majority).await?,
            CopyFault::OldMajority => self.return_after_restore(majority).await?,
        }
        self.keys.extend(write(&self.cluster, 10).await?);
        sleep(SETTLE).await;
        for (id, running) in self.cluster.all_running() {
            compare(
                &format!("r{id}"),
                &keys_of(&running.subsystems.node.state()),
                &self.keys,
            )?;
        }
        Ok(())
    }

    /// Writes some keys, after a failover in half of the cases.
    async fn work(&mut self) -> Result<()> {
        let leader = Vec::from_iter(
            self.cluster
                .leader()
                .filter(|_| self.cluster.world.chance(500)),
        );
        stop(&self.cluster, &leader).await;
        start(&self.cluster, &leader).await;
        for _ in 0..2 {
            sleep(SETTLE / 4).await;
            self.keys.extend(write(&self.cluster, 10).await?);
        }
        Ok(())
    }

    fn copy(&mut self, ids: &[MemberId]) -> Arc<Cluster> {
        let disks = ids
            .iter()
            .map(|id| (*id, self.cluster.snapshot(*id)))
            .collect();
        self.other
            .insert(self.cluster.copy(&self.elsewhere, disks, None))
            .clone()
    }

    async fn roll_back_one(&mut self, id: MemberId) -> Result<()> {
        let (disk, all) = (self.cluster.snapshot(id), self.cluster.ids());
        self.work().await?;
        sleep(SETTLE).await;
        let leader = leader(&self.cluster)?.node.consensus().clone();
        let (log, _) = open_mem(&disk, Arc::new(MetaMachine::new()), Duration::ZERO)?;
        let is_noticed = Some(leader.acknowledged_by(id)) > log.monitor().position();
        ensure!(
            is_noticed || leader.node_id() == id,
            "the leader would let r{id} start"
        );
        // After a restart no member remembers that, and the replica must catch up.
        stop(&self.cluster, &all).await;
        self.cluster.roll_back(id, disk);
        start(&self.cluster, &all).await;
        Ok(())
    }

    async fn roll_back_all(&mut self, older: &[MemberId], newer: &[MemberId]) -> Result<()> {
        let (cluster, mut disks, mut kept) = (self.cluster.clone(), BTreeMap::new(), Keys::new());
        for id in older.iter().chain(newer) {
            self.work().await?;
            sleep(SETTLE / 4).await;
            disks.insert(*id, cluster.snapshot(*id));
            if older.contains(id) {
                kept.clone_from(&self.keys);
            }
        }
        stop(&cluster, &cluster.ids()).await;
        disks
            .into_iter()
            .for_each(|(id, disk)| cluster.roll_back(id, disk));
        start(&cluster, older).await;
        // This quorum cannot know of the later writes.
        self.keys = &kept | &write(&cluster, MANY).await?;
        for id in newer {
            start(&cluster, &[*id]).await;
            let node = replica(&cluster, *id)?.node.clone();
            let applied = keys_of(&node.state());
            sleep(SETTLE).await;
            ensure!(
                keys_of(&node.state()).is_superset(&applied),
                "r{id} has dropped applied entries"
            );
            if node.consensus().fork().is_some() {
                stop(&cluster, &[*id]).await;
            }
        }
        Ok(())
    }

    /// The remaining members have no quorum, but would have one with the copy.
    async fn copy_one(&mut self, majority: &[MemberId]) -> Result<()> {
        stop(&self.cluster, majority).await;
        let copy = self.copy(&majority[..1]);
        start(&copy, &copy.ids()).await;
        ensure!(
            write(&copy, 4).await.is_err(),
            "the copy has accepted writes"
        );
        start(&self.cluster, majority).await;
        Ok(())
    }

    async fn clone_majority(&mut self, majority: &[MemberId]) -> Result<()> {
        let clone = self.copy(majority);
        self.work().await?;
        sleep(SETTLE).await;
        start(&clone, majority).await;
        write(&clone, MANY).await?;
        self.check_stores(&clone).await
    }

    async fn return_after_restore(&mut self, majority: &[MemberId]) -> Result<()> {
        let (old, from_cluster_id) = (
            self.cluster.clone(),
            leader(&self.cluster)?.node.consensus().cluster_id(),
        );
        stop(&old, &old.ids()).await;
        let (disk, id) = self.restore(&from_cluster_id).await?;
        self.cluster = old.copy(&self.elsewhere, [(MemberId(1), disk)].into(), Some(id));
        self.other = Some(old.clone());
        start(&self.cluster, &[MemberId(1)]).await;
        self.work().await?;
        let request = AdoptStoreRequest {
            from_cluster_id,
            force: true,
        };
        leader(&self.cluster)?
            .coordinator
            .adopt_store(request)
            .await?;
        start(&old, majority).await;
        write(&old, MANY).await?;
        self.check_stores(&old).await
    }

    /// Checks that the object store and the backup are this cluster's, and that `other` knows it.
    async fn check_stores(&self, other: &Cluster) -> Result<()> {
        sleep(MARKER_READS).await;
        let (own, marker) = (
            leader(&self.cluster)?,
            self.cluster.store.owner().unwrap_or_default(),
        );
        let epoch = own.node.state().history().id_at(u64::MAX);
        ensure!(
            marker.epochs.first() == epoch.as_ref() && !has_foreign_store(&own),
            "the object store is lost"
        );
        ensure!(
            has_foreign_store(&*leader(other)?),
            "both clusters use the object store"
        );
        let (disk, _) = self.restore(&marker.cluster_id).await?;
        let (_, state) = open_mem(&disk, Arc::new(MetaMachine::new()), Duration::ZERO)?;
        compare("the backup", &keys_of(&state.machine().read()), &self.keys)
    }

    /// Restores a single member from a cluster's backup. Returns its disk and its cluster ID.
    async fn restore(&self, cluster_id: &str) -> Result<(Arc<MemDisk>, String)> {
        let bucket = self.cluster.bucket.as_ref().context("there is no backup")?;
        let target = Target::in_store(Arc::new(bucket.fork()), "bucket");
        let point = RestorePoint::find(
            &target,
            &Catalog::read(&target).await?,
            Some(cluster_id),
            None,
        )
        .await?;
        let (own, disk) = (member(MemberId(1)), MemDisk::new());
        let own = InitialMember {
            name: "new".into(),
            peer_addr: own.peer_addr,
            client_addr: own.client_addr,
        };
        let plan = plan(&point.source, &[own], "new", "", false)?;
        point
            .restore(&plan, Destination::Simulated(&disk), |_, _, _| {})
            .await?;
        Ok((disk, plan.cluster_id))
    }
}
