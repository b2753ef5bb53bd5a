//! Verifies a snapshot while it is read: the order of its frames, and their checksums, counts and hashes.

use std::io;

use bytes::Bytes;
use prost::Message;

use super::files::{DatabaseFile, Pieces};
use super::frame::{self, Frame, RowDecoder, damaged};
use super::hash::{StateHash, StateHasher, TableHash};
use crate::codec::{CodecError, proto};
use crate::state::{AppliedState, tables};

/// Where a snapshot stands and comes from: its first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotManifest {
    /// The format it is written in.
    pub format: u32,
    /// Position, membership and digest of its rows.
    pub applied: AppliedState,
    /// The cluster it was taken of; empty between replicas.
    pub cluster_id: String,
    /// When it was taken, in milliseconds since the Unix epoch; 0 between replicas.
    pub created_ms: u64,
    /// The release that took it.
    pub release: String,
    /// The files that follow; none when rows do.
    pub files: Vec<DatabaseFile>,
}

/// Where a snapshot is said to come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotOrigin {
    /// The cluster.
    pub cluster_id: String,
    /// The time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The release.
    pub release: String,
}

impl SnapshotManifest {
    /// Of a snapshot of rows.
    pub(super) fn new(applied: AppliedState, origin: SnapshotOrigin) -> Self {
        Self {
            format: frame::ROWS_FORMAT,
            files: Vec::new(),
            applied,
            cluster_id: origin.cluster_id,
            created_ms: origin.created_ms,
            release: origin.release,
        }
    }

    /// The same, of a snapshot of files.
    pub(super) fn with_files(self, files: Vec<DatabaseFile>) -> Self {
        Self {
            format: match files.iter().any(DatabaseFile::is_blob) {
                true => frame::SNAPSHOT_FORMAT,
                false => frame::FILES_FORMAT,
            },
            files,
            ..self
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        proto::SnapshotManifest {
            format: self.format,
            state: Some(tables::put_applied(&self.applied)),
            cluster_id: self.cluster_id.clone(),
            created_ms: self.created_ms,
            release: self.release.clone(),
            files: self
                .files
                .iter()
                .map(|file| proto::SnapshotFile {
                    name: file.name.clone(),
                    bytes: file.bytes,
                })
                .collect(),
        }
        .encode_to_vec()
    }

    fn decode(body: &[u8]) -> io::Result<Self> {
        let manifest = proto::SnapshotManifest::decode(body).map_err(CodecError::from)?;
        frame::check_format(manifest.format)?;
        let state = manifest
            .state
            .ok_or(CodecError::Missing("the snapshot's position"))?;
        let files = manifest.files.into_iter();
        Ok(Self {
            files: files
                .map(|file| DatabaseFile::from_manifest(file.name, file.bytes))
                .collect::<io::Result<_>>()?,
            format: manifest.format,
            applied: tables::get_applied(state)?,
            cluster_id: manifest.cluster_id,
            created_ms: manifest.created_ms,
            release: manifest.release,
        })
    }

    /// Names the snapshot before its end is known: a hash of the manifest.
    pub fn id(&self) -> [u8; 32] {
        *blake3::hash(&self.encode()).as_bytes()
    }
}

/// What a snapshot holds, by its hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotContent {
    /// Rows. The hash is what `check --full` finds in a replica at this position.
    Rows(StateHash),
    /// The files of the manifest: blake3 of each.
    Files(Vec<[u8; 32]>),
}

/// A whole snapshot, every checksum of it verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Where it stands and comes from.
    pub manifest: SnapshotManifest,
    /// What it holds.
    pub content: SnapshotContent,
    /// Hash over all of this: names the snapshot.
    pub root: [u8; 32],
}

/// Makes the last frame, which follows `content`. `manifest` is the first one as encoded, and `format` its format.
pub(super) fn end_of(
    format: u32,
    manifest: &[u8],
    content: &SnapshotContent,
) -> proto::SnapshotEnd {
    let bytes = |hash: &[u8; 32]| Bytes::copy_from_slice(hash);
    let mut end = match content {
        SnapshotContent::Rows(state) => proto::SnapshotEnd {
            rows: state.rows,
            row_bytes: state.bytes,
            state_hash: bytes(&state.hash),
            tables: state
                .tables
                .iter()
                .map(|table| proto::SnapshotTable {
                    table: table.table.into(),
                    rows: table.rows,
                    hash: bytes(&table.hash),
                })
                .collect(),
            ..Default::default()
        },
        SnapshotContent::Files(hashes) => proto::SnapshotEnd {
            file_hashes: hashes.iter().map(bytes).collect(),
            ..Default::default()
        },
    };
    end.root = root_of(format, manifest, &end);
    end
}

/// The hash that `end` should have as its root.
fn root_of(format: u32, manifest: &[u8], end: &proto::SnapshotEnd) -> Bytes {
    let rest = proto::SnapshotEnd {
        root: Bytes::new(),
        ..end.clone()
    };
    let mut root = blake3::Hasher::new();
    root.update(&frame::head_of(format));
    root.update(manifest);
    root.update(&rest.encode_to_vec());
    root.finalize().as_bytes().to_vec().into()
}

fn hash_of(bytes: &[u8]) -> io::Result<[u8; 32]> {
    bytes
        .try_into()
        .map_err(|_| damaged("the final hash is missing"))
}

fn summary(manifest: SnapshotManifest, end: &proto::SnapshotEnd) -> io::Result<SnapshotSummary> {
    let tables = end.tables.iter().map(|table| {
        Ok(TableHash {
            table: u8::try_from(table.table).map_err(|_| damaged("no such table"))?,
            rows: table.rows,
            hash: hash_of(&table.hash)?,
        })
    });
    let content = if manifest.files.is_empty() {
        SnapshotContent::Rows(StateHash {
            hash: hash_of(&end.state_hash)?,
            rows: end.rows,
            bytes: end.row_bytes,
            tables: tables.collect::<io::Result<_>>()?,
        })
    } else {
        let hashes = end.file_hashes.iter().map(|hash| hash_of(hash));
        SnapshotContent::Files(hashes.collect::<io::Result<_>>()?)
    };
    Ok(SnapshotSummary {
        manifest,
        content,
        root: hash_of(&end.root)?,
    })
}

/// What was taken out of a frame.
pub(crate) enum Taken<'a> {
    /// A key and its value.
    Row(&'a [u8], &'a [u8]),
    /// The next bytes of a file.
    Piece(&'a DatabaseFile, &'a [u8]),
}

/// Called with everything that is taken.
pub(crate) type EachTaken<'a> = &'a mut dyn FnMut(Taken<'_>) -> io::Result<()>;

/// What a frame holds.
enum Body<'a> {
    Manifest,
    /// Packed.
    Rows(&'a [u8]),
    Piece(&'a [u8]),
    End,
}

/// Takes a snapshot's frames in order and checks that none is damaged, missing or misplaced. What the
/// rows are is left to a [`SnapshotVerifier`], which costs several times as much.
#[derive(Default)]
pub struct SnapshotReceiver {
    next: u32,
    manifest: Option<(SnapshotManifest, Vec<u8>)>,
    summary: Option<SnapshotSummary>,
}

impl SnapshotReceiver {
    /// Takes the next frame; a damaged or misplaced one is refused.
    pub fn push(&mut self, frame: &[u8]) -> io::Result<()> {
        self.open(frame).map(drop)
    }

    /// Whether the last frame was taken.
    pub fn is_complete(&self) -> bool {
        self.summary.is_some()
    }

    /// What the frames say of themselves.
    ///
    /// # Errors
    /// The last frame is missing.
    pub fn finish(self) -> io::Result<SnapshotSummary> {
        self.summary
            .ok_or_else(|| damaged("it ends before its last frame"))
    }

    fn open<'a>(&mut self, frame: &'a [u8]) -> io::Result<Body<'a>> {
        if self.summary.is_some() {
            return Err(damaged("there is data after its last frame"));
        }
        let frame = Frame::check(frame, self.next)?;
        let body = match (frame.kind, &self.manifest) {
            (frame::MANIFEST, None) => {
                let manifest = SnapshotManifest::decode(frame.body)?;
                self.manifest = Some((manifest, frame.body.to_vec()));
                Body::Manifest
            }
            (frame::ROWS, Some((manifest, _))) if manifest.files.is_empty() => {
                Body::Rows(frame.body)
            }
            (frame::PIECE, Some((manifest, _))) if !manifest.files.is_empty() => {
                Body::Piece(frame.body)
            }
            (frame::END, Some((manifest, encoded))) => {
                let end = proto::SnapshotEnd::decode(frame.body).map_err(CodecError::from)?;
                if end.root != root_of(manifest.format, encoded, &end) {
                    return Err(damaged("its overall hash is wrong"));
                }
                self.summary = Some(summary(manifest.clone(), &end)?);
                Body::End
            }
            _ => return Err(damaged("a frame is out of place")),
        };
        self.next = self
            .next
            .checked_add(1)
            .ok_or_else(|| damaged("too many frames"))?;
        Ok(body)
    }
}

/// Takes a snapshot's frames in order and checks every promise they make: unpacks and hashes all rows, or
/// hashes all files.
#[derive(Default)]
pub struct SnapshotVerifier {
    frames: SnapshotReceiver,
    hasher: StateHasher,
    pieces: Pieces,
    last_key: Option<Vec<u8>>,
    /// The rows taken last; the memory is reused.
    unpacked: Vec<u8>,
}

impl SnapshotVerifier {
    /// Takes the next frame; a damaged or misplaced one is refused.
    pub fn push(&mut self, frame: &[u8]) -> io::Result<()> {
        self.push_with(frame, &mut |_| Ok(()))
    }

    /// The manifest, once its frame was taken.
    pub fn manifest(&self) -> Option<&SnapshotManifest> {
        self.frames.manifest.as_ref().map(|(manifest, _)| manifest)
    }

    /// The number of the frame that comes next.
    pub fn next_frame(&self) -> u32 {
        self.frames.next
    }

    /// Whether the last frame was taken.
    pub fn is_complete(&self) -> bool {
        self.frames.is_complete()
    }

    /// What was verified.
    ///
    /// # Errors
    /// The last frame is missing.
    pub fn finish(self) -> io::Result<SnapshotSummary> {
        self.frames.finish()
    }

    pub(crate) fn push_with(&mut self, frame: &[u8], each: EachTaken<'_>) -> io::Result<()> {
        match self.frames.open(frame)? {
            Body::Manifest => Ok(()),
            Body::Rows(body) => self.take_rows(body, each),
            Body::Piece(piece) => {
                let manifest = self.frames.manifest.as_ref();
                let files = manifest.map_or(&[][..], |(manifest, _)| &manifest.files);
                let file = self.pieces.take(files, piece)?;
                each(Taken::Piece(file, piece))
            }
            Body::End => self.take_end(),
        }
    }

    fn take_rows(&mut self, body: &[u8], each: EachTaken<'_>) -> io::Result<()> {
        frame::open_rows(body, &mut self.unpacked)?;
        self.hasher.rows(&self.unpacked)?;
        let mut rows = RowDecoder(&self.unpacked);
        let mut last: Option<&[u8]> = None;
        while let Some((key, value)) = rows.next()? {
            if last
                .or(self.last_key.as_deref())
                .is_some_and(|last| last >= key)
            {
                return Err(damaged("rows out of order"));
            }
            last = Some(key);
            each(Taken::Row(key, value))?;
        }
        if let Some(last) = last {
            self.last_key = Some(last.to_vec());
        }
        Ok(())
    }

    /// Compares what the frames say of themselves to what was found in them.
    fn take_end(&mut self) -> io::Result<()> {
        let Some(told) = self.frames.summary.take() else {
            return Err(damaged("its end frame is missing"));
        };
        let found = match &told.content {
            SnapshotContent::Rows(_) => {
                SnapshotContent::Rows(std::mem::take(&mut self.hasher).finish())
            }
            SnapshotContent::Files(_) => {
                let pieces = std::mem::take(&mut self.pieces);
                SnapshotContent::Files(pieces.finish(&told.manifest.files)?)
            }
        };
        if found != told.content {
            return Err(damaged("a count or hash of its content is wrong"));
        }
        self.frames.summary = Some(told);
        Ok(())
    }
}
