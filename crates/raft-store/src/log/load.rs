//! Opens a log and verifies that it is contiguous and contains everything its durability marker records.
//!
//! Invariant: apart from replaying the last groups from the marker, the log is not modified until every check has
//! passed. Once it is open, all of it is on disk and the marker records its last entry.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use super::batch;
use super::codec::{Meta, START, get_meta, is_committed, put_group};
use super::files::{EntryFiles, FileIndexes};
use super::reader::DiskLog;
use super::store::{corrupt, purge_writes};
use super::tail::LogTail;
use crate::Options;
use crate::engine::overlay::OverlayEngine;
use crate::engine::{BatchOp, Engine, Volume};
use crate::inspect::LogReport;
use crate::machine::StateMachine;
use crate::state::{REPLAY_BYTES, StateStore};
use crate::types::{LogId, payload_bytes};
use crate::witness::{self, ChainPosition, LogEvidence, Testimony, Witness};

/// The log database's name.
pub(crate) const NAME: &str = "log";

/// A file that cannot be used, and why.
pub(crate) struct Refused {
    pub(crate) name: &'static str,
    pub(crate) source: io::Error,
}

fn refused(name: &'static str) -> impl Fn(io::Error) -> Refused {
    move |source| Refused { name, source }
}

/// A log that was found whole.
pub(crate) struct OpenedLog {
    disk: DiskLog,
    files: FileIndexes,
    witness: Witness,
    tail: LogTail,
    group: u64,
}

impl OpenedLog {
    /// Opens the log of a volume and checks it against its witness. A volume with neither gets
    /// both.
    pub(crate) fn open(volume: &Arc<dyn Volume>, options: &Options) -> Result<Self, Refused> {
        let in_log = refused(NAME);
        let in_witness = refused(witness::NAME);
        let has_log = volume.exists(NAME).map_err(&in_log)?;
        if !volume.exists(witness::NAME).map_err(&in_witness)? {
            if has_log {
                return Err(in_witness(corrupt(
                    "it is missing, so the log cannot be checked for lost writes",
                )));
            }
            volume
                .create_block(witness::NAME, &witness::empty_witness())
                .map_err(&in_witness)?;
        }
        let witness = volume
            .open_block(witness::NAME)
            .and_then(Witness::open)
            .map_err(&in_witness)?;
        if !has_log && !witness.testimony().is_blank() {
            return Err(in_log(corrupt(match witness.testimony().last {
                Some(last) => format!("it is missing, with entries up to {}", last.log_id),
                None => "it is missing".to_owned(),
            })));
        }
        let engine = volume.open(NAME).map_err(&in_log)?;
        let volume = volume.clone();
        Self::complete(DiskLog { engine, volume }, witness, options).map_err(in_log)
    }

    /// Writes the last groups again, which only the witness may have, and checks the log.
    pub(super) fn complete(
        disk: DiskLog,
        mut witness: Witness,
        options: &Options,
    ) -> io::Result<Self> {
        if let Some(batch) = missing(&*disk.engine, &mut witness)? {
            disk.engine.write(batch, true)?;
        }
        Self::check(disk, witness, options)
    }

    /// The same for looking only: nothing is made or changed.
    pub(crate) fn open_read_only(
        volume: &Arc<dyn Volume>,
        options: &Options,
    ) -> Result<Self, Refused> {
        let mut witness = volume
            .open_block(witness::NAME)
            .and_then(Witness::open)
            .map_err(refused(witness::NAME))?;
        let looked = volume.open_read(NAME).and_then(|engine| {
            let engine = match missing(&*engine, &mut witness)? {
                Some(batch) => Arc::new(OverlayEngine::new(engine, batch)),
                None => engine,
            };
            let volume = volume.clone();
            Self::check(DiskLog { engine, volume }, witness, options)
        });
        looked.map_err(refused(NAME))
    }

    /// What was found.
    pub(crate) fn report(&self) -> LogReport {
        LogReport {
            stats: self.tail.stats(),
            purged: self.purged(),
            committed: self.tail.committed,
            vote: self.tail.vote,
        }
    }

    /// Checks a log against `witness`.
    fn check(disk: DiskLog, witness: Witness, options: &Options) -> io::Result<Self> {
        let testimony = *witness.testimony();
        let (tail, files, found) = load(&disk, &testimony, options)?;
        testimony.check(&found)?;
        Ok(Self {
            disk,
            files,
            witness,
            tail,
            group: found.group,
        })
    }

    /// The entries that are known to be committed.
    pub(crate) fn committed(&self) -> CommittedEntries {
        let end = self.tail.committed.map_or(0, |id| id.index + 1);
        CommittedEntries {
            disk: self.disk.clone(),
            indexes: self.tail.first_index()..end.min(self.tail.end_index()),
        }
    }

    /// The last entry the log gave up.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.tail.purged.map(|purged| purged.log_id)
    }

    /// Makes all that was found durable. If the log ends before `applied`, the last entry of the state, it resumes
    /// after that entry.
    pub(super) fn resume_after(
        mut self,
        applied: Option<LogId>,
    ) -> io::Result<(DiskLog, EntryFiles, Witness, LogTail)> {
        self.disk.engine.flush()?;
        self.witness.renew(self.testimony())?;
        match applied {
            Some(applied) if applied.index >= self.tail.end_index() => {
                // A power loss may have taken entries from the log that this member had not acknowledged. The
                // others may have committed them all the same, and the state may have kept them: then the log
                // resumes after the state.
                tracing::warn!(
                    %applied,
                    last = ?self.tail.last(),
                    "the log ends before the applied state; continuing the log from the applied index"
                );
                let upto = ChainPosition {
                    log_id: applied,
                    link: START,
                };
                self.group += 1;
                let mut batch = purge_writes(0, &upto);
                batch.push(put_group(self.group));
                self.disk.engine.write(batch, true)?;
                self.files = FileIndexes::default();
                self.tail.purge(upto);
                self.witness.log_is_synced();
                self.witness.record(self.testimony(), None)?;
            }
            Some(applied) if applied.index >= self.tail.first_index() => {
                self.check_applied(applied)?;
            }
            _ => {}
        }
        let files = EntryFiles::open(self.disk.volume.clone(), self.files)?;
        Ok((self.disk, files, self.witness, self.tail))
    }

    fn testimony(&self) -> Testimony {
        Testimony {
            group: self.group,
            last: self.tail.last(),
            vote: self.tail.vote,
        }
    }

    /// What was applied was committed, so the log cannot hold another entry in its place.
    fn check_applied(&self, applied: LogId) -> io::Result<()> {
        let index = applied.index;
        self.disk.scan(index..index.saturating_add(1), |stored, _| {
            let held = stored.position()?.log_id;
            if held == applied {
                return Ok(ControlFlow::Break(()));
            }
            Err(corrupt(format!(
                "log entry {index} is {held}, but {applied} was applied to the state"
            )))
        })
    }
}

/// The committed part of a log, as it was opened.
pub(crate) struct CommittedEntries {
    disk: DiskLog,
    indexes: Range<u64>,
}

impl CommittedEntries {
    /// Whether a state that has applied the entry at `applied` lacks some of them, and can continue with them.
    pub(crate) fn follow(&self, applied: Option<u64>) -> bool {
        self.indexes.contains(&applied.map_or(0, |index| index + 1))
    }

    /// Applies those that `state` lacks: it has lost all changes since its last flush.
    pub(crate) fn replay<M: StateMachine>(&self, state: &StateStore<M>) -> io::Result<()> {
        let applied = state.applied().index();
        if !self.follow(applied) {
            return Ok(());
        }
        let indexes = applied.map_or(0, |index| index + 1)..self.indexes.end;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        self.disk.scan(indexes, |stored, _| {
            let entry = stored.entry()?;
            bytes += payload_bytes(&entry);
            batch.push((entry, false));
            if bytes >= REPLAY_BYTES || stored.index + 1 == self.indexes.end {
                state.apply_entries(std::mem::take(&mut batch))?;
                bytes = 0;
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}

/// One batch of the last groups, which the log may lack, if the witness has them.
pub(super) fn missing(
    engine: &dyn Engine,
    witness: &mut Witness,
) -> io::Result<Option<Vec<BatchOp>>> {
    let group = meta_of(engine)?.group;
    let mut writes = Vec::new();
    for batch in witness.missing_batches(group) {
        writes.extend(batch::decode(&batch)?);
    }
    if group == witness.testimony().group {
        // The log may have a newer commit index, which an idle writer stores without a group.
        writes.retain(|write| !is_committed(write));
    }
    Ok((!writes.is_empty()).then_some(writes))
}

pub(super) fn meta_of(engine: &dyn Engine) -> io::Result<Meta> {
    let mut meta = None;
    engine.with_view(&mut |view| meta = Some(get_meta(|key| view.get(key))))?;
    meta.unwrap_or_else(|| Err(io::Error::other("cannot open a read view of the log")))
}

/// Reads what the database holds and checks that it is one whole log.
fn load(
    disk: &DiskLog,
    testimony: &Testimony,
    options: &Options,
) -> io::Result<(LogTail, FileIndexes, LogEvidence)> {
    let meta = meta_of(&*disk.engine)?;
    let mut files = FileIndexes::default();
    let mut tail = LogTail::new(
        options.log_cache_bytes,
        meta.vote,
        meta.committed,
        meta.purged,
    );
    let mut at_last = None;
    let promised = testimony.last.map(|last| last.log_id.index);
    disk.scan(0..u64::MAX, |stored, file| {
        let index = stored.index;
        let position = stored.position()?;
        if let Some(last) = tail.last() {
            let next = last.log_id.index.saturating_add(1);
            if next != index {
                return Err(corrupt(format!(
                    "the log has entry {index} where entry {next} was expected"
                )));
            }
            if last.log_id >= position.log_id {
                return Err(corrupt(format!(
                    "the log's term decreases at entry {index}"
                )));
            }
        }
        stored.check_follows(tail.last_link())?;
        tail.add_stored(position, stored.bytes());
        if let Some(file) = file {
            files.add(file, index);
        }
        if promised == Some(index) {
            at_last = Some(position);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let found = LogEvidence {
        group: meta.group,
        purged: meta.purged.map(|purged| purged.log_id),
        last: tail.last().map(|last| last.log_id),
        vote: meta.vote,
        at_last,
    };
    Ok((tail, files, found))
}
