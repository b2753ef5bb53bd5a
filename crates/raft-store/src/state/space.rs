//! Disk space and cache memory of the state database.

use std::io;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::StateStore;
use super::database::Database;
use super::tables::machine_key;
use crate::engine::Engine;
use crate::engine::rocks::files::{HEADROOM_BYTES, free_bytes, replaced_bytes};
use crate::machine::StateMachine;

/// The snapshot of a small state may keep this many bytes that the state has replaced.
const REPLACED_BYTES_MIN: u64 = 8 << 20;
/// How long a rewrite waits for the next blob file.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl<M: StateMachine> StateStore<M> {
    /// Bytes of the state on disk, including deleted rows that are not compacted yet.
    pub fn disk_bytes(&self) -> u64 {
        self.shared.db().engine().disk_bytes()
    }

    /// Bytes of the newest snapshot. It shares files with the state, and keeps those that the state has replaced.
    pub fn snapshot_bytes(&self) -> u64 {
        let newest = self.newest_snapshot();
        newest.map_or(0, |data| data.database().engine().disk_bytes())
    }

    /// Rewrites a range of the machine's rows without the deleted ones, in steps that fit the free disk space. Writes
    /// continue meanwhile.
    ///
    /// # Errors
    /// `StorageFull` if not even one file can be copied. Other errors if the disk has failed.
    pub async fn defragment(&self, rows: Range<&[u8]>) -> io::Result<()> {
        let mut next = Some(machine_key(rows.start));
        while let Some(from) = next {
            let to = machine_key(rows.end);
            next = self
                .step(move |engine| engine.rewrite_tables(&from, &to))
                .await?;
        }
        self.step(|engine| engine.sweep_blobs()).await?;
        let mut moved = (0, Instant::now());
        while let Some(position) = self.step(|engine| engine.sweep_position()).await? {
            if position > moved.0 {
                moved = (position, Instant::now());
            } else if moved.1.elapsed() > STEP_TIMEOUT {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the rewrite of large values is slow or lacks disk space; it continues in the background",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
        self.trim_snapshot().await
    }

    /// Runs a step of a rewrite, after the space of the previous one is free.
    async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Engine) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.trim_snapshot().await?;
        self.blocking(|store| work(store.shared.db().engine()))
            .await
    }

    /// Builds the newest snapshot again if it keeps many files that the state has replaced, compared to the state or to
    /// the free space. The log is not purged.
    ///
    /// # Errors
    /// The disk is full or has failed.
    pub async fn trim_snapshot(&self) -> io::Result<()> {
        self.blocking(|store| match store.is_snapshot_wasteful()? {
            true => store.shared.rebuild(),
            false => Ok(()),
        })
        .await
    }

    fn is_snapshot_wasteful(&self) -> io::Result<bool> {
        let (live, snapshot) = (self.shared.db(), self.newest_snapshot());
        let directory = |db: &Database| db.volume().folder(db.name());
        let Some((kept, live)) = snapshot
            .as_ref()
            .and_then(|it| directory(it.database()))
            .zip(directory(&live))
        else {
            return Ok(false);
        };
        let free = free_bytes(&live)?;
        let allowed = (self.disk_bytes() / 2 + REPLACED_BYTES_MIN).min(free / 8);
        Ok(free >= HEADROOM_BYTES / 2 && replaced_bytes(&kept, &live)? > allowed)
    }

    /// Sets the size of the block cache, up to [`Options::block_cache_bytes`](crate::Options::block_cache_bytes).
    pub fn resize_cache(&self, bytes: usize) {
        self.shared.db().volume().resize_cache(bytes);
    }
}
