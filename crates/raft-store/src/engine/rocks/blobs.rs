//! Blob files, in which RocksDB keeps large values so that compactions do not rewrite them
//! (`docs/adr/0030-a-value-is-written-twice.md`).
//!
//! While garbage collection is enabled, every compaction rewrites the oldest blobs that it meets, even if there is no
//! garbage. So it is enabled only while there is much to gain.

use std::io;

use rocksdb::DB;

use super::failed;

/// Values from this size on go to blob files. Smaller ones compress better together, in the blocks of a table.
const VALUE_BYTES_MIN: usize = 2 << 10;
/// The size of the files that garbage collection writes. A flush fits in one.
const FILE_BYTES: u64 = 48 << 20;
/// Less garbage is not worth collecting.
const GARBAGE_BYTES_MIN: u64 = 32 << 20;
/// About how many bytes one compaction rewrites. Others wait for it.
const STEP_BYTES: u64 = 64 << 20;
/// A store with few large values flushes small files. More than this many are merged.
const SMALL_FILES_MAX: u64 = 256;
const SMALL_FILE_BYTES: u64 = 2 << 20;

/// Makes a database write large values to blob files from its next flush on.
pub(super) fn enable(db: &DB, write_buffer_bytes: usize) -> io::Result<()> {
    db.set_options(&[
        ("enable_blob_files", "true"),
        ("min_blob_size", &VALUE_BYTES_MIN.to_string()),
        ("blob_file_size", &FILE_BYTES.to_string()),
        ("blob_compression_type", "kLZ4Compression"),
        ("write_buffer_size", &write_buffer_bytes.to_string()),
    ])
    .map_err(failed)
}

/// What garbage collection does.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Collection {
    Off,
    /// RocksDB starts compactions that rewrite this fraction of the files, the oldest ones, again and again.
    Oldest(f64),
    /// Compactions rewrite every blob that they meet.
    All,
}

impl Collection {
    pub(super) fn set(self, db: &DB) -> io::Result<()> {
        let (fraction, threshold) = match self {
            Self::Off => (0.0, "1"),
            Self::Oldest(fraction) => (fraction, "0"),
            Self::All => (1.0, "1"),
        };
        let is_enabled = (self != Self::Off).to_string();
        db.set_options(&[
            ("enable_blob_garbage_collection", &is_enabled),
            ("blob_garbage_collection_age_cutoff", &fraction.to_string()),
            ("blob_garbage_collection_force_threshold", threshold),
        ])
        .map_err(failed)
    }
}

/// The blob files of a database.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlobFiles {
    files: u64,
    pub(super) bytes: u64,
    pub(super) garbage_bytes: u64,
}

impl BlobFiles {
    pub(super) fn of(db: &DB) -> Self {
        let read = |name: &str| db.property_int_value(name).ok().flatten().unwrap_or(0);
        Self {
            files: read("rocksdb.num-blob-files"),
            bytes: read("rocksdb.live-blob-file-size"),
            garbage_bytes: read("rocksdb.live-blob-file-garbage-size"),
        }
    }

    /// What to do next. Collection starts when a third of the bytes is garbage, and stops at a quarter.
    pub(super) fn plan(self, current: Collection) -> Collection {
        let (share, files_max) = match current {
            Collection::Off => (3, SMALL_FILES_MAX),
            Collection::Oldest(_) | Collection::All => (4, SMALL_FILES_MAX / 2),
        };
        let is_wasteful = self.garbage_bytes >= GARBAGE_BYTES_MIN.max(self.bytes / share);
        let is_scattered = self.files > files_max + self.bytes / SMALL_FILE_BYTES;
        if !is_wasteful && !is_scattered {
            return Collection::Off;
        }
        // RocksDB rounds the number of files down, and none would be no progress.
        let files = (self.files * STEP_BYTES / self.bytes.max(1)).max(2);
        let fraction = (files as f64 / self.files.max(1) as f64).min(1.0);
        match current {
            // Each change of an option writes a file.
            Collection::Oldest(old) if (0.7..1.5).contains(&(old / fraction)) => current,
            _ => Collection::Oldest(fraction),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(files: u64, mebibytes: u64, garbage: u64) -> BlobFiles {
        BlobFiles {
            files,
            bytes: mebibytes << 20,
            garbage_bytes: garbage << 20,
        }
    }

    #[test]
    fn garbage_is_collected_from_a_third_down_to_a_quarter() {
        assert_eq!(files(32, 1024, 300).plan(Collection::Off), Collection::Off);
        let started = files(32, 1024, 350).plan(Collection::Off);
        assert_eq!(started, Collection::Oldest(1.0 / 16.0));
        assert_eq!(files(30, 960, 250).plan(started), started);
        assert_eq!(files(30, 960, 230).plan(started), Collection::Off);
        assert_eq!(files(2, 40, 31).plan(Collection::Off), Collection::Off);
        assert_eq!(files(0, 0, 0).plan(Collection::All), Collection::Off);
    }

    #[test]
    fn many_small_files_are_merged_and_many_large_ones_are_not() {
        let small = files(400, 32, 0).plan(Collection::Off);
        assert_eq!(small, Collection::Oldest(1.0));
        assert_eq!(files(100, 32, 0).plan(small), Collection::Off);
        let large = files(4000, 32_000, 0).plan(Collection::Off);
        assert_eq!(large, Collection::Off);
    }
}
