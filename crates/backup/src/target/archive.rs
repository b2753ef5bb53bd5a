//! The Raft log archives at a target: `log/CLUSTER/*.piece` (`docs/adr/0020-the-log-archive-needs-no-lock.md`).
//!
//! Invariants: a piece contains only committed entries. Its name is derived from its content, so a write never replaces
//! a piece with a different one. The names alone determine how pieces are chained.

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use quorate_leadership::ApiError;
use quorate_raft_store::runtime::run_blocking;
use quorate_raft_store::{Entry, LogPiece, PIECE_BYTES_MAX, PieceHeader};

use super::{PieceName, Target, local};
use crate::error::{BackupError, with_stall_timeout};

/// The directory of all archives at a target.
const DIRECTORY: &str = "log";
/// The maximum number of concurrent deletions.
const PARALLEL: usize = 16;

impl Target {
    pub(crate) fn archive(&self, cluster_id: &str) -> Archive {
        Archive {
            target: self.clone(),
            cluster_id: cluster_id.to_owned(),
        }
    }

    /// Lists the pieces in a directory with their cluster IDs, optionally only those whose names sort after `after`.
    fn pieces_in(
        &self,
        directory: &str,
        after: Option<&str>,
    ) -> impl Stream<Item = Result<(String, PieceName), BackupError>> + use<> {
        let (prefix, all) = (self.path(directory), self.path(DIRECTORY));
        let listing = match after {
            Some(after) => self
                .store
                .list_with_offset(Some(&prefix), &self.path(&format!("{directory}/{after}"))),
            None => self.store.list(Some(&prefix)),
        };
        let place = self.place_of(directory);
        let objects = stream::try_unfold((listing, place), |(mut listing, place)| async move {
            let next = with_stall_timeout("list", &place, listing.try_next()).await?;
            Ok(next.map(|object| (object, (listing, place))))
        });
        objects.try_filter_map(move |object| {
            let parts: Vec<_> = object
                .location
                .prefix_match(&all)
                .into_iter()
                .flatten()
                .collect();
            std::future::ready(Ok(match &parts[..] {
                [cluster, name] => {
                    PieceName::parse(name.as_ref()).map(|name| (cluster.as_ref().to_owned(), name))
                }
                _ => None,
            }))
        })
    }

    pub(crate) async fn all_pieces(&self) -> Result<Vec<(String, PieceName)>, BackupError> {
        self.pieces_in(DIRECTORY, None).try_collect().await
    }

    /// The ID of any cluster that has a piece at this target.
    pub(super) async fn any_archive(&self) -> Result<Option<String>, BackupError> {
        let first = self.pieces_in(DIRECTORY, None).boxed().try_next().await?;
        Ok(first.map(|(cluster_id, _)| cluster_id))
    }

    /// The clusters that have an archive directory.
    pub(crate) async fn archived_clusters(&self) -> Result<Vec<String>, BackupError> {
        let (path, place) = (self.path(DIRECTORY), self.place_of(DIRECTORY));
        let listing =
            with_stall_timeout("list", &place, self.store.list_with_delimiter(Some(&path))).await?;
        let directories = listing.common_prefixes.iter();
        Ok(directories
            .filter_map(|path| Some(path.filename()?.to_owned()))
            .collect())
    }
}

/// A piece that is ready to upload.
pub(crate) struct EncodedPiece {
    pub name: PieceName,
    pub file: Bytes,
}

/// The pieces of one cluster.
#[derive(Clone, Debug)]
pub(crate) struct Archive {
    target: Target,
    cluster_id: String,
}

impl Archive {
    fn directory(&self) -> String {
        format!("{DIRECTORY}/{}", self.cluster_id)
    }

    fn key(&self, name: &PieceName) -> String {
        format!("{}/{name}", self.directory())
    }

    /// The name of a piece in messages.
    pub fn place(&self, name: &PieceName) -> String {
        self.target.place_of(&self.key(name))
    }

    /// Creates the archive's local directory, if it is missing.
    pub async fn create(&self) -> Result<(), BackupError> {
        let Some(root) = &self.target.local else {
            return Ok(());
        };
        let creating = local::create_directory(root.join(self.directory()));
        with_stall_timeout("create", &self.target.place_of(&self.directory()), creating).await
    }

    /// The pieces that end at `index` or later, in order.
    pub async fn list_from(&self, index: u64) -> Result<Vec<PieceName>, BackupError> {
        let pieces = self
            .target
            .pieces_in(&self.directory(), Some(&format!("{index:020}")));
        let mut names: Vec<PieceName> = pieces.map_ok(|(_, name)| name).try_collect().await?;
        names.sort_unstable();
        Ok(names)
    }

    /// Compresses and encrypts entries.
    pub fn encode(
        &self,
        header: &PieceHeader,
        entries: &[Entry],
        epoch_id: u64,
    ) -> Result<EncodedPiece, BackupError> {
        run_blocking(|| {
            let (id, file) = LogPiece::encode_named(header, entries, epoch_id);
            let file = self.target.encryption.encrypt(file).map_err(|error| {
                ApiError::Internal(format!("cannot encrypt a log piece: {error}"))
            })?;
            let name = PieceName::of(id, header, entries);
            Ok(EncodedPiece { name, file })
        })
    }

    pub async fn write(&self, piece: &EncodedPiece) -> Result<(), BackupError> {
        let key = self.key(&piece.name);
        self.target.put(&key, piece.file.clone()).await
    }

    /// Reads a piece, and verifies that it belongs to this cluster and matches its name.
    pub async fn read(&self, name: &PieceName) -> Result<LogPiece, BackupError> {
        Ok(self.read_with_epoch(name).await?.0)
    }

    /// Also returns the ID of the leader epoch of its last entry, which pieces below feature level 8 lack.
    pub async fn read_with_epoch(
        &self,
        name: &PieceName,
    ) -> Result<(LogPiece, Option<u64>), BackupError> {
        let place = self.place(name);
        let bad = |problem: String| BackupError::Piece {
            place: place.clone(),
            problem,
        };
        let file = self.target.get(&self.key(name), PIECE_BYTES_MAX).await?;
        let file = file.ok_or_else(|| bad("it is missing".into()))?;
        let encryption = &self.target.encryption;
        let is_encrypted = encryption.is_encrypted(&file, &place)?;
        let piece = run_blocking(|| match is_encrypted {
            true => LogPiece::decode_named(&encryption.decrypt(&file, &place)?),
            false => LogPiece::decode_named(&file),
        });
        let (piece, epoch_id) = piece.map_err(|error| {
            let inner = error.downcast::<BackupError>();
            inner.unwrap_or_else(|error| bad(error.to_string()))
        })?;
        if piece.header.cluster_id != self.cluster_id {
            return Err(bad(format!(
                "it belongs to cluster {}",
                piece.header.cluster_id
            )));
        }
        match PieceName::of(piece.id, &piece.header, &piece.entries) {
            own if own == *name => Ok((piece, Some(epoch_id).filter(|id| *id != 0))),
            own => Err(bad(format!("it is a copy of another piece, {own}"))),
        }
    }

    /// Deletes the pieces that a snapshot at `index` does not need, except the newest, which the leader continues.
    pub async fn prune(&self, index: u64) -> Result<(), BackupError> {
        let mut old = self.list_from(0).await?;
        old.pop();
        old.retain(|name| name.last <= index);
        let deleting =
            stream::iter(old).map(|name| async move { self.target.delete(&self.key(&name)).await });
        deleting
            .buffer_unordered(PARALLEL)
            .try_collect::<()>()
            .await?;
        let local = self
            .target
            .local
            .as_ref()
            .map(|it| it.join(self.directory()));
        let Some(directory) = local.filter(|it| it.is_dir()) else {
            return Ok(());
        };
        let is_old = move |name: &str| PieceName::parse(name).is_some_and(|name| name.last < index);
        with_stall_timeout(
            "clean up",
            self.target.display_name(),
            local::delete_unfinished(directory, is_old),
        )
        .await
    }
}
