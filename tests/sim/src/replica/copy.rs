//! Volume snapshots of replicas, and clusters that run on them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use quorate_raft_store::{MemDisk, MemberId};
use quorate_replica::links::recognition;
use quorate_rpc::proto::quorate::peer::PeerProcess;

use super::{Cluster, Host, Running, World};

/// The process IDs of a member and of its copy.
const ORIGINAL: u64 = 1;
const COPY: u64 = 2;

impl Cluster {
    /// Takes a snapshot of a replica's disk.
    pub(crate) fn snapshot(&self, id: MemberId) -> Arc<MemDisk> {
        self.with(id, |host| host.disk.snapshot())
            .unwrap_or_default()
    }

    /// Replaces the disk of a replica that is down.
    pub(crate) fn roll_back(&self, id: MemberId, disk: Arc<MemDisk>) {
        self.with(id, |host| host.disk = disk);
    }

    /// A cluster in another network, with the same object store and backup target. A restored one has a `new_id`.
    pub(crate) fn copy(
        self: &Arc<Self>,
        world: &Arc<World>,
        disks: BTreeMap<MemberId, Arc<MemDisk>>,
        new_id: Option<String>,
    ) -> Arc<Self> {
        let hosts = disks.into_iter().map(|(id, disk)| {
            (
                id,
                Host {
                    disk,
                    ..Host::new(world, id)
                },
            )
        });
        Arc::new(Self {
            original: new_id.is_none().then(|| self.clone()),
            id: new_id.unwrap_or_else(|| self.id.clone()),
            world: world.clone(),
            config: self.config.clone(),
            data_nodes: Vec::new(),
            store: self.store.clone(),
            bucket: self.bucket.clone(),
            ledger: Arc::default(),
            sabotage: None,
            trap: Mutex::default(),
            directories: Mutex::default(),
            is_upgraded: AtomicBool::new(true),
            hosts: Mutex::new(hosts.collect()),
            hosts_made: AtomicU64::new(self.ids().len() as u64),
            overheard: Mutex::default(),
        })
    }

    /// The process that `own` is connected to as the member `target`.
    pub(crate) fn peer(&self, own: MemberId, target: MemberId) -> Option<Arc<Running>> {
        let Some(original) = self
            .original
            .as_ref()
            .filter(|_| !self.ids().contains(&target))
        else {
            return self.running(target);
        };
        let found = PeerProcess {
            process_id: ORIGINAL,
            is_running: original.running(own).is_some(),
        };
        recognition::check(COPY, Some(found), true).ok()?;
        original.running(target)
    }
}
