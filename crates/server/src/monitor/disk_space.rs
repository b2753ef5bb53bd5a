//! Tracks free disk space in the data directory and manages the reserve file.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;

use super::{Host, Replica};
use crate::config::DiskConfig;
use crate::metrics;
use crate::replica::disk::DiskSpace;

const INTERVAL: Duration = Duration::from_millis(250);
const RESERVE: &str = "reserve";
/// With this much more room another start is worth a try.
const MORE: u64 = 1 << 20;
/// Time until the next try without more room: inodes or a quota may be used up instead.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Bytes that can still be written below a folder.
fn free(folder: &Path) -> io::Result<u64> {
    let stat = statvfs(folder)?;
    Ok(stat.blocks_available().saturating_mul(stat.fragment_size()))
}

fn hold(path: &Path, bytes: u64) -> io::Result<()> {
    let file = File::create(path)?;
    let length = i64::try_from(bytes).map_err(io::Error::other)?;
    let held = posix_fallocate(&file, 0, length).map_err(io::Error::from);
    held.or_else(|error| fs::remove_file(path).and(Err(error)))
}

fn give_up(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Bytes that can still be written below a folder, as far as that is known.
pub(crate) fn free_bytes_in(folder: &Path) -> u64 {
    free(folder).unwrap_or(0)
}

/// Waits until there is clearly more room below a folder than `left`, but not for long.
pub(crate) async fn wait_for_disk_space(folder: &Path, left: u64) {
    let grows = async {
        while free_bytes_in(folder) < left.saturating_add(MORE) {
            tokio::time::sleep(INTERVAL).await;
        }
    };
    // Another try then shows what is missing.
    let _ = tokio::time::timeout(RETRY_INTERVAL, grows).await;
}

/// Deletes the reserve if a start would lack room, or if its size is wrong: the process died while making it, or the
/// setting has changed. It is made again when there is room.
pub(crate) fn prepare_reserve(folder: &Path, config: &DiskConfig) {
    let reserve = folder.join(RESERVE);
    let Ok(held) = fs::metadata(&reserve) else {
        return;
    };
    let is_short = free(folder).is_ok_and(|free| free < config.reserve);
    if is_short {
        tracing::warn!("disk-low: releasing the disk reserve so that this replica can start");
    }
    if (is_short || held.len() != config.reserve)
        && let Err(error) = give_up(&reserve)
    {
        tracing::warn!(%error, "failed to release the disk reserve");
    }
}

/// Measures the free room once, and makes or deletes the reserve.
fn look(folder: &Path, was: DiskSpace, config: &DiskConfig) -> io::Result<(DiskSpace, u64)> {
    let path = folder.join(RESERVE);
    let was = DiskSpace {
        reserve: path.exists(),
        ..was
    };
    let left = free(folder)?;
    let mut room = was.next(left, config);
    if room.reserve != was.reserve {
        let changed = if room.reserve {
            hold(&path, config.reserve)
        } else {
            give_up(&path)
        };
        match changed {
            Ok(()) if !room.reserve => {
                tracing::warn!("disk-low: the disk is full; released the disk reserve");
            }
            Ok(()) => {}
            Err(error) => {
                tracing::debug!(%error, "failed to change the disk reserve");
                room.reserve = was.reserve;
            }
        }
    }
    Ok((room, left))
}

fn tell(folder: &Path, was: DiskSpace, room: DiskSpace, left: u64, config: &DiskConfig) {
    let mib = |bytes: u64| bytes >> 20;
    if room.low && !was.low {
        tracing::warn!(
            "disk-low: {} MiB left at {}, below {} MiB: free up disk space; writes stop if a majority of the \
             replicas runs low",
            mib(left),
            folder.display(),
            mib(config.read_only_below),
        );
    } else if was.low && !room.low {
        tracing::info!("disk-low cleared: {} MiB left", mib(left));
    }
}

pub(super) async fn watch(host: &Host, replica: &Replica) -> Infallible {
    let folder: PathBuf = host.data_dir().path().to_owned();
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let was = replica.health().space.lock().0;
        let (path, config) = (folder.clone(), host.config().disk.clone());
        // A disk may hang in any call.
        let looked = tokio::task::spawn_blocking(move || look(&path, was, &config)).await;
        match looked.map_err(io::Error::other).and_then(|looked| looked) {
            Ok((room, left)) => {
                tell(&folder, was, room, left, &host.config().disk);
                *replica.health().space.lock() = (room, left);
                metrics::disk_space(left, room.low);
            }
            Err(error) => tracing::debug!(%error, "cannot determine the free disk space"),
        }
    }
}
