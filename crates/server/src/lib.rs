//! The Quorate server: runs one replica, with its data directory, listeners, Raft node and coordinator.
//!
//! [`run`] starts the replica and serves until it stops. [`config`] loads and validates the settings, [`limits`]
//! describes the limits that clients can reach, and [`console`] serves the web console. [`threads`] and [`watchdog`]
//! support the process that calls [`run`].

mod access;
pub mod config;
pub mod console;
mod etcd;
mod grpc;
pub mod limits;
mod membership;
mod metrics;
mod monitor;
mod ports;
mod process;
mod replica;

use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use quorate_replica::consensus::StartError;
use quorate_rpc::tls;
use quorate_runtime::tasks::run_restarting;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use access::exposure;
pub use config::prerequisites::missing;
pub use membership::recovery;
use membership::{bootstrap, removal};
pub use ports::BoundPorts;
use process::open_files;
pub use process::{threads, watchdog};
use replica::host::Host;
use replica::reload;

use crate::config::Running;

/// How long stopping may take in all.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a replica failed to start or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The data directory is in use, belongs to another cluster, or was written by a newer release.
    #[error(transparent)]
    DataDir(#[from] quorate_raft_store::DataDirError),
    /// Log or state can't be opened.
    #[error(transparent)]
    Open(#[from] quorate_raft_store::OpenError),
    /// A port can't be opened.
    #[error(
        "cannot listen on {address} ({purpose}): {source}{}",
        listen_advice(source)
    )]
    Listen {
        /// The address.
        address: std::net::SocketAddr,
        /// The purpose of the port.
        purpose: &'static str,
        /// The operating system error.
        source: std::io::Error,
    },
    /// Threads can't be started.
    #[error("cannot start threads: {0}")]
    Threads(std::io::Error),
    /// TLS is missing, or its files can't be used.
    #[error("{0}")]
    Security(String),
    /// The cluster has removed this member.
    #[error("{0}")]
    Removed(String),
    /// The replica's data cannot be trusted.
    #[error("{0}")]
    OutOfService(String),
    /// The object store's settings can't be used.
    #[error(transparent)]
    ObjectStore(#[from] quorate_objects::BinlogError),
    /// A recovery from a lost quorum failed.
    #[error(transparent)]
    Recovery(Box<recovery::RecoveryError>),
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

/// Runs a replica until `stop`, or until it fails. `ready` gets the bound addresses; each notification of `hangups`
/// reloads settings and certificates.
///
/// The runtime it is called in becomes Raft's: see [`threads`].
///
/// The future is boxed, or every crate that calls this would compile all of it again.
///
/// # Errors
/// What kept the replica from running, or stopped it.
pub fn run(
    settings: Running,
    stop: CancellationToken,
    hangups: Arc<Notify>,
    ready: Box<dyn FnOnce(&BoundPorts)>,
) -> LocalBoxFuture<'static, Result<(), ServerError>> {
    Box::pin(serve(settings, stop, hangups, ready))
}

async fn serve(
    settings: Running,
    stop: CancellationToken,
    hangups: Arc<Notify>,
    ready: Box<dyn FnOnce(&BoundPorts)>,
) -> Result<(), ServerError> {
    let settings = Arc::new(settings);
    let folder = settings.config().data_dir;
    recovery::before_start(&settings.config())
        .await
        .map_err(|error| ServerError::Recovery(Box::new(error)))?;
    let (listening, _runtimes, host) = loop {
        let left = monitor::room_left(&folder);
        match open(&settings).await {
            // A service manager would soon give up restarting this process.
            Err(ServerError::Open(error)) if error.is_out_of_space() => {
                let folder = folder.display();
                tracing::warn!(
                    "disk-low: not enough disk space to start; waiting for space to be freed in {folder}"
                );
            }
            opened => break opened?,
        }
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            () = monitor::wait_more_room(&folder, left) => {}
        }
    };
    exposure::log_reach(host.config());
    ready(&listening);
    let closed = CancellationToken::new();
    let mut sockets = tokio::spawn(listening.serve(host.clone(), closed.clone()));
    let renewed = Arc::new(Notify::new());
    let certificates = || {
        let all = host.security().credentials();
        tls::watch(all, renewed.clone(), metrics::certificate_days)
    };
    let outcome = tokio::select! {
        () = until_stopped(&host, &stop) => Ok(()),
        reason = run_restarting("own-failure", || host.wait_failed()) => Err(ServerError::Stopped(reason)),
        reason = run_restarting("own-removal", || removal::wait_removed(&host)) => Err(ServerError::Removed(reason)),
        never = run_restarting("certificates", certificates) => match never {},
        never = run_restarting("settings", || reload::watch(&host, &hangups, &renewed)) => match never {},
        never = run_restarting("bootstrap", || bootstrap::initial::run(&host)) => match never {},
        never = host.threads().sample_delays() => match never {},
        reason = monitor::run(&host) => Err(ServerError::OutOfService(reason)),
        reason = quorate_runtime::tasks::wait_for_lost_task() => Err(ServerError::Stopped(reason)),
        ended = &mut sockets => Err(ServerError::Stopped(match ended {
            Ok(reason) => reason.unwrap_or_default(),
            Err(error) => error.to_string(),
        })),
    };
    // Leadership goes first, while the sockets still answer: clients are led to the successor.
    host.stop().await;
    closed.cancel();
    if !sockets.is_finished() && tokio::time::timeout(STOP_TIMEOUT, sockets).await.is_err() {
        tracing::info!("some connections were still open at shutdown");
    }
    if matches!(outcome, Err(ServerError::Stopped(_)))
        && let Some(reason) = monitor::damaged(&host).await
    {
        return Err(ServerError::OutOfService(reason));
    }
    outcome
}

/// Binds the ports, and starts the member that the folder belongs to.
async fn open(
    settings: &Arc<Running>,
) -> Result<(BoundPorts, threads::Runtimes, Arc<Host>), ServerError> {
    let config = settings.config();
    let files = open_files::FileBudget::take(&config);
    let listening = BoundPorts::bind(&config).await?;
    let runtimes = threads::Runtimes::start().map_err(ServerError::Threads)?;
    let host = Host::open(settings.clone(), runtimes.handles(), files)?;
    host.start_member().await?;
    Ok((listening, runtimes, host))
}

/// Waits until this replica is to stop, and until the others can go on without it.
async fn until_stopped(host: &Host, stop: &CancellationToken) {
    stop.cancelled().await;
    host.begin_stop();
    host.wait_dispensable().await;
}
