//! Derives the restorable ranges of one cluster from the names of its snapshots and pieces.

use std::collections::{BTreeMap, BTreeSet};

use super::{JITTER_MS, Position};
use crate::target::{PieceName, SnapshotName};

/// A contiguous range of restorable states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    /// The first state.
    pub from: Position,
    /// The last state.
    pub until: Position,
    /// The snapshots in the range, oldest first. Never empty.
    pub snapshots: Vec<SnapshotName>,
    /// The chain of pieces that follows the first snapshot.
    pub(crate) pieces: Vec<PieceName>,
}

impl Window {
    fn new(snapshots: Vec<SnapshotName>, mut pieces: Vec<PieceName>) -> Option<Self> {
        let mut from = Position::from(snapshots.first()?);
        let newest = Position::from(snapshots.last()?);
        pieces.retain(|piece| piece.last > from.index);
        // The next entries may have been proposed just before the snapshot was taken, and applied after it.
        let next_ms = pieces.first().map(|piece| piece.end_ms);
        if let Some(ms) = next_ms.filter(|ms| from.ms.saturating_sub(*ms) <= JITTER_MS) {
            from.ms = from.ms.min(ms);
        }
        let archived = pieces.last().map(Position::from);
        Some(Self {
            from,
            until: archived
                .filter(|it| it.index > newest.index)
                .unwrap_or(newest),
            snapshots,
            pieces,
        })
    }

    /// The states whose times are known from file names, in log order.
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        let ends = self.pieces.iter().map(Position::from);
        [self.from].into_iter().chain(ends).chain([self.until])
    }
}

/// Links pieces into chains, newest chain first. Where a chain forks, the branch with the highest log index is kept:
/// the other branches come from deposed leaders or repeated uploads.
pub(super) fn chains(pieces: &[PieceName]) -> Vec<Vec<PieceName>> {
    let by_id: BTreeMap<u64, &PieceName> = pieces.iter().map(|it| (it.id, it)).collect();
    let ends: BTreeSet<&PieceName> = pieces.iter().collect();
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

/// The restorable ranges, oldest first. `snapshots` must be sorted by index.
pub(super) fn windows(snapshots: &[SnapshotName], chains: Vec<Vec<PieceName>>) -> Vec<Window> {
    let mut left = snapshots.to_vec();
    let mut windows = Vec::new();
    for chain in chains {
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

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Takes snapshot indexes, and pieces as `[first, last, previous ID, ID]`. Each time is ten times the index.
    fn windows_of(snapshots: &[u64], pieces: &[[u64; 4]]) -> Vec<Window> {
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
        let snapshots: Vec<_> = snapshots.iter().map(snapshot).collect();
        let pieces: Vec<_> = pieces.iter().map(piece).collect();
        windows(&snapshots, chains(&pieces))
    }

    fn spans(snapshots: &[u64], pieces: &[[u64; 4]]) -> Vec<(u64, u64, Vec<u64>)> {
        let windows = windows_of(snapshots, pieces).into_iter();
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
    fn a_window_does_not_end_before_it_begins() {
        let snapshot = SnapshotName {
            cluster_id: "c".into(),
            created_ms: 680,
            index: 18,
        };
        let piece = PieceName {
            last: 19,
            first: 19,
            end_ms: 646,
            previous: 0,
            id: 1,
        };
        let window = &windows(&[snapshot], vec![vec![piece]])[0];
        assert_eq!((window.from.ms, window.until.ms), (646, 646));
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
            for window in windows_of(&[draw(4), 4 + draw(4)], &pieces) {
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
        }
    }
}
