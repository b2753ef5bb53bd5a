//! Rejects requests on the client ports that may be meant for another cluster, before they have any effect.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, Either};
use futures::{FutureExt, TryFutureExt};
use http::{HeaderValue, Request, Response};
use quorate_meta::feature::PEER_FORWARDING;
use quorate_planted::planted;
use quorate_rpc::forward::is_forwarded;
use quorate_rpc::headers;
use quorate_rpc::status::{Code, not_applied, to_grpc};
use tonic::body::Body;
use tower::{Layer, Service};

use super::ClientService;
use crate::replica::Replica;
use crate::replica::host::Host;

type Outcome = Result<Response<Body>, Infallible>;

/// The layer.
pub(crate) struct ClusterCheckLayer(pub(crate) Arc<Host>);

impl Layer<ClientService> for ClusterCheckLayer {
    type Service = ClusterCheck;

    fn layer(&self, inner: ClientService) -> ClusterCheck {
        let host = self.0.clone();
        ClusterCheck { inner, host }
    }
}

/// The service of [`ClusterCheckLayer`].
#[derive(Clone)]
pub(crate) struct ClusterCheck {
    inner: ClientService,
    host: Arc<Host>,
}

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
    // At this level no member forwards to a client port, so the sender is an older replica of another cluster.
    (is_forwarded(request) && replica.coordinator().state().feature_level() >= PEER_FORWARDING)
        .then(|| format!("cluster {own} accepts forwarded requests only on its peer ports"))
}

fn with_cluster(mut response: Response<Body>, replica: &Replica) -> Response<Body> {
    if let Ok(id) = HeaderValue::try_from(&replica.identity().cluster_id) {
        response.headers_mut().insert(headers::CLUSTER, id);
    }
    response
}

impl Service<Request<Body>> for ClusterCheck {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<BoxFuture<'static, Outcome>, Ready<Outcome>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(replica) = self
            .host
            .replica()
            .filter(|_| !planted("cluster-unchecked"))
        else {
            return Either::Left(self.inner.call(request));
        };
        if let Some(reason) = rejection(&replica, &request) {
            let status = not_applied(to_grpc(Code::ServiceUnavailable, reason));
            return Either::Right(ready(Ok(with_cluster(status.into_http(), &replica))));
        }
        let sent = request.headers();
        // A client that follows redirects needs the ID to name it in its next requests.
        let lacks_id = sent.contains_key(headers::REDIRECT) && !sent.contains_key(headers::CLUSTER);
        let response = self.inner.call(request);
        Either::Left(match lacks_id {
            true => response
                .map_ok(move |response| with_cluster(response, &replica))
                .boxed(),
            false => response,
        })
    }
}
