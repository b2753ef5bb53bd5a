//! The errors that keep a replica from starting, or stop it.

use quorate_replica::consensus::StartError;

/// Why a replica failed to start or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The data directory is in use, belongs to another cluster, or was written by a newer release.
    #[error(transparent)]
    DataDir(#[from] quorate_raft_store::DataDirError),
    /// The Raft log or the state database cannot be opened.
    #[error(transparent)]
    Open(#[from] quorate_raft_store::OpenError),
    /// A port can't be opened.
    #[error(
        "cannot listen on {address} ({purpose}): {source}{}",
        listen_advice(source)
    )]
    Listen {
        /// The address.
        address: String,
        /// The purpose of the port.
        purpose: &'static str,
        /// The operating system error.
        source: std::io::Error,
    },
    /// Threads can't be started.
    #[error("cannot start threads: {0}")]
    Threads(std::io::Error),
    /// TLS is not configured, or its files are missing or invalid.
    #[error("{0}")]
    Security(String),
    /// The cluster has removed this member.
    #[error("{0}")]
    Removed(String),
    /// The replica's data cannot be trusted.
    #[error("{0}")]
    OutOfService(String),
    /// The object store's settings are invalid.
    #[error(transparent)]
    ObjectStore(#[from] quorate_objects::BinlogError),
    /// A recovery from a lost quorum failed.
    #[error(transparent)]
    Recovery(Box<dyn std::error::Error + Send + Sync>),
    /// Raft rejected its settings.
    #[error("invalid Raft settings: {0}")]
    Raft(String),
    /// The replica stopped because of a fatal error.
    #[error("this replica has stopped: {0}; see the log for details")]
    Stopped(String),
}

fn listen_advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => "; is another process using the port?",
        std::io::ErrorKind::AddrNotAvailable => "; use an address of this machine, or 0.0.0.0",
        _ => "",
    }
}

impl From<StartError> for ServerError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Settings(problem) => Self::Raft(problem),
            StartError::Stopped(reason) => Self::Stopped(reason),
        }
    }
}
