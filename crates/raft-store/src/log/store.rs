//! Implements openraft's log storage traits.
//!
//! Invariants: the log is contiguous from its first entry to its last; the in-memory state and the write queue change
//! together, so jobs are written in the order in which readers saw them; a missing entry inside the log is an error.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::JoinHandle;

use futures::{Stream, stream};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::codec::{START, Unlinked, after_entries, entry_key, key_after, put_purged, put_vote};
use super::load::OpenedLog;
use super::reader::DiskLog;
use super::syncs::{SyncTimes, Syncs};
use super::tail::{LogStats, LogTail};
use super::writer::{Done, LogWriter, WitnessUpdate, WriteJob, WriterMode};
use crate::Options;

use crate::engine::{BatchOp, ScrubError, ScrubThrottle};
use crate::types::{Entry, LogId, TypeConfig, Vote};
use crate::witness::ChainPosition;

/// Most jobs that wait for the writer.
const QUEUE_JOBS: usize = 4096;
/// The unit in which the queue's bytes are counted.
const SHARE_BYTES: usize = 1024;
/// Entries read from disk at once for a stream.
const STREAM_ENTRIES: u64 = 256;
/// Space is given back after this many purged entries.
const RECLAIM_ENTRIES: u64 = 1024;
/// The same for the bytes of one purge.
const RECLAIM_BYTES: u64 = 8 << 20;
/// How often a scrub of the entry files starts over because the log was purged meanwhile.
const SCRUB_ATTEMPTS: usize = 3;

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what)
}

pub(super) fn corrupt(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

fn gone<E>(_: E) -> io::Error {
    io::Error::other("the log writer has stopped; restart this member")
}

struct Shared {
    disk: DiskLog,
    tail: Arc<Mutex<LogTail>>,
    queue: Option<mpsc::Sender<WriteJob>>,
    queue_bytes: Arc<Semaphore>,
    queue_shares: u32,
    read_bytes: usize,
    thread: Option<JoinHandle<()>>,
    syncs: Arc<Syncs>,
    /// Where the range not yet given back begins.
    unreclaimed: Mutex<u64>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // The writer ends once the queue is closed and written out.
        drop(self.queue.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the log writer panicked");
        }
    }
}

/// Looks at a log from outside, for as long as that is open.
#[derive(Clone)]
pub struct LogMonitor(Weak<Shared>);

impl LogMonitor {
    fn tail<T>(&self, look: impl FnOnce(&LogTail) -> T) -> Option<T> {
        let shared = self.0.upgrade()?;
        let tail = shared.tail.lock().unwrap_or_else(PoisonError::into_inner);
        Some(look(&tail))
    }

    /// How much the log holds; nothing once it is closed.
    pub fn stats(&self) -> Option<LogStats> {
        self.tail(LogTail::stats)
    }

    /// Term of the vote, and index of the last entry, held or purged. Neither a restart nor another leader takes this
    /// pair back: entries go only in a higher term. Nothing once the log is closed.
    pub fn position(&self) -> Option<(u64, u64)> {
        self.tail(|tail| {
            let term = tail.vote.map_or(0, |vote| vote.leader_id.term);
            let last = tail.last().map_or(0, |last| last.log_id.index);
            (term, last)
        })
    }

    /// The newest vote, even if it is not synced yet; nothing once the log is closed, and after a write has failed.
    pub fn vote(&self) -> Option<Vote> {
        self.tail(|tail| tail.vote.filter(|_| tail.check().is_ok()))?
    }

    /// The last entry that is known to be committed. No later one is being applied.
    pub fn committed(&self) -> Option<LogId> {
        self.tail(|tail| tail.committed)?
    }

    /// Whether a write is waiting for the disk.
    pub fn is_writing(&self) -> bool {
        self.tail(LogTail::is_writing).unwrap_or(false)
    }

    /// The newest vote, while a write is waiting for the disk; nothing at other times, and after a write has failed.
    #[deprecated = "use `vote` and `is_writing`"]
    pub fn vote_while_writing(&self) -> Option<Vote> {
        self.vote().filter(|_| self.is_writing())
    }

    /// The first index from which on the log holds at most `bytes`: the index after the last
    /// entry, if that one alone is larger. Nothing once the log is closed.
    pub fn index_within(&self, bytes: u64) -> Option<u64> {
        self.tail(|tail| tail.index_within(bytes))
    }

    /// The entries in `from..to`: at least one, and about `bytes`. `None`: the log does not hold the entry at `from`.
    ///
    /// # Errors
    /// The log is closed, or cannot be read.
    pub fn entries(&self, from: u64, to: u64, bytes: usize) -> io::Result<Option<Vec<Entry>>> {
        let shared = self.0.upgrade().ok_or_else(|| gone(()))?;
        let entries = LogStore { shared }.read(from, to, Some(bytes))?;
        let is_held = entries.first().is_some_and(|it| it.log_id.index == from);
        Ok(is_held.then_some(entries))
    }

    /// How long its syncs take; nothing once the log is closed. A writer that is a task is not timed.
    pub fn sync_times(&self) -> Option<SyncTimes> {
        Some(self.0.upgrade()?.syncs.times())
    }

    /// Syncs the log without adding anything to it, so that there is a new time to look at.
    ///
    /// # Errors
    /// The log is closed, or the disk failed: then the member stops anyway.
    pub async fn probe(&self) -> io::Result<()> {
        let shared = self.0.upgrade().ok_or_else(|| gone(()))?;
        let log = LogStore { shared };
        log.submit_synced(None, |_| (Vec::new(), WitnessUpdate::Nothing))
            .await
    }

    /// Why nothing is written any more, if a write or sync has failed. What was acknowledged before remains
    /// true, so nobody else may notice the failure.
    pub fn failure(&self) -> Option<String> {
        let failed = self.tail(LogTail::check)?;
        failed.err().map(|error| error.to_string())
    }

    /// Reads every file of the log from the disk and checks it; see [`ScrubThrottle`].
    ///
    /// # Errors
    /// As [`ScrubError`] says.
    pub fn scrub(&self, pace: ScrubThrottle<'_>) -> Result<(), ScrubError> {
        // The log itself may be closed meanwhile.
        let Some(disk) = self.0.upgrade().map(|shared| shared.disk.clone()) else {
            return Ok(());
        };
        disk.engine.scrub(pace)?;
        // Purges and truncations free files, which are then overwritten. Such an error is no corruption.
        let bounds = |tail: &LogTail| (tail.first_index(), tail.written_end(), tail.removals);
        let mut last_error = None;
        for _ in 0..SCRUB_ATTEMPTS {
            let Some((first, end, removals)) = self.tail(bounds) else {
                return Ok(());
            };
            let error = match disk.verify_files(first..end, &mut *pace) {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            if crate::is_damage(&error) && self.tail(|tail| tail.removals) == Some(removals) {
                return Err(ScrubError::Unsound(error));
            }
            last_error = Some(error);
        }
        last_error.map_or(Ok(()), |error| Err(ScrubError::Unable(error)))
    }
}

/// The Raft log of one member; a cheap handle that also reads.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

impl LogStore {
    /// Starts the writer of a log that was found whole. `applied` is what the state already holds.
    pub(crate) fn start(
        opened: OpenedLog,
        mode: WriterMode,
        options: &Options,
        applied: Option<LogId>,
    ) -> io::Result<Self> {
        let (disk, files, witness, tail) = opened.resume_after(applied)?;
        let unreclaimed = tail.first_index();
        let tail = Arc::new(Mutex::new(tail));
        let (sender, queue) = mpsc::channel(QUEUE_JOBS);
        let syncs = Arc::new(Syncs::default());
        let writer = LogWriter {
            engine: disk.engine.clone(),
            files,
            tail: tail.clone(),
            witness,
            queue,
            syncs: syncs.clone(),
        };
        let shares = u32::try_from((options.log_queue_bytes / SHARE_BYTES).max(1))
            .unwrap_or(u32::MAX)
            .min(u32::try_from(Semaphore::MAX_PERMITS).unwrap_or(u32::MAX));
        Ok(Self {
            shared: Arc::new(Shared {
                thread: writer.start(mode)?,
                syncs,
                disk,
                tail,
                queue: Some(sender),
                queue_bytes: Arc::new(Semaphore::new(shares as usize)),
                queue_shares: shares,
                read_bytes: options.log_read_bytes,
                unreclaimed: Mutex::new(unreclaimed),
            }),
        })
    }

    /// First and last log id held, as openraft sees them.
    pub fn state(&self) -> LogState<TypeConfig> {
        let tail = self.tail();
        LogState {
            last_purged_log_id: tail.purged.map(|purged| purged.log_id),
            last_log_id: tail.last().map(|last| last.log_id),
        }
    }

    /// How much the log holds.
    pub fn stats(&self) -> LogStats {
        self.tail().stats()
    }

    /// Looks at the log without keeping it open.
    pub fn monitor(&self) -> LogMonitor {
        LogMonitor(Arc::downgrade(&self.shared))
    }

    fn tail(&self) -> MutexGuard<'_, LogTail> {
        self.shared
            .tail
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes memory and queues the job that makes it durable, as one step. `bytes` is about what
    /// the job writes; `change` says what exactly.
    async fn submit(
        &self,
        bytes: usize,
        reclaim: Option<(Vec<u8>, Vec<u8>)>,
        done: Done,
        change: impl FnOnce(&mut LogTail, u64) -> io::Result<(Vec<BatchOp>, WitnessUpdate)>,
    ) -> io::Result<()> {
        self.tail().check()?;
        let shares = u32::try_from(bytes / SHARE_BYTES + 1)
            .unwrap_or(u32::MAX)
            .min(self.shared.queue_shares);
        let share = self
            .shared
            .queue_bytes
            .clone()
            .acquire_many_owned(shares)
            .await
            .map_err(gone)?;
        let queue = self.shared.queue.as_ref().ok_or_else(|| gone(()))?;
        let slot = queue.reserve().await.map_err(gone)?;
        let mut tail = self.tail();
        tail.check()?;
        let number = tail.next_job();
        let (writes, change) = change(&mut tail, number)?;
        slot.send(WriteJob {
            number,
            writes,
            change,
            reclaim,
            done: Some(done),
            _share: Some(share),
        });
        Ok(())
    }

    /// Like [`submit`](Self::submit) of a few rows, synced, and waits until they are on disk.
    async fn submit_synced(
        &self,
        reclaim: Option<(Vec<u8>, Vec<u8>)>,
        change: impl FnOnce(&mut LogTail) -> (Vec<BatchOp>, WitnessUpdate),
    ) -> io::Result<()> {
        let (reply, wait) = oneshot::channel();
        self.submit(0, reclaim, Done::Reply(reply), |tail, _| Ok(change(tail)))
            .await?;
        wait.await.map_err(gone)?
    }

    /// The entry at `index`, which the log must hold or have purged last.
    fn position(&self, index: u64) -> io::Result<ChainPosition> {
        if let Some(known) = self.tail().position(index) {
            return Ok(known);
        }
        let mut found = None;
        let indexes = index..index.saturating_add(1);
        self.shared.disk.scan(indexes, |stored, _| {
            found = Some(stored.position()?);
            Ok(ControlFlow::Break(()))
        })?;
        found.ok_or_else(|| corrupt(format!("log entry {index} is missing")))
    }

    /// The entries in `from..to` that the log holds; with `limit` at least one, and about
    /// that many bytes.
    fn read(&self, from: u64, to: u64, limit: Option<usize>) -> io::Result<Vec<Entry>> {
        loop {
            let (from, to, disk_end, before, cached, removals) = {
                let tail = self.tail();
                tail.check()?;
                let from = from.max(tail.first_index());
                let to = to.min(tail.end_index());
                if from >= to {
                    return Ok(Vec::new());
                }
                let disk_end = tail.cache_start().map_or(to, |start| start.clamp(from, to));
                let before = from
                    .checked_sub(1)
                    .and_then(|index| tail.position(index))
                    .map(|position| position.link);
                let cached = tail.cached(disk_end, to);
                (from, to, disk_end, before, cached, tail.removals)
            };
            let mut entries = Vec::new();
            let mut budget = limit;
            if from < disk_end {
                match self.read_disk(from, disk_end, before, cached.previous_link, &mut budget) {
                    Ok(read) => entries = read,
                    // Entries went away meanwhile: look again. The count only grows with a
                    // truncate or a purge, so this ends.
                    Err(_) if self.tail().removals != removals => continue,
                    Err(error) => return Err(error),
                }
                let complete = from + entries.len() as u64 == disk_end;
                if !complete {
                    return Ok(entries);
                }
            }
            for entry in cached.entries {
                if !spend(&mut budget, stored_size(&entry)) && !entries.is_empty() {
                    break;
                }
                entries.push(entry);
            }
            debug_assert!(
                from + entries.len() as u64 <= to,
                "more entries than requested"
            );
            return Ok(entries);
        }
    }

    /// Reads `from..to` off the disk, where the entry at `from` continues `before` and the one at
    /// `to` continues `after`, as far as that is known.
    fn read_disk(
        &self,
        from: u64,
        to: u64,
        before: Option<u32>,
        after: Option<u32>,
        budget: &mut Option<usize>,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut limited = false;
        let mut link = before;
        self.shared.disk.scan(from..to, |stored, _| {
            let next = from + entries.len() as u64;
            if stored.index != next {
                return Err(corrupt(format!("log entry {next} is missing")));
            }
            if !spend(budget, stored.bytes()) && !entries.is_empty() {
                limited = true;
                return Ok(ControlFlow::Break(()));
            }
            if let Some(link) = link {
                stored.check_follows(link)?;
            }
            link = Some(stored.link);
            entries.push(stored.entry()?);
            Ok(ControlFlow::Continue(()))
        })?;
        let next = from + entries.len() as u64;
        if !limited && next != to {
            return Err(corrupt(format!("log entry {next} is missing")));
        }
        if next == to
            && let (Some(link), Some(after)) = (link, after)
            && link != after
        {
            return Err(corrupt(format!(
                "log entry {to} does not chain to the previous entry"
            )));
        }
        Ok(entries)
    }
}

/// Takes `bytes` from the budget; false once it is used up.
fn spend(budget: &mut Option<usize>, bytes: usize) -> bool {
    match budget {
        None => true,
        Some(left) if *left >= bytes => {
            *left -= bytes;
            true
        }
        Some(left) => {
            *left = 0;
            false
        }
    }
}

fn stored_size(entry: &Entry) -> usize {
    match &entry.payload {
        crate::types::EntryPayload::Normal(payload) => payload.0.len() + 16,
        _ => 64,
    }
}

pub(super) fn purge_writes(from: u64, upto: &ChainPosition) -> Vec<BatchOp> {
    vec![
        BatchOp::DeleteRange {
            from: entry_key(from),
            to: key_after(upto.log_id.index),
        },
        put_purged(upto),
    ]
}

/// `range` as `from..to`.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.read(from, to, None)
    }

    /// Returns nothing if `start` is purged, which happens to a replication stream that openraft has given up. openraft
    /// would send later entries as if they followed the follower's last one.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.read(start, end, Some(self.shared.read_bytes))?;
        if entries
            .first()
            .is_some_and(|first| first.log_id.index != start)
        {
            entries.clear();
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let start = (self.clone(), from, VecDeque::new());
        stream::try_unfold(start, move |(log, next, mut ready)| async move {
            if ready.is_empty() {
                let end = to.min(next.saturating_add(STREAM_ENTRIES));
                ready.extend(log.read(next, end, Some(log.shared.read_bytes))?);
            }
            Ok(ready.pop_front().map(|entry: Entry| {
                let next = entry.log_id.index.saturating_add(1);
                (entry, (log, next, ready))
            }))
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let tail = self.tail();
        tail.check()?;
        Ok(tail.vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.tail().check()?;
        Ok(self.state())
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.submit_synced(None, move |tail| {
            tail.vote = Some(vote);
            (vec![put_vote(&vote)], WitnessUpdate::Vote(vote))
        })
        .await
    }

    /// This is only a hint where to continue after a start, so it is not written by itself but together with
    /// the next write.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut tail = self.tail();
        tail.check()?;
        tail.commit(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let tail = self.tail();
        tail.check()?;
        Ok(tail.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let encode = |entry| (Unlinked::new(&entry), entry);
        let entries: Vec<(Unlinked, Entry)> = entries.into_iter().map(encode).collect();
        let bytes = entries.iter().map(|(it, _)| it.stored_bytes()).sum();
        self.submit(bytes, None, Done::Flushed(callback), |tail, job| {
            let mut next = tail.last().map(|last| last.log_id.index.saturating_add(1));
            for (_, entry) in &entries {
                let index = entry.log_id.index;
                if next.is_some_and(|next| next != index) {
                    return Err(invalid(format!(
                        "entry {index} would leave a gap in the log, which ends before {next:?}"
                    )));
                }
                next = index.checked_add(1);
            }
            let mut writes = Vec::with_capacity(entries.len());
            for (encoded, entry) in entries {
                let bytes = encoded.stored_bytes();
                let (write, link) = encoded.link(entry.log_id.index, tail.last_link());
                writes.push(write);
                tail.push(entry, link, bytes, job);
            }
            let change = tail
                .last()
                .map_or(WitnessUpdate::Nothing, WitnessUpdate::Append);
            Ok((writes, change))
        })
        .await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let (first, end, purged) = {
            let tail = self.tail();
            (tail.first_index(), tail.end_index(), tail.purged)
        };
        let from = last_log_id.map_or(0, |id| id.index.saturating_add(1));
        if from >= end {
            return Ok(());
        }
        let last = if from > first {
            Some(self.position(from - 1)?)
        } else {
            purged
        };
        let held = last.map(|last| last.log_id);
        if last_log_id.is_some() && held != last_log_id {
            return Err(invalid(format!(
                "cannot truncate after {last_log_id:?}: the log holds {held:?} there"
            )));
        }
        let from = from.max(first);
        let reclaim = (end - from >= RECLAIM_ENTRIES).then(|| (entry_key(from), entry_key(end)));
        self.submit_synced(reclaim, move |tail| {
            tail.truncate(last);
            let write = BatchOp::DeleteRange {
                from: entry_key(from),
                to: after_entries(),
            };
            (vec![write], WitnessUpdate::Truncate(last))
        })
        .await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let (first, end) = {
            let tail = self.tail();
            if tail
                .purged
                .is_some_and(|purged| purged.log_id.index >= log_id.index)
            {
                return Ok(());
            }
            (tail.first_index(), tail.end_index())
        };
        let upto = if (first..end).contains(&log_id.index) {
            self.position(log_id.index)?
        } else {
            // Behind an installed snapshot the chain starts anew.
            ChainPosition {
                log_id,
                link: START,
            }
        };
        if upto.log_id != log_id {
            return Err(invalid(format!(
                "cannot purge up to {log_id}: the log holds {} there",
                upto.log_id
            )));
        }
        let is_large = self.tail().bytes_up_to(log_id.index) >= RECLAIM_BYTES;
        let reclaim = {
            let mut unreclaimed = self
                .shared
                .unreclaimed
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let from = *unreclaimed;
            (is_large || log_id.index.saturating_sub(from) >= RECLAIM_ENTRIES).then(|| {
                *unreclaimed = log_id.index;
                (entry_key(0), key_after(log_id.index))
            })
        };
        self.submit_synced(reclaim, move |tail| {
            tail.purge(upto);
            (purge_writes(first, &upto), WitnessUpdate::Purge(upto))
        })
        .await
    }
}
