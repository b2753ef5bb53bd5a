//! The durability marker: a second file, named `witness`, that records what this member has acknowledged. It is
//! unrelated to a Raft witness (a voter without data).
//!
//! RocksDB cannot detect that it lost acknowledged writes: a write-ahead log (WAL) that is truncated, zeroed or missing
//! opens as a shorter one. A Raft member that loses an entry it acknowledged or a vote it cast can help elect a leader
//! that lacks committed entries. So the latest entry and vote are also stored in the marker, and compared with the log
//! at every start.
//!
//! # Write order
//!
//! The log writer numbers its groups, and stores the number as a row of each group's batch. Almost every batch is small
//! enough to fit in the marker, which keeps the last [`SLOTS`] records. Such a batch takes these steps, strictly in
//! order:
//!
//! 1. Write the group's last entry, vote, number and whole batch to the marker, and sync it.
//! 2. Notify the group's waiters.
//! 3. Write the batch's large entries to an entry file, and the batch to the log, atomically. Both are synced only when
//!    the marker would otherwise overwrite the only durable copy of a batch ([`Witness::is_full`]).
//!
//! A group therefore costs one sync of a fixed-size file, and occasionally one of the log. If a batch is too large, its
//! entries are first synced to an entry file, and the batch has only their places. A batch that is still too large, or
//! one in a directory of format 6, takes these steps:
//!
//! 1. If the group truncates the log below the marker's last entry, **lower** the marker to the lowest position that
//!    the group truncates to, and sync it.
//! 2. Write the batch to the log and sync it, which also syncs every earlier batch.
//! 3. Write the new last entry, vote and group number to the marker, and sync it.
//! 4. Notify the group's waiters.
//!
//! # Startup checks
//!
//! These checks detect every loss and raise no false alarm.
//!
//! A power failure can only lose groups written since the log's last sync, and the marker holds all of them. They need
//! not be the last groups: RocksDB may lose the end of one WAL and keep the start of the next. So the marker's whole
//! contiguous run of groups is first replayed into the log ([`Witness::missing_batches`]); replaying them in order is
//! idempotent, and replaces the rows that refer to unsynced parts of entry files. Then, with `w` the newest record in
//! the marker and `l` the state of the log:
//!
//! * *The group* of `l` is that of `w` or, after a large batch, the next one. Any earlier missing group was in a synced
//!   log, so it is a loss. This also catches a lost group that only purged, and a stale copy of the log or the marker.
//! * *The last entry* of `w` is in `l` with the same term and chain link, or has been purged. A crash between steps 2
//!   and 3 of a large batch leaves a log that has grown, or was purged, beyond `w`. A crash between steps 1 and 2
//!   leaves a log that still holds the entries to be truncated. The lowered position is the lowest that the group
//!   truncates to, so it is in the log both before and after the group.
//! * *The vote* of `w` is at most that of `l`.
//!
//! Lowering is safe: openraft truncates only entries that conflict with the log of a leader of a higher term, whose
//! vote is already on disk. A leader has every committed entry, so the conflicting entries were not committed.
//!
//! Entries of `l` beyond `w` were never acknowledged. openraft treats every entry it finds as flushed, so before it
//! starts, the log is synced and the marker is advanced to its end.
//!
//! # File format
//!
//! The slots form a ring: record *n* goes to slot *n* mod [`SLOTS`]. Each record is written twice, [`COPY_BYTES`]
//! apart, and synced once. A record is one checksummed 512-byte sector, followed by the batch, if any, whose length and
//! checksum are in the record. The file never changes size, so a sync is one write in place.
//!
//! * Normally the slots hold the latest records without a gap. A power failure while *n* + 1 is written leaves each
//!   copy in its slot either old or new, and both are valid. The slot's previous content is already in the log.
//! * If a new record has no complete batch in either copy and the log lacks its group, power failed during that write,
//!   because nothing else is written until the batch is complete. The previous record applies.
//! * If one copy is corrupt, the other copy is used. Had record *n* + 1 been acknowledged, both copies in its slot
//!   would have held it, so an intact copy of the slot's previous record proves that it was not.
//! * If both copies in a slot are corrupt, they may have held the newest record, so the member does not start.

mod record;

use std::io;
use std::sync::Arc;

use quorate_planted::planted;

use crate::engine::Block;
use crate::types::{LogId, Vote};
use record::{RECORD_BYTES, WitnessRecord};

/// The file's name in the data folder.
pub(crate) const NAME: &str = "witness";

/// How many records there are. The log is synced about once in so many groups.
const SLOTS: u64 = 16;
const SLOT_BYTES: usize = 64 << 10;
/// The longest batch that stands in the witness.
pub(crate) const BATCH_BYTES_MAX: usize = SLOT_BYTES - RECORD_BYTES;
const COPY_BYTES: usize = SLOTS as usize * SLOT_BYTES;
const FILE_BYTES: usize = 2 * COPY_BYTES;

/// An entry of the log and its link in the chain of checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChainPosition {
    pub(crate) log_id: LogId,
    pub(crate) link: u32,
}

/// What the member has promised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Testimony {
    /// The number of the log's last acknowledged group.
    pub(crate) group: u64,
    /// The last entry acknowledged.
    pub(crate) last: Option<ChainPosition>,
    /// The last vote cast.
    pub(crate) vote: Option<Vote>,
}

/// The witness of an open log.
pub(crate) struct Witness {
    block: Arc<dyn Block>,
    sequence: u64,
    testimony: Testimony,
    /// What was found, newest first, until the log has what it lacks of it.
    found: Vec<Held>,
    /// Whether every record was there twice.
    is_whole: bool,
    /// The newest record whose group, and every earlier one, is in the log on disk.
    secured: u64,
}

/// A record and what stands behind it.
#[derive(Debug, PartialEq, Eq)]
struct Held {
    record: WitnessRecord,
    batch: Batch,
}

/// The batch of a record's group.
#[derive(Debug, PartialEq, Eq)]
enum Batch {
    /// There is none: it was too long and went to the log first, or the record only repeats what was said.
    Elsewhere,
    Whole(Vec<u8>),
    Torn,
}

fn doubt(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// The witness file of a member that has promised nothing.
pub(crate) fn empty_witness() -> Vec<u8> {
    let mut bytes = vec![0; FILE_BYTES];
    for sequence in 0..SLOTS {
        let record = WitnessRecord {
            sequence,
            testimony: Testimony::default(),
            batch: None,
        }
        .encode();
        for offset in offsets(sequence) {
            if let Some(place) = bytes.get_mut(offset..offset + RECORD_BYTES) {
                place.copy_from_slice(&record);
            }
        }
    }
    bytes
}

/// Where the two copies of a record go.
fn offsets(sequence: u64) -> [usize; 2] {
    let slot = (sequence % SLOTS) as usize * SLOT_BYTES;
    [slot, slot + COPY_BYTES]
}

/// What a whole witness file says, newest first, and whether every record is there twice.
fn read(bytes: &[u8]) -> io::Result<(Vec<Held>, bool)> {
    let mut is_whole = true;
    let mut records = Vec::new();
    for slot in 0..SLOTS {
        let copies = offsets(slot).map(|offset| {
            bytes
                .get(offset..offset + RECORD_BYTES)
                .and_then(WitnessRecord::decode)
                .filter(|record| record.sequence % SLOTS == slot)
        });
        let newest = copies.iter().flatten().max_by_key(|copy| copy.sequence);
        let Some(newest) = newest.copied() else {
            return Err(doubt(format!(
                "both copies of the record in slot {slot} are corrupt, and it may have been the newest"
            )));
        };
        let other = |copy: &WitnessRecord| copy.sequence == newest.sequence && *copy != newest;
        if copies.iter().flatten().any(other) {
            return Err(doubt(format!(
                "the copies of record {} differ",
                newest.sequence
            )));
        }
        is_whole &= copies == [Some(newest); 2];
        records.push(newest);
    }
    records.sort_unstable_by_key(|record| std::cmp::Reverse(record.sequence));
    for pair in records.windows(2) {
        if let [newer, older] = pair
            && older.sequence.checked_add(1) != Some(newer.sequence)
        {
            return Err(doubt(format!(
                "there is no record between {} and {}",
                older.sequence, newer.sequence
            )));
        }
    }
    if !is_whole {
        tracing::warn!(
            "one copy of a durability marker record is stale or corrupt; the other copy is intact"
        );
    }
    let with_batch = |record| Held {
        batch: batch_of(bytes, &record),
        record,
    };
    Ok((records.into_iter().map(with_batch).collect(), is_whole))
}

/// What stands behind a record, in either copy.
fn batch_of(bytes: &[u8], record: &WitnessRecord) -> Batch {
    let Some((length, sum)) = record.batch else {
        return Batch::Elsewhere;
    };
    let batch = offsets(record.sequence).into_iter().find_map(|offset| {
        let (_, behind) = bytes
            .get(offset..offset + SLOT_BYTES)?
            .split_at(RECORD_BYTES);
        let batch = behind.get(..length as usize)?;
        (crc32c::crc32c(batch) == sum).then(|| batch.to_vec())
    });
    batch.map_or(Batch::Torn, Batch::Whole)
}

impl Witness {
    /// Reads what was promised.
    pub(crate) fn open(block: Arc<dyn Block>) -> io::Result<Self> {
        let (found, is_whole) = read(&block.read(0, FILE_BYTES)?)?;
        let newest = found.first().ok_or_else(|| doubt("it is empty"))?.record;
        Ok(Self {
            block,
            sequence: newest.sequence,
            testimony: newest.testimony,
            found,
            is_whole,
            secured: newest.sequence,
        })
    }

    /// What was promised last.
    pub(crate) fn testimony(&self) -> &Testimony {
        &self.testimony
    }

    /// Returns the batches that a log may lack, oldest first, to be written to it again before it is checked.
    /// `group` is the last one it has. Returns none if the log lost more than a power cut takes.
    pub(crate) fn missing_batches(&mut self, group: u64) -> Vec<Vec<u8>> {
        let mut found = std::mem::take(&mut self.found).into_iter().peekable();
        if group < self.testimony.group
            && found.next_if(|held| held.batch == Batch::Torn).is_some()
            && let Some(before) = found.peek()
        {
            // A power cut interrupted this record, so nobody was told of its group.
            self.testimony = before.record.testimony;
        }
        if group > self.testimony.group {
            // A long batch, synced with everything before it.
            return Vec::new();
        }
        let mut wanted = self.testimony.group;
        let mut rest = Vec::new();
        for held in found {
            match held.batch {
                Batch::Whole(batch) if held.record.testimony.group == wanted => {
                    rest.push(batch);
                    wanted -= 1;
                }
                // An older record may have it.
                _ => {}
            }
        }
        if wanted > group {
            return Vec::new();
        }
        rest.reverse();
        rest
    }

    /// Whether the log must be synced before the next record, which will overwrite a batch that is nowhere else on
    /// disk.
    pub(crate) fn is_full(&self) -> bool {
        self.sequence.saturating_sub(self.secured) >= SLOTS
    }

    /// Notes that the log has every recorded batch on disk.
    pub(crate) fn log_is_synced(&mut self) {
        self.secured = self.sequence;
    }

    /// Records a testimony, and the `batch` that the log will get. Both are on disk when this returns.
    pub(crate) fn record(&mut self, testimony: Testimony, batch: Option<&[u8]>) -> io::Result<()> {
        let sequence = self
            .sequence
            .checked_add(1)
            .ok_or_else(|| io::Error::other("the durability marker ran out of sequence numbers"))?;
        if self.is_full() {
            return Err(io::Error::other(
                "the log was not synced before the durability marker had to overwrite a group",
            ));
        }
        let sum_of = |batch: &[u8]| match u32::try_from(batch.len()) {
            Ok(length) if batch.len() <= BATCH_BYTES_MAX => Ok((length, crc32c::crc32c(batch))),
            _ => Err(io::Error::other(
                "a batch is too large for the durability marker",
            )),
        };
        let record = WitnessRecord {
            sequence,
            testimony,
            batch: batch.map(sum_of).transpose()?,
        };
        let mut bytes = record.encode();
        bytes.extend_from_slice(batch.unwrap_or_default());
        for offset in offsets(sequence) {
            self.block.write(offset as u64, &bytes)?;
        }
        if !planted("unsynced-log") {
            self.block.sync()?;
        }
        self.sequence = sequence;
        self.testimony = testimony;
        Ok(())
    }

    /// Records what a synced log holds: in every slot, if one of them was damaged.
    pub(crate) fn renew(&mut self, testimony: Testimony) -> io::Result<()> {
        let times = if self.is_whole { 1 } else { SLOTS };
        for _ in 0..times {
            self.log_is_synced();
            self.record(testimony, None)?;
        }
        self.is_whole = true;
        Ok(())
    }
}

/// What a log holds, as far as its witness can tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogEvidence {
    /// The number of its last synced group.
    pub(crate) group: u64,
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(crate) vote: Option<Vote>,
    /// What stands where the witness's last entry must be.
    pub(crate) at_last: Option<ChainPosition>,
}

impl Testimony {
    /// Whether nothing was ever promised.
    pub(crate) fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a log may hold `found` after this testimony; if not, why.
    pub(crate) fn check(&self, found: &LogEvidence) -> io::Result<()> {
        if let Some(last) = self.last {
            let id = last.log_id;
            let purged = found
                .purged
                .is_some_and(|purged| purged.index > id.index || purged == id);
            if !purged {
                match found.at_last {
                    Some(held) if held == last => {}
                    Some(held) if held.log_id == id => {
                        return Err(doubt(format!(
                            "log entry {} is not the one that was acknowledged",
                            id.index
                        )));
                    }
                    Some(held) => {
                        return Err(doubt(format!(
                            "log entry {} is {}, but {id} was acknowledged there",
                            id.index, held.log_id
                        )));
                    }
                    None => {
                        return Err(doubt(format!(
                            "the log lost acknowledged entries: it ends at {}, but entry {id} was acknowledged",
                            found
                                .last
                                .map_or_else(|| "nothing".to_owned(), |last| last.to_string()),
                        )));
                    }
                }
            }
        }
        if let Some(vote) = self.vote
            && !found.vote.is_some_and(|held| held >= vote)
        {
            return Err(doubt(format!(
                "the log lost a vote: it holds {}, but {vote} was cast",
                found
                    .vote
                    .map_or_else(|| "none".to_owned(), |vote| vote.to_string()),
            )));
        }
        if found.group < self.group {
            return Err(doubt(format!(
                "the log lost synced writes: it ends with group {}, but group {} was written",
                found.group, self.group
            )));
        }
        if found.group - self.group > 1 {
            return Err(doubt(format!(
                "the durability marker is stale: it ends with group {}, but the log ends with group {}",
                self.group, found.group
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
