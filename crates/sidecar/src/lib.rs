//! `quorate sidecar`: a TCP proxy beside a client that cannot detect a lost host, such as Milvus (`docs/sidecar.md`).
//!
//! `routing` decides which replica gets a connection and whose connections are reset, without I/O. `monitor` feeds it
//! with DNS results and health checks, and `proxy` serves the clients.

mod connect;
mod copy;
mod metrics;
mod monitor;
mod proxy;
mod routing;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_rpc::{ChannelOptions, files, health};
use quorate_runtime::tasks::run_restarting;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub use metrics::METRICS;
use monitor::Monitor;
use routing::Port;

/// File descriptors that are kept for probes, DNS and the health port.
const RESERVED_FILES: usize = 256;

/// The settings of a sidecar.
#[derive(Clone, Debug)]
pub struct Config {
    /// The etcd ports of the replicas, as `host:port`.
    pub endpoints: Vec<String>,
    /// The only cluster to connect to. By default, that of a majority of the endpoints.
    pub cluster_id: Option<String>,
    /// Where etcd clients connect.
    pub listen_etcd: SocketAddr,
    /// Where the DataCoord's clients connect.
    pub listen_datacoord: SocketAddr,
    /// Where `/healthz`, `/readyz` and `/metrics` are served.
    pub listen_health: SocketAddr,
    /// How long a replica may be silent before its connections are reset.
    pub silence_timeout: Duration,
    /// Client connections on both ports together.
    pub connections_max: usize,
}

/// Why a sidecar did not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum SidecarError {
    /// A port cannot be opened.
    #[error("cannot listen on {address}: {error}; choose another address with --{name}-listen")]
    Listen {
        /// The port's name in its option.
        name: &'static str,
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        error: io::Error,
    },
    /// The health port's server failed.
    #[error("the health port stopped serving: {0}")]
    Health(String),
}

/// Runs a sidecar until `stop`. The future is boxed, so that callers do not compile it again.
///
/// # Errors
/// A port cannot be served.
pub fn run(
    config: Config,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), SidecarError>> {
    Box::pin(serve(config, stop))
}

fn bind(name: &'static str, address: SocketAddr) -> Result<TcpListener, SidecarError> {
    let failed = |error| SidecarError::Listen {
        name,
        address,
        error,
    };
    let listener = quorate_rpc::socket::listen(address).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    tracing::info!(port = name, %address, "listening");
    Ok(listener)
}

fn connection_limit(wanted: usize) -> usize {
    let files = files::raise_limit();
    let possible = (files.saturating_sub(RESERVED_FILES) / 2).max(1);
    if possible < wanted {
        tracing::warn!(
            "the open file limit ({files}) allows only {possible} connections; raise it with `ulimit -n` or LimitNOFILE"
        );
    }
    wanted.min(possible)
}

async fn serve(config: Config, stop: CancellationToken) -> Result<(), SidecarError> {
    health::start_recording(&METRICS.iter().collect::<Vec<_>>());
    let etcd = bind(Port::Etcd.name(), config.listen_etcd)?;
    let datacoord = bind(Port::DataCoord.name(), config.listen_datacoord)?;
    let health = bind("health", config.listen_health)?;
    for address in [config.listen_etcd, config.listen_datacoord] {
        if !address.ip().is_loopback() {
            tracing::warn!(
                "any host that reaches {address} can reach the replicas through it; restrict it like their ports"
            );
        }
    }
    let slots = Arc::new(Semaphore::new(connection_limit(config.connections_max)));
    let monitor = Arc::new(Monitor::new(&config));
    let options = ChannelOptions::default();
    tokio::select! {
        () = stop.cancelled() => Ok(()),
        served = health::serve(monitor.clone(), health, &options, stop.clone()) => {
            served.map_err(|error| SidecarError::Health(error.to_string()))
        }
        never = run_restarting("monitor", || monitor.run()) => match never {},
        never = run_restarting("etcd-port", || proxy::serve(Port::Etcd, &etcd, &monitor, &slots)) => match never {},
        never = run_restarting("datacoord-port", || proxy::serve(Port::DataCoord, &datacoord, &monitor, &slots)) => match never {},
    }
}
