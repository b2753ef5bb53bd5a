//! Reads a data directory whose files are from different moments, such as a copy of a running member's.
//!
//! Invariant: the directory is not changed, so a member that has lost acknowledged entries still cannot start on it.

use std::io;
use std::sync::Arc;

use crate::engine::Volume;
use crate::engine::overlay::OverlayEngine;
use crate::engine::rocks::RocksVolume;
use crate::log::SalvagedLog;
use crate::state::database::Database;
use crate::{DataDir, Entry, LogId, Options, StateMachine, StateStore, is_damage};

/// Entries that are applied at a time.
const REPLAY_ENTRIES: usize = 256;

/// A prefix of a member's history, from which a new cluster can be made.
pub struct Salvage<M: StateMachine> {
    /// The newest readable state, with the committed entries applied in memory. Read it with
    /// [`export_at_rest`](StateStore::export_at_rest).
    pub state: StateStore<M>,
    /// The consecutive entries that follow the state on disk.
    pub entries: Vec<Entry>,
    /// The last entry that the member is known to have acknowledged.
    pub acknowledged: Option<LogId>,
}

impl<M: StateMachine> Salvage<M> {
    /// Reads the directory, and loads `machine`.
    ///
    /// # Errors
    /// Neither the state nor a snapshot can be read, or they and the log are empty.
    pub fn open(directory: &DataDir, machine: Arc<M>) -> io::Result<Self> {
        let volume =
            RocksVolume::open_existing(directory.path(), &Options::default(), directory.lock());
        let volume: Arc<dyn Volume> = Arc::new(volume);
        let (applied, db) = newest_state(&volume)?;
        let SalvagedLog {
            entries,
            committed,
            acknowledged,
        } = SalvagedLog::read(&volume, applied)?;
        if applied.is_none() && entries.is_empty() {
            return Err(io::Error::other("no log entry can be read"));
        }
        let db = db.with_engine(|under| Arc::new(OverlayEngine::new(under, Vec::new())));
        let state = StateStore::over(db, machine)?;
        let count = entries.partition_point(|entry| Some(entry.log_id) <= committed);
        for batch in entries.split_at(count).0.chunks(REPLAY_ENTRIES) {
            state.apply_entries(batch.iter().map(|entry| (entry.clone(), false)).collect())?;
        }
        Ok(Self {
            state,
            entries,
            acknowledged,
        })
    }
}

/// The newest of the live state and the snapshots that opens, and its last entry.
fn newest_state(volume: &Arc<dyn Volume>) -> io::Result<(Option<LogId>, Arc<Database>)> {
    let snapshots = volume.list("snapshots").unwrap_or_default().into_iter();
    let snapshots = snapshots.filter(|name| name.parse::<u64>().is_ok());
    let mut readable = Vec::new();
    for name in snapshots
        .map(|name| format!("snapshots/{name}"))
        .chain(volume.read_pointer()?)
    {
        match Database::open_read(volume, name).and_then(|db| Ok((db.applied()?.log_id, db))) {
            Ok(state) => readable.push(state),
            Err(error) if is_damage(&error) => {}
            Err(error) => return Err(error),
        }
    }
    let newest = readable.into_iter().max_by_key(|(applied, _)| *applied);
    newest.ok_or_else(|| io::Error::other("neither the state nor a snapshot can be read"))
}
