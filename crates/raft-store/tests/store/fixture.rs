//! A key/value machine, and short ways to open and fill stores.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use quorate_raft_store::{
    AppliedEntry, Commit, DataDir, DataDirIdentity, Entry, EntryPayload, FORMAT_VERSION, LogStore,
    MemDisk, Member, MemberId, Membership, Options, Payload, ReadView, RowChange, SnapshotData,
    StateMachine, StateStore, TypeConfig, log_id, open, open_mem,
};
use tempfile::TempDir;

pub type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// `key=value` puts, `key` deletes, `from..to` deletes a range.
#[derive(Default)]
pub struct Kv {
    pub rows: RwLock<Rows>,
}

pub fn scan(view: &dyn ReadView) -> io::Result<Rows> {
    let mut rows = Rows::new();
    view.scan(b"", b"", &mut |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

impl StateMachine for Kv {
    fn load(&self, view: &dyn ReadView) -> io::Result<()> {
        *self.rows.write().unwrap() = scan(view)?;
        Ok(())
    }

    fn apply(&self, entries: Vec<AppliedEntry>, commit: &mut Commit<'_>) -> io::Result<()> {
        let mut rows = self.rows.write().unwrap();
        for entry in entries {
            let text = entry.payload.to_vec();
            let split = |mark: &[u8]| {
                let at = text.windows(mark.len()).position(|part| part == mark)?;
                Some((text[..at].to_vec(), text[at + mark.len()..].to_vec()))
            };
            let row = if let Some((key, value)) = split(b"=") {
                rows.insert(key.clone(), value.clone());
                RowChange::Put { key, value }
            } else if let Some((from, to)) = split(b"..") {
                rows.retain(|key, _| *key < from || *key >= to);
                RowChange::DeleteRange { from, to }
            } else {
                rows.remove(&text);
                RowChange::Delete { key: text }
            };
            commit.entry(entry.log_id, vec![row], Bytes::new());
        }
        commit.flush()
    }
}

pub type Stores = (LogStore, StateStore<Kv>);

pub fn small() -> Options {
    Options {
        log_cache_bytes: 2048,
        log_queue_bytes: 8192,
        log_read_bytes: 512,
        write_buffer_bytes: 1 << 20,
        block_cache_bytes: 1 << 20,
        open_tables: None,
    }
}

/// A folder that belongs to member 1 of cluster `test`.
pub struct Folder(pub TempDir);

impl Folder {
    pub fn new() -> Self {
        Self::of_format(FORMAT_VERSION)
    }

    pub fn of_format(format_version: u32) -> Self {
        let folder = Self(TempDir::new().unwrap());
        folder
            .dir()
            .init(DataDirIdentity {
                format_version,
                cluster_id: "test".into(),
                node_id: MemberId(1),
            })
            .unwrap();
        folder
    }

    pub fn dir(&self) -> DataDir {
        DataDir::open(self.0.path()).unwrap()
    }

    pub fn open(&self) -> Stores {
        open(&self.dir(), Arc::default(), &small()).unwrap()
    }
}

pub fn open_disk(disk: &Arc<MemDisk>) -> Stores {
    open_mem(disk, Arc::default(), Duration::ZERO).unwrap()
}

pub fn normal(term: u64, index: u64, text: &str) -> Entry {
    Entry {
        log_id: log_id(term, index),
        payload: EntryPayload::Normal(Payload(Bytes::copy_from_slice(text.as_bytes()))),
    }
}

pub fn members(term: u64, index: u64, ids: &[u64]) -> Entry {
    let nodes: BTreeMap<MemberId, Member> = ids
        .iter()
        .map(|id| {
            let member = Member {
                peer_addr: format!("peer-{id}"),
                client_addr: format!("client-{id}"),
            };
            (MemberId(*id), member)
        })
        .collect();
    let voters = ids.iter().copied().map(MemberId).collect();
    let membership = Membership::new(vec![voters], nodes).unwrap();
    Entry {
        log_id: log_id(term, index),
        payload: EntryPayload::Membership(membership),
    }
}

/// A snapshot of the state as it is.
pub async fn built(state: &StateStore<Kv>) -> SnapshotData {
    let mut builder = state.clone().get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap().snapshot
}

/// A small history: membership, puts, a delete, a blank.
pub fn history() -> Vec<Entry> {
    let mut entries = vec![members(1, 0, &[1, 2, 3])];
    for index in 1..=40 {
        entries.push(normal(
            1,
            index,
            &format!("key-{:03}=value {index}", index % 17),
        ));
    }
    entries.push(Entry {
        log_id: log_id(2, 41),
        payload: EntryPayload::Blank,
    });
    entries.push(normal(2, 42, "key-003"));
    entries.push(normal(2, 43, "empty="));
    entries
}

pub async fn apply(state: &mut StateStore<Kv>, entries: Vec<Entry>) {
    let items = entries.into_iter().map(|entry| Ok((entry, None)));
    state.apply(stream::iter(items)).await.unwrap();
}

/// Appends and waits until the entries are on disk.
pub async fn append(log: &mut LogStore, entries: Vec<Entry>) -> io::Result<()> {
    let (done, wait) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(done)).await?;
    wait.await.unwrap()
}

/// The machine's memory, which must equal its stored rows.
pub fn rows(state: &StateStore<Kv>) -> Rows {
    let stored = state.with_view(scan).unwrap().unwrap();
    assert_eq!(*state.machine().rows.read().unwrap(), stored);
    stored
}

/// Entries that do not compress.
pub fn bulky(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
    let mut state = 1u64;
    indexes
        .map(|index| {
            let noise: String = (0..512)
                .map(|_| {
                    state = state
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1);
                    format!("{:08x}", state >> 32)
                })
                .collect();
            normal(term, index, &format!("k={noise}"))
        })
        .collect()
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap() {
        let item = item.unwrap();
        let target = to.join(item.file_name());
        if item.file_type().unwrap().is_dir() {
            copy(&item.path(), &target);
        } else {
            fs::copy(item.path(), target).unwrap();
        }
    }
}
