//! Measures the files of a database, and the space that is left beside them.

use std::path::Path;
use std::{fs, io};

/// Free space that a rewrite leaves for flushes and the log.
pub(crate) const HEADROOM_BYTES: u64 = 16 << 20;

/// The bytes available on the file system of `directory`.
pub(crate) fn free_bytes(directory: &Path) -> io::Result<u64> {
    let stat = nix::sys::statvfs::statvfs(directory)?;
    Ok(stat.blocks_available().saturating_mul(stat.fragment_size()))
}

/// The bytes of the tables and blob files in a checkpoint that its database has replaced since.
pub(crate) fn replaced_bytes(checkpoint: &Path, database: &Path) -> io::Result<u64> {
    let sizes = fs::read_dir(checkpoint)?.filter_map(|item| {
        let item = item.ok()?;
        let live = database.join(item.file_name());
        live.extension()
            .filter(|it| (*it == "sst" || *it == "blob") && !live.exists())?;
        Some(item.metadata().ok()?.len())
    });
    Ok(sizes.sum())
}

/// The number and size of each blob file, oldest first.
pub(super) fn blob_files(directory: &Path) -> io::Result<Vec<(u64, u64)>> {
    let files = fs::read_dir(directory)?.filter_map(|item| {
        let item = item.ok()?;
        let number = item
            .file_name()
            .to_str()?
            .strip_suffix(".blob")?
            .parse()
            .ok()?;
        // A compaction may have deleted it meanwhile.
        Some((number, item.metadata().ok()?.len()))
    });
    let mut files: Vec<(u64, u64)> = files.collect();
    files.sort_unstable();
    Ok(files)
}

/// How many of these files one step rewrites: up to `bytes_max` and a quarter of the free space, or one if it fits at
/// all. The rest is for the tables that overlap them, and for a compaction that starts before the next measurement.
pub(super) fn step(sizes: impl IntoIterator<Item = u64>, bytes_max: u64, free: u64) -> usize {
    let (mut total, mut limit) = (0, free.saturating_sub(HEADROOM_BYTES));
    let later_limit = bytes_max.min(limit / 4);
    let fits = |size: &u64| {
        total += size;
        total <= std::mem::replace(&mut limit, later_limit)
    };
    sizes.into_iter().take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_shrinks_with_the_free_space() {
        let files = |free: u64| step([32 << 20; 100], 320 << 20, free << 20);
        assert_eq!(
            [10_000, 400, 100, 48, 47, 0].map(files),
            [10, 3, 1, 1, 0, 0]
        );
    }
}
