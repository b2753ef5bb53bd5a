//! Backups to a local directory or S3: snapshots, the Raft log archive, and restoring members from them.

mod archive;
mod file;
mod folder;
mod local;
mod replay;
mod restore;
mod windows;

pub use archive::{Archive, PieceName, entry_ms};
pub use file::{SnapshotFile, send_snapshot};
pub use folder::{KeptSnapshot, SnapshotFolder, SnapshotName, due_in_ms, newest_ms, outdated};
pub use replay::{Replayed, RestorePoint, RestoreStep};
pub use restore::{
    BackupRestoreError, Destination, InitialMember, RestorePlan, RestoreSource, plan, restore,
};
pub use windows::{Backups, ClusterBackup, Position, Until, Window};

use quorate_leadership::CoordError;
use quorate_objects::BinlogError;
use quorate_rpc::with_causes;

/// Why a file of a backup cannot be written, read or listed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The URL is invalid, or settings for S3 are missing.
    #[error(transparent)]
    Place(#[from] BinlogError),
    /// The URL names a folder or bucket, or a file that does not exist.
    #[error("{place} {problem}")]
    NoFile {
        /// The URL, without credentials.
        place: String,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// The folder or object store returned an error.
    #[error("cannot {action} {place}: {}", with_causes(source))]
    Store {
        /// What was attempted: "read", "write", "list" …
        action: &'static str,
        /// The file or folder.
        place: String,
        /// The error of the folder or object store.
        #[source]
        source: object_store::Error,
    },
    /// The folder or object store did not answer in time.
    #[error("cannot {action} {place}: no response within {} s", STORE_TIMEOUT.as_secs())]
    Silent {
        /// What was attempted.
        action: &'static str,
        /// The file or folder.
        place: String,
    },
    /// The file is no snapshot, is cut short, or comes from a newer release.
    #[error("{place}, starting from byte {offset}: {source}")]
    Content {
        /// The file.
        place: String,
        /// Offset of the first frame that fails its check.
        offset: u64,
        /// What is wrong with it.
        source: std::io::Error,
    },
    /// The snapshot is not whole, or the rows in it cannot be read.
    #[error("{place} does not contain a readable state: {source}")]
    Rows {
        /// The file.
        place: String,
        /// What is wrong with it.
        source: std::io::Error,
    },
    /// A piece of the log archive is missing, corrupt, or not the one that its name says.
    #[error("{place}: {problem}")]
    Piece {
        /// The file.
        place: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The folder into which a snapshot was to be unpacked cannot be used.
    #[error("cannot unpack a snapshot in {}: {source}", folder.display())]
    Scratch {
        /// The folder.
        folder: std::path::PathBuf,
        /// What is wrong with it.
        #[source]
        source: std::io::Error,
    },
    /// The snapshot could not be read to its end from its source, so no file was saved.
    #[error("no snapshot was saved to {place}: the transfer did not complete: {source}")]
    Source {
        /// The file.
        place: String,
        /// What happened.
        #[source]
        source: std::io::Error,
    },
}

impl From<BackupError> for CoordError {
    fn from(error: BackupError) -> Self {
        Self::Internal(with_causes(&error))
    }
}

impl BackupError {
    /// Whether a snapshot file is at fault, and not the store or the local disk.
    fn is_bad_snapshot(&self) -> bool {
        use std::io::ErrorKind::{InvalidData, UnexpectedEof};
        match self {
            Self::Content { source, .. } | Self::Rows { source, .. } => {
                matches!(source.kind(), InvalidData | UnexpectedEof)
            }
            Self::Store { source, .. } => matches!(source, object_store::Error::NotFound { .. }),
            _ => false,
        }
    }
}

/// Longest wait for one answer of an object store; its client gives up sooner, with a reason.
const STORE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

/// Waits for a store for [`STORE_TIMEOUT`] at most.
async fn in_time<T>(
    action: &'static str,
    place: &str,
    work: impl Future<Output = object_store::Result<T>>,
) -> Result<T, BackupError> {
    match tokio::time::timeout(STORE_TIMEOUT, work).await {
        Ok(done) => done.map_err(|source| BackupError::Store {
            action,
            place: place.to_owned(),
            source,
        }),
        Err(_) => Err(BackupError::Silent {
            action,
            place: place.to_owned(),
        }),
    }
}
