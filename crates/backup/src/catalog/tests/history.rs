//! Generates a target as real clusters would write it, and records each cluster's true states for comparison.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use quorate_meta::command::{Command, encode_entry_at, unfenced};
use quorate_meta::{Ts, pb};
use quorate_raft_store::testing::apply_at_once;
use quorate_raft_store::{
    Entry, EntryPayload, MemDisk, Payload, SnapshotOrigin, StateStore, log_id, open_mem,
};
use quorate_replica::MetaMachine;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::catalog::Catalog;
use crate::chain::Chain;
use crate::encryption::{Encryption, generate_key};
use crate::target::{ClusterRecord, RecordName, SnapshotName, Target};

/// A state that a cluster had.
#[derive(Clone, Copy, Debug)]
pub struct TrueState {
    /// The state's timestamp, which no other state of any cluster has.
    pub mark: Ts,
    pub wall_ms: u64,
}

struct Cluster {
    id: String,
    store: StateStore<MetaMachine>,
    log: Vec<Entry>,
    chain: Chain,
    /// Nearest ancestor first, each with the log index that was restored from it.
    ancestors: Vec<(String, u64)>,
}

pub struct History {
    pub rng: StdRng,
    pub target: Target,
    pub store: Arc<InMemory>,
    /// The states of each cluster since its first snapshot, by log index.
    pub states: BTreeMap<String, BTreeMap<u64, TrueState>>,
    /// The cluster that was restored last, or the original one.
    pub current: String,
    /// Whether a file was deleted or changed, or an unrelated cluster wrote to the target.
    pub is_damaged: bool,
    /// Whether any file's content does not match its name.
    pub is_corrupt: bool,
    /// Clusters that the current one has not replaced.
    pub rivals: Vec<String>,
    now_ms: u64,
    marks: u64,
}

fn apply(store: &StateStore<MetaMachine>, entry: &Entry) {
    if let EntryPayload::Normal(payload) = &entry.payload {
        apply_at_once(store, [(entry.log_id, payload.0.clone())]).unwrap();
    }
}

impl History {
    pub async fn generate(seed: u64) -> Self {
        let store = Arc::new(InMemory::new());
        let keys = match seed % 4 {
            0 => Encryption::parse(&generate_key()).unwrap(),
            _ => Encryption::default(),
        };
        let mut history = Self {
            rng: StdRng::seed_from_u64(seed),
            target: Target::in_store(store.clone(), "target").with_encryption(keys),
            store,
            states: BTreeMap::new(),
            current: String::new(),
            is_damaged: false,
            is_corrupt: false,
            rivals: Vec::new(),
            now_ms: 1_800_000_000_000,
            marks: 0,
        };
        let mut cluster = history.begin(Vec::new(), Vec::new()).await;
        for _ in 0..history.rng.random_range(3..20) {
            history.step(&mut cluster).await;
        }
        history.current = cluster.id;
        history
    }

    async fn step(&mut self, cluster: &mut Cluster) {
        match self.rng.random_range(0..40) {
            0..16 => {}
            16..20 => self.snapshot(cluster).await,
            // A deposed leader also uploads a piece.
            20..24 => {
                self.write(cluster).await;
                let chain = cluster.chain.clone();
                self.archive(cluster).await;
                cluster.chain = chain;
            }
            // The log was purged while the target was unreachable.
            24..26 => {
                self.write(cluster).await;
                self.restart_chain(cluster).await;
            }
            26..28 => self.now_ms += self.rng.random_range(5_000..60_000),
            28..30 => self.now_ms -= self.rng.random_range(5_000..60_000),
            30..34 => {
                let mut old = self.restore(cluster).await;
                // The old cluster was not stopped.
                if self.rng.random_bool(0.2) {
                    self.write(&mut old).await;
                    self.archive(&mut old).await;
                    self.rivals.push(old.id);
                }
            }
            34 => {
                let stranger = self.begin(Vec::new(), Vec::new()).await;
                self.rivals.push(stranger.id);
            }
            35 => {
                for name in ["README", "manual.snapshot", "log/x/1.piece", "log/.keep"] {
                    self.store.put(&name.into(), "x".into()).await.unwrap();
                }
            }
            _ => {}
        }
        self.is_damaged |= !self.rivals.is_empty();
        self.write(cluster).await;
        self.archive(cluster).await;
        if self.rng.random_bool(0.08) {
            self.damage().await;
        }
    }

    /// Starts a cluster that continues `log`.
    async fn begin(&mut self, log: Vec<Entry>, ancestors: Vec<(String, u64)>) -> Cluster {
        let machine = Arc::new(MetaMachine::new());
        let (_, store) = open_mem(&MemDisk::new(), machine, Duration::ZERO).unwrap();
        log.iter().for_each(|entry| apply(&store, entry));
        let id = format!("{:08x}", self.rng.random::<u32>());
        let catalog = Catalog::read(&self.target).await.unwrap();
        let end = |(id, index): &(String, u64)| {
            let listed = catalog.cluster(id).map_or(0, |it| it.last_index());
            (id.clone(), listed.max(*index))
        };
        let ends = ancestors.iter().map(end).collect();
        let name = RecordName {
            cluster_id: id.clone(),
            target_id: 1,
        };
        let record = ClusterRecord::new(ancestors.first().cloned(), ends);
        self.target.write_record(&name, &record).await.unwrap();
        self.rivals
            .retain(|rival| ancestors.iter().all(|(id, _)| id != rival));
        let mut cluster = Cluster {
            chain: Chain::begin(id.clone(), 0, 0, 0),
            id,
            store,
            log,
            ancestors,
        };
        self.write(&mut cluster).await;
        self.restart_chain(&mut cluster).await;
        cluster
    }

    /// Replaces the cluster with one that was restored from any of its states, and returns the old one.
    async fn restore(&mut self, cluster: &mut Cluster) -> Cluster {
        let indexes: Vec<u64> = self.states[&cluster.id].keys().copied().collect();
        let index = *indexes.choose(&mut self.rng).unwrap();
        let mut ancestors = vec![(cluster.id.clone(), index)];
        ancestors.extend(cluster.ancestors.clone());
        let log = cluster.log[..=index as usize].to_vec();
        let restored = self.begin(log, ancestors).await;
        std::mem::replace(cluster, restored)
    }

    async fn write(&mut self, cluster: &mut Cluster) {
        for _ in 0..self.rng.random_range(2..6) {
            self.now_ms += self.rng.random_range(0..800);
            self.marks += 1;
            let (mark, index) = (Ts(self.marks), cluster.log.len() as u64);
            let command = Command::AdvanceClock(pb::AdvanceClock { bound: mark.0 });
            let payload = encode_entry_at(self.now_ms, vec![unfenced(mark, command)]);
            let entry = Entry {
                log_id: log_id(1, index),
                payload: EntryPayload::Normal(Payload(payload)),
            };
            apply(&cluster.store, &entry);
            cluster.log.push(entry);
            let wall_ms = self.now_ms;
            let states = self.states.entry(cluster.id.clone()).or_default();
            states.insert(index, TrueState { mark, wall_ms });
        }
    }

    async fn archive(&mut self, cluster: &mut Cluster) {
        let (archive, applied) = (self.target.archive(&cluster.id), cluster.store.applied());
        while let entries @ [_, ..] = &cluster.log[cluster.chain.archived_index as usize + 1..] {
            let chain = &mut cluster.chain;
            chain.extend(entries.to_vec(), &applied, self.now_ms);
            chain.write(&archive, 0).await.unwrap();
        }
    }

    async fn snapshot(&mut self, cluster: &Cluster) {
        let origin = SnapshotOrigin {
            cluster_id: cluster.id.clone(),
            created_ms: self.now_ms,
            release: "test".into(),
        };
        let export = cluster.store.export(origin).await.unwrap();
        let file = self.target.snapshot(&SnapshotName {
            cluster_id: cluster.id.clone(),
            created_ms: self.now_ms,
            index: export.applied.index().unwrap(),
        });
        let writing = file.write(export.bytes, export.frames, |_| Ok(()));
        writing.await.unwrap();
    }

    async fn restart_chain(&mut self, cluster: &mut Cluster) {
        self.snapshot(cluster).await;
        let index = cluster.log.len() as u64 - 1;
        cluster.chain = Chain::begin(cluster.id.clone(), index, self.now_ms, 0);
    }

    pub async fn files(&self) -> Vec<Path> {
        let listing = self.store.list(None).map_ok(|it| it.location);
        listing.try_collect().await.unwrap()
    }

    /// Deletes a file, truncates it, or overwrites it with another.
    async fn damage(&mut self) {
        let files = self.files().await;
        let [file, other] = [(); 2].map(|()| files.choose(&mut self.rng).unwrap());
        self.is_damaged = true;
        if self.rng.random_bool(0.7) {
            return self.store.delete(file).await.unwrap();
        }
        let source = *[file, other].choose(&mut self.rng).unwrap();
        let content = self.store.get(source).await.unwrap().bytes().await;
        let mut content = content.unwrap();
        // Records are not authenticated, so a copy of another cluster's record would be undetectable. Truncate instead.
        if source == file || RecordName::parse(file.as_ref()).is_some() {
            content.truncate(self.rng.random_range(0..content.len().max(1)));
        }
        self.store.put(file, content.into()).await.unwrap();
        self.is_corrupt = true;
    }
}
