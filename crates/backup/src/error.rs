//! Errors in reading and writing backups, and the deadline of requests to a target.

use quorate_leadership::ApiError;
use quorate_objects::BinlogError;
use quorate_rpc::with_causes;

/// Why a file of a backup cannot be written, read or listed.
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
        /// What is wrong with it.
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
        /// What was attempted.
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
        /// What is wrong with it.
        source: std::io::Error,
    },
    /// The snapshot is incomplete, or the rows in it cannot be read.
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
    /// The key file cannot be used, or does not fit a file.
    #[error("{place} {problem}")]
    Key {
        /// The key file, or the file of the backup.
        place: String,
        /// What is wrong, and what to do.
        problem: String,
    },
    /// This replica's target or key is not the cluster's, so it must not write there.
    #[error("{0}")]
    Mismatch(String),
    /// This replica's log or state failed, or it is no longer the leader.
    #[error(transparent)]
    Replica(#[from] ApiError),
    /// The directory into which a snapshot was to be unpacked cannot be used.
    #[error("cannot unpack a snapshot in {}: {source}", directory.display())]
    Scratch {
        /// The directory.
        directory: std::path::PathBuf,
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

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Replica(error) => error,
            other => Self::Internal(with_causes(&other)),
        }
    }
}

impl BackupError {
    /// Whether a snapshot file is at fault, and not the store or the local disk.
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

/// Longest wait for one response of an object store; its client gives up sooner, with a reason.
const STORE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

/// Waits for a store for [`STORE_TIMEOUT`] at most.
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
