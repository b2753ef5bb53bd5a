//! Reads stored entries, from the log's database and from its entry files.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use super::codec::{FilePlace, StoredEntry, entry_key, index_of};
use super::files::name_of;
use crate::engine::{Block, Engine, Volume};

/// The entries on disk.
#[derive(Clone)]
pub(super) struct DiskLog {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) volume: Arc<dyn Volume>,
}

/// The file that a scan read last, and its number.
type OpenFile = Option<(u64, Arc<dyn Block>)>;

impl DiskLog {
    /// Calls `each` with every stored entry in `indexes`, after verifying its checksum, and with its file, if any.
    pub(super) fn scan(
        &self,
        indexes: Range<u64>,
        mut each: impl FnMut(StoredEntry<'_>, Option<u64>) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let mut open = None;
        self.scan_rows(indexes, |index, row| match FilePlace::decode(row) {
            None => each(StoredEntry::check(index, row)?, None),
            Some(place) => {
                let in_file = |error| self.in_file(place.file, &error);
                let value = self.read(&mut open, place).map_err(in_file)?;
                let stored = StoredEntry::check(index, &value).map_err(in_file)?;
                each(stored, Some(place.file))
            }
        })
    }

    /// Verifies the entries in `indexes` that are in files, reading past the page cache. `pace` gets their sizes.
    pub(super) fn verify_files(
        &self,
        indexes: Range<u64>,
        mut pace: impl FnMut(u64) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut open: OpenFile = None;
        self.scan_rows(indexes, |index, row| {
            let Some(place) = FilePlace::decode(row) else {
                return Ok(ControlFlow::Continue(()));
            };
            let mut verify = || {
                if open.as_ref().is_none_or(|(file, _)| *file != place.file) {
                    self.volume.open_block(&name_of(place.file))?.drop_cache();
                }
                StoredEntry::check(index, &self.read(&mut open, place)?).map(drop)
            };
            verify().map_err(|error| self.in_file(place.file, &error))?;
            Ok(pace(place.length.into()))
        })
    }

    fn read(&self, open: &mut OpenFile, place: FilePlace) -> io::Result<Vec<u8>> {
        let block = match open.take() {
            Some((file, block)) if file == place.file => block,
            _ => self.volume.open_block(&name_of(place.file))?,
        };
        let (_, block) = open.insert((place.file, block));
        block.read(place.offset, place.length as usize)
    }

    fn in_file(&self, file: u64, error: &io::Error) -> io::Error {
        let path = self.volume.display_path(&name_of(file));
        io::Error::new(error.kind(), format!("{path}: {error}"))
    }

    fn scan_rows(
        &self,
        indexes: Range<u64>,
        mut each: impl FnMut(u64, &[u8]) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let (from, to) = (entry_key(indexes.start), entry_key(indexes.end));
        let mut result = Ok(());
        // Entries are read once: at startup, or for a follower that lags.
        let rows = self.engine.live();
        rows.scan_uncached(&from, &to, &mut |key, row| {
            let flow = index_of(key).and_then(|index| each(index, row));
            flow.unwrap_or_else(|error| {
                result = Err(error);
                ControlFlow::Break(())
            })
        })?;
        result
    }
}
