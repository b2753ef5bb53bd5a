//! The Raft log archive at the backup target: `log/CLUSTER/*.piece` (`docs/adr/0020-the-log-archive-needs-no-lock.md`).
//!
//! Invariants: a piece contains only committed entries. Its name is derived from its content, so a write never replaces
//! a piece with a different one. The names alone determine how pieces are chained.

use std::fmt;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use object_store::ObjectStoreExt;
use quorate_meta::Ts;
use quorate_meta::command::decode_entry;
use quorate_raft_store::runtime::run_blocking;
use quorate_raft_store::{Entry, EntryPayload, LogPiece, PIECE_BYTES_MAX, PieceHeader};

use super::local::delete_unfinished;
use super::{BackupError, SnapshotFolder, in_time};

/// The directory of all archives at a target.
const DIRECTORY: &str = "log";
/// Deletions at a time.
const PARALLEL: usize = 16;

/// The name of a piece. Names sort by their last index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PieceName {
    /// Index of its last entry.
    pub last: u64,
    /// Index of its first entry.
    pub first: u64,
    /// Time of the state after its last entry, in milliseconds since the Unix epoch.
    pub end_ms: u64,
    /// The id of the piece before; 0 if this one begins a chain.
    pub previous: u64,
    /// The beginning of its checksum.
    pub id: u64,
}

impl fmt::Display for PieceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            last,
            first,
            end_ms,
            previous,
            id,
        } = self;
        write!(
            f,
            "{last:020}-{first:020}-{end_ms:015}-{previous:016x}-{id:016x}.piece"
        )
    }
}

impl PieceName {
    /// `None`: it is not the name of a piece.
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(".piece")?.split('-');
        let mut number = |radix| u64::from_str_radix(parts.next()?, radix).ok();
        let parsed = Self {
            last: number(10)?,
            first: number(10)?,
            end_ms: number(10)?,
            previous: number(16)?,
            id: number(16)?,
        };
        ((1..=parsed.last).contains(&parsed.first) && parsed.to_string() == name).then_some(parsed)
    }

    fn of(id: u64, header: &PieceHeader, entries: &[Entry]) -> Self {
        let index = |entry: Option<&Entry>| entry.map_or(0, |entry| entry.log_id.index);
        Self {
            last: index(entries.last()),
            first: index(entries.first()),
            end_ms: header.end_ms,
            previous: header.previous,
            id,
        }
    }
}

/// The wall-clock time at which an entry was proposed; `None` for the few that have no time.
pub fn entry_ms(entry: &Entry, clock_lead_ms: i64) -> Option<u64> {
    let EntryPayload::Normal(payload) = &entry.payload else {
        return None;
    };
    let at = decode_entry(&payload.0).ok()?.iter().map(|it| it.at).max();
    let at = Ts(at.filter(|at| *at != 0)?);
    Some(
        at.ms()
            .saturating_add_signed(clock_lead_ms.saturating_neg()),
    )
}

impl SnapshotFolder {
    /// The archive of a cluster.
    pub fn archive(&self, cluster_id: &str) -> Archive {
        Archive {
            folder: self.clone(),
            cluster_id: cluster_id.to_owned(),
        }
    }

    /// Lists the pieces in a directory, each with its cluster. With `after`, only those whose names sort after it.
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
        let place = format!("{}/{directory}", self.display_name());
        let objects = stream::try_unfold((listing, place), |(mut listing, place)| async move {
            let next = in_time("list", &place, listing.try_next()).await?;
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

    /// The pieces of all clusters.
    pub(super) async fn all_pieces(&self) -> Result<Vec<(String, PieceName)>, BackupError> {
        self.pieces_in(DIRECTORY, None).try_collect().await
    }

    /// A cluster that has an archive here, if any has.
    ///
    /// # Errors
    /// The directory or bucket cannot be listed.
    pub async fn archived_cluster(&self) -> Result<Option<String>, BackupError> {
        let first = self.pieces_in(DIRECTORY, None).boxed().try_next().await?;
        Ok(first.map(|(cluster_id, _)| cluster_id))
    }

    /// From which time on the states of a cluster have their files, as this piece says; `None`: the cluster deletes no files.
    ///
    /// # Errors
    /// The piece cannot be read.
    pub async fn files_since_ms(
        &self,
        cluster_id: &str,
        piece: &PieceName,
    ) -> Result<Option<u64>, BackupError> {
        let piece = self.archive(cluster_id).read(piece).await?;
        Ok(Some(piece.header.files_since_ms).filter(|ms| *ms != 0))
    }
}

/// The pieces of one cluster.
#[derive(Clone, Debug)]
pub struct Archive {
    folder: SnapshotFolder,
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
        format!("{}/{}", self.folder.display_name(), self.key(name))
    }

    /// The pieces that end at `index` or later, in order.
    async fn list_from(&self, index: u64) -> Result<Vec<PieceName>, BackupError> {
        let pieces = self
            .folder
            .pieces_in(&self.directory(), Some(&format!("{index:020}")));
        let mut names: Vec<PieceName> = pieces.map_ok(|(_, name)| name).try_collect().await?;
        names.sort_unstable();
        Ok(names)
    }

    /// The piece that reaches furthest. The search begins near `index`, because listing everything takes seconds.
    pub async fn newest(&self, index: u64) -> Result<Option<PieceName>, BackupError> {
        let mut span: u64 = 256;
        loop {
            let newest = self.list_from(index.saturating_sub(span)).await?.pop();
            if newest.is_some() || span >= index {
                return Ok(newest);
            }
            span = span.saturating_mul(16);
        }
    }

    /// Stores entries as a piece, and returns its name and size.
    pub async fn write(
        &self,
        header: &PieceHeader,
        entries: &[Entry],
    ) -> Result<(PieceName, u64), BackupError> {
        let (id, file) = run_blocking(|| LogPiece::encode(header, entries));
        let (name, bytes) = (PieceName::of(id, header, entries), file.len() as u64);
        let path = self.folder.path(&self.key(&name));
        in_time(
            "write",
            &self.place(&name),
            self.folder.store.put(&path, file.into()),
        )
        .await?;
        Ok((name, bytes))
    }

    /// Reads a piece, and verifies that it is this cluster's, and the one that its name says.
    pub async fn read(&self, name: &PieceName) -> Result<LogPiece, BackupError> {
        let (place, path) = (self.place(name), self.folder.path(&self.key(name)));
        let bad = |problem: String| BackupError::Piece {
            place: place.clone(),
            problem,
        };
        let reading = async {
            match self.folder.store.get(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(Err("it is missing")),
                Ok(found) if found.meta.size > PIECE_BYTES_MAX => {
                    Ok(Err("it exceeds the maximum size of a log piece"))
                }
                found => found?.bytes().await.map(Ok),
            }
        };
        let file: Bytes = in_time("read", &place, reading)
            .await?
            .map_err(|problem| bad(problem.into()))?;
        let piece =
            run_blocking(|| LogPiece::decode(&file)).map_err(|error| bad(error.to_string()))?;
        if piece.header.cluster_id != self.cluster_id {
            return Err(bad(format!(
                "it belongs to cluster {}",
                piece.header.cluster_id
            )));
        }
        match PieceName::of(piece.id, &piece.header, &piece.entries) {
            own if own == *name => Ok(piece),
            own => Err(bad(format!("it is a copy of another piece, {own}"))),
        }
    }

    /// Deletes the pieces that a snapshot at `index` does not need, except the newest, which the leader continues.
    pub async fn prune(&self, index: u64) -> Result<(), BackupError> {
        let mut old = self.list_from(0).await?;
        old.pop();
        old.retain(|name| name.last <= index);
        let deleting =
            stream::iter(old).map(|name| async move { self.folder.delete(&self.key(&name)).await });
        deleting
            .buffer_unordered(PARALLEL)
            .try_collect::<()>()
            .await?;
        let local = self
            .folder
            .local
            .as_ref()
            .map(|it| it.join(self.directory()));
        let Some(directory) = local.filter(|it| it.is_dir()) else {
            return Ok(());
        };
        let is_old = move |name: &str| PieceName::parse(name).is_some_and(|name| name.last < index);
        in_time(
            "clean up",
            self.folder.display_name(),
            delete_unfinished(directory, is_old),
        )
        .await
    }
}
