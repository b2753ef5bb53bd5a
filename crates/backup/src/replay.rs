//! Restores a member from a backup target: loads the newest valid snapshot, then replays the archived log.
//!
//! Invariant: the result is the requested state or an error. An earlier state is never substituted.

use futures::{StreamExt, stream};
use quorate_raft_store::{LogPiece, Restore};
use quorate_replica::MetaMachine;
use quorate_rpc::with_causes;

use super::restore::Restoring;
use super::{
    Archive, BackupError, BackupRestoreError, Backups, ClusterBackup, Destination, PieceName,
    Position, RestorePlan, RestoreSource, SnapshotFolder, SnapshotName, Until, Window, entry_ms,
};

/// Pieces that are fetched ahead. Most are small, so latency decides how fast they come.
const PIECES_AHEAD: usize = 16;

/// A state at a backup target, and the files that lead to it.
#[derive(Clone, Debug)]
pub struct RestorePoint {
    folder: SnapshotFolder,
    archive: Archive,
    window: Window,
    /// The end of the window before.
    before: Option<Position>,
    /// Which state it is.
    pub source: RestoreSource,
    /// The latest state of that cluster at the target.
    pub latest: Position,
}

/// What a restore is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// It reads a snapshot, counted in bytes.
    Snapshot,
    /// It replays the log, counted in entries.
    Replay,
}

/// How a state was restored.
#[derive(Clone, Debug)]
pub struct Replayed {
    /// The snapshot at which the replay began.
    pub snapshot: SnapshotName,
    /// Why newer snapshots were not used.
    pub skipped: Vec<String>,
}

/// An error in a piece ends what can be restored at `latest`; an error of the store says nothing about that.
fn ends_at(error: BackupError, latest: Position) -> BackupRestoreError {
    match error {
        BackupError::Piece { .. } => BackupRestoreError::Backup {
            problem: error.to_string(),
            latest: Some(latest),
        },
        other => other.into(),
    }
}

fn choose<'a>(
    backups: &'a Backups,
    place: &str,
    cluster_id: Option<&'a str>,
    until: Option<Until>,
) -> Result<(&'a str, &'a ClusterBackup), BackupRestoreError> {
    let chosen = cluster_id.or_else(|| backups.obvious_cluster(until));
    if let Some(found) = chosen.and_then(|id| Some((id, backups.0.get(id)?))) {
        return Ok(found);
    }
    let spans = backups.0.iter().filter_map(|(id, backup)| {
        let windows = backup.windows();
        Some(format!(
            "{id}, from {} to {}",
            windows.first()?.from,
            windows.last()?.until
        ))
    });
    let problem = match spans.collect::<Vec<_>>().join("; ") {
        none if none.is_empty() => format!(
            "{place} has no scheduled snapshot; to restore a manually saved snapshot, specify its file"
        ),
        spans => format!("choose one of the clusters in {place} with --cluster: {spans}"),
    };
    Err(BackupRestoreError::Backup {
        problem,
        latest: None,
    })
}

impl RestorePoint {
    /// Finds the state at `until`, or the latest one, among the `backups` in `folder`.
    ///
    /// # Errors
    /// It is not clear which cluster is meant, the state cannot be restored, or the store fails.
    pub async fn find(
        folder: &SnapshotFolder,
        backups: &Backups,
        cluster_id: Option<&str>,
        until: Option<Until>,
    ) -> Result<Self, BackupRestoreError> {
        let (cluster_id, backup) = choose(backups, folder.display_name(), cluster_id, until)?;
        let archive = folder.archive(cluster_id);
        let mut windows = backup.windows();
        let Some(latest) = windows.last().map(|window| window.until) else {
            let problem = format!(
                "{} has no snapshot of cluster {cluster_id}",
                folder.display_name()
            );
            return Err(BackupRestoreError::Backup {
                problem,
                latest: None,
            });
        };
        let wanted = until.unwrap_or(Until::Index(latest.index));
        let found = windows.iter().rposition(|window| window.contains(wanted));
        let stranded = backup.newest_chain();
        if let Some((first, last)) = stranded.first().zip(stranded.last())
            && last.last > latest.index
            && (until.is_none() || found.is_none() && wanted.compare(latest).is_gt())
        {
            return Err(ends_at(why_stranded(&archive, first).await, latest));
        }
        let Some(at) = found else {
            let spans: Vec<String> = windows
                .iter()
                .map(|it| format!("from {} to {}", it.from, it.until))
                .collect();
            let problem = format!(
                "{wanted} is outside the backup, which covers the range {}",
                spans.join(", and ")
            );
            return Err(BackupRestoreError::Backup {
                problem,
                latest: Some(latest),
            });
        };
        let before = at.checked_sub(1).map(|before| windows[before].until);
        let window = windows.swap_remove(at);
        let index = match wanted {
            Until::Index(index) => index,
            Until::Time(ms) => index_at(&archive, &window, ms).await?,
        };
        let ms = time_of(&archive, &window, index).await?;
        Ok(Self {
            folder: folder.clone(),
            archive,
            window,
            before,
            source: RestoreSource::archived(cluster_id, Position { index, ms }),
            latest,
        })
    }

    /// Restores a member. `each` gets the step, how much of it is done, and its total.
    ///
    /// # Errors
    /// No snapshot is sound, a piece is not, or the destination cannot be used. The destination is then left as it was.
    pub async fn restore(
        &self,
        plan: &RestorePlan,
        destination: Destination<'_>,
        mut each: impl FnMut(RestoreStep, u64, u64),
    ) -> Result<Replayed, BackupRestoreError> {
        let mut skipped = Vec::new();
        let snapshots = self.window.snapshots.iter().rev();
        for snapshot in snapshots.filter(|it| it.index <= self.source.position.index) {
            let mut restoring = Restoring::begin(plan, destination)?;
            match self.load(snapshot, &mut restoring.member, &mut each).await {
                Ok(()) => {}
                Err(error) if error.is_bad_snapshot() => {
                    skipped.push(with_causes(&error));
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            self.replay(snapshot.into(), &mut restoring.member, &mut each)
                .await?;
            restoring.finish(plan).await?;
            return Ok(Replayed {
                snapshot: snapshot.clone(),
                skipped,
            });
        }
        Err(BackupRestoreError::Backup {
            problem: skipped.join("; "),
            latest: self.before,
        })
    }

    async fn load(
        &self,
        snapshot: &SnapshotName,
        member: &mut Restore<MetaMachine>,
        each: &mut impl FnMut(RestoreStep, u64, u64),
    ) -> Result<(), BackupError> {
        let file = self.folder.file(&snapshot.to_string());
        file.read_all(
            |done, total| each(RestoreStep::Snapshot, done, total),
            |frame| member.push(frame),
        )
        .await?;
        let is_named_right = member.manifest().is_none_or(|it| {
            it.cluster_id == snapshot.cluster_id && it.applied.index() == Some(snapshot.index)
        });
        if !is_named_right {
            let problem = "it is a copy of another snapshot";
            return Err(file.rows(std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                problem,
            )));
        }
        member.load().await.map_err(|source| file.rows(source))
    }

    async fn replay(
        &self,
        from: Position,
        member: &mut Restore<MetaMachine>,
        each: &mut impl FnMut(RestoreStep, u64, u64),
    ) -> Result<(), BackupRestoreError> {
        let wanted = from.index + 1..=self.source.position.index;
        let needed = self.window.pieces.iter().copied();
        let needed: Vec<PieceName> = needed
            .filter(|it| it.first.max(*wanted.start()) <= it.last.min(*wanted.end()))
            .collect();
        let fetching = stream::iter(needed).map(|name| {
            let archive = self.archive.clone();
            // A task of its own goes on while an earlier piece is applied.
            let read = tokio::spawn(async move { archive.read(&name).await });
            async move { (name, read.await) }
        });
        let mut pieces = fetching.buffered(PIECES_AHEAD);
        // The last state that was reached, and the last one whose digest was compared.
        let (mut reached, mut verified) = (from, from);
        while let Some((name, read)) = pieces.next().await {
            let bad = |problem: String| BackupError::Piece {
                place: self.archive.place(&name),
                problem,
            };
            let read = read.unwrap_or_else(|error| Err(bad(error.to_string())));
            let LogPiece {
                header,
                mut entries,
                ..
            } = read.map_err(|error| ends_at(error, reached))?;
            entries.retain(|entry| wanted.contains(&entry.log_id.index));
            let applied = member
                .replay(entries)
                .await
                .map_err(|error| match error.kind() {
                    std::io::ErrorKind::InvalidData => {
                        ends_at(bad(format!("it cannot be replayed: {error}")), reached)
                    }
                    _ => BackupRestoreError::Folder(error.into()),
                })?;
            reached = Position::from(&name);
            if let Some(digest) = header.digest.filter(|_| applied.index() == Some(name.last)) {
                if digest != applied.digest {
                    return Err(ends_at(
                        bad(
                            "after replaying it, the state hash differs from the one that the cluster recorded"
                                .into(),
                        ),
                        verified,
                    ));
                }
                verified = reached;
            }
            each(
                RestoreStep::Replay,
                name.last.min(*wanted.end()) - from.index,
                wanted.end() - from.index,
            );
        }
        Ok(())
    }
}

/// Why no snapshot leads to the chain that begins with `first`.
async fn why_stranded(archive: &Archive, first: &PieceName) -> BackupError {
    if let Err(error) = archive.read(first).await {
        return error;
    }
    let problem = match first.previous {
        0 => {
            "the archive restarts here after a gap, and no snapshot has been saved since".to_owned()
        }
        id => format!(
            "the preceding piece (*-{id:016x}.piece) is missing, which contains log entry {}",
            first.first - 1
        ),
    };
    BackupError::Piece {
        place: archive.place(first),
        problem,
    }
}

async fn read(
    archive: &Archive,
    window: &Window,
    name: &PieceName,
) -> Result<LogPiece, BackupRestoreError> {
    let earlier = window.pieces.iter().rfind(|it| it.last < name.first);
    let latest = earlier.map_or(window.from, Position::from);
    archive
        .read(name)
        .await
        .map_err(|error| ends_at(error, latest))
}

/// The index before the first entry that was proposed after `ms`.
async fn index_at(archive: &Archive, window: &Window, ms: u64) -> Result<u64, BackupRestoreError> {
    let Some(name) = window.pieces.iter().find(|piece| piece.end_ms > ms) else {
        return Ok(window.until.index);
    };
    let piece = read(archive, window, name).await?;
    let later = piece
        .entries
        .iter()
        .find(|entry| entry_ms(entry, piece.header.clock_lead_ms).is_some_and(|at| at > ms));
    Ok(later
        .map_or(name.last, |entry| entry.log_id.index - 1)
        .max(window.from.index))
}

/// The time of the state at an index. It must not depend on how the index was chosen: it is part of the new cluster's id.
async fn time_of(
    archive: &Archive,
    window: &Window,
    index: u64,
) -> Result<u64, BackupRestoreError> {
    let name = window.pieces.iter().find(|piece| piece.last >= index);
    let snapshot = window.snapshots.iter().find(|it| it.index == index);
    match (name, snapshot) {
        (Some(name), _) if name.last == index => Ok(name.end_ms),
        (Some(name), None) => {
            let piece = read(archive, window, name).await?;
            let mut entries = piece
                .entries
                .iter()
                .rev()
                .filter(|entry| entry.log_id.index <= index);
            let ms = entries.find_map(|entry| entry_ms(entry, piece.header.clock_lead_ms));
            Ok(ms.unwrap_or(name.end_ms))
        }
        (_, snapshot) => Ok(snapshot.map_or(window.from.ms, |it| it.created_ms)),
    }
}
