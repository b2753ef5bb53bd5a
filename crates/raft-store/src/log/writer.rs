//! The log's single writer. It collects all pending jobs into one batch, persists the batch with one fsync of the
//! durability marker, notifies the waiters, and then writes it to the log, which is synced only occasionally. The
//! log keeps large entries in files. If a batch is too large for the marker, its entries are first synced there.
//!
//! Invariants: jobs are written in queue order; no waiter is notified before the whole group is durable; the log and
//! the marker are written in the order that the `witness` module explains; after a failed write or fsync, nothing more
//! is written.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use quorate_planted::planted;
use tokio::runtime::Builder;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::batch;
use super::codec::{put_committed, put_group};
use super::files::EntryFiles;
use super::syncs::Syncs;
use super::tail::LogTail;
use crate::engine::{BatchOp, Engine};
use crate::metrics::{ETCD_FSYNC_SECONDS, LOG_GROUP_JOBS, LOG_WITNESS_SECONDS, LOG_WRITE_SECONDS};
use crate::types::{TypeConfig, Vote};
use crate::witness::{BATCH_BYTES_MAX, ChainPosition, Testimony, Witness};

/// A group stops growing beyond this.
const GROUP_BYTES: usize = 8 << 20;
/// Most jobs in a group.
const GROUP_JOBS: usize = 1024;
/// Entries of this size go to a file even if their group fits in the marker.
const FILE_ENTRY_BYTES_MIN: usize = 4 << 10;
/// A writer that is idle for this long stores the commit index, up to which the log is replayed after a crash.
const IDLE: Duration = Duration::from_millis(100);

/// Where the writer runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterMode {
    /// A thread of its own, for production.
    Thread,
    /// A task of the calling tokio runtime that pretends a sync takes `sync_latency`.
    Task {
        /// How long each sync takes, in tokio's time.
        sync_latency: Duration,
    },
}

/// Who waits for a job.
pub(super) enum Done {
    Flushed(IOFlushed<TypeConfig>),
    Reply(oneshot::Sender<io::Result<()>>),
}

impl Done {
    fn tell(self, result: io::Result<()>) {
        match self {
            Done::Flushed(callback) => callback.io_completed(result),
            // Whoever asked may have given up.
            Done::Reply(reply) => drop(reply.send(result)),
        }
    }
}

/// What a job does to what the witness remembers.
#[derive(Clone, Copy, Debug)]
pub(super) enum WitnessUpdate {
    Nothing,
    Append(ChainPosition),
    Truncate(Option<ChainPosition>),
    Purge(ChainPosition),
    Vote(Vote),
}

/// One piece of work.
pub(super) struct WriteJob {
    pub(super) number: u64,
    pub(super) writes: Vec<BatchOp>,
    pub(super) change: WitnessUpdate,
    /// A deleted range whose space is to be given back.
    pub(super) reclaim: Option<(Vec<u8>, Vec<u8>)>,
    /// None once it was told.
    pub(super) done: Option<Done>,
    /// The job's share of the queue's bytes.
    pub(super) _share: Option<OwnedSemaphorePermit>,
}

impl WriteJob {
    fn size_bytes(&self) -> usize {
        self.writes.iter().map(BatchOp::size_bytes).sum()
    }
}

impl Group {
    /// Tells everyone who still waits.
    fn tell(&mut self, result: &io::Result<()>) {
        for done in self.jobs.iter_mut().filter_map(|job| job.done.take()) {
            done.tell(match result {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            });
        }
    }
}

pub(super) struct LogWriter {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) files: EntryFiles,
    pub(super) tail: Arc<Mutex<LogTail>>,
    pub(super) witness: Witness,
    pub(super) queue: mpsc::Receiver<WriteJob>,
    pub(super) syncs: Arc<Syncs>,
}

/// A group on its way to the disk.
struct Group {
    jobs: Vec<WriteJob>,
    /// What the log gets.
    batch: Vec<BatchOp>,
    /// The same for the witness, unless it is too long.
    encoded: Option<Vec<u8>>,
    /// What the witness records before the log is written, if anything, and after that.
    before: Option<Testimony>,
    after: Testimony,
}

/// A place that a group is written to.
#[derive(Clone, Copy)]
enum Part {
    File,
    Log,
    Witness,
}

fn index_of(position: &Option<ChainPosition>) -> Option<u64> {
    position.map(|position| position.log_id.index)
}

/// What to remember before a group of `changes` is written to the log (if anything), and after.
fn testimonies(
    held: &Testimony,
    changes: impl Iterator<Item = WitnessUpdate>,
) -> (Option<Testimony>, Testimony) {
    let mut after = *held;
    let mut lowest = held.last;
    for change in changes {
        match change {
            WitnessUpdate::Nothing => {}
            WitnessUpdate::Append(last) => after.last = Some(last),
            WitnessUpdate::Truncate(last) => {
                after.last = last;
                if index_of(&last) < index_of(&lowest) {
                    lowest = last;
                }
            }
            WitnessUpdate::Purge(upto) => {
                if index_of(&after.last) < Some(upto.log_id.index) {
                    after.last = Some(upto);
                }
            }
            WitnessUpdate::Vote(vote) => after.vote = Some(vote),
        }
    }
    after.group += 1;
    let before = (lowest != held.last).then_some(Testimony {
        last: lowest,
        ..*held
    });
    (before, after)
}

impl LogWriter {
    /// Starts the writer; it ends when the queue's other side is gone and all is written.
    pub(super) fn start(self, mode: WriterMode) -> io::Result<Option<JoinHandle<()>>> {
        match mode {
            WriterMode::Thread => {
                let run = move || {
                    quorate_runtime::tasks::essential_thread("raft-log", || {
                        let timers = Builder::new_current_thread().enable_time().build();
                        let timers = timers.expect("a runtime without I/O needs no resources");
                        timers.block_on(self.run(None));
                    });
                };
                let thread = thread::Builder::new().name("raft-log".into());
                thread.spawn(run).map(Some)
            }
            WriterMode::Task { sync_latency } => {
                let runtime = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
                runtime.spawn(self.run(Some(sync_latency)));
                Ok(None)
            }
        }
    }

    /// With `latency` each sync takes that long in tokio's time, and none is timed.
    async fn run(mut self, latency: Option<Duration>) {
        while let Some(first) = self.next_job(latency.is_none()).await {
            let jobs = self.gather(first);
            if latency.is_none() {
                LOG_GROUP_JOBS.record(jobs.len() as f64);
            }
            let mut group = self.group(jobs);
            if let Err(error) = self.persist(&mut group, latency).await {
                self.fail(&mut group, &error);
            } else if let Some(last) = group.jobs.last() {
                self.hold().mark_written(last.number);
                self.reclaim(group.jobs);
            }
        }
        if latency.is_none() {
            self.save_committed();
            self.files.keep_spare(0);
        }
    }

    /// Waits for a job. A thread does its periodic work meanwhile, which a simulated disk does not need.
    async fn next_job(&mut self, is_thread: bool) -> Option<WriteJob> {
        if !is_thread {
            return self.queue.recv().await;
        }
        loop {
            self.files.expire_spare();
            match tokio::time::timeout(IDLE, self.queue.recv()).await {
                Ok(job) => return job,
                Err(_) => self.save_committed(),
            }
        }
    }

    /// Makes a group durable, and notifies its waiters as early as possible.
    async fn persist(&mut self, group: &mut Group, latency: Option<Duration>) -> io::Result<()> {
        if group.encoded.is_none() && self.files.are_allowed() {
            self.write(Part::File, group, latency).await?;
            group.encoded = batch::encode(&group.batch, BATCH_BYTES_MAX);
        }
        if group.encoded.is_some() {
            self.write(Part::Witness, group, latency).await?;
            group.tell(&Ok(()));
            self.write(Part::Log, group, latency).await?;
        } else {
            self.write(Part::Log, group, latency).await?;
            self.write(Part::Witness, group, latency).await?;
            group.tell(&Ok(()));
        }
        self.files.release();
        Ok(())
    }

    /// Writes how far the log is committed, which otherwise waits for the next group.
    fn save_committed(&self) {
        let last = self.witness.testimony().last.map(|last| last.log_id);
        let committed = {
            let mut tail = self.hold();
            tail.check().ok().and_then(|()| tail.take_committed(last))
        };
        if let Some(committed) = committed
            && let Err(error) = self.engine.write(vec![put_committed(committed)], false)
        {
            tracing::warn!(%error, "failed to persist the commit index");
        }
    }

    fn gather(&mut self, first: WriteJob) -> Vec<WriteJob> {
        let mut bytes = first.size_bytes();
        let mut group = vec![first];
        while bytes < GROUP_BYTES && group.len() < GROUP_JOBS {
            let Ok(job) = self.queue.try_recv() else {
                break;
            };
            bytes += job.size_bytes();
            group.push(job);
        }
        group
    }

    /// Makes one batch of all jobs.
    fn group(&self, mut jobs: Vec<WriteJob>) -> Group {
        let mut batch: Vec<BatchOp> = jobs
            .iter_mut()
            .flat_map(|job| std::mem::take(&mut job.writes))
            .collect();
        let changes = jobs.iter().map(|job| job.change);
        let (before, after) = testimonies(self.witness.testimony(), changes);
        let last = after.last.map(|last| last.log_id);
        batch.extend(self.hold().take_committed(last).map(put_committed));
        batch.push(put_group(after.group));
        Group {
            jobs,
            encoded: batch::encode(&batch, BATCH_BYTES_MAX),
            batch,
            before,
            after,
        }
    }

    /// Whether writing this part of a group syncs it.
    fn is_synced(&self, part: Part, group: &Group) -> bool {
        match part {
            Part::File | Part::Witness => true,
            Part::Log => group.encoded.is_none() || self.witness.is_full(),
        }
    }

    async fn write(
        &mut self,
        part: Part,
        group: &mut Group,
        latency: Option<Duration>,
    ) -> io::Result<()> {
        let is_synced = self.is_synced(part, group);
        if let Some(latency) = latency.filter(|latency| is_synced && !latency.is_zero()) {
            tokio::time::sleep(latency).await;
        }
        self.hold().check()?;
        let syncs = self.syncs.clone();
        let started = Instant::now();
        let mut write = || match part {
            Part::File => {
                self.files.write(&mut group.batch, 0)?;
                self.files.sync()
            }
            Part::Witness => self.witness.record(group.after, group.encoded.as_deref()),
            Part::Log => {
                if let Some(before) = group.before.filter(|_| group.encoded.is_none()) {
                    self.witness.record(before, None)?;
                }
                let mut batch = std::mem::take(&mut group.batch);
                self.files.write(&mut batch, FILE_ENTRY_BYTES_MIN)?;
                self.files.follow(&batch);
                if is_synced {
                    self.files.sync()?;
                }
                let mut syncs_log = is_synced;
                if planted("unsynced-log") {
                    syncs_log = false;
                }
                self.engine.write(batch, syncs_log)?;
                if is_synced {
                    self.witness.log_is_synced();
                }
                Ok(())
            }
        };
        if latency.is_some() {
            return write();
        }
        let written = syncs.time(is_synced, write);
        let took = started.elapsed().as_secs_f64();
        match part {
            Part::File | Part::Log => LOG_WRITE_SECONDS.record(took),
            Part::Witness => {
                LOG_WITNESS_SECONDS.record(took);
                ETCD_FSYNC_SECONDS.record(took);
            }
        }
        written
    }

    /// Lets nothing be written any more.
    fn fail(&self, group: &mut Group, error: &io::Error) {
        if self.hold().poison(error) {
            tracing::error!(%error, "a log write failed; the log accepts no further writes");
        }
        group.tell(&Err(io::Error::new(error.kind(), error.to_string())));
    }

    fn reclaim(&self, jobs: Vec<WriteJob>) {
        for (from, to) in jobs.into_iter().filter_map(|job| job.reclaim) {
            self.engine.compact_range(from, to);
        }
    }

    fn hold(&self) -> MutexGuard<'_, LogTail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
