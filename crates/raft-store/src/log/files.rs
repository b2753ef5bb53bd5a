//! Entry files hold large entries. The log's database would write each of them several times, so it gets only their
//! places (`docs/adr/0030-a-value-is-written-twice.md`).
//!
//! Files whose entries were all purged are overwritten instead of deleted. Such a write changes no metadata and
//! allocates no pages, which makes it and its fsync several times cheaper.
//!
//! Invariants: an entry is durable in its file, or in the durability marker, before any row refers to it; the files
//! are synced before the log is, after which the marker may overwrite its copy; a file is reused or deleted only after
//! the removal of its last entry is durable.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_planted::planted;

use super::NAME;
use super::codec::{FilePlace, index_of};
use crate::engine::{BatchOp, Block, Volume};

/// A file of this size takes no more groups.
const FILE_BYTES: u64 = 8 << 20;
/// Spare files are deleted if no entry was written to a file for this long.
const SPARE_TIME: Duration = Duration::from_secs(30);
const EXTENSION: &str = ".entries";

/// The name of a file in its volume.
pub(super) fn name_of(file: u64) -> String {
    format!("{NAME}/{file:06}{EXTENSION}")
}

/// For each file, a range that includes the indexes of all entries that the log has in it.
#[derive(Debug, Default)]
pub(super) struct FileIndexes(BTreeMap<u64, Range<u64>>);

impl FileIndexes {
    pub(super) fn add(&mut self, file: u64, index: u64) {
        let (held, end) = (self.0.entry(file).or_default(), index.saturating_add(1));
        *held = match held.is_empty() {
            true => index..end,
            false => held.start.min(index)..held.end.max(end),
        };
    }

    /// Records a purge or a truncation.
    pub(super) fn remove(&mut self, removed: Range<u64>) {
        for held in self.0.values_mut() {
            if removed.contains(&held.start) {
                held.start = removed.end;
            } else if removed.end >= held.end {
                held.end = held.end.min(removed.start);
            }
        }
    }
}

/// The file that is being filled.
struct Current {
    number: u64,
    block: Arc<dyn Block>,
    offset: u64,
    is_synced: bool,
}

/// The writer's side of the entry files.
pub(super) struct EntryFiles {
    volume: Arc<dyn Volume>,
    indexes: FileIndexes,
    current: Option<Current>,
    /// Files without entries, to be overwritten.
    spare: Vec<u64>,
    last_number: u64,
    last_write: Instant,
}

impl EntryFiles {
    /// `indexes` is what the log holds, durably.
    pub(super) fn open(volume: Arc<dyn Volume>, mut indexes: FileIndexes) -> io::Result<Self> {
        for name in volume.list_blocks(NAME)? {
            if let Some(Ok(file)) = name.strip_suffix(EXTENSION).map(str::parse) {
                indexes.0.entry(file).or_default();
            }
        }
        let mut files = Self {
            last_number: indexes.0.keys().last().copied().unwrap_or(0),
            volume,
            indexes,
            current: None,
            spare: Vec::new(),
            last_write: Instant::now(),
        };
        files.release();
        files.keep_spare(0);
        Ok(files)
    }

    /// Whether the format of the directory allows entry files.
    pub(super) fn are_allowed(&self) -> bool {
        self.volume.is_upgraded()
    }

    /// Writes the entries of a batch that have at least `bytes_min` to a file, and replaces them in the batch by their
    /// places.
    pub(super) fn write(&mut self, batch: &mut [BatchOp], bytes_min: usize) -> io::Result<()> {
        let entries = batch.iter_mut().filter_map(|write| match write {
            BatchOp::Put { key, value } if value.len() >= bytes_min && index_of(key).is_ok() => {
                Some(value)
            }
            _ => None,
        });
        let mut entries = entries.peekable();
        if entries.peek().is_none() || !self.are_allowed() {
            return Ok(());
        }
        let mut current = match self.current.take_if(|current| current.offset < FILE_BYTES) {
            Some(current) => current,
            None => {
                self.sync()?;
                self.next_file()?
            }
        };
        for value in entries {
            let place = FilePlace {
                file: current.number,
                offset: current.offset,
                length: u32::try_from(value.len()).map_err(io::Error::other)?,
            };
            current.block.write(place.offset, value)?;
            current.offset += u64::from(place.length);
            *value = place.encode();
        }
        current.is_synced = false;
        (self.current, self.last_write) = (Some(current), Instant::now());
        Ok(())
    }

    /// Makes all written entries durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if let Some(current) = self.current.as_mut().filter(|current| !current.is_synced) {
            if !planted("unsynced-log") {
                current.block.sync()?;
            }
            current.is_synced = true;
        }
        Ok(())
    }

    fn next_file(&mut self) -> io::Result<Current> {
        let number = match self.spare.pop() {
            Some(number) => number,
            None => {
                self.last_number += 1;
                self.volume.create_block(&name_of(self.last_number), &[])?;
                self.last_number
            }
        };
        self.indexes.0.insert(number, 0..0);
        Ok(Current {
            number,
            block: self.volume.open_block(&name_of(number))?,
            offset: 0,
            is_synced: true,
        })
    }

    /// Records what a batch adds and removes. Call [`release`](Self::release) once it is durable.
    pub(super) fn follow(&mut self, batch: &[BatchOp]) {
        for write in batch {
            match write {
                BatchOp::Put { key, value } => {
                    if let Some(place) = FilePlace::decode(value)
                        && let Ok(index) = index_of(key)
                    {
                        self.indexes.add(place.file, index);
                    }
                }
                BatchOp::DeleteRange { from, to } => {
                    if let Ok(from) = index_of(from) {
                        self.indexes.remove(from..index_of(to).unwrap_or(u64::MAX));
                    }
                }
                BatchOp::Delete { .. } => {}
            }
        }
    }

    /// Frees the files without entries. At most as many stay as are in use, so a log that is purged to half its size
    /// reuses them all, and one that is purged to free disk space keeps none.
    pub(super) fn release(&mut self) {
        let in_use = &mut self.indexes.0;
        let unused = in_use.extract_if(.., |_, held| held.is_empty());
        self.spare.extend(unused.map(|(file, _)| file));
        self.current
            .take_if(|current| !in_use.contains_key(&current.number));
        let count = in_use.len();
        self.keep_spare(count);
    }

    /// Deletes one spare file, if they are not needed any more. Deleting many at once can stall the disk.
    pub(super) fn expire_spare(&mut self) {
        if self.last_write.elapsed() >= SPARE_TIME {
            self.keep_spare(self.spare.len().saturating_sub(1));
        }
    }

    /// Deletes the spare files beyond this count.
    pub(super) fn keep_spare(&mut self, count: usize) {
        for file in self.spare.drain(count.min(self.spare.len())..) {
            if let Err(error) = self.volume.remove_block(&name_of(file)) {
                // It is removed at the next start.
                tracing::warn!(%error, file, "failed to delete a purged entry file");
            }
        }
    }
}
