//! The names of the files at a target. A name parses only if it is spelled exactly as a cluster writes it.

use std::fmt;

use quorate_raft_store::{Entry, PieceHeader};

const PREFIX: &str = "quorate-";
pub(super) const SNAPSHOT_SUFFIX: &str = ".snapshot";
const RECORD_PREFIX: &str = "cluster-";
/// Records use this suffix too, so that a rule that copies or protects `*.snapshot` and `*.piece` covers all files.
const PIECE_SUFFIX: &str = ".piece";

/// The name of a snapshot that a leader has saved. Names of one cluster sort by time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    /// The cluster that saved it.
    pub cluster_id: String,
    /// When the snapshot was taken, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The index of the last log entry in the snapshot.
    pub index: u64,
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cluster, at, index) = (&self.cluster_id, self.created_ms, self.index);
        write!(f, "{PREFIX}{cluster}-{at:015}-{index:020}{SNAPSHOT_SUFFIX}")
    }
}

impl SnapshotName {
    /// Parses a file name. Returns `None` for any other name, such as that of a manually saved snapshot.
    pub fn parse(name: &str) -> Option<Self> {
        let rest = name.strip_prefix(PREFIX)?.strip_suffix(SNAPSHOT_SUFFIX)?;
        let (rest, index) = rest.rsplit_once('-')?;
        let (cluster_id, created_ms) = rest.rsplit_once('-')?;
        let parsed = Self {
            cluster_id: cluster_id.to_owned(),
            created_ms: created_ms.parse().ok()?,
            index: index.parse().ok()?,
        };
        (parsed.to_string() == name).then_some(parsed)
    }
}

/// The name of a piece. Names sort by their last index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PieceName {
    pub last: u64,
    pub first: u64,
    /// The wall-clock time of the last entry, in milliseconds since the Unix epoch.
    pub end_ms: u64,
    /// The ID of the previous piece, or 0 if this piece begins a chain.
    pub previous: u64,
    /// A prefix of the piece's checksum.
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
            "{last:020}-{first:020}-{end_ms:015}-{previous:016x}-{id:016x}{PIECE_SUFFIX}"
        )
    }
}

impl PieceName {
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(PIECE_SUFFIX)?.split('-');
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

    pub(crate) fn of(id: u64, header: &PieceHeader, entries: &[Entry]) -> Self {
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

/// The name of a cluster's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordName {
    pub cluster_id: String,
    /// The number by which the cluster's state identifies this target.
    pub target_id: u64,
}

impl fmt::Display for RecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cluster, target) = (&self.cluster_id, self.target_id);
        write!(f, "{RECORD_PREFIX}{cluster}-{target:020}{PIECE_SUFFIX}")
    }
}

impl RecordName {
    pub fn parse(name: &str) -> Option<Self> {
        let rest = name
            .strip_prefix(RECORD_PREFIX)?
            .strip_suffix(PIECE_SUFFIX)?;
        let (cluster_id, target_id) = rest.rsplit_once('-')?;
        let parsed = Self {
            cluster_id: cluster_id.to_owned(),
            target_id: target_id.parse().ok()?,
        };
        (parsed.to_string() == name).then_some(parsed)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Checks that a name round-trips, and that changing one byte never parses to the same name.
    fn check<T>(rng: &mut StdRng, name: T, parse: fn(&str) -> Option<T>)
    where
        T: fmt::Display + fmt::Debug + PartialEq,
    {
        let mut text = name.to_string().into_bytes();
        let parsed = |text: &[u8]| parse(std::str::from_utf8(text).unwrap());
        assert_eq!(parsed(&text).as_ref(), Some(&name));
        let at = rng.random_range(0..text.len());
        text[at] ^= rng.random_range(1..128);
        assert_ne!(parsed(&text), Some(name));
    }

    #[test]
    fn names_parse_exactly() {
        let rng = &mut StdRng::seed_from_u64(49);
        for _ in 0..2000 {
            let [a, b, c, d]: [u64; 4] = rng.random();
            let piece = PieceName {
                last: a.max(b).max(1),
                first: a.min(b).max(1),
                end_ms: c,
                previous: d,
                id: a,
            };
            check(rng, piece, PieceName::parse);
            let snapshot = SnapshotName {
                cluster_id: "a-b".into(),
                created_ms: c,
                index: d,
            };
            check(rng, snapshot, SnapshotName::parse);
            let record = RecordName {
                cluster_id: "a-b".into(),
                target_id: c,
            };
            check(rng, record, RecordName::parse);
        }
        for other in ["backup.snapshot", "quorate-a-1-2.snapshot"] {
            assert_eq!(SnapshotName::parse(other), None, "{other}");
        }
    }
}
