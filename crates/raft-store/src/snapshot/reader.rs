//! The sending side of a snapshot: encodes its rows as frames, one at a time.
//!
//! Invariants: the same rows give the same frames on every replica, so an interrupted transfer can resume; each stream
//! reads and compresses on one dedicated thread, which keeps the data in that CPU's cache, and runs at most [`AHEAD`]
//! frames ahead.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use prost::Message;
use tokio::sync::mpsc;

use super::frame::{self, RowSealer, seal};
use super::hash::StateHasher;
use super::low_priority::{let_pass, run_low_priority};
use super::verify::{SnapshotContent, SnapshotManifest, SnapshotOrigin, end_of};
use super::{CHUNK_BYTES, SnapshotData, files};
use crate::engine::ReadView;
use crate::state::AppliedState;
use crate::state::tables::{MachineView, read_applied};

/// Frames made before they are asked for.
const AHEAD: usize = 2;
/// Pieces that are read with one iterator. A new one has to seek; an old one keeps files and memory that were
/// replaced meanwhile.
const SWEEP_PIECES: usize = 64;

/// Bytes of rows that are read before the thread yields its processor.
const TURN_BYTES: usize = 32 << 10;

/// Frames of a snapshot, as they are read.
pub type SnapshotFrames = BoxStream<'static, io::Result<Bytes>>;

/// Reads a snapshot frame by frame.
pub struct SnapshotReader {
    data: SnapshotData,
    scan: Scan,
    packer: Packer,
}

/// A running state that is being read, as it was at one moment.
pub struct SnapshotExport {
    /// Where it stood.
    pub applied: AppliedState,
    /// How many bytes its files have; 0 where it has none.
    pub bytes: u64,
    /// All of it.
    pub frames: SnapshotFrames,
}

/// Reads rows, piece by piece.
struct Scan {
    chunk_bytes: usize,
    /// The first key not yet read; `None` once all were.
    next_key: Option<Vec<u8>>,
    /// The rows read last; the memory is reused.
    piece: Vec<u8>,
}

/// Makes frames of rows.
struct Packer {
    manifest: Vec<u8>,
    sequence: u32,
    /// Frames before this one are hashed, but not made.
    from: u32,
    /// None after the last frame.
    hasher: Option<StateHasher>,
    rows: RowSealer,
}

impl Scan {
    fn new(chunk_bytes: usize) -> Self {
        Self {
            chunk_bytes: chunk_bytes.max(1),
            next_key: Some(Vec::new()),
            piece: Vec::new(),
        }
    }

    /// Gives `each` the next rows, encoded, piece by piece, until it breaks or all were read.
    fn sweep(
        &mut self,
        view: &dyn ReadView,
        each: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let Some(from) = self.next_key.take() else {
            return Ok(());
        };
        let Self {
            chunk_bytes,
            next_key,
            piece,
        } = self;
        piece.clear();
        let mut turn = 0;
        view.scan_uncached(&from, &[], &mut |key, value| {
            if piece.len() >= *chunk_bytes {
                let more = each(piece);
                piece.clear();
                if more.is_break() {
                    *next_key = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
            }
            // RocksDB holds no longer ones.
            for part in [key, value] {
                let length = u32::try_from(part.len()).unwrap_or(u32::MAX);
                piece.extend_from_slice(&length.to_be_bytes());
                piece.extend_from_slice(part);
                turn += part.len();
            }
            if turn >= TURN_BYTES {
                turn = 0;
                let_pass();
            }
            ControlFlow::Continue(())
        })?;
        if next_key.is_none() && !piece.is_empty() {
            let _ = each(piece);
        }
        Ok(())
    }

    /// The next piece; empty at the end.
    fn next(&mut self, view: &dyn ReadView) -> io::Result<Vec<u8>> {
        let mut next = Vec::new();
        self.sweep(view, &mut |piece| {
            next = piece.to_vec();
            ControlFlow::Break(())
        })?;
        Ok(next)
    }
}

impl Packer {
    fn new(manifest: &SnapshotManifest) -> Self {
        Self {
            manifest: manifest.encode(),
            sequence: 0,
            from: 0,
            hasher: Some(StateHasher::default()),
            rows: RowSealer::default(),
        }
    }

    /// The number of the frame that is made now, and whether it is wanted.
    fn count(&mut self) -> io::Result<(u32, bool)> {
        let sequence = self.sequence;
        self.sequence = sequence
            .checked_add(1)
            .ok_or_else(|| io::Error::other("the snapshot needs too many frames"))?;
        Ok((sequence, sequence >= self.from))
    }

    /// The first frame; `None` when it is not wanted.
    fn begin(&mut self) -> io::Result<Option<Bytes>> {
        let (sequence, wanted) = self.count()?;
        wanted
            .then(|| seal(frame::MANIFEST, sequence, &self.manifest))
            .transpose()
    }

    /// The frame of the next rows; `None` when it is not wanted.
    fn rows(&mut self, rows: &[u8]) -> io::Result<Option<Bytes>> {
        let (sequence, wanted) = self.count()?;
        if let Some(hasher) = &mut self.hasher {
            hasher.rows(rows)?;
            let_pass();
        }
        let frame = wanted.then(|| self.rows.seal(sequence, rows)).transpose();
        let_pass();
        frame
    }

    /// The last frame.
    fn end(&mut self) -> io::Result<Bytes> {
        let (sequence, _) = self.count()?;
        let rows = self.hasher.take().unwrap_or_default().finish();
        let end = end_of(
            frame::ROWS_FORMAT,
            &self.manifest,
            &SnapshotContent::Rows(rows),
        );
        seal(frame::END, sequence, &end.encode_to_vec())
    }
}

/// Sends all frames, unless nobody listens any more.
fn send_all(
    mut scan: Scan,
    mut packer: Packer,
    view: &dyn ReadView,
    frames: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let send = |frame: Option<Bytes>| match frame {
        Some(frame) => frames.blocking_send(Ok(frame)).is_ok(),
        None => !frames.is_closed(),
    };
    let mut heard = send(packer.begin()?);
    while heard && scan.next_key.is_some() {
        let mut left = SWEEP_PIECES;
        let mut packed = Ok(());
        scan.sweep(view, &mut |piece| {
            match packer.rows(piece) {
                Ok(frame) => heard = send(frame),
                Err(error) => packed = Err(error),
            }
            left -= 1;
            if heard && packed.is_ok() && left > 0 {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        packed?;
    }
    if heard {
        send(Some(packer.end()?));
    }
    Ok(())
}

/// Returns what `work` sends, which runs on a thread of its own with low priority.
pub(crate) fn from_aside<T: Send + 'static>(
    work: impl FnOnce(&mpsc::Sender<io::Result<T>>) -> io::Result<()> + Send + 'static,
) -> BoxStream<'static, io::Result<T>> {
    let (sender, mut frames) = mpsc::channel(AHEAD);
    run_low_priority("snapshot-read", move || {
        if let Err(error) = work(&sender) {
            // Nobody listens when the stream was dropped.
            let _ = sender.blocking_send(Err(error));
        }
    });
    stream::poll_fn(move |context| frames.poll_recv(context)).boxed()
}

impl SnapshotReader {
    pub(super) fn new(data: SnapshotData, chunk_bytes: usize, origin: SnapshotOrigin) -> Self {
        let manifest = SnapshotManifest::new(data.applied().clone(), origin);
        Self {
            data,
            scan: Scan::new(chunk_bytes),
            packer: Packer::new(&manifest),
        }
    }

    /// Resumes a transfer: leaves out the frames before number `from`, which the other side has.
    pub fn resume_from(mut self, from: u32) -> Self {
        self.packer.from = from;
        self
    }

    /// The next frame; `None` after the last.
    pub fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let Self { data, scan, packer } = self;
        while packer.hasher.is_some() {
            let frame = if packer.sequence == 0 {
                packer.begin()?
            } else {
                match data.read(|view| scan.next(view))? {
                    rows if rows.is_empty() => Some(packer.end()?),
                    rows => packer.rows(&rows)?,
                }
            };
            if frame.is_some() {
                return Ok(frame);
            }
        }
        Ok(None)
    }

    /// The frames as a stream. Dropping it ends the reading.
    ///
    /// Must be called inside a tokio runtime.
    pub fn into_frames(self) -> SnapshotFrames {
        if !self.data.database().volume().may_use_threads() {
            return stream::unfold(Some(self), |reader| async move {
                let mut reader = reader?;
                match reader.next_chunk() {
                    Ok(Some(frame)) => Some((Ok(frame), Some(reader))),
                    Ok(None) => None,
                    Err(error) => Some((Err(error), None)),
                }
            })
            .boxed();
        }
        let Self { data, scan, packer } = self;
        from_aside(move |frames| data.read(|view| send_all(scan, packer, view, frames)))
    }
}

impl SnapshotData {
    /// Returns the whole snapshot, to be kept outside the cluster: as the files of its database, or as rows where
    /// it has no files.
    pub(crate) fn export(self, origin: SnapshotOrigin) -> io::Result<SnapshotExport> {
        let applied = self.applied().clone();
        let Some(folder) = self.database().volume().folder(self.database().name()) else {
            return Ok(SnapshotExport {
                applied,
                bytes: 0,
                frames: self.reader_from(origin).into_frames(),
            });
        };
        let files = files::files_in(&folder)?;
        let bytes = files.iter().map(|file| file.bytes).sum();
        let manifest = SnapshotManifest::new(applied.clone(), origin).with_files(files);
        let frames = from_aside(move |frames| {
            // The files stay for as long as this does.
            let _data = self;
            files::send(&folder, &manifest, frames)
        });
        Ok(SnapshotExport {
            applied,
            bytes,
            frames,
        })
    }

    /// Returns the rows of a live database. The frames end with an error if it has advanced since this position.
    pub(crate) fn export_rows(self, origin: SnapshotOrigin) -> SnapshotExport {
        let SnapshotReader { data, scan, packer } = self.reader_from(origin);
        let frames = from_aside(move |frames| {
            data.database().view(|view| {
                if read_applied(view)?.log_id != data.applied().log_id {
                    return Err(io::Error::other("the state has changed; try again"));
                }
                send_all(scan, packer, &MachineView(view), frames)
            })
        });
        SnapshotExport {
            applied: self.applied,
            bytes: 0,
            frames,
        }
    }

    /// Returns what `work` sends, which reads the rows on a thread of its own with low priority.
    pub(crate) fn read_aside<T: Send + 'static>(
        self,
        work: impl FnOnce(&dyn ReadView, &mpsc::Sender<io::Result<T>>) -> io::Result<()>
        + Send
        + 'static,
    ) -> BoxStream<'static, io::Result<T>> {
        from_aside(move |listener| self.read(|view| work(view, listener)))
    }

    /// Calls `f` with the machine's rows.
    ///
    /// # Errors
    /// Those of `f`, or the rows cannot be read.
    pub fn read<T>(&self, f: impl FnOnce(&dyn ReadView) -> io::Result<T>) -> io::Result<T> {
        let read = self.database().view(|view| f(&MachineView(view)));
        // The next one to ask for this snapshot gets a new one in its place.
        read.inspect_err(|_| self.database().set_unreadable())
    }

    /// Reads the snapshot as frames of about `chunk_bytes` of rows each.
    pub fn reader(&self, chunk_bytes: usize) -> SnapshotReader {
        SnapshotReader::new(self.clone(), chunk_bytes, SnapshotOrigin::default())
    }

    /// The same with the usual size of frames, saying where the snapshot comes from.
    pub fn reader_from(&self, origin: SnapshotOrigin) -> SnapshotReader {
        SnapshotReader::new(self.clone(), CHUNK_BYTES, origin)
    }

    /// Names this snapshot between replicas: equal for equal rows at an equal position.
    pub fn id(&self) -> [u8; 32] {
        SnapshotManifest::new(self.applied().clone(), SnapshotOrigin::default()).id()
    }
}
