//! The peer port: Raft's RPCs, and the client requests that other members forward. For both, the sender must
//! authenticate as a peer and address this cluster and member.
//!
//! A forwarded request and its connection move to the request runtime, so that they cannot delay Raft's heartbeats.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, Either};
use http::{HeaderName, HeaderValue, Request, Response};
use quorate_rpc::channel::{MAX_DECODE_BYTES, MAX_ENCODE_BYTES, client_port_settings};
use quorate_rpc::middleware::Outcome;
use quorate_rpc::peer::Route;
use quorate_rpc::proto::quorate::peer::peer_server::PeerServer;
use quorate_rpc::socket::{BACKLOG, Listener};
use quorate_rpc::status::{Code, not_applied, to_grpc};
use quorate_rpc::tls::{Caller, incoming_within};
use quorate_rpc::{AdmissionLayer, ConnectionSlots, headers, serve_port};
use tokio::net::TcpSocket;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::util::Oneshot;
use tower::{Layer, Service, ServiceExt};

use super::PeerService;
use crate::config::Socket;
use crate::ports::context::{ClientService, PortContext};
use crate::ports::wrong_port::{self, Port};
use crate::process::open_files::PEERS_MAX;

/// The idle time before a ping, and the ping's timeout. The connecting side detects a dead connection sooner.
const KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(8));

/// A socket of the peer port. It listens only once the replica can respond. Until then, other members fail to connect
/// at once instead of waiting.
pub(in crate::ports) enum PeerSocket {
    Tcp(TcpSocket),
    Unix(PathBuf),
}

impl PeerSocket {
    pub(in crate::ports) fn bind(socket: &Socket) -> io::Result<Self> {
        match socket {
            Socket::Tcp(address) => quorate_rpc::socket::bind(*address).map(Self::Tcp),
            Socket::Unix(path) => Ok(Self::Unix(path.clone())),
        }
    }

    pub(in crate::ports) fn tcp_address(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(socket) => socket.local_addr().ok(),
            Self::Unix(_) => None,
        }
    }

    async fn listen(self) -> io::Result<Listener> {
        match self {
            Self::Tcp(socket) => socket.listen(BACKLOG).map(Listener::from),
            Self::Unix(path) => Listener::bind_unix(&path).await,
        }
    }
}

/// Serves the peer port until `closed` is canceled, passing forwarded requests to `clients`. Returns why it stopped.
pub(in crate::ports) async fn serve(
    context: PortContext,
    sockets: Vec<PeerSocket>,
    clients: ClientService,
    closed: CancellationToken,
) -> String {
    let host = context.host.clone();
    let mut listeners = Vec::new();
    for (socket, url) in sockets.into_iter().zip(host.config().peer_urls()) {
        match socket.listen().await {
            Ok(listener) => listeners.push(listener),
            Err(error) => return format!("cannot listen on {} (peers): {error}", url.socket),
        }
    }
    let service = Arc::new(PeerService::new(context, closed.clone()));
    let raft = PeerServer::from_arc(service.clone())
        .max_decoding_message_size(MAX_DECODE_BYTES)
        .max_encoding_message_size(MAX_ENCODE_BYTES);
    let router = Router {
        service,
        raft,
        clients,
    };
    let slots = ConnectionSlots::new(
        PEERS_MAX,
        "too many unauthenticated connections to the peer port",
    );
    let accept = |listener| {
        incoming_within(
            listener,
            host.security().peer_port.clone(),
            "peers",
            slots.clone(),
        )
    };
    let connections = futures::stream::select_all(listeners.into_iter().map(accept));
    let connections = connections.filter_map(|connection| ready(connection.ok()));
    let mut settings = client_port_settings();
    settings.keep_alive = Some(KEEP_ALIVE);
    settings.offload = Some((
        HeaderName::from_static(headers::ROUTE),
        host.threads().requests.clone(),
    ));
    serve_port(connections, router, settings, None, closed).await;
    "the peer port stopped serving".to_owned()
}

#[derive(Clone)]
struct Router {
    service: Arc<PeerService>,
    raft: PeerServer<PeerService>,
    clients: ClientService,
}

impl Router {
    /// Checks that a forwarded request is meant for this member, and marks its sender as a replica.
    fn check_forwarded(
        &self,
        route: &HeaderValue,
        request: &mut Request<Body>,
    ) -> Result<(), Status> {
        // This code makes the sender wait for another leader.
        let unavailable = |status: Status| to_grpc(Code::ServiceUnavailable, status.message());
        self.service
            .addressee(Route::from_header(route).as_ref())
            .map_err(unavailable)?;
        if let Some(caller) = request.extensions_mut().get_mut::<Caller>() {
            // Without TLS, any host that reaches this port can act as a replica anyway.
            (caller.is_peer, caller.was_asked) = (true, true);
            caller.line.move_to(&self.service.host.threads().requests);
        }
        Ok(())
    }
}

impl Service<Request<Body>> for Router {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<Ready<Outcome>, BoxFuture<'static, Outcome>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let route = request.headers_mut().remove(headers::ROUTE);
        let admitted = self
            .service
            .authenticate(request.extensions().get::<Caller>());
        let admitted = admitted.and_then(|()| match &route {
            Some(route) => self.check_forwarded(route, &mut request),
            None => Ok(()),
        });
        Either::Right(match admitted {
            Err(status) => return Either::Left(ready(Ok(not_applied(status).into_http()))),
            Ok(()) if route.is_some() => Box::pin(Oneshot::new(self.clients.clone(), request)),
            Ok(())
                if let Some(response) =
                    wrong_port::response(Port::Peer, &request, &self.service.host) =>
            {
                return Either::Left(ready(Ok(response)));
            }
            // An authenticated replica gets a reserved slot if the port is full.
            Ok(()) => Box::pin(
                AdmissionLayer::new(|_| true)
                    .layer(self.raft.clone())
                    .oneshot(request),
            ),
        })
    }
}
