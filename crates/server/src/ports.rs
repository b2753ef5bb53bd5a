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
mod reflection;
mod response_stamp;
mod sidecar;
mod wrong_port;

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_rpc::ServerTls;
use quorate_rpc::socket::{Listener, listen};
use quorate_runtime::tasks::run_essential;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tower::Layer;

use crate::config::{Config, ListenUrl, Socket};
use crate::monitor::Monitor;
use crate::process::watchdog::Watchdog;
use crate::replica::host::Host;
use crate::{ServerError, metrics};
use cluster_check::ClusterCheckLayer;
use context::{ClientService, PortContext};
use peer::PeerSocket;

/// The sockets of all enabled ports, bound but not yet served.
pub struct BoundPorts {
    client: Option<Listener>,
    peer: Vec<PeerSocket>,
    health: Vec<(Listener, Transport)>,
    etcd: Vec<(Listener, Transport)>,
    datacoord: Option<Listener>,
}

/// Whether the clients of a socket use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Plain,
    Tls,
    Either,
}

impl Transport {
    fn tls(self, host: &Host) -> Option<ServerTls> {
        let tls = host.security().client_port.clone();
        match self {
            Self::Plain => None,
            Self::Tls => tls,
            Self::Either => tls.map(ServerTls::optional),
        }
    }
}

fn listen_error(
    socket: &Socket,
    purpose: &'static str,
) -> impl FnOnce(std::io::Error) -> ServerError {
    let address = socket.to_string();
    move |source| ServerError::Listen {
        address,
        purpose,
        source,
    }
}

async fn bind(socket: &Socket, purpose: &'static str) -> Result<Listener, ServerError> {
    let bound = match socket {
        Socket::Tcp(address) => listen(*address).map(Listener::from),
        Socket::Unix(path) => Listener::bind_unix(path).await,
    };
    bound.map_err(listen_error(socket, purpose))
}

/// Binds each socket once. As in etcd, one that is listed with and without TLS accepts both.
async fn bind_all(
    urls: &[ListenUrl],
    purpose: &'static str,
) -> Result<Vec<(Listener, Transport)>, ServerError> {
    let mut bound = Vec::new();
    for (at, url) in urls.iter().enumerate() {
        let is_repeated = urls[..at].iter().any(|other| other.socket == url.socket);
        if is_repeated || urls.iter().any(|other| other.includes_ipv6(url)) {
            continue;
        }
        let transport = match url.has_tls {
            _ if urls
                .iter()
                .any(|other| other.socket == url.socket && other != url) =>
            {
                Transport::Either
            }
            true => Transport::Tls,
            false => Transport::Plain,
        };
        bound.push((bind(&url.socket, purpose).await?, transport));
    }
    Ok(bound)
}

async fn bind_optional(
    address: Option<SocketAddr>,
    purpose: &'static str,
) -> Result<Option<Listener>, ServerError> {
    match address {
        Some(address) => bind(&Socket::Tcp(address), purpose).await.map(Some),
        None => Ok(None),
    }
}

fn first_address(listeners: &[(Listener, Transport)]) -> Option<SocketAddr> {
    listeners
        .iter()
        .find_map(|(listener, _)| listener.tcp_address())
}

impl BoundPorts {
    pub(super) async fn bind(config: &Config) -> Result<Self, ServerError> {
        // Metrics that are recorded before the recorder is installed would be lost.
        metrics::begin();
        let bind_peer = |url: &ListenUrl| {
            PeerSocket::bind(&url.socket).map_err(listen_error(&url.socket, "peers"))
        };
        Ok(Self {
            etcd: bind_all(&config.etcd_urls(), "etcd clients").await?,
            client: bind_optional(config.client_socket(), "clients").await?,
            peer: config
                .peer_urls()
                .iter()
                .map(bind_peer)
                .collect::<Result<_, _>>()?,
            health: bind_all(&config.health_urls(), "health and metrics").await?,
            datacoord: bind_optional(config.listen_datacoord, "Milvus components").await?,
        })
    }

    /// The first bound TCP addresses of the client, peer and health ports, in that order.
    pub fn addresses(&self) -> [Option<SocketAddr>; 3] {
        [
            self.client.as_ref().and_then(Listener::tcp_address),
            self.peer.iter().find_map(PeerSocket::tcp_address),
            first_address(&self.health),
        ]
    }

    /// The first bound TCP address of the etcd port, if that port is enabled.
    pub fn etcd_address(&self) -> Option<SocketAddr> {
        first_address(&self.etcd)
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
            let listeners = self
                .etcd
                .into_iter()
                .map(|(listener, transport)| (listener, transport.tls(&host)))
                .collect();
            let clients = etcd::serve(context.clone(), listeners, service.clone(), closed.clone());
            ports.spawn_on(run_essential("etcd-port", clients), &threads.requests);
        }
        let listeners = (self.client, self.datacoord);
        let clients = client::serve(context, listeners, service, closed.clone());
        ports.spawn_on(run_essential("clients-port", clients), &threads.requests);
        let listeners = self
            .health
            .into_iter()
            .map(|(listener, transport)| (listener, transport.tls(&host)))
            .collect();
        let probes = health::serve(monitor, listeners, closed.clone());
        ports.spawn(run_essential("health-port", probes));
        while let Some(ended) = ports.join_next().await {
            if !closed.is_cancelled() {
                return Some(ended.unwrap_or_else(|error| error.to_string()));
            }
        }
        None
    }
}
