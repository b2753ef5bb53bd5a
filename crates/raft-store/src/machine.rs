//! The interface of a replicated state machine, and the batch into which it commits.
//!
//! Invariants: rows, applied log id, membership and digest are updated in one atomic write; entries are committed in
//! log order, each exactly once; after a failed write, nothing more is written.

mod digest;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use quorate_planted::planted;

use crate::codec;
use crate::engine::{BatchOp, ReadView, ViewTask, sort_by_key};
use crate::state::database::Database;
use crate::state::tables;
use crate::state::{AppliedState, Position, StateMark, StateShared, Stored};
use crate::types::{LogId, Membership, StoredMembership};

use digest::EntryDigest;

/// A committed normal entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedEntry {
    /// Where it stands in the log.
    pub log_id: LogId,
    /// What it carries.
    pub payload: Bytes,
    /// Whether somebody here waits for the machine's reply. Otherwise it is dropped, and may be empty.
    pub is_awaited: bool,
}

/// One change of the machine's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowChange {
    /// Sets a row.
    Put {
        /// Its key.
        key: Vec<u8>,
        /// Its new value.
        value: Vec<u8>,
    },
    /// Sets a row to the value of another one, followed by more bytes.
    ///
    /// Copies take little memory, however many and long they are. But some may reach the disk before the rest of
    /// their entry does, and stay there if the process ends in between: the machine must tolerate them until the
    /// entry is applied again. It must not copy a row that an entry changed which is not flushed yet.
    Copy {
        /// Its key.
        key: Vec<u8>,
        /// The key of the other row, as last flushed.
        from: Vec<u8>,
        /// What follows the value of that row.
        end: Vec<u8>,
    },
    /// Removes a row.
    Delete {
        /// Its key.
        key: Vec<u8>,
    },
    /// Removes every row from `from` up to but not including `to`.
    DeleteRange {
        /// First key.
        from: Vec<u8>,
        /// The key after the last one.
        to: Vec<u8>,
    },
}

/// A deterministic state machine whose rows this crate stores.
pub trait StateMachine: Send + Sync + 'static {
    /// Drops all memory state and rebuilds it from `view`, which shows the machine's rows only.
    ///
    /// Called at start and after a snapshot was installed.
    fn load(&self, view: &dyn ReadView) -> io::Result<()>;

    /// Replaces the memory state by that of `view`, the rows of a snapshot, and calls `swap` once,
    /// which makes these rows the live ones.
    ///
    /// A machine with readers of its own builds the new memory first and then calls `swap` and puts
    /// it in place under the lock that [`apply`](Self::apply) holds, so that no reader sees memory of
    /// one state and rows of the other. When this fails before `swap` was called, the old state stays.
    fn install(
        &self,
        view: &dyn ReadView,
        swap: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        swap()?;
        self.load(view)
    }

    /// Applies `entries` in order, calling [`Commit::entry`] once for each.
    ///
    /// The machine holds its own write lock around this and calls [`Commit::flush`] before
    /// releasing it, so that no reader sees memory and rows disagree. What is left unflushed
    /// is flushed after return. An error is fatal: the member stops.
    fn apply(&self, entries: Vec<AppliedEntry>, commit: &mut Commit<'_>) -> io::Result<()>;
}

/// Bytes of copied rows that are held in memory; beyond them, copies are written before the rest of their entry.
const COPIED_AHEAD_BYTES: usize = 4 << 20;

/// First room for the bytes that a digest gathers: the rows of a few commands.
const BUFFER_BYTES: usize = 4 << 10;

/// Copied rows of an entry that are not written yet.
#[derive(Default)]
struct Copies {
    rows: Vec<BatchOp>,
    bytes: usize,
}

/// What a run of entries writes.
pub struct Commit<'a> {
    db: &'a Arc<Database>,
    shared: &'a StateShared,
    applied: Position,
    pending: Vec<BatchOp>,
    dirty: bool,
    expected: VecDeque<LogId>,
    replies: Vec<Bytes>,
    marks: Vec<StateMark>,
    failed: Option<String>,
    /// For the bytes that a digest gathers.
    buffer: Vec<u8>,
}

impl<'a> Commit<'a> {
    pub(crate) fn new(db: &'a Arc<Database>, shared: &'a StateShared, applied: Position) -> Self {
        Self {
            db,
            shared,
            applied,
            pending: Vec::new(),
            dirty: false,
            expected: VecDeque::new(),
            replies: Vec::new(),
            marks: Vec::new(),
            failed: None,
            buffer: Vec::with_capacity(BUFFER_BYTES),
        }
    }

    /// Commits the next entry: its rows and its reply.
    ///
    /// Entries come in the order the machine was given them; anything else makes the next
    /// [`flush`](Self::flush) fail.
    pub fn entry(&mut self, log_id: LogId, rows: Vec<RowChange>, reply: Bytes) {
        let expected = self.expected.pop_front();
        if expected != Some(log_id) {
            self.failed.get_or_insert_with(|| {
                format!(
                    "the state machine committed entry {log_id}, but {expected:?} was expected next"
                )
            });
            return;
        }
        let mut digest = self.begin_digest(&log_id);
        let mut copies = Copies::default();
        for row in &rows {
            match row {
                RowChange::Put { key, value } => digest.put(key, value),
                RowChange::Copy { key, from, end } => {
                    match self.copy(&mut copies, key, from, end) {
                        Ok(value) => digest.put(key, value),
                        Err(error) => {
                            self.failed
                                .get_or_insert(format!("cannot copy a row: {error}"));
                            return;
                        }
                    }
                }
                RowChange::Delete { key } => digest.delete(key),
                RowChange::DeleteRange { from, to } => digest.delete_range(from, to),
            }
        }
        self.pending.extend(copies.rows);
        self.pending
            .extend(rows.into_iter().filter_map(tables::write_of));
        self.advance(log_id, digest, reply);
    }

    /// Copies a row and returns its new value. Once copies take many bytes, they are written before the rest of
    /// their entry.
    fn copy<'c>(
        &mut self,
        copies: &'c mut Copies,
        key: &[u8],
        from: &[u8],
        end: &[u8],
    ) -> io::Result<&'c [u8]> {
        if copies.bytes >= COPIED_AHEAD_BYTES {
            // Flushes earlier entries first, so that none of them overwrites a copy.
            self.flush()?;
            copies.bytes = 0;
            let rows = std::mem::take(&mut copies.rows);
            self.db.engine().write(rows, false)?;
        }
        let mut value = self.stored().get(from)?.ok_or_else(|| {
            let text = format!("there is no row {}", from.escape_ascii());
            io::Error::new(io::ErrorKind::NotFound, text)
        })?;
        value.extend(end);
        copies.bytes += value.len();
        let key = tables::machine_key(key);
        copies.rows.push(BatchOp::Put { key, value });
        match copies.rows.last() {
            Some(BatchOp::Put { value, .. }) => Ok(value),
            _ => Ok(&[]),
        }
    }

    /// The machine's rows as last flushed. Entries committed since are not in them.
    pub fn stored(&self) -> Stored {
        self.shared.stored(self.db)
    }

    /// Writes all that was committed so far in one batch and lets readers see its position.
    pub fn flush(&mut self) -> io::Result<()> {
        if let Some(reason) = &self.failed {
            return Err(io::Error::other(reason.clone()));
        }
        if !self.dirty {
            return Ok(());
        }
        let mut batch = std::mem::take(&mut self.pending);
        sort_by_key(&mut batch);
        batch.push(tables::write_applied(&self.applied));
        if let Err(error) = self.db.engine().write(batch, false) {
            self.failed = Some(format!("an earlier state write failed: {error}"));
            return Err(error);
        }
        self.dirty = false;
        self.shared.publish(self.applied.clone());
        for mark in self.marks.drain(..) {
            self.shared.mark(mark);
        }
        Ok(())
    }

    /// Flushes, then runs `f` elsewhere with a view of exactly the last committed entry.
    pub fn fork_view(&mut self, f: ViewTask) -> io::Result<()> {
        self.flush()?;
        self.shared.fork_view(self.db, f)
    }

    /// The rolling digest after the last committed entry.
    pub fn digest(&self) -> [u8; 32] {
        self.applied.digest
    }

    /// Gives a run of entries to the machine.
    pub(crate) fn run(
        &mut self,
        machine: &dyn StateMachine,
        entries: Vec<AppliedEntry>,
    ) -> io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        self.expected = entries.iter().map(|entry| entry.log_id).collect();
        machine.apply(entries, self)?;
        match self.expected.pop_front() {
            Some(id) if self.failed.is_none() => Err(io::Error::other(format!(
                "the state machine returned without committing entry {id}"
            ))),
            _ => Ok(()),
        }
    }

    /// Commits an entry the machine does not see.
    pub(crate) fn blank(&mut self, log_id: LogId) {
        let digest = self.begin_digest(&log_id);
        self.advance(log_id, digest, Bytes::new());
    }

    /// Commits a membership.
    pub(crate) fn membership(&mut self, log_id: LogId, membership: Membership) {
        let applied = with_membership(&self.applied.to_applied(), log_id, membership);
        self.applied = Position::new(applied);
        self.committed(Bytes::new());
    }

    /// The replies, in the order of the entries.
    pub(crate) fn into_replies(self) -> Vec<Bytes> {
        self.replies
    }

    fn begin_digest(&mut self, log_id: &LogId) -> EntryDigest {
        let buffer = std::mem::take(&mut self.buffer);
        EntryDigest::new(&self.applied.digest, log_id, buffer)
    }

    fn advance(&mut self, log_id: LogId, digest: EntryDigest, reply: Bytes) {
        self.applied.log_id = Some(log_id);
        (self.applied.digest, self.buffer) = digest.finish();
        self.committed(reply);
    }

    fn committed(&mut self, reply: Bytes) {
        self.replies.push(reply);
        self.marks.extend(StateMark::of(&self.applied));
        self.dirty = true;
    }
}

/// The state behind an entry at `log_id` that sets a membership.
fn with_membership(
    applied: &AppliedState,
    log_id: LogId,
    mut membership: Membership,
) -> AppliedState {
    let mut digest = EntryDigest::new(&applied.digest, &log_id, Vec::new());
    digest.membership(&codec::encode_membership(&membership));
    let voters = applied.membership.membership().voter_ids().count();
    if membership.voter_ids().count() < voters && planted("removed-member-votes") {
        membership = applied.membership.membership().clone();
    }
    AppliedState {
        log_id: Some(log_id),
        membership: StoredMembership::new(Some(log_id), membership),
        digest: digest.finish().0,
    }
}
