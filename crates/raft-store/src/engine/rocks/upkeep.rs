//! The background thread of a state that has blob files and no write-ahead log. It flushes in time, and fits
//! compactions and the garbage collection of blob files to the free space.
//!
//! After a crash, the Raft log is replayed from the last flush. That time grows with the number of rows, not with their
//! size. So the write buffer is large, which makes large blob files, and is flushed early if its rows are small.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rocksdb::{DB, FlushOptions, properties};

use super::blobs::{self, BlobFiles, Collection};
use super::{failed, files};

/// How many times larger than [`Options::write_buffer_bytes`](crate::Options) a buffer of large values may be.
const BUFFER_GROWTH: usize = 8;
/// A buffer is flushed once it has one row for so many of those bytes.
const SMALL_ROW_BYTES: usize = 128;
/// The thread is woken after this many rows, and after this time.
const WAKE_ROWS: usize = 2048;
const WAKE_INTERVAL: Duration = Duration::from_secs(1);
/// While blob files are rewritten on a disk with less free space than this, it is measured at this interval.
const TIGHT: (u64, Duration) = (4 << 30, Duration::from_millis(20));
/// A sweep starts if the garbage is more than one in so many bytes of the blob files or of the free space, and leaves
/// that share of it.
const SWEEP_SHARE: u64 = 10;
/// The least and the most that one compaction reads. The latter is RocksDB's default for tables of our size.
const COMPACTION_BYTES: (u64, u64) = (16 << 20, 100 << 20);

/// One pass of garbage collection over all blob files.
#[derive(Clone, Copy)]
struct Sweep {
    /// The newest file at its start.
    last_file: u64,
    /// It ends early when only this much garbage is left.
    garbage_bytes: u64,
}

/// The running thread. Dropping this stops it.
pub(super) struct Upkeep {
    shared: Arc<Shared>,
    rows: AtomicUsize,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    db: Arc<DB>,
    rows_max: u64,
    sweep: Mutex<Option<Sweep>>,
    is_stopped: AtomicBool,
}

impl Upkeep {
    /// Enables blob files, and starts the thread.
    pub(super) fn start(db: Arc<DB>, write_buffer_bytes: usize) -> io::Result<Self> {
        blobs::enable(&db, write_buffer_bytes.saturating_mul(BUFFER_GROWTH))?;
        let shared = Arc::new(Shared {
            db,
            rows_max: (write_buffer_bytes / SMALL_ROW_BYTES) as u64,
            sweep: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        });
        let own = shared.clone();
        let name = "state-upkeep";
        let run = move || quorate_runtime::tasks::essential_thread(name, || own.run());
        Ok(Self {
            shared,
            rows: AtomicUsize::new(0),
            thread: Some(thread::Builder::new().name(name.into()).spawn(run)?),
        })
    }

    /// Counts rows that are about to be written.
    pub(super) fn count_rows(&self, rows: usize) {
        let before = self.rows.fetch_add(rows, Ordering::Relaxed);
        if before % WAKE_ROWS + rows >= WAKE_ROWS
            && let Some(running) = &self.thread
        {
            running.thread().unpark();
        }
    }

    /// Starts a sweep if there is much garbage. RocksDB knows only of garbage whose rows it has compacted.
    pub(super) fn sweep(&self) -> io::Result<()> {
        let db = &self.shared.db;
        let BlobFiles {
            bytes,
            garbage_bytes,
            ..
        } = BlobFiles::of(db);
        if garbage_bytes > bytes.min(files::free_bytes(db.path())?) / SWEEP_SHARE {
            *self.shared.sweep() =
                files::blob_files(db.path())?
                    .last()
                    .map(|(last_file, _)| Sweep {
                        last_file: *last_file,
                        garbage_bytes: garbage_bytes / SWEEP_SHARE,
                    });
            self.thread.iter().for_each(|it| it.thread().unpark());
        }
        Ok(())
    }

    /// The number of the oldest blob file, unless the sweep is over.
    pub(super) fn sweep_position(&self) -> io::Result<Option<u64>> {
        let position = self.shared.sweep_position();
        // RocksDB repeats the step until the thread has changed the options.
        self.thread.iter().for_each(|it| it.thread().unpark());
        position
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        if let Some(running) = self.thread.take() {
            running.thread().unpark();
            // A panic has been logged.
            let _ = running.join();
        }
    }
}

impl Shared {
    fn run(&self) {
        let (mut collection, mut limit) = (Collection::Off, COMPACTION_BYTES.1);
        while !self.is_stopped.load(Ordering::Acquire) {
            let limited = self.limit_compactions(&mut limit);
            let (flushed, collected) = (self.flush(), self.collect(&mut collection));
            // If the disk is full or has failed, the next write reports it.
            thread::park_timeout(limited.and(flushed).and(collected).unwrap_or_else(|error| {
                tracing::debug!(%error, "maintenance of the state failed; will retry");
                WAKE_INTERVAL
            }));
        }
    }

    fn flush(&self) -> io::Result<()> {
        let rows = self
            .db
            .property_int_value(properties::NUM_ENTRIES_ACTIVE_MEM_TABLE);
        if rows.map_err(failed)?.unwrap_or(0) < self.rows_max {
            return Ok(());
        }
        let mut options = FlushOptions::default();
        options.set_wait(false);
        self.db.flush_opt(&options).map_err(failed)
    }

    /// A table of deletions can overlap many others, whose copies must fit on the disk.
    fn limit_compactions(&self, current: &mut u64) -> io::Result<()> {
        // Rounded, because each change of an option writes a file.
        let limit = (files::free_bytes(self.db.path())? / 8).next_power_of_two();
        let limit = limit.clamp(COMPACTION_BYTES.0, COMPACTION_BYTES.1);
        if limit != *current {
            self.db
                .set_options(&[("max_compaction_bytes", &limit.to_string())])
                .map_err(failed)?;
            *current = limit;
        }
        Ok(())
    }

    fn sweep(&self) -> MutexGuard<'_, Option<Sweep>> {
        self.sweep.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sweep_position(&self) -> io::Result<Option<u64>> {
        let mut sweep = self.sweep();
        let Some(Sweep {
            last_file,
            garbage_bytes,
        }) = *sweep
        else {
            return Ok(None);
        };
        let oldest = files::blob_files(self.db.path())?
            .first()
            .map(|(number, _)| *number);
        let position = oldest
            .filter(|it| *it <= last_file && BlobFiles::of(&self.db).garbage_bytes > garbage_bytes);
        *sweep = position.and(*sweep);
        Ok(position)
    }

    /// Fits garbage collection to the garbage and the free space. Returns when to do that again.
    fn collect(&self, current: &mut Collection) -> io::Result<Duration> {
        let (blobs, sweeps) = (BlobFiles::of(&self.db), self.sweep_position()?.is_some());
        let (mut next, mut pause) = (Collection::Off, WAKE_INTERVAL);
        if sweeps || blobs.need_collection(*current) {
            let free = files::free_bytes(self.db.path())?;
            let sizes = files::blob_files(self.db.path())?
                .into_iter()
                .map(|(_, size)| size);
            next = blobs.plan(files::step(sizes, blobs::STEP_BYTES, free), *current);
            if free < TIGHT.0 && next != Collection::Off {
                pause = TIGHT.1;
            }
        }
        if next != *current {
            next.set(&self.db)?;
            *current = next;
        }
        Ok(pause)
    }
}
