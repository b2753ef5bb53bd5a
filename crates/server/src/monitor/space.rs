//! Reclaims the disk space of deleted keys, limits history to the free space, and sizes the block cache to the state.
//!
//! Deleted keys remain in three places: the state's tables until they are compacted, the files that the latest snapshot
//! retains, and the log entries that wrote them.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use quorate_etcd::log::Head;
use quorate_etcd::{ROWS, is_trimmed};
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};
use tonic::Status;

use super::{Monitor, Replica};

const INTERVAL: Duration = Duration::from_secs(2);
/// The minimum interval between rewrites of the tables, unless the disk is nearly full.
const REWRITE_PAUSE: Duration = Duration::from_secs(60);
/// Smaller amounts of deleted keys are left to RocksDB.
const FREED_BYTES_MIN: u64 = 1 << 20;
/// The same for deleted keys that are only inferred from the size on disk, which includes the write buffers.
const UNSEEN_BYTES_MIN: u64 = 8 << 20;
/// The minimum interval between rewrites on a nearly full disk.
const URGENT_PAUSE: Duration = Duration::from_secs(4);
/// Free disk space that a flush and a new snapshot need.
const HEADROOM_BYTES: u64 = 16 << 20;
/// The Raft log is purged down to this size after a rewrite.
const LOG_KEPT_BYTES: u64 = 16 << 20;
/// How long followers and the log archive have to read entries before they are purged.
const PURGE_DELAY: Duration = Duration::from_secs(10);
/// How long Defragment waits for history to be deleted.
const DEFRAGMENT_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Several times what a compaction writes.
const COMPACTED_BYTES_PER_MS: u64 = 2 << 20;
/// The smallest block cache.
const CACHE_BYTES_MIN: u64 = 16 << 20;
/// The block cache needed per key, in addition to the key and value, and per segment.
const KEY_CACHE_BYTES: u64 = 100;
const SEGMENT_CACHE_BYTES: u64 = 1 << 10;

/// The bookkeeping that decides when to rewrite the tables and purge the log. It is locked during a rewrite.
#[derive(Debug, Default)]
pub(super) struct Reclaimed {
    /// The peak size of the keys and their history since the last rewrite.
    peak_bytes: u64,
    /// By how much the state on disk exceeded the keys and their history after the last rewrite.
    overhead_bytes: u64,
    /// The time of the last rewrite, and the revision up to which history had been deleted by then.
    last: Option<(Instant, i64)>,
    /// The log index up to which entries are to be purged, and when.
    purge: Option<(u64, Instant)>,
}

fn held_bytes(head: &Head) -> u64 {
    head.live_bytes.saturating_add(head.past_bytes)
}

impl Reclaimed {
    /// Updates the peak. Keys that were written and compacted between two calls, or before the start, show only in the
    /// size on disk.
    fn observe(&mut self, head: &Head, disk_bytes: u64) {
        let held = held_bytes(head);
        let stored = disk_bytes.saturating_sub(self.overhead_bytes);
        let is_bloated = stored.saturating_sub(held) >= UNSEEN_BYTES_MIN.max(disk_bytes / 2);
        let size = if self.was_compacted(head) && is_bloated {
            stored
        } else {
            held
        };
        self.peak_bytes = self.peak_bytes.max(size);
    }

    /// Whether a rewrite is worth its cost, which grows with the bytes that remain.
    fn is_due(&self, head: &Head, has_disk_space: bool) -> bool {
        let freed = self.peak_bytes.saturating_sub(held_bytes(head));
        let has_paused = |pause| self.last.is_none_or(|(at, _)| at.elapsed() >= pause);
        is_trimmed(head)
            && match has_disk_space {
                true => {
                    freed >= FREED_BYTES_MIN.max(self.peak_bytes / 4) && has_paused(REWRITE_PAUSE)
                }
                // Overwritten keys, and those deleted before a restart, do not show in `freed`.
                false if freed < FREED_BYTES_MIN => {
                    self.was_compacted(head) && has_paused(REWRITE_PAUSE)
                }
                false => has_paused(URGENT_PAUSE),
            }
    }

    /// The revision up to which history had been deleted at the last rewrite that succeeded.
    fn rewritten(&self) -> i64 {
        self.last.map_or(0, |(_, trimmed)| trimmed)
    }

    fn was_compacted(&self, head: &Head) -> bool {
        head.trimmed > self.rewritten()
    }

    /// Rewrites the tables of keys.
    async fn rewrite(&mut self, replica: &Replica, head: &Head) -> io::Result<()> {
        let store = replica.consensus().store();
        let before = store.disk_bytes();
        if let Err(error) = store.defragment(ROWS).await {
            tracing::warn!(%error, "failed to reclaim the space of deleted keys; will retry");
            self.last = Some((Instant::now(), self.rewritten()));
            return Err(error);
        }
        tracing::info!(
            before,
            after = store.disk_bytes(),
            "reclaimed the space of deleted keys"
        );
        (self.peak_bytes, self.last) = (held_bytes(head), Some((Instant::now(), head.trimmed)));
        self.overhead_bytes = store.disk_bytes().saturating_sub(held_bytes(head));
        self.schedule_purge(replica);
        Ok(())
    }

    fn schedule_purge(&mut self, replica: &Replica) {
        let is_long = replica
            .log()
            .stats()
            .is_some_and(|stats| stats.bytes > 2 * LOG_KEPT_BYTES);
        if is_long && let Some(kept_from) = replica.log().index_within(LOG_KEPT_BYTES) {
            let index = kept_from
                .saturating_sub(1)
                .min(replica.node().applied_index());
            self.purge = Some((index, Instant::now() + PURGE_DELAY));
        }
    }
}

/// Serves etcd's `Defragment`: immediately reclaims the disk space of all compacted history.
///
/// # Errors
/// The disk is too full or has failed, or compacted history is still being deleted.
pub(crate) async fn defragment(monitor: &Monitor) -> Result<(), Status> {
    let replica = monitor.host.member()?;
    let head = || replica.etcd().head().map_err(|error| error.to_grpc());
    let compacted = head()?.compacted;
    let deleted = async {
        while head().is_ok_and(|head| head.trimmed < compacted) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let late = |_| Status::unavailable("compacted history is still being deleted; try again later");
    timeout(DEFRAGMENT_WAIT, deleted).await.map_err(late)?;
    let mut reclaimed = monitor.reclaimed.lock().await;
    let head = head()?;
    // Any client with read access may request this, so skip the rewrite if it would free nothing.
    if reclaimed.last.is_some() && !reclaimed.was_compacted(&head) {
        return Ok(());
    }
    reclaimed
        .rewrite(replica, &head)
        .await
        .map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => Status::resource_exhausted(
                "not enough disk space to rewrite a single file; free up 100 MiB on the disk",
            ),
            _ => Status::unavailable(error.to_string()),
        })
}

/// A suffix for the `disk-low` message, if MVCC history is larger than the live keys.
pub(super) fn large_history(replica: &Replica) -> Option<String> {
    let head = replica.etcd().head().ok()?;
    (head.past_bytes > head.live_bytes.max(LOG_KEPT_BYTES)).then(|| {
        format!(
            "; MVCC history takes {} MiB, which the leader is compacting (see quorate.etcd.historyBytesMax)",
            head.past_bytes >> 20
        )
    })
}

/// The least free space that a member has reported.
fn least_free_bytes(replica: &Replica) -> Option<u64> {
    let others = replica.health().peer_reports().into_values();
    let others = others.map(|(_, report)| (report.disk_free_bytes, report.disk_low));
    let all = others.chain([(
        replica.health().free_bytes(),
        !replica.health().has_disk_space(),
    )]);
    // Before its first measurement, a member reports 0.
    all.filter(|(bytes, is_low)| *bytes > 0 || *is_low)
        .map(|(bytes, _)| bytes)
        .min()
}

/// Rewrites the tables at startup if that can free at least `threshold` bytes.
async fn defragment_at_start(monitor: &Monitor, replica: &Replica, threshold: u64) {
    let Ok(head) = replica.etcd().head() else {
        return;
    };
    let freeable = replica
        .consensus()
        .store()
        .disk_bytes()
        .saturating_sub(held_bytes(&head));
    if freeable < threshold {
        tracing::info!(freeable, threshold, "Skipping defragmentation");
    } else {
        let _logged = monitor.reclaimed.lock().await.rewrite(replica, &head).await;
    }
}

pub(super) async fn watch(monitor: &Monitor, replica: &Replica) -> Infallible {
    tokio::select! {
        biased;
        never = reclaim(monitor, replica) => never,
        never = trim_snapshots(replica) => never,
    }
}

/// RocksDB compacts at any time, and frees nothing while the snapshot keeps the old files.
async fn trim_snapshots(replica: &Replica) -> Infallible {
    loop {
        if let Err(error) = replica.consensus().store().trim_snapshot().await {
            tracing::debug!(%error, "failed to replace the snapshot; will retry");
        }
        let until_full =
            Duration::from_millis(replica.health().free_bytes() / COMPACTED_BYTES_PER_MS);
        sleep(until_full.clamp(POLL_INTERVAL, INTERVAL)).await;
    }
}

async fn reclaim(monitor: &Monitor, replica: &Replica) -> Infallible {
    if let Some(threshold) = monitor.host.config().etcd_defragment_at_start {
        defragment_at_start(monitor, replica, threshold).await;
    }
    let consensus = replica.consensus();
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if let Some(free_bytes) = least_free_bytes(replica) {
            let spare_bytes = free_bytes.saturating_sub(monitor.host.config().disk.read_only_below);
            replica.etcd().fit_history_to_disk(spare_bytes);
        }
        let mut reclaimed = monitor.reclaimed.lock().await;
        // Other checks report a state that cannot be read.
        let Ok(head) = replica.etcd().head() else {
            continue;
        };
        let segments = replica.node().state().counts().segments as u64;
        // Size the cache at twice the frequently read rows. A larger cache would only fill up with history.
        let rows_bytes =
            head.live_bytes + head.keys * KEY_CACHE_BYTES + segments * SEGMENT_CACHE_BYTES;
        let cache_bytes = rows_bytes.saturating_mul(2).max(CACHE_BYTES_MIN);
        consensus
            .store()
            .resize_cache(usize::try_from(cache_bytes).unwrap_or(usize::MAX));

        reclaimed.observe(&head, consensus.store().disk_bytes());
        if reclaimed.is_due(&head, replica.health().has_disk_space()) {
            let _logged = reclaimed.rewrite(replica, &head).await;
        }
        if replica.health().free_bytes() < HEADROOM_BYTES {
            continue;
        }
        if !replica.health().has_disk_space() && reclaimed.purge.is_none() {
            reclaimed.schedule_purge(replica);
        }
        if let Some((index, at)) = reclaimed.purge
            && at <= Instant::now()
            && consensus
                .shorten_log(index, true)
                .await
                .is_ok_and(|purged| purged == index)
        {
            reclaimed.purge = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_came_and_went_between_two_checks_are_reclaimed() {
        let is_due = |compacted, live_bytes| {
            let head = Head {
                compacted,
                trimmed: compacted,
                live_bytes,
                ..Head::default()
            };
            let mut reclaimed = Reclaimed::default();
            reclaimed.observe(&head, 24 << 20);
            reclaimed.is_due(&head, true)
        };
        assert!(is_due(27, 5));
        assert!(!is_due(27, 20 << 20));
        assert!(!is_due(0, 5));
    }
}
