//! The listeners: the client port (gRPC and HTTP), the peer port, the health port and the optional etcd and
//! DataCoord ports.

pub(crate) mod cluster_check;
pub(crate) mod consistency;
pub(crate) mod etcd;
pub(crate) mod fallback;
pub(crate) mod health;
pub(crate) mod peer;
pub(crate) mod response_stamp;
pub(crate) mod sidecar;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use futures::{StreamExt, TryStreamExt};
use quorate_rpc::channel::{MAX_ENCODE_BYTES, MAX_REQUEST_BYTES, client_port_settings};
use quorate_rpc::forward::{ForwardLayer, is_from_replica};
use quorate_rpc::proto::milvus::data::data_coord_server::DataCoordServer;
use quorate_rpc::proto::quorate::admin::admin_server::AdminServer;
use quorate_rpc::proto::quorate::collection::collections_server::CollectionsServer;
use quorate_rpc::proto::quorate::doctor::doctor_server::DoctorServer;
use quorate_rpc::proto::quorate::handoff::handoff_server::HandoffServer;
use quorate_rpc::proto::quorate::keys::keys_server::KeysServer;
use quorate_rpc::proto::quorate::meta::meta_server::MetaServer;
use quorate_rpc::proto::quorate::node::nodes_server::NodesServer;
use quorate_rpc::proto::quorate::oracle::oracle_server::OracleServer;
use quorate_rpc::tls::{OpenPort, incoming_clients};
use quorate_rpc::{AdmissionLayer, BudgetLayer, CallBudget, JsonLayer, RelayLayer, serve_port};
use quorate_runtime::tasks::{run_essential, run_restarting};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;
use tower::util::{BoxCloneService, MapRequestLayer, MapResponseLayer};
use tower::{Layer, ServiceBuilder};

use crate::ServerError;
use crate::access::audit::AuditTrail;
use crate::access::browser::BrowserLayer;
use crate::access::gate::GateLayer;
use crate::config::Config;
use crate::etcd::{ForwardedSmallCalls, answer_reads, note_applied};
use crate::grpc::Services;
use crate::metrics;
use crate::metrics::requests::CountLayer;
use crate::ports::cluster_check::ClusterCheckLayer;
use crate::ports::consistency::StaleLayer;
use crate::ports::response_stamp::StampLayer;
use crate::ports::sidecar::SidecarPort;
use crate::process::watchdog::Watchdog;
use crate::replica::host::Host;
use crate::replica::reads;
use health::GrpcHealth;

/// The services of the client port, behind their layers.
pub(crate) type ClientService =
    BoxCloneService<http::Request<Body>, http::Response<Body>, Infallible>;

/// Bound sockets.
pub struct BoundPorts {
    client: TcpListener,
    /// It listens only once the replica can respond. Until then other members are refused, and do not wait for it.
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
        // What is counted before there is a recorder is lost.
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

    /// The addresses in use: clients, peers, health.
    pub fn addresses(&self) -> [Option<SocketAddr>; 3] {
        [
            self.client.local_addr(),
            self.peer.local_addr(),
            self.health.local_addr(),
        ]
        .map(Result::ok)
    }

    /// Where etcd's clients are served, if they are.
    pub fn etcd_address(&self) -> Option<SocketAddr> {
        self.etcd.first()?.local_addr().ok()
    }

    /// Serves all ports until `closed`, clients on threads of their own. Returns which one ended before that, if one
    /// does.
    pub(super) async fn serve(self, host: Arc<Host>, closed: CancellationToken) -> Option<String> {
        let mut ports = JoinSet::new();
        let watchdog = self.etcd.first().and_then(|_| Watchdog::start());
        // On Raft's threads, which no call keeps busy for long.
        let heartbeats = watchdog.clone().map(Watchdog::send_heartbeats);
        let _heartbeats = heartbeats.map(|sent| AbortOnDropHandle::new(host.raft().spawn(sent)));
        let shared = shared(&host, watchdog);
        let service = client_service(&host, &shared, &closed);
        let peers = peer::serve(host.clone(), self.peer, service.clone(), closed.clone());
        ports.spawn(run_essential("peers-port", peers));
        let service = ClientService::new(ClusterCheckLayer(host.clone()).layer(service));
        if !self.etcd.is_empty() {
            let clients = etcd::serve(
                host.clone(),
                self.etcd,
                shared.clone(),
                service.clone(),
                closed.clone(),
            );
            ports.spawn_on(run_essential("etcd-port", clients), host.calls());
        }
        let listeners = (self.client, self.datacoord);
        let clients = serve_clients(host.clone(), listeners, shared, service, closed.clone());
        ports.spawn_on(run_essential("clients-port", clients), host.calls());
        ports.spawn(run_essential(
            "health-port",
            serve_health(host, self.health, closed.clone()),
        ));
        while let Some(ended) = ports.join_next().await {
            if !closed.is_cancelled() {
                return Some(ended.unwrap_or_else(|error| error.to_string()));
            }
        }
        None
    }
}

/// What both ports for clients share.
fn shared(host: &Arc<Host>, watchdog: Option<Arc<Watchdog>>) -> etcd::ClientPorts {
    let calls = &host.config().calls;
    let memory = usize::try_from(calls.memory).unwrap_or(usize::MAX);
    let trail = Arc::new(AuditTrail(host.clone()));
    etcd::ClientPorts {
        places: host.files().places(),
        budget: CallBudget::new(memory, "quorate.calls.memory", calls.stall_timeout),
        forward: ForwardLayer::audited(host.clone(), host.clone(), calls.stale_reads, Some(trail)),
        watchdog,
    }
}

/// Moves a socket into the current runtime. It was bound in Raft's, which would be woken for each connection.
pub(super) fn taken_over(listener: TcpListener) -> std::io::Result<TcpListener> {
    listener.into_std().and_then(TcpListener::from_std)
}

/// Why a port is no longer served.
pub(super) fn end_reason(what: &str, result: Result<(), impl std::fmt::Display>) -> String {
    match result {
        Ok(()) => format!("{what} stopped serving"),
        Err(error) => format!("{what} stopped serving: {error}"),
    }
}

fn client_service(
    host: &Arc<Host>,
    shared: &etcd::ClientPorts,
    closed: &CancellationToken,
) -> ClientService {
    let services = Services::new(host.clone());
    macro_rules! sized {
        ($server:ident) => {
            $server::new(services.clone())
                .accept_compressed(CompressionEncoding::Gzip)
                // Milvus sends it with grpc.client.compressionEnabled.
                .accept_compressed(CompressionEncoding::Zstd)
                .max_decoding_message_size(MAX_REQUEST_BYTES)
                .max_encoding_message_size(MAX_ENCODE_BYTES)
        };
    }
    let health = HealthServer::new(GrpcHealth(host.clone()));
    let reflection = |descriptors| {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(descriptors)
    };
    let routes = Routes::new(health)
        .add_service(sized!(DataCoordServer))
        .add_service(sized!(CollectionsServer))
        .add_service(sized!(OracleServer))
        .add_service(sized!(NodesServer))
        .add_service(sized!(MetaServer))
        .add_service(sized!(HandoffServer))
        .add_service(sized!(KeysServer))
        .add_service(sized!(DoctorServer))
        .add_service(sized!(AdminServer));
    // Forwarded etcd requests arrive here, too.
    let routes = etcd::with_services(routes, &services, &shared.forward);
    let routes = match (
        reflection(quorate_rpc::FILE_DESCRIPTOR_SET).build_v1(),
        reflection(quorate_rpc::FILE_DESCRIPTOR_SET).build_v1alpha(),
    ) {
        (Ok(v1), Ok(v1alpha)) => routes.add_service(v1).add_service(v1alpha),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "failed to set up gRPC server reflection");
            routes
        }
    };
    let without_route = from_fn_with_state(host.clone(), fallback::grpc_or_console);
    let router = routes
        .into_axum_router()
        .layer(without_route)
        .merge(quorate_rpc::health::probe_routes(host.clone()));
    let budget = &shared.budget;
    let small = ForwardedSmallCalls::new(host.clone(), services);
    let relay = RelayLayer::new(closed.clone(), budget.clone()).with_direct(Arc::new(small));
    let placing = host.clone();
    let service = ServiceBuilder::new()
        .layer(MapRequestLayer::new(move |request| {
            placing.threads().place(&request);
            request
        }))
        .layer(AdmissionLayer::new(is_from_replica))
        .layer(BrowserLayer(host.clone()))
        .layer(relay)
        .layer(BudgetLayer(budget.clone()))
        .layer(StampLayer(host.clone()))
        .layer(JsonLayer)
        .layer(quorate_rpc::unimplemented_layer(env!("CARGO_PKG_VERSION")))
        .layer(CountLayer(host.call_counts().clone()))
        .layer(GateLayer(host.clone()))
        .layer(MapResponseLayer::new(note_applied(host.clone())))
        .layer(shared.forward.clone())
        .layer(StaleLayer(host.clone()))
        .service(Routes::from(router).prepare());
    BoxCloneService::new(service)
}

/// Serves the client port and, with the same services, the DataCoord port.
async fn serve_clients(
    host: Arc<Host>,
    (client, datacoord): (TcpListener, Option<TcpListener>),
    shared: etcd::ClientPorts,
    service: ClientService,
    closed: CancellationToken,
) -> String {
    let (client, datacoord) = match (taken_over(client), datacoord.map(taken_over).transpose()) {
        (Ok(client), Ok(datacoord)) => (client, datacoord),
        (Err(error), _) | (_, Err(error)) => {
            return format!("cannot serve the client port: {error}");
        }
    };
    let budget = shared.budget;
    let tls = host.security().client_port.clone();
    let sidecars = Arc::new(SidecarPort {
        host: host.clone(),
        is_etcd_port: false,
    });
    let accept = |listener, tls, name| {
        incoming_clients(
            listener,
            tls,
            name,
            shared.places.clone(),
            Some(sidecars.clone()),
        )
    };
    let callers = accept(client, tls, "clients");
    let components = datacoord.map(|listener| accept(listener, None, "Milvus components"));
    let components = futures::stream::select_all(components)
        .map_ok(|caller| caller.at_open_port(OpenPort::DataCoord));
    let callers = futures::stream::select(callers, components);
    let callers = callers.filter_map(|caller| std::future::ready(caller.ok()));
    let callers = callers.map(|mut caller| {
        // A Milvus waits for its DataCoord for as long as the connection lasts. Our own clients turn to another replica.
        if let Some(watchdog) = &shared.watchdog
            && host.settings().serves_milvus()
        {
            watchdog.add_connection(caller.socket());
        }
        caller
    });
    let settings = client_port_settings();
    let serving = serve_port(callers, service, settings, None, closed);
    let telling = run_restarting("readiness", || health::log_readiness(&host));
    let watching = run_restarting("stalled-callers", || budget.end_stalled_calls());
    let reading = run_restarting("etcd-reads", || answer_reads(&host));
    let reading_here = run_restarting("own-reads", || reads::serve(&host));
    tokio::select! {
        () = serving => "the client port stopped serving".to_owned(),
        never = telling => match never {},
        never = watching => match never {},
        never = reading => match never {},
        never = reading_here => match never {},
    }
}

async fn serve_health(host: Arc<Host>, listener: TcpListener, closed: CancellationToken) -> String {
    let served = quorate_rpc::health::serve(host.clone(), listener, host.options(), closed).await;
    end_reason("the health port", served)
}
