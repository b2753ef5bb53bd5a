//! Determines which states a backup target can restore, from file names alone.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use super::{BackupError, KeptSnapshot, PieceName, SnapshotFolder, SnapshotName};

/// The last millisecond of the year 9999.
const PRINTABLE_MS: u64 = 253_402_300_799_999;

/// A state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Its last log index.
    pub index: u64,
    /// Its time, in milliseconds since the Unix epoch.
    pub ms: u64,
}

fn time(ms: u64) -> impl fmt::Display {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(PRINTABLE_MS)))
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (log index {})", time(self.ms), self.index)
    }
}

impl From<&SnapshotName> for Position {
    fn from(snapshot: &SnapshotName) -> Self {
        Self {
            index: snapshot.index,
            ms: snapshot.created_ms,
        }
    }
}

impl From<&PieceName> for Position {
    fn from(piece: &PieceName) -> Self {
        Self {
            index: piece.last,
            ms: piece.end_ms,
        }
    }
}

/// Where a restore stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// After this log entry.
    Index(u64),
    /// After the last entry that was proposed by this time, in milliseconds since the Unix epoch.
    Time(u64),
}

impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Index(index) => write!(f, "log index {index}"),
            Self::Time(ms) => time(ms).fmt(f),
        }
    }
}

impl Until {
    /// Whether it is before, at or after a position.
    pub(super) fn compare(self, position: Position) -> std::cmp::Ordering {
        match self {
            Self::Index(index) => index.cmp(&position.index),
            Self::Time(ms) => ms.cmp(&position.ms),
        }
    }
}

/// States without a gap between them, all of which can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    /// The first state.
    pub from: Position,
    /// The last one.
    pub until: Position,
    /// Oldest first; at least one.
    pub snapshots: Vec<SnapshotName>,
    /// The chain from the first snapshot on.
    pub pieces: Vec<PieceName>,
}

impl Window {
    fn new(snapshots: Vec<SnapshotName>, mut pieces: Vec<PieceName>) -> Option<Self> {
        let from = Position::from(snapshots.first()?);
        let mut until = Position::from(snapshots.last()?);
        pieces.retain(|piece| piece.last > from.index);
        if let Some(newest) = pieces.last() {
            until = Position {
                index: newest.last,
                ms: until.ms.max(newest.end_ms),
            };
        }
        Some(Self {
            from,
            until,
            snapshots,
            pieces,
        })
    }

    /// Whether it has the state at that point.
    pub fn contains(&self, until: Until) -> bool {
        until.compare(self.from).is_ge() && until.compare(self.until).is_le()
    }
}

/// The scheduled snapshots and archived pieces of one cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterBackup {
    snapshots: Vec<SnapshotName>,
    pieces: Vec<PieceName>,
}

impl ClusterBackup {
    /// The piece that reaches furthest.
    pub fn newest_piece(&self) -> Option<&PieceName> {
        self.pieces.iter().max()
    }

    /// The chain that ends with the newest piece, from its first piece that is here.
    pub(super) fn newest_chain(&self) -> Vec<PieceName> {
        self.chains().into_iter().next().unwrap_or_default()
    }

    /// The chains, newest first. Of several pieces that continue the same one, the furthest-reaching branch counts: the
    /// others were written by deposed leaders, or are repeated uploads.
    fn chains(&self) -> Vec<Vec<PieceName>> {
        let by_id: BTreeMap<u64, &PieceName> = self.pieces.iter().map(|it| (it.id, it)).collect();
        let ends: BTreeSet<&PieceName> = self.pieces.iter().collect();
        let (mut seen, mut chains) = (BTreeSet::new(), Vec::new());
        for end in ends.into_iter().rev() {
            let (mut chain, mut next) = (Vec::new(), Some(end));
            while let Some(piece) = next.filter(|piece| seen.insert(**piece)) {
                chain.push(*piece);
                next = by_id
                    .get(&piece.previous)
                    .copied()
                    .filter(|before| before.last == piece.first - 1);
            }
            if next.is_none() {
                chain.reverse();
                chains.push(chain);
            }
        }
        chains
    }

    /// What can be restored, oldest first.
    pub fn windows(&self) -> Vec<Window> {
        let mut left = self.snapshots.clone();
        left.sort_by_key(|snapshot| (snapshot.index, snapshot.created_ms));
        let mut windows = Vec::new();
        for chain in self.chains() {
            let Some((first, last)) = chain.first().zip(chain.last()) else {
                continue;
            };
            let covered = first.first - 1..=last.last;
            let snapshots = left
                .extract_if(.., |it| covered.contains(&it.index))
                .collect();
            windows.extend(Window::new(snapshots, chain));
        }
        windows.extend(
            left.into_iter()
                .filter_map(|alone| Window::new(vec![alone], Vec::new())),
        );
        windows.sort_by_key(|window| (window.until.index, window.until.ms));
        windows
    }
}

/// The backups at a target, by cluster id.
#[derive(Clone, Debug, Default)]
pub struct Backups(pub BTreeMap<String, ClusterBackup>);

impl Backups {
    /// Lists a target.
    ///
    /// # Errors
    /// The directory or bucket cannot be listed.
    pub async fn list(folder: &SnapshotFolder) -> Result<Self, BackupError> {
        Self::with_snapshots(folder, &folder.list().await?).await
    }

    /// The same for a caller that has listed the snapshots already.
    ///
    /// # Errors
    /// As for [`list`](Self::list).
    pub async fn with_snapshots(
        folder: &SnapshotFolder,
        kept: &[KeptSnapshot],
    ) -> Result<Self, BackupError> {
        let mut all = Self::default();
        for snapshot in kept.iter().filter_map(|kept| kept.of.clone()) {
            let backup = all.0.entry(snapshot.cluster_id.clone()).or_default();
            backup.snapshots.push(snapshot);
        }
        for (cluster_id, piece) in folder.all_pieces().await? {
            all.0.entry(cluster_id).or_default().pieces.push(piece);
        }
        Ok(all)
    }

    /// The cluster to restore if the operator names none: the last of clusters that followed each other, as a restored
    /// one follows its origin. Those that began after `until` do not count. `None`: there is none, or several ran at once.
    pub(super) fn obvious_cluster(&self, until: Option<Until>) -> Option<&str> {
        let lives = self.0.iter().filter_map(|(id, backup)| {
            let windows = backup.windows();
            let from = windows.first()?.from;
            let counts = self.0.len() == 1 || until.is_none_or(|until| until.compare(from).is_ge());
            counts.then_some((from.ms, windows.last()?.until.ms, id.as_str()))
        });
        let mut lives: Vec<_> = lives.collect();
        lives.sort_unstable();
        let (began_ms, _, id) = lives.pop()?;
        lives
            .iter()
            .all(|(_, ended_ms, _)| *ended_ms < began_ms)
            .then_some(id)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Snapshots by index, and pieces as first index, last index, previous id and id. Time is ten times the index.
    fn backup(snapshots: &[u64], pieces: &[[u64; 4]]) -> ClusterBackup {
        let snapshot = |&index: &u64| SnapshotName {
            cluster_id: "c".into(),
            created_ms: index * 10,
            index,
        };
        let piece = |&[first, last, previous, id]: &[u64; 4]| PieceName {
            last,
            first,
            end_ms: last * 10,
            previous,
            id,
        };
        ClusterBackup {
            snapshots: snapshots.iter().map(snapshot).collect(),
            pieces: pieces.iter().map(piece).collect(),
        }
    }

    fn spans(snapshots: &[u64], pieces: &[[u64; 4]]) -> Vec<(u64, u64, Vec<u64>)> {
        let windows = backup(snapshots, pieces).windows().into_iter();
        windows
            .map(|it| {
                (
                    it.from.index,
                    it.until.index,
                    it.pieces.iter().map(|piece| piece.id).collect(),
                )
            })
            .collect()
    }

    #[test]
    fn a_window_follows_the_branch_that_reaches_furthest() {
        let (root, late, main) = ([5, 10, 0, 1], [11, 25, 1, 2], [11, 20, 1, 3]);
        assert_eq!(spans(&[7], &[root, late, main]), [(7, 25, vec![1, 2])]);
        assert_eq!(
            spans(&[7, 22], &[root, late, main, [21, 30, 3, 4]]),
            [(7, 30, vec![1, 3, 4])]
        );
    }

    #[test]
    fn after_a_gap_only_a_snapshot_opens_a_window() {
        let pieces = [[5, 10, 0, 1], [21, 30, 2, 3]];
        assert_eq!(spans(&[4], &pieces), [(4, 10, vec![1])]);
        assert_eq!(
            spans(&[4, 15, 20], &pieces),
            [(4, 10, vec![1]), (15, 15, vec![]), (20, 30, vec![3])]
        );
    }

    #[test]
    fn only_a_successor_is_the_obvious_cluster() {
        let of = |second: u64| {
            Backups(
                [
                    ("a".into(), backup(&[4], &[[5, 10, 0, 1]])),
                    ("b".into(), backup(&[second], &[])),
                ]
                .into(),
            )
        };
        assert_eq!(of(12).obvious_cluster(None), Some("b"));
        assert_eq!(of(12).obvious_cluster(Some(Until::Time(90))), Some("a"));
        assert_eq!(of(8).obvious_cluster(None), None);
    }

    #[test]
    fn any_names_give_windows_without_holes() {
        let mut rng = StdRng::seed_from_u64(49);
        for _ in 0..2000 {
            let mut draw = |below: u64| rng.random_range(0..below);
            let pieces: Vec<[u64; 4]> = (0..8)
                .map(|_| (1 + draw(6), draw(3), draw(5), draw(5)))
                .map(|(first, more, previous, id)| [first, first + more, previous, id])
                .collect();
            let backup = backup(&[draw(8), draw(8)], &pieces);
            for window in backup.windows() {
                assert!(
                    window
                        .pieces
                        .windows(2)
                        .all(|pair| pair[0].last + 1 == pair[1].first)
                );
                assert!(
                    window
                        .pieces
                        .first()
                        .is_none_or(|first| first.first <= window.from.index + 1)
                );
            }
            let name = backup.pieces[0];
            let mut text = name.to_string().into_bytes();
            assert_eq!(
                PieceName::parse(std::str::from_utf8(&text).unwrap()),
                Some(name)
            );
            let at = draw(text.len() as u64) as usize;
            text[at] ^= 1 + draw(127) as u8;
            assert_ne!(
                PieceName::parse(std::str::from_utf8(&text).unwrap()),
                Some(name)
            );
        }
    }
}
