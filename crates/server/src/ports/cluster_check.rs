//! Rejects requests on the client ports that may be meant for another cluster, before they have any effect. Also
//! keeps their senders from acting as replicas.

use std::sync::Arc;

use futures::TryFutureExt;
use http::{HeaderValue, Request, Response};
use quorate_meta::feature::PEER_FORWARDING;
use quorate_planted::planted;
use quorate_rpc::forward::is_forwarded;
use quorate_rpc::headers;
use quorate_rpc::middleware::{Handling, HttpService, Middleware, defer, pass, respond};
use quorate_rpc::status::{Code, not_applied, to_grpc};
use quorate_rpc::tls::Caller;
use tonic::body::Body;

use crate::replica::Replica;
use crate::replica::host::Host;

#[derive(Clone)]
pub(crate) struct ClusterCheckLayer(pub(crate) Arc<Host>);

/// Why a request is rejected, if it is.
fn rejection(replica: &Replica, request: &Request<Body>) -> Option<String> {
    let own = &replica.identity().cluster_id;
    if let Some(meant) = request
        .headers()
        .get(headers::CLUSTER)
        .filter(|meant| *meant != own)
    {
        let meant = String::from_utf8_lossy(meant.as_bytes());
        return Some(format!(
            "this replica belongs to cluster {own}, but the client was connected to cluster {meant}; check the \
             endpoints and the members' client addresses"
        ));
    }
    // At this feature level, members forward only to peer ports, so the sender is an older replica of another cluster.
    (is_forwarded(request) && replica.node().state().feature_level() >= PEER_FORWARDING)
        .then(|| format!("cluster {own} accepts forwarded requests only on its peer ports"))
}

/// Ignores that the sender has a replica's certificate. Only the peer port has all rules for those.
pub(super) fn as_client(mut request: Request<Body>) -> Request<Body> {
    if let Some(caller) = request.extensions_mut().get_mut::<Caller>() {
        caller.is_peer &= planted("peers-on-any-port");
    }
    request
}

/// Whether the request may come from a member that still forwards to client ports, during a rolling upgrade.
fn is_from_earlier_member(replica: &Replica, request: &Request<Body>) -> bool {
    is_forwarded(request)
        && replica.has_joined()
        && replica.node().state().feature_level() < PEER_FORWARDING
}

fn with_cluster(mut response: Response<Body>, replica: &Replica) -> Response<Body> {
    if let Ok(id) = HeaderValue::try_from(&replica.identity().cluster_id) {
        response.headers_mut().insert(headers::CLUSTER, id);
    }
    response
}

quorate_rpc::impl_layer!(ClusterCheckLayer);

impl Middleware for ClusterCheckLayer {
    fn call<S: HttpService>(&self, inner: &mut S, request: Request<Body>) -> Handling<S> {
        let request = match self.0.replica() {
            Some(replica) if is_from_earlier_member(replica, &request) => request,
            _ => as_client(request),
        };
        let Some(replica) = self.0.replica().filter(|_| !planted("cluster-unchecked")) else {
            return pass(inner, request);
        };
        if let Some(reason) = rejection(replica, &request) {
            let status = not_applied(to_grpc(Code::ServiceUnavailable, reason));
            return respond(with_cluster(status.into_http(), replica));
        }
        let sent = request.headers();
        // A client that follows redirects needs the cluster ID to send with its next requests.
        let lacks_id = sent.contains_key(headers::REDIRECT) && !sent.contains_key(headers::CLUSTER);
        if !lacks_id {
            return pass(inner, request);
        }
        let replica = replica.clone();
        defer(
            inner
                .call(request)
                .map_ok(move |response| with_cluster(response, &replica)),
        )
    }
}
