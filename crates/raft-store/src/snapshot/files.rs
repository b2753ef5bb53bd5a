//! A snapshot as the files of its database, the form that is stored outside the cluster.
//!
//! Copying the files costs a small fraction of reading, compressing and hashing every row, regardless of the replica's
//! other load.
//!
//! Invariants: a file name from a snapshot never escapes the target directory; the database is not opened until all its
//! files are complete and on disk.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc;

use super::CHUNK_BYTES;
use super::frame::{self, damaged, seal};
use super::verify::{SnapshotContent, SnapshotManifest, end_of};
use crate::engine::Volume;
use crate::engine::rocks::sync_folder;
use crate::state::database::Database;

/// Bytes a second at least and at most.
const RATES: (f64, f64) = (10e6, 80e6);
/// A delay beyond this is not made up for.
const LATE_MAX: Duration = Duration::from_millis(100);

/// One file of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseFile {
    /// Its name in the database's folder.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

impl DatabaseFile {
    pub(super) fn is_blob(&self) -> bool {
        self.name.ends_with(".blob")
    }

    /// A file that a snapshot says it has.
    pub(super) fn from_manifest(name: String, bytes: u64) -> io::Result<Self> {
        if is_part(&name) {
            return Ok(Self { name, bytes });
        }
        Err(damaged(&format!(
            "{name:?} is not a valid database file name"
        )))
    }
}

/// Whether a file of this name is a part of the database. The folder also has locks and text logs.
fn is_part(name: &str) -> bool {
    let number = name
        .strip_suffix(".sst")
        .or_else(|| name.strip_suffix(".blob"))
        .or_else(|| name.strip_suffix(".log"))
        .or_else(|| name.strip_prefix("MANIFEST-"));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    name == "CURRENT" || number.is_some_and(is_number)
}

/// The files of the database in a folder, by name.
pub(super) fn files_in(folder: &Path) -> io::Result<Vec<DatabaseFile>> {
    let mut files = Vec::new();
    for item in fs::read_dir(folder)? {
        let item = item?;
        let name = item.file_name().to_string_lossy().into_owned();
        if is_part(&name) {
            let bytes = item.metadata()?.len();
            files.push(DatabaseFile { name, bytes });
        }
    }
    files.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(files)
}

/// Hashes files that come piece by piece, one after the other.
#[derive(Default)]
pub(super) struct Pieces {
    /// Hashes of those that are whole.
    whole: Vec<[u8; 32]>,
    /// Of the next one.
    hasher: blake3::Hasher,
    taken: u64,
}

impl Pieces {
    /// Takes the next bytes, and gives the file that they belong to.
    pub(super) fn take<'a>(
        &mut self,
        files: &'a [DatabaseFile],
        piece: &[u8],
    ) -> io::Result<&'a DatabaseFile> {
        self.end_whole(files);
        let file = files
            .get(self.whole.len())
            .ok_or_else(|| damaged("there is data after its last file"))?;
        self.taken += piece.len() as u64;
        if self.taken > file.bytes {
            return Err(damaged(&format!(
                "{} is longer than its declared size",
                file.name
            )));
        }
        self.hasher.update(piece);
        Ok(file)
    }

    /// The hashes of all files.
    pub(super) fn finish(mut self, files: &[DatabaseFile]) -> io::Result<Vec<[u8; 32]>> {
        self.end_whole(files);
        match files.get(self.whole.len()) {
            Some(file) => Err(damaged(&format!("{} is truncated", file.name))),
            None => Ok(self.whole),
        }
    }

    fn end_whole(&mut self, files: &[DatabaseFile]) {
        let at = |whole: &Vec<_>| files.get(whole.len()).map(|file| file.bytes);
        while at(&self.whole) == Some(self.taken) {
            let hasher = std::mem::take(&mut self.hasher);
            self.whole.push(*hasher.finalize().as_bytes());
            self.taken = 0;
        }
    }
}

/// Bytes a second at which a database is sent: all of it within a second, where [`RATES`] allow that. The same
/// threads and disk serve writes, and must have time left for them.
fn rate_of(files: &[DatabaseFile]) -> f64 {
    let bytes: u64 = files.iter().map(|file| file.bytes).sum();
    (bytes as f64).clamp(RATES.0, RATES.1)
}

/// Sends the files of a manifest as frames, unless nobody listens any more.
pub(super) fn send(
    folder: &Path,
    manifest: &SnapshotManifest,
    frames: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let encoded = manifest.encode();
    let mut numbers = 0..u32::MAX;
    let mut send = |kind: u8, body: &[u8]| {
        let number = numbers
            .next()
            .ok_or_else(|| io::Error::other("the snapshot needs too many frames"))?;
        let frame = seal(kind, number, body)?;
        Ok::<_, io::Error>(frames.blocking_send(Ok(frame)).is_ok())
    };
    if !send(frame::MANIFEST, &encoded)? {
        return Ok(());
    }
    let mut pieces = Pieces::default();
    let mut piece = Vec::new();
    let rate = rate_of(&manifest.files);
    let mut due = Instant::now();
    for file in &manifest.files {
        let mut source = File::open(folder.join(&file.name))?;
        loop {
            piece.clear();
            Read::by_ref(&mut source)
                .take(CHUNK_BYTES as u64)
                .read_to_end(&mut piece)?;
            if piece.is_empty() {
                break;
            }
            pieces.take(&manifest.files, &piece)?;
            if !send(frame::PIECE, &piece)? {
                return Ok(());
            }
            due += Duration::from_secs_f64(piece.len() as f64 / rate);
            let now = Instant::now();
            thread::sleep(due.saturating_duration_since(now));
            if now.saturating_duration_since(due) > LATE_MAX {
                due = now;
            }
        }
    }
    let content = SnapshotContent::Files(pieces.finish(&manifest.files)?);
    let end = end_of(manifest.format, &encoded, &content);
    send(frame::END, &end.encode_to_vec())?;
    Ok(())
}

/// The files of a snapshot on their way into the folder of a new database. Dropped before its end, it
/// leaves nothing behind.
pub(crate) struct Unpacking {
    volume: Arc<dyn Volume>,
    name: String,
    folder: PathBuf,
    /// The file that is written now.
    current: Option<(String, File)>,
    is_left: bool,
}

impl Unpacking {
    /// Begins a database of this name.
    pub(crate) fn begin(
        volume: &Arc<dyn Volume>,
        name: &str,
        files: &[DatabaseFile],
    ) -> io::Result<Self> {
        let folder = volume.folder(name).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::Unsupported,
                "a file-based snapshot requires a disk",
            )
        })?;
        if files.iter().any(DatabaseFile::is_blob) {
            volume.upgrade()?;
        }
        fs::create_dir(&folder)?;
        let unpacking = Self {
            volume: volume.clone(),
            name: name.to_owned(),
            folder,
            current: None,
            is_left: true,
        };
        for file in files {
            File::create_new(unpacking.folder.join(&file.name))?;
        }
        Ok(unpacking)
    }

    /// Writes the next bytes of a file. One follows the other.
    pub(crate) fn write(&mut self, file: &DatabaseFile, piece: &[u8]) -> io::Result<()> {
        if self
            .current
            .as_ref()
            .is_none_or(|(name, _)| *name != file.name)
        {
            self.end_file()?;
            let opened = File::options()
                .append(true)
                .open(self.folder.join(&file.name))?;
            self.current = Some((file.name.clone(), opened));
        }
        match &mut self.current {
            Some((_, file)) => file.write_all(piece),
            None => Ok(()),
        }
    }

    fn end_file(&mut self) -> io::Result<()> {
        match self.current.take() {
            Some((_, file)) => file.sync_all(),
            None => Ok(()),
        }
    }

    /// Opens the database, which goes with its last handle unless somebody decides otherwise.
    pub(crate) fn finish(mut self) -> io::Result<Arc<Database>> {
        self.end_file()?;
        sync_folder(&self.folder)?;
        let db = Database::adopt(&self.volume, self.name.clone())?;
        db.set_discarded(true);
        self.is_left = false;
        Ok(db)
    }
}

impl Drop for Unpacking {
    fn drop(&mut self) {
        if self.is_left
            && let Err(error) = self.volume.remove(&self.name)
        {
            // Removed at the next start instead.
            tracing::debug!(%error, name = %self.name, "failed to remove a partial database");
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_a_database_are_taken() {
        for name in [
            "CURRENT",
            "000012.sst",
            "000013.log",
            "000014.blob",
            "MANIFEST-000004",
        ] {
            assert!(
                DatabaseFile::from_manifest(name.to_owned(), 1).is_ok(),
                "{name}"
            );
        }
        for name in [
            "",
            "..",
            "../000012.sst",
            "a/CURRENT",
            ".sst",
            "LOCK",
            "LOG",
            "MANIFEST-",
        ] {
            assert!(
                DatabaseFile::from_manifest(name.to_owned(), 1).is_err(),
                "{name}"
            );
        }
    }

    #[test]
    fn a_small_database_is_sent_slowly_and_a_large_one_not_too_fast() {
        for (bytes, rate) in [(1, 10e6), (15_000_000, 15e6), (150_000_000, 80e6)] {
            let file = DatabaseFile::from_manifest("1.sst".to_owned(), bytes).unwrap();
            assert_eq!(rate_of(&[file]), rate);
        }
    }

    #[test]
    fn files_are_told_apart_by_their_lengths() {
        let file = |name: &str, bytes| DatabaseFile::from_manifest(name.to_owned(), bytes).unwrap();
        let files = [
            file("1.log", 0),
            file("2.sst", 3),
            file("3.sst", 0),
            file("4.sst", 2),
        ];
        let mut pieces = Pieces::default();
        for (piece, name) in [("ab", "2.sst"), ("c", "2.sst"), ("de", "4.sst")] {
            assert_eq!(pieces.take(&files, piece.as_bytes()).unwrap().name, name);
        }
        assert!(pieces.take(&files, b"f").is_err());
        let hashes = pieces.finish(&files).unwrap();
        let expected = ["", "abc", "", "de"].map(|text| *blake3::hash(text.as_bytes()).as_bytes());
        assert_eq!(hashes, expected);
        let mut short = Pieces::default();
        short.take(&files, b"ab").unwrap();
        assert!(short.finish(&files).is_err());
        assert!(Pieces::default().take(&files, b"abcd").is_err());
    }
}
