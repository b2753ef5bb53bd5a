//! Errors from reading and writing backups, and the timeout for requests to a target.

use quorate_leadership::ApiError;
use quorate_objects::BinlogError;
use quorate_rpc::with_causes;

/// Why a backup file cannot be written, read or listed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The URL is invalid, or settings for S3 are missing.
    #[error(transparent)]
    Place(#[from] BinlogError),
    /// The URL names a directory or bucket, or a file that does not exist.
    #[error("{place} {problem}")]
    NoFile {
        /// The URL, without credentials.
        place: String,
        /// What is wrong with the URL.
        problem: &'static str,
    },
    /// The directory or object store returned an error.
    #[error("cannot {action} {place}: {}", with_causes(source))]
    Store {
        /// What was attempted: "read", "write", "list" …
        action: &'static str,
        /// The file or directory.
        place: String,
        /// The error of the directory or object store.
        #[source]
        source: object_store::Error,
    },
    /// The directory or object store did not respond in time.
    #[error("cannot {action} {place}: no response within {} s", STORE_TIMEOUT.as_secs())]
    Silent {
        /// The attempted operation.
        action: &'static str,
        /// The file or directory.
        place: String,
    },
    /// The file is not a snapshot, is truncated, or comes from a newer release.
    #[error("{place}, starting from byte {offset}: {source}")]
    Content {
        /// The file.
        place: String,
        /// Offset of the first frame that fails its check.
        offset: u64,
        /// The check that failed.
        source: std::io::Error,
    },
    /// The snapshot is incomplete, or the rows in it cannot be read.
    #[error("{place} does not contain a readable state: {source}")]
    Rows {
        /// The file.
        place: String,
        /// The read error.
        source: std::io::Error,
    },
    /// A piece of the log archive is missing, is corrupt, or does not match its name.
    #[error("{place}: {problem}")]
    Piece {
        /// The file.
        place: String,
        /// What is wrong with the piece.
        problem: String,
    },
    /// The key file is unusable, or does not match a backup file.
    #[error("{place} {problem}")]
    Key {
        /// The key file or the backup file.
        place: String,
        /// What is wrong, and what to do.
        problem: String,
    },
    /// This replica's target or key differs from the cluster's, so the replica must not write to the target.
    #[error("{0}")]
    Mismatch(String),
    /// Reading this replica's log or state failed, or the replica is no longer the leader.
    #[error(transparent)]
    Replica(#[from] ApiError),
    /// The directory for unpacking a snapshot is unusable.
    #[error("cannot unpack a snapshot in {}: {source}", directory.display())]
    Scratch {
        /// The directory.
        directory: std::path::PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The source of the snapshot failed during the transfer, so no file was saved.
    #[error("no snapshot was saved to {place}: the transfer did not complete: {source}")]
    Source {
        /// The file.
        place: String,
        /// The error of the source.
        #[source]
        source: std::io::Error,
    },
}

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Replica(error) => error,
            other => Self::Internal(with_causes(&other)),
        }
    }
}

impl BackupError {
    /// Whether the snapshot file is corrupt or missing, as opposed to a failure of the store or the local disk.
    pub(crate) fn is_bad_snapshot(&self) -> bool {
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

/// The longest wait for one response from a store. The S3 client normally times out first, with a better error.
const STORE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

/// Runs a store operation with [`STORE_TIMEOUT`], and adds `action` and `place` to its error.
pub(crate) async fn with_stall_timeout<T>(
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
