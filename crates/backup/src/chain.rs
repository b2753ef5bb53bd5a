//! Splits the committed Raft log into pieces, the files of the log archive.
//!
//! Invariants: only applied entries are read. Wall-clock time never decreases within a piece. The first entry after a
//! clock was set back gets its own piece, so the file names reveal every such step.

use std::time::Duration;

use quorate_leadership::{ApiError, Node};
use quorate_meta::Ts;
use quorate_meta::command::{Command, decode_entry, entry_wall_ms};
use quorate_raft_store::types::payload_bytes;
use quorate_raft_store::{AppliedState, Entry, EntryPayload, PieceHeader};
use quorate_runtime::millis;
use tokio::time::Instant;

use crate::catalog::JITTER_MS;
use crate::error::BackupError;
use crate::target::{Archive, EncodedPiece, PieceName};

/// A piece is full at about this size, uncompressed.
const PIECE_BYTES: usize = 8 << 20;
/// Bytes that an entry takes besides its payload.
const ENTRY_OVERHEAD: usize = 32;
/// A request that has no response after this delay is sent again in parallel, at most twice.
const HEDGE_DELAY: Duration = Duration::from_secs(2);
/// The hedge delay grows by a second for this many bytes, so that a slow link does not carry an upload twice.
const HEDGE_BYTES_PER_SECOND: u64 = 2 << 20;

/// The wall-clock time at which an entry was proposed, if it has one. Entries of earlier releases have only timestamps,
/// which were `clock_lead_ms` ahead of the clock.
pub(crate) fn entry_ms(entry: &Entry, clock_lead_ms: i64) -> Option<u64> {
    let EntryPayload::Normal(payload) = &entry.payload else {
        return None;
    };
    entry_wall_ms(&payload.0).or_else(|| {
        let at = decode_entry(&payload.0)
            .ok()?
            .commands
            .iter()
            .map(|it| it.at)
            .max();
        let at = Ts(at.filter(|at| *at != 0)?);
        Some(
            at.ms()
                .saturating_add_signed(clock_lead_ms.saturating_neg()),
        )
    })
}

/// Converts a wall-clock time to an `Instant`. A time in the future becomes the current instant.
pub(crate) fn instant_of(wall_ms: u64, now_ms: u64) -> Instant {
    let (now, age) = (
        Instant::now(),
        Duration::from_millis(now_ms.saturating_sub(wall_ms)),
    );
    now.checked_sub(age).unwrap_or(now)
}

/// How soon an entry has to be archived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// A restore loses nothing without this entry: the new cluster takes its time from the wall clocks, and data nodes
    /// resume from earlier checkpoints.
    Idle,
    /// The backup's own bookkeeping. These entries do not count as lag, because lag itself produces them.
    Bookkeeping,
    Write,
}

fn urgency(entry: &Entry) -> Urgency {
    let EntryPayload::Normal(payload) = &entry.payload else {
        return Urgency::Write;
    };
    let commands = decode_entry(&payload.0)
        .unwrap_or_default()
        .commands
        .into_iter();
    let each = commands.map(|stamped| match stamped.command {
        Some(Command::AdvanceClock(_) | Command::UpdateCheckpoints(_)) => Urgency::Idle,
        Some(Command::UpdateBackup(_)) => Urgency::Bookkeeping,
        _ => Urgency::Write,
    });
    each.max().unwrap_or(Urgency::Write)
}

pub(crate) fn unreadable(error: std::io::Error) -> ApiError {
    ApiError::Internal(format!("cannot read the log: {error}"))
}

/// The end of a chain of pieces, and the entries for the next piece.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    /// The header of the next piece, updated as entries are added.
    pub header: PieceHeader,
    /// Index of the last entry before the next piece.
    pub archived_index: u64,
    pub pending: Vec<Entry>,
    pending_bytes: usize,
    /// The leader epoch of the last pending entry; 0 if it is unknown.
    epoch_id: u64,
    /// The highest urgency of any pending entry.
    pub urgency: Urgency,
    /// When the first pending write was proposed.
    pub oldest_write: Option<Instant>,
    is_full: bool,
}

impl Chain {
    fn new(header: PieceHeader, archived_index: u64) -> Self {
        Self {
            header,
            archived_index,
            pending: Vec::new(),
            pending_bytes: 0,
            epoch_id: 0,
            urgency: Urgency::Idle,
            oldest_write: None,
            is_full: false,
        }
    }

    /// Starts a new chain after `index`. It is restorable only with a snapshot at that index or later.
    pub fn begin(cluster_id: String, index: u64, at_ms: u64, files_since_ms: u64) -> Self {
        let header = PieceHeader {
            cluster_id,
            base_index: index,
            end_ms: at_ms,
            files_since_ms,
            ..Default::default()
        };
        Self::new(header, index)
    }

    /// Continues the chain after the piece `name`.
    pub fn after(name: &PieceName, header: PieceHeader) -> Self {
        let previous = name.id;
        Self::new(PieceHeader { previous, ..header }, name.last)
    }

    /// Index of the last entry that is archived or pending.
    pub fn read_index(&self) -> u64 {
        self.archived_index + self.pending.len() as u64
    }

    /// Whether the next entry belongs in another piece.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Reads newly applied entries. Returns false if the log no longer has the next one, and nothing is pending.
    pub fn fill(&mut self, node: &Node) -> Result<bool, ApiError> {
        let applied = node.consensus().store().applied();
        let end = applied.index().map_or(0, |index| index + 1);
        if self.is_full || end <= self.read_index() + 1 {
            return Ok(true);
        }
        let bytes = PIECE_BYTES - self.pending_bytes;
        let read = node
            .consensus()
            .log()
            .entries(self.read_index() + 1, end, bytes);
        match read.map_err(unreadable)? {
            Some(entries) => self.extend(entries, &applied, node.clocks_ms()),
            None => self.is_full = !self.pending.is_empty(),
        }
        self.epoch_id = node.state().history().id_at(self.read_index()).unwrap_or(0);
        Ok(!self.pending.is_empty())
    }

    /// Appends as many of `entries` as fit into the next piece. `applied` is the replica's applied state.
    pub fn extend(&mut self, entries: Vec<Entry>, applied: &AppliedState, now_ms: u64) {
        for entry in entries {
            let at_ms = entry_ms(&entry, self.header.clock_lead_ms);
            let end_ms = self.header.end_ms;
            let stepped_back_to = at_ms.filter(|ms| end_ms.saturating_sub(*ms) > JITTER_MS);
            if self.is_full || stepped_back_to.is_some() && !self.pending.is_empty() {
                break;
            }
            self.header.end_ms = stepped_back_to.unwrap_or(end_ms.max(at_ms.unwrap_or(0)));
            if self.oldest_write.is_none() {
                self.urgency = self.urgency.max(urgency(&entry));
                let is_write = self.urgency == Urgency::Write;
                self.oldest_write = is_write.then(|| instant_of(at_ms.unwrap_or(now_ms), now_ms));
            }
            self.pending_bytes += ENTRY_OVERHEAD + payload_bytes(&entry);
            self.pending.push(entry);
            self.is_full = stepped_back_to.is_some() || self.pending_bytes >= PIECE_BYTES;
        }
        let is_caught_up = applied.index() == Some(self.read_index());
        self.header.digest = is_caught_up.then_some(applied.digest);
        self.is_full |= !is_caught_up;
    }

    /// Uploads the pending entries, and returns the size of the piece. Its header promises that the object store keeps
    /// the files of all states since `files_since_ms`.
    pub async fn write(
        &mut self,
        archive: &Archive,
        files_since_ms: u64,
    ) -> Result<u64, BackupError> {
        let header = PieceHeader {
            files_since_ms,
            ..self.header.clone()
        };
        let piece: EncodedPiece = archive.encode(&header, &self.pending, self.epoch_id)?;
        let bytes = piece.file.len() as u64;
        let extra = Duration::from_secs(bytes / HEDGE_BYTES_PER_SECOND);
        hedged(extra, || archive.write(&piece)).await?;
        *self = Self::after(&piece.name, header);
        Ok(bytes)
    }

    /// The `files_since_ms` for the next piece, or 0 without an object store. Raising the retention does not move it
    /// back, because older files may already be deleted.
    pub fn next_files_since_ms(&self, file_retention: Option<Duration>) -> u64 {
        let PieceHeader {
            end_ms,
            files_since_ms,
            ..
        } = self.header;
        file_retention.map_or(0, |retention| {
            let by_age = end_ms.saturating_sub(millis(retention));
            by_age.max(files_since_ms.min(end_ms)).max(1)
        })
    }
}

/// Runs an idempotent request, repeats it in parallel while it is slow, and returns the first result. Otherwise one
/// dead connection would stall the backup until the store's timeout.
pub(crate) async fn hedged<F: Future>(extra: Duration, request: impl Fn() -> F) -> F::Output {
    let after = async |delays: u32| {
        tokio::time::sleep((HEDGE_DELAY + extra) * delays).await;
        request().await
    };
    tokio::select! {
        biased;
        first = request() => first,
        second = after(1) => second,
        third = after(3) => third,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_without_a_response_is_repeated() {
        for (silent, seconds) in [(0, 0), (1, 2), (2, 6)] {
            let (sent, began) = (Cell::new(0), Instant::now());
            hedged(Duration::ZERO, async || {
                if sent.replace(sent.get() + 1) < silent {
                    std::future::pending::<()>().await;
                }
            })
            .await;
            assert_eq!(
                (sent.get(), began.elapsed().as_secs()),
                (silent + 1, seconds)
            );
        }
    }
}
