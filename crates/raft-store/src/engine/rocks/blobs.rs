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
pub(super) const STEP_BYTES: u64 = 64 << 20;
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
}

impl Collection {
    pub(super) fn set(self, db: &DB) -> io::Result<()> {
        let (fraction, threshold) = match self {
            Self::Off => (0.0, "1"),
            Self::Oldest(fraction) => (fraction, "0"),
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

    /// Whether collection is worth it. It starts when a third of the bytes is garbage, and stops at a quarter.
    pub(super) fn need_collection(self, current: Collection) -> bool {
        let (share, files_max) = match current {
            Collection::Off => (3, SMALL_FILES_MAX),
            Collection::Oldest(_) => (4, SMALL_FILES_MAX / 2),
        };
        let is_wasteful = self.garbage_bytes >= GARBAGE_BYTES_MIN.max(self.bytes / share);
        let is_scattered = self.files > files_max + self.bytes / SMALL_FILE_BYTES;
        is_wasteful || is_scattered
    }

    /// The collection that rewrites at most the oldest `count` files in one compaction.
    pub(super) fn plan(self, count: usize, current: Collection) -> Collection {
        let (count, files) = (count as f64, self.files.max(1) as f64);
        match current {
            _ if count == 0.0 => Collection::Off,
            // Each change of an option writes a file.
            Collection::Oldest(old)
                if ((count / 2.0).max(1.0)..count + 1.0).contains(&(old * files)) =>
            {
                current
            }
            // RocksDB rounds the number of files down.
            _ => Collection::Oldest(((count + 0.5) / files).min(1.0)),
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

    const ON: Collection = Collection::Oldest(0.5);

    #[test]
    fn garbage_is_collected_from_a_third_down_to_a_quarter() {
        assert!(!files(32, 1024, 300).need_collection(Collection::Off));
        assert!(files(32, 1024, 350).need_collection(Collection::Off));
        assert!(files(30, 960, 250).need_collection(ON));
        assert!(!files(30, 960, 230).need_collection(ON));
        assert!(!files(2, 40, 31).need_collection(Collection::Off));
        assert!(!files(0, 0, 0).need_collection(ON));
    }

    #[test]
    fn many_small_files_are_merged_and_many_large_ones_are_not() {
        assert!(files(400, 32, 0).need_collection(Collection::Off));
        assert!(!files(100, 32, 0).need_collection(ON));
        assert!(!files(4000, 32_000, 0).need_collection(Collection::Off));
    }

    #[test]
    fn the_options_change_only_if_a_step_would_be_too_large_or_small() {
        let started = files(32, 1024, 350).plan(2, Collection::Off);
        assert_eq!(started, Collection::Oldest(2.5 / 32.0));
        assert_eq!(files(30, 960, 250).plan(2, started), started);
        assert_eq!(
            files(30, 960, 250).plan(1, started),
            Collection::Oldest(0.05)
        );
        assert_eq!(files(30, 960, 250).plan(0, started), Collection::Off);
    }
}
