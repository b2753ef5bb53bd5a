//! Fault injection for tests: every disk operation of a store can be observed, failed or cut short.
//!
//! Invariant: a failed operation has no effect. None of this code runs unless a test enables it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::engine::rocks::RocksVolume;
use crate::engine::{BatchOp, Block, Engine, ReadView, ViewTask, Volume};
use crate::state::tables::machine_key;
use crate::{
    DataDir, Entry, EntryPayload, LogId, LogStore, MemDisk, OpenError, Options, Payload,
    StateMachine, StateStore, WriterMode, open_volume, rocks_volume,
};

/// What is about to happen on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A batch or block is written, and may be lost with the power.
    Write,
    /// What was written is made durable.
    Sync,
    /// A copy of a database is made.
    Checkpoint,
    /// A database or block is made, or opened for writing.
    Open,
    /// A database or block is removed.
    Remove,
    /// A database is renamed.
    Rename,
    /// Another state becomes the live one.
    Point,
}

/// One step on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// What happens.
    pub action: Action,
    /// To which database or block.
    pub name: String,
}

/// Decides about each step before it is taken. An error is what the disk answers; a test of kills
/// ends the process here.
pub trait Faults: Send + Sync + 'static {
    /// Called before every step.
    fn before(&self, step: &Step) -> io::Result<()>;
}

impl<F: Fn(&Step) -> io::Result<()> + Send + Sync + 'static> Faults for F {
    fn before(&self, step: &Step) -> io::Result<()> {
        self(step)
    }
}

/// Like [`open`](crate::open), asking `faults` before every step.
pub fn open_with_faults<M: StateMachine>(
    dir: &DataDir,
    machine: Arc<M>,
    options: &Options,
    faults: Arc<dyn Faults>,
) -> Result<(LogStore, StateStore<M>), OpenError> {
    let inner = rocks_volume(dir, options)?;
    let volume = Arc::new(FaultyVolume { inner, faults });
    open_volume(volume, machine, options, WriterMode::Thread)
}

/// Like [`open_mem`](crate::open_mem), asking `faults` before every step.
pub fn open_mem_with_faults<M: StateMachine>(
    disk: &Arc<MemDisk>,
    machine: Arc<M>,
    sync_latency: Duration,
    faults: Arc<dyn Faults>,
) -> Result<(LogStore, StateStore<M>), OpenError> {
    let inner: Arc<dyn Volume> = Arc::new(disk.volume());
    let volume = Arc::new(FaultyVolume { inner, faults });
    let mode = WriterMode::Task { sync_latency };
    open_volume(volume, machine, &Options::default(), mode)
}

/// Takes a row out of the state of a stopped member: a loss that neither its log nor a checksum shows.
///
/// # Errors
/// There is no state, or the disk failed.
pub fn lose_row(dir: &DataDir, key: &[u8]) -> io::Result<()> {
    let volume = RocksVolume::open_existing(dir.path(), &Options::default(), dir.lock());
    let live = volume.read_pointer()?.ok_or(io::ErrorKind::NotFound)?;
    let state = volume.open(&live)?;
    let key = machine_key(key);
    state.write(vec![BatchOp::Delete { key }], false)?;
    state.flush()
}

fn ask(faults: &Arc<dyn Faults>, action: Action, name: &str) -> io::Result<()> {
    faults.before(&Step {
        action,
        name: name.to_owned(),
    })
}

struct FaultyVolume {
    inner: Arc<dyn Volume>,
    faults: Arc<dyn Faults>,
}

impl FaultyVolume {
    fn engine(&self, name: &str, inner: Arc<dyn Engine>) -> Arc<dyn Engine> {
        Arc::new(FaultyEngine {
            inner,
            faults: self.faults.clone(),
            name: name.to_owned(),
        })
    }
}

impl Volume for FaultyVolume {
    fn exists(&self, name: &str) -> io::Result<bool> {
        self.inner.exists(name)
    }

    fn folder(&self, name: &str) -> Option<PathBuf> {
        self.inner.folder(name)
    }

    fn display_path(&self, name: &str) -> String {
        self.inner.display_path(name)
    }

    fn create_block(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        ask(&self.faults, Action::Open, name)?;
        self.inner.create_block(name, bytes)
    }

    fn open_block(&self, name: &str) -> io::Result<Arc<dyn Block>> {
        Ok(Arc::new(FaultyBlock {
            inner: self.inner.open_block(name)?,
            faults: self.faults.clone(),
            name: name.to_owned(),
        }))
    }

    fn list_blocks(&self, folder: &str) -> io::Result<Vec<String>> {
        self.inner.list_blocks(folder)
    }

    fn remove_block(&self, name: &str) -> io::Result<()> {
        ask(&self.faults, Action::Remove, name)?;
        self.inner.remove_block(name)
    }

    fn is_upgraded(&self) -> bool {
        self.inner.is_upgraded()
    }

    fn upgrade(&self) -> io::Result<()> {
        self.inner.upgrade()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn Engine>> {
        ask(&self.faults, Action::Open, name)?;
        Ok(self.engine(name, self.inner.open(name)?))
    }

    fn open_copy(&self, name: &str) -> io::Result<Arc<dyn Engine>> {
        ask(&self.faults, Action::Open, name)?;
        Ok(self.engine(name, self.inner.open_copy(name)?))
    }

    fn open_read(&self, name: &str) -> io::Result<Arc<dyn Engine>> {
        Ok(self.engine(name, self.inner.open_read(name)?))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.inner.list(folder)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        ask(&self.faults, Action::Remove, name)?;
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        ask(&self.faults, Action::Rename, from)?;
        self.inner.rename(from, to)
    }

    fn read_pointer(&self) -> io::Result<Option<String>> {
        self.inner.read_pointer()
    }

    fn write_pointer(&self, name: &str) -> io::Result<()> {
        ask(&self.faults, Action::Point, name)?;
        self.inner.write_pointer(name)
    }

    fn may_use_threads(&self) -> bool {
        self.inner.may_use_threads()
    }
}

struct FaultyBlock {
    inner: Arc<dyn Block>,
    faults: Arc<dyn Faults>,
    name: String,
}

impl Block for FaultyBlock {
    fn read(&self, offset: u64, limit: usize) -> io::Result<Vec<u8>> {
        self.inner.read(offset, limit)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        ask(&self.faults, Action::Write, &self.name)?;
        self.inner.write(offset, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        ask(&self.faults, Action::Sync, &self.name)?;
        self.inner.sync()
    }
}

struct FaultyEngine {
    inner: Arc<dyn Engine>,
    faults: Arc<dyn Faults>,
    name: String,
}

impl Engine for FaultyEngine {
    fn write(&self, batch: Vec<BatchOp>, sync: bool) -> io::Result<()> {
        ask(&self.faults, Action::Write, &self.name)?;
        if sync && let Err(refused) = ask(&self.faults, Action::Sync, &self.name) {
            // Written, and not synced.
            self.inner.write(batch, false)?;
            return Err(refused);
        }
        self.inner.write(batch, sync)
    }

    fn wait_writable(&self) -> io::Result<()> {
        self.inner.wait_writable()
    }

    fn live(&self) -> &dyn ReadView {
        self.inner.live()
    }

    fn with_view(&self, f: &mut dyn FnMut(&dyn ReadView)) -> io::Result<()> {
        self.inner.with_view(f)
    }

    fn fork_view(&self, f: ViewTask) -> io::Result<()> {
        self.inner.fork_view(f)
    }

    fn flush(&self) -> io::Result<()> {
        ask(&self.faults, Action::Sync, &self.name)?;
        self.inner.flush()
    }

    fn checkpoint(&self, name: &str) -> io::Result<()> {
        ask(&self.faults, Action::Checkpoint, name)?;
        self.inner.checkpoint(name)
    }

    fn upgrade(&self) -> io::Result<()> {
        self.inner.upgrade()
    }

    fn compact_range(&self, from: Vec<u8>, to: Vec<u8>) {
        self.inner.compact_range(from, to);
    }
}

/// Applies entries to a state in one write, though they stand in no log. Gives the machine's replies.
///
/// # Errors
/// What the machine or the disk says.
pub fn apply_at_once<M: StateMachine>(
    state: &StateStore<M>,
    entries: impl IntoIterator<Item = (LogId, Bytes)>,
) -> io::Result<Vec<Bytes>> {
    let entries = entries.into_iter().map(|(log_id, payload)| {
        let payload = EntryPayload::Normal(Payload(payload));
        (Entry { log_id, payload }, true)
    });
    state.apply_entries(entries.collect())
}
