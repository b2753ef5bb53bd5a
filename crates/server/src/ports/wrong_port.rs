//! Responds to a request that belongs to another port of this replica, and names that port. On the etcd port it runs
//! before authorization, so that a client is not asked for credentials that cannot help.
//!
//! The command line recognizes these messages by their first three words, and reads the address at their end.

use std::sync::Arc;

use http::{Request, Response, StatusCode};
use quorate_rpc::Call;
use quorate_rpc::middleware::{Handling, HttpService, Middleware, pass, respond};
use quorate_rpc::refusal::{is_grpc, over_http};
use quorate_rpc::status::not_applied;
use tonic::Status;
use tonic::body::Body;

use crate::config::Config;
use crate::replica::host::Host;

/// The service of the peer port.
const PEER_SERVICE: &str = "/quorate.peer.v1.Peer/";
/// The services of the client port that the etcd port lacks.
const CLIENT_SERVICES: [&str; 3] = [
    "/quorate.",
    "/milvus.proto.data.DataCoord/",
    "/grpc.reflection.",
];

/// The port at which a request has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Client,
    Etcd,
    Peer,
}

/// The response to a request that another port serves; `None` for all others.
pub(super) fn response(port: Port, request: &Request<Body>, host: &Host) -> Option<Response<Body>> {
    let path = request.uri().path();
    if is_grpc(request.headers()) {
        let problem = grpc_problem(port, path, host.config())?;
        return Some(not_applied(Status::unimplemented(problem)).into_http());
    }
    let problem = "this port has no /metrics; use the health port (quorate.listen.health)";
    (path == "/metrics" && port != Port::Etcd).then(|| over_http(StatusCode::NOT_FOUND, problem))
}

fn grpc_problem(port: Port, path: &str, config: &Config) -> Option<String> {
    let is_for_peers = path.starts_with(PEER_SERVICE);
    let is_for_clients = || CLIENT_SERVICES.iter().any(|it| path.starts_with(it));
    let name = match port {
        Port::Client if is_for_peers => "client",
        // With quorate.etcd.insecure, authorization rejects these requests with the same advice.
        Port::Etcd if is_for_clients() && !config.etcd_insecure => "etcd",
        Port::Peer if !is_for_peers && (is_for_clients() || Call::is_etcd_path(path)) => "peer",
        _ => return None,
    };
    let (other, address) = match is_for_peers {
        true => ("peer", config.peer_addr()),
        false => ("client", config.client_addr()),
    };
    Some(format!(
        "the {name} port does not serve {path}; send it to the {other} port at {address}"
    ))
}

/// Applies [`response`] to the requests of a port.
#[derive(Clone)]
pub(super) struct WrongPortLayer(pub(super) Port, pub(super) Arc<Host>);

quorate_rpc::impl_layer!(WrongPortLayer);

impl Middleware for WrongPortLayer {
    fn call<S: HttpService>(&self, inner: &mut S, request: Request<Body>) -> Handling<S> {
        match response(self.0, &request, &self.1) {
            Some(response) => respond(response),
            None => pass(inner, request),
        }
    }
}
