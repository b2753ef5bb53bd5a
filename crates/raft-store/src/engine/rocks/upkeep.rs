//! The background thread of a state that has blob files and no write-ahead log. It flushes in time, and controls the
//! garbage collection of blob files.
//!
//! After a crash, the Raft log is replayed from the last flush. That time grows with the number of rows, not with their
//! size. So the write buffer is large, which makes large blob files, and is flushed early if its rows are small.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rocksdb::{DB, FlushOptions, properties};

use super::blobs::{self, BlobFiles, Collection};
use super::failed;

/// How many times larger than [`Options::write_buffer_bytes`](crate::Options) a buffer of large values may be.
const BUFFER_GROWTH: usize = 8;
/// A buffer is flushed once it has one row for so many of those bytes.
const SMALL_ROW_BYTES: usize = 128;
/// The thread is woken after this many rows, and after this time.
const WAKE_ROWS: usize = 2048;
const WAKE_INTERVAL: Duration = Duration::from_secs(1);
/// A rewrite leaves blob files alone unless one in so many of their bytes is garbage.
const REWRITE_SHARE: u64 = 10;

/// The running thread. Dropping this stops it.
pub(super) struct Upkeep {
    shared: Arc<Shared>,
    rows: AtomicUsize,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    db: Arc<DB>,
    rows_max: u64,
    /// Locked during a rewrite.
    collection: Mutex<Collection>,
    is_stopped: AtomicBool,
}

impl Upkeep {
    /// Enables blob files, and starts the thread.
    pub(super) fn start(db: Arc<DB>, write_buffer_bytes: usize) -> io::Result<Self> {
        blobs::enable(&db, write_buffer_bytes.saturating_mul(BUFFER_GROWTH))?;
        let shared = Arc::new(Shared {
            db,
            rows_max: (write_buffer_bytes / SMALL_ROW_BYTES) as u64,
            collection: Mutex::new(Collection::Off),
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

    /// If there is much garbage, calls `compact` while compactions rewrite all blobs.
    pub(super) fn rewrite_blobs(&self, compact: impl FnOnce()) {
        let Shared { db, collection, .. } = &*self.shared;
        let files = BlobFiles::of(db);
        if files.garbage_bytes <= files.bytes / REWRITE_SHARE {
            return;
        }
        let mut current = collection.lock().unwrap_or_else(PoisonError::into_inner);
        // After a failure, the thread corrects the options.
        *current = Collection::All;
        let rewritten = current.set(db).and_then(|()| {
            compact();
            Collection::Off.set(db)
        });
        match rewritten {
            Ok(()) => *current = Collection::Off,
            Err(error) => tracing::warn!(%error, "failed to rewrite the blob files"),
        }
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
        while !self.is_stopped.load(Ordering::Acquire) {
            // If the disk is full or has failed, the next write reports it.
            for error in [self.flush(), self.collect()]
                .into_iter()
                .filter_map(Result::err)
            {
                tracing::debug!(%error, "maintenance of the state failed; will retry");
            }
            thread::park_timeout(WAKE_INTERVAL);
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

    fn collect(&self) -> io::Result<()> {
        let Ok(mut current) = self.collection.try_lock() else {
            return Ok(());
        };
        let next = BlobFiles::of(&self.db).plan(*current);
        if next != *current {
            next.set(&self.db)?;
            *current = next;
        }
        Ok(())
    }
}
