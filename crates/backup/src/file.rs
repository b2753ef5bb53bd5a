//! Reads and writes a single snapshot file.
//!
//! Invariants: a file gets its final name only when it is complete and durable. Frames are streamed, so at most one
//! frame and one chunk of the file are in memory.

use std::io;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, WriteMultipart};
use quorate_objects::ObjectStoreConfig;
use quorate_raft_store::{
    SnapshotCutter, SnapshotScan, SnapshotSummary, SnapshotVerifier, StateHash, snapshot_file_head,
};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::local::LocalFile;
use super::{BackupError, in_time};

/// Parts of an upload in flight.
const PARTS_UNDER_WAY: usize = 4;
/// Bytes of a part. S3 accepts no parts below 5 MiB, except the last one.
const PART_BYTES: usize = 5 << 20;
/// Bytes read by one request. There are few of them, because a request's timeout covers its whole answer.
const READ_BYTES: u64 = 4 << 20;

/// Where a snapshot is being written.
enum Writer {
    Local(LocalFile),
    Store(WriteMultipart),
    Stream(Box<dyn AsyncWrite + Send + Unpin>),
}

impl Writer {
    async fn put(&mut self, piece: Bytes) -> object_store::Result<()> {
        match self {
            Self::Local(file) => file.put(piece).await,
            Self::Store(parts) => {
                parts.put(piece);
                parts.wait_for_capacity(PARTS_UNDER_WAY).await
            }
            Self::Stream(stream) => {
                let taken = async {
                    stream.write_all(&piece).await?;
                    stream.flush().await
                };
                taken
                    .await
                    .map_err(|error: io::Error| object_store::Error::Generic {
                        store: "stream",
                        source: error.into(),
                    })
            }
        }
    }

    async fn finish(self) -> object_store::Result<()> {
        match self {
            Self::Local(file) => file.finish().await,
            Self::Store(parts) => parts.finish().await.map(drop),
            Self::Stream(_) => Ok(()),
        }
    }

    async fn abort(self) -> object_store::Result<()> {
        match self {
            Self::Local(file) => file.abort().await,
            Self::Store(parts) => parts.abort().await,
            Self::Stream(_) => Ok(()),
        }
    }

    /// Writes a whole snapshot, and returns its size in bytes; see [`SnapshotFile::write`].
    async fn write(
        mut self,
        place: &str,
        mut frames: impl Stream<Item = io::Result<Bytes>> + Unpin,
        mut check: impl FnMut(Option<&Bytes>) -> io::Result<()>,
    ) -> Result<u64, BackupError> {
        let broken = |source| BackupError::Source {
            place: place.to_owned(),
            source,
        };
        let fill = async {
            let head = Bytes::copy_from_slice(&snapshot_file_head());
            let mut bytes = head.len() as u64;
            in_time("write", place, self.put(head)).await?;
            while let Some(frame) = frames.next().await {
                let frame = frame.and_then(|frame| check(Some(&frame)).map(|()| frame));
                let frame = frame.map_err(broken)?;
                bytes += frame.len() as u64;
                in_time("write", place, self.put(frame)).await?;
            }
            check(None).map_err(broken)?;
            Ok(bytes)
        };
        match fill.await {
            Ok(bytes) => {
                in_time("write", place, self.finish()).await?;
                Ok(bytes)
            }
            Err(error) => {
                if let Err(left) = in_time("delete", place, self.abort()).await {
                    tracing::warn!(error = %left, "failed to delete the parts of an aborted snapshot");
                }
                Err(error)
            }
        }
    }
}

/// Sends a snapshot to another program, which messages call `place`, and returns its size in bytes; see
/// [`SnapshotFile::write`].
///
/// # Errors
/// As there, or the program reads nothing for two minutes. It may have received a part by then.
pub async fn send_snapshot(
    stream: impl AsyncWrite + Send + Unpin + 'static,
    place: &str,
    frames: impl Stream<Item = io::Result<Bytes>> + Unpin,
    check: impl FnMut(Option<&Bytes>) -> io::Result<()>,
) -> Result<u64, BackupError> {
    let writer = Writer::Stream(Box::new(stream));
    writer.write(place, frames, check).await
}

/// A snapshot file that exists or is to be written.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    store: Arc<dyn ObjectStore>,
    path: Path,
    /// Its path, if it is a local file.
    local: Option<PathBuf>,
    place: String,
}

impl SnapshotFile {
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        path: Path,
        local: Option<PathBuf>,
        place: String,
    ) -> Self {
        Self {
            store,
            path,
            local,
            place,
        }
    }

    /// The file at the URL of `config`: a path, `file:///path` or `s3://bucket/key`. If it is `to_write`, its folder is
    /// created when it is missing.
    ///
    /// # Errors
    /// The URL names no file, or none that can be read.
    pub fn from_config(config: &ObjectStoreConfig, to_write: bool) -> Result<Self, BackupError> {
        let place = config.redacted_url();
        let no_file = |problem| BackupError::NoFile {
            place: place.clone(),
            problem,
        };
        let Some(file) = config.folder() else {
            if config.is_whole_bucket() {
                return Err(no_file("is a bucket; specify an object in it"));
            }
            let (store, path) = config.open()?;
            return Ok(Self::new(store, path, None, place));
        };
        if file.is_dir() {
            return Err(no_file("is a directory; specify a file in it"));
        }
        if !to_write && !file.exists() {
            return Err(no_file("does not exist"));
        }
        let name = file.file_name().and_then(|name| name.to_str());
        let path = name
            .and_then(|name| Path::parse(name).ok())
            .ok_or_else(|| no_file("is not a valid file name"))?;
        let folder = file
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty());
        let folder = folder.unwrap_or(FilePath::new(".")).display().to_string();
        let (store, _) = ObjectStoreConfig::from_url(folder).open()?;
        Ok(Self::new(store, path, Some(file), place))
    }

    /// The name of the file in messages.
    pub fn display_name(&self) -> &str {
        &self.place
    }

    /// Writes a snapshot and returns the size of the file in bytes. An older file of the same name stays until the new
    /// one is complete. `check` gets each frame before it is written, and at the end `None`, to say whether the
    /// snapshot is complete.
    ///
    /// # Errors
    /// The frames, `check` or the store fail. An older file is then left as it was.
    pub async fn write(
        &self,
        frames: impl Stream<Item = io::Result<Bytes>> + Unpin,
        check: impl FnMut(Option<&Bytes>) -> io::Result<()>,
    ) -> Result<u64, BackupError> {
        let writer = in_time("write", &self.place, self.begin()).await?;
        writer.write(&self.place, frames, check).await
    }

    async fn begin(&self) -> object_store::Result<Writer> {
        Ok(match &self.local {
            Some(path) => Writer::Local(LocalFile::begin(path.clone()).await?),
            None => {
                let upload = self.store.put_multipart(&self.path).await?;
                Writer::Store(WriteMultipart::new_with_chunk_size(upload, PART_BYTES))
            }
        })
    }

    async fn read(&self) -> Result<FrameReader, BackupError> {
        let size = in_time("read", &self.place, self.store.head(&self.path))
            .await?
            .size;
        let begins = (0..size).step_by(READ_BYTES as usize);
        let (store, path) = (self.store.clone(), self.path.clone());
        let pieces = futures::stream::iter(begins).then(move |begin| {
            let (store, path) = (store.clone(), path.clone());
            let range = begin..size.min(begin + READ_BYTES);
            async move { store.get_range(&path, range).await }
        });
        Ok(FrameReader {
            place: self.place.clone(),
            size,
            bytes: pieces.boxed(),
            cutter: SnapshotCutter::default(),
            offset: 0,
            end: 0,
        })
    }

    /// Reads the whole file and verifies every checksum. After each frame, `each` gets the position and the size of the
    /// file. Also returns the last frame, by which a later reader can tell that the file is still the same.
    ///
    /// # Errors
    /// The file is missing, the store fails, or something does not check; the error says where.
    pub async fn verify(
        &self,
        each: impl FnMut(u64, u64),
    ) -> Result<(SnapshotSummary, Bytes), BackupError> {
        let mut verifier = SnapshotVerifier::default();
        let last = self.read_all(each, |frame| verifier.push(frame)).await?;
        let summary = verifier.finish().map_err(|source| self.rows(source))?;
        Ok((summary, last))
    }

    /// Like [`verify`](Self::verify), but also reads every row. They are unpacked into `folder`, which must be empty.
    ///
    /// # Errors
    /// As above, or the folder cannot be used.
    pub async fn scan(
        &self,
        folder: &FilePath,
        each: impl FnMut(u64, u64),
    ) -> Result<(SnapshotSummary, StateHash), BackupError> {
        let scan = SnapshotScan::begin(folder).map_err(|source| BackupError::Scratch {
            folder: folder.to_owned(),
            source,
        });
        let mut scan = scan?;
        self.read_all(each, |frame| scan.push(frame)).await?;
        let scanned = tokio::task::spawn_blocking(move || scan.finish()).await;
        let scanned = scanned.unwrap_or_else(|error| Err(io::Error::other(error)));
        scanned.map_err(|source| self.rows(source))
    }

    pub(super) fn rows(&self, source: io::Error) -> BackupError {
        BackupError::Rows {
            place: self.place.clone(),
            source,
        }
    }

    /// Gives each frame to `take`, and returns the last one. `each` is called as in [`verify`](Self::verify).
    pub(super) async fn read_all(
        &self,
        mut each: impl FnMut(u64, u64),
        mut take: impl FnMut(&Bytes) -> io::Result<()>,
    ) -> Result<Bytes, BackupError> {
        let mut reader = self.read().await?;
        let mut last = Bytes::new();
        while let Some(frame) = reader.next().await? {
            take(&frame).map_err(|source| reader.content(source))?;
            last = frame;
            each(reader.end, reader.size);
        }
        Ok(last)
    }
}

/// Reads a snapshot file frame by frame. The caller verifies the checksums of the frames.
struct FrameReader {
    place: String,
    size: u64,
    bytes: BoxStream<'static, object_store::Result<Bytes>>,
    cutter: SnapshotCutter,
    /// Offset of the last returned frame.
    offset: u64,
    /// Offset of its end.
    end: u64,
}

impl FrameReader {
    /// The next frame; `None` at the end of the file.
    ///
    /// # Errors
    /// The file is no snapshot, of a newer release or cut short, or the store fails.
    async fn next(&mut self) -> Result<Option<Bytes>, BackupError> {
        loop {
            let cut = self.cutter.next_frame();
            if let Some(frame) = cut.map_err(|source| self.content_at(self.end, source))? {
                // In front of the first frame is the file's head.
                self.offset = self.end.max(snapshot_file_head().len() as u64);
                self.end = self.offset + frame.len() as u64;
                return Ok(Some(frame));
            }
            let more = async { self.bytes.next().await.transpose() };
            match in_time("read", &self.place, more).await? {
                Some(bytes) => self.cutter.push(&bytes),
                None => {
                    let ended = self.cutter.finish();
                    return ended
                        .map(|()| None)
                        .map_err(|source| self.content_at(self.end, source));
                }
            }
        }
    }

    /// An error in the last returned frame, with its offset.
    fn content(&self, source: io::Error) -> BackupError {
        self.content_at(self.offset, source)
    }

    fn content_at(&self, offset: u64, source: io::Error) -> BackupError {
        BackupError::Content {
            place: self.place.clone(),
            offset,
            source,
        }
    }
}

#[cfg(test)]
mod tests;
