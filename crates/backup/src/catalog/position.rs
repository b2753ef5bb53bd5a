//! Points in a cluster's history.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use crate::target::{PieceName, SnapshotName};

/// The last millisecond of the year 9999.
const PRINTABLE_MS: u64 = 253_402_300_799_999;

/// A state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The index of the last log entry in the state.
    pub index: u64,
    /// The time of the state, in milliseconds since the Unix epoch.
    pub ms: u64,
}

pub(crate) fn time(ms: u64) -> impl fmt::Display {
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
