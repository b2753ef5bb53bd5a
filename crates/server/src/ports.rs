//! The listeners: the client port (gRPC and HTTP), the peer port, the health port and the optional etcd and
//! DataCoord ports.

mod client;
mod cluster_check;
mod consistency;
mod context;
pub(crate) mod etcd;
mod fallback;
mod forwarding;
mod health;
mod peer;
mod response_stamp;
mod sidecar;

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_runtime::tasks::run_essential;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tower::Layer;

use crate::config::Config;
use crate::monitor::Monitor;
use crate::process::watchdog::Watchdog;
use crate::{ServerError, metrics};
use cluster_check::ClusterCheckLayer;
use context::{ClientService, PortContext};

/// The sockets of all enabled ports, bound but not yet served.
pub struct BoundPorts {
    client: TcpListener,
    /// Listens only once the replica can respond. Until then, other members fail to connect at once instead of waiting.
    peer: TcpSocket,
    health: TcpListener,
    etcd: Vec<TcpListener>,
    datacoord: Option<TcpListener>,
}

async fn bind(address: SocketAddr, purpose: &'static str) -> Result<TcpListener, ServerError> {
    TcpListener::bind(address)
        .await
        .map_err(|source| ServerError::Listen {
            address,
            purpose,
            source,
        })
}

fn bind_peer(address: SocketAddr) -> Result<TcpSocket, ServerError> {
    let bound = || {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()
        } else {
            TcpSocket::new_v6()
        }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address).map(|()| socket)
    };
    bound().map_err(|source| ServerError::Listen {
        address,
        purpose: "peers",
        source,
    })
}

impl BoundPorts {
    pub(super) async fn bind(config: &Config) -> Result<Self, ServerError> {
        // Metrics that are recorded before the recorder is installed would be lost.
        metrics::begin();
        let mut etcd = Vec::new();
        for &address in &config.listen_etcd {
            etcd.push(bind(address, "etcd clients").await?);
        }
        Ok(Self {
            client: bind(config.listen_client, "clients").await?,
            peer: bind_peer(config.listen_peer)?,
            health: bind(config.listen_health, "health and metrics").await?,
            etcd,
            datacoord: match config.listen_datacoord {
                Some(address) => Some(bind(address, "Milvus components").await?),
                None => None,
            },
        })
    }

    /// The bound addresses of the client, peer and health ports, in that order.
    pub fn addresses(&self) -> [Option<SocketAddr>; 3] {
        [
            self.client.local_addr(),
            self.peer.local_addr(),
            self.health.local_addr(),
        ]
        .map(Result::ok)
    }

    /// The first bound address of the etcd port, if that port is enabled.
    pub fn etcd_address(&self) -> Option<SocketAddr> {
        self.etcd.first()?.local_addr().ok()
    }

    /// Serves all ports until `closed` is canceled. The client and etcd ports run in the request runtime. If a port
    /// stops early, returns the reason.
    pub(super) async fn serve(
        self,
        monitor: Arc<Monitor>,
        closed: CancellationToken,
    ) -> Option<String> {
        let host = monitor.host.clone();
        let threads = host.threads();
        let mut ports = JoinSet::new();
        let watchdog = self.etcd.first().and_then(|_| Watchdog::start());
        // The watchdog's heartbeats run on Raft's threads, which no request keeps busy for long.
        let heartbeats = watchdog.clone().map(Watchdog::send_heartbeats);
        let _heartbeats = heartbeats.map(|sent| AbortOnDropHandle::new(threads.raft.spawn(sent)));
        let context = PortContext::new(monitor.clone(), watchdog);
        let service = client::service(&context, &closed);
        let peers = peer::serve(context.clone(), self.peer, service.clone(), closed.clone());
        ports.spawn(run_essential("peers-port", peers));
        let service = ClientService::new(ClusterCheckLayer(host.clone()).layer(service));
        if !self.etcd.is_empty() {
            let clients = etcd::serve(context.clone(), self.etcd, service.clone(), closed.clone());
            ports.spawn_on(run_essential("etcd-port", clients), &threads.requests);
        }
        let listeners = (self.client, self.datacoord);
        let clients = client::serve(context, listeners, service, closed.clone());
        ports.spawn_on(run_essential("clients-port", clients), &threads.requests);
        let probes = health::serve(monitor, self.health, closed.clone());
        ports.spawn(run_essential("health-port", probes));
        while let Some(ended) = ports.join_next().await {
            if !closed.is_cancelled() {
                return Some(ended.unwrap_or_else(|error| error.to_string()));
            }
        }
        None
    }
}
