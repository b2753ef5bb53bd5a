//! Scans the rows of a snapshot in either form.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::SnapshotData;
use super::hash::StateHash;
use super::verify::SnapshotSummary;
use crate::Options;
use crate::engine::Volume;
use crate::engine::rocks::RocksVolume;
use crate::state::StagedSnapshot;

/// Takes a snapshot's frames, makes a database of them, and reads every row of it.
pub struct SnapshotScan(StagedSnapshot);

impl SnapshotScan {
    /// Begins in a folder that is empty. Its owner removes it afterwards.
    ///
    /// # Errors
    /// The disk failed.
    pub fn begin(folder: &Path) -> io::Result<Self> {
        let lock = Arc::new(File::create_new(folder.join("LOCK"))?);
        let volume = RocksVolume::new(folder, &Options::default(), lock)?;
        let volume: Arc<dyn Volume> = Arc::new(volume);
        Ok(Self(StagedSnapshot::create(&volume, "state/1".to_owned())))
    }

    /// Takes the next frame.
    ///
    /// # Errors
    /// It is damaged or misplaced, or the disk failed.
    pub fn push(&mut self, frame: &[u8]) -> io::Result<()> {
        self.0.push_chunk(frame)
    }

    /// What the snapshot says of itself, and the hash over every row that is in it.
    ///
    /// # Errors
    /// It is not whole, its rows cannot be read, or the disk failed.
    pub fn finish(self) -> io::Result<(SnapshotSummary, StateHash)> {
        let staged = self.0.complete()?;
        Ok((staged.summary, staged.rows))
    }

    /// The snapshot's rows, which can be read for as long as its directory exists.
    ///
    /// # Errors
    /// As [`finish`](Self::finish).
    pub fn into_data(self) -> io::Result<SnapshotData> {
        Ok(self.0.complete()?.data)
    }
}
