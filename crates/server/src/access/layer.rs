//! The authorization layer of the client and etcd ports. It runs before a request is forwarded or executed. An HTTP
//! request that maps to a gRPC method arrives here as that method.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::{BodyStream, StreamBody};
use quorate_etcd::{EtcdRefusal, KeyBounds};
use quorate_etcd_server::{EtcdError, permission_denied};
use quorate_rpc::middleware::{Handling, HttpService, Middleware, defer, pass, take_ready};
use quorate_rpc::refusal::{is_grpc, over_http};
use quorate_rpc::status::not_applied;
use quorate_rpc::{Call, end_with, headers};
use tokio::time::MissedTickBehavior;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use super::gate::{AuthGeneration, Gate};
use super::{AccessError, Authorized, Credentials};
use crate::metrics;

/// How long to wait before checking an unknown token again. It may be new and not yet applied on this replica.
const TOKEN_DELAY: Duration = Duration::from_millis(200);
/// Time between two checks of the credentials of an idle long-running request.
const RECHECK: Duration = Duration::from_millis(500);
/// The headers that access depends on. Others are not kept while a request runs, because they may be large.
const CHECKED_HEADERS: [&str; 4] = [
    headers::AUTHORIZATION,
    headers::FORWARDED,
    headers::CALLER,
    "content-type",
];
/// etcd's error message for an invalid token. Client libraries match on it, and then authenticate again.
const INVALID_TOKEN: &str = "etcdserver: invalid auth token";

/// Applies the [`Gate`] to each request.
#[derive(Clone)]
pub(crate) struct GateLayer(pub(crate) Arc<Gate>);

/// The parts of a request that authorization depends on.
#[derive(Clone)]
struct RequestHead {
    path: String,
    extensions: http::Extensions,
    headers: HeaderMap,
}

impl RequestHead {
    fn of<B>(request: &http::Request<B>) -> Self {
        let headers = request.headers().iter();
        let headers = headers.filter(|(name, _)| CHECKED_HEADERS.contains(&name.as_str()));
        Self {
            path: request.uri().path().to_owned(),
            extensions: request.extensions().clone(),
            headers: headers
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
        }
    }
}

impl Credentials for RequestHead {
    fn with_credentials<T>(&self, check: impl FnOnce(&http::Extensions, &HeaderMap) -> T) -> T {
        check(&self.extensions, &self.headers)
    }
}

/// Attaches the client's key bounds to the request, for the handler to check.
fn attach_keys<B>(
    request: &mut http::Request<B>,
    keys: Option<KeyBounds>,
    generation: AuthGeneration,
) {
    if let Some(keys) = keys {
        request.extensions_mut().insert(keys);
        request.extensions_mut().insert(generation);
    }
}

quorate_rpc::impl_layer!(GateLayer);

impl Middleware for GateLayer {
    fn call<S: HttpService>(&self, inner: &mut S, mut request: http::Request<Body>) -> Handling<S> {
        let path = request.uri().path();
        let generation = self.0.generation();
        let first = self.0.authorize(path, &request);
        // Only open-ended requests, such as watches, are checked again while they run.
        let is_long = Call::to(path).is_open_ended();
        let first = match first {
            Ok(Authorized::Unchecked) => return pass(inner, request),
            Ok(Authorized::Checked(keys)) if !is_long => {
                attach_keys(&mut request, keys, generation);
                return pass(inner, request);
            }
            first => first,
        };
        let gate = self.0.clone();
        let mut inner = take_ready(inner);
        defer(async move {
            let head = RequestHead::of(&request);
            let admitted = match first {
                Err(AccessError::UnknownToken) => {
                    tokio::time::sleep(TOKEN_DELAY).await;
                    gate.authorize(&head.path, &head)
                }
                Err(
                    AccessError::NoUser
                    | AccessError::InvalidUserToken
                    | AccessError::UserDenied(_),
                ) => {
                    gate.catch_up().await;
                    gate.authorize(&head.path, &head)
                }
                first => first,
            };
            let keys = match admitted {
                Ok(admitted) => admitted.keys(),
                Err(error) => return Ok(reject(&error, &head)),
            };
            attach_keys(&mut request, keys, generation);
            if !is_long {
                return inner.call(request).await;
            }
            call_while_admitted(inner, request, Arc::new(Admission { gate, head })).await
        })
    }
}

/// The credentials of a long-running request, to check them again.
struct Admission {
    gate: Arc<Gate>,
    head: RequestHead,
}

impl Admission {
    fn check(&self) -> Result<(), Status> {
        let admitted = self.gate.authorize_again(&self.head.path, &self.head);
        let rejected = |error| {
            Status::unauthenticated(AccessError::to_status(&error, &self.head.path).message())
        };
        admitted.map(drop).map_err(rejected)
    }

    /// Waits until the client would be rejected. It checks whenever it is polled, and at least every [`RECHECK`].
    async fn revoked(self: Arc<Self>) -> Status {
        let mut rechecks = tokio::time::interval(RECHECK);
        rechecks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let check = |cx: &mut Context<'_>| {
            while rechecks.poll_tick(cx).is_ready() {}
            self.check().err().map_or(Poll::Pending, Poll::Ready)
        };
        poll_fn(check).await
    }
}

/// Serves a long-running request until its client loses access. Credentials are checked periodically, and before each
/// message in either direction.
async fn call_while_admitted<S>(
    mut inner: S,
    mut request: http::Request<Body>,
    admission: Arc<Admission>,
) -> Result<http::Response<Body>, S::Error>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
{
    let call = Call::to(&admission.head.path);
    if call.sends_stream {
        let admission = admission.clone();
        let checked = move |frame| admission.check().and(frame);
        request =
            request.map(|body| Body::new(StreamBody::new(BodyStream::new(body).map(checked))));
    }
    let response = tokio::select! {
        biased;
        // The response has priority: a client that has acquired a lock must learn that it holds it.
        response = inner.call(request) => response?,
        status = admission.clone().revoked() => return Ok(status.into_http()),
    };
    Ok(match call.answers_stream {
        true => response.map(|body| end_with(body, admission.revoked())),
        false => response,
    })
}

impl AccessError {
    /// The error for a client of the method at `path`. etcd's clients get etcd's errors, on which they log in again.
    pub(crate) fn to_status(&self, path: &str) -> Status {
        let is_etcd = Call::is_etcd_path(path);
        not_applied(match self {
            Self::UnknownToken | Self::ExpiredToken(_) | Self::InvalidUserToken if is_etcd => {
                Status::unauthenticated(INVALID_TOKEN)
            }
            Self::NoUser if is_etcd => EtcdError::from(EtcdRefusal::UserEmpty).to_grpc(),
            Self::UserDenied(_) if is_etcd => permission_denied(),
            Self::Denied(text) | Self::UserDenied(text) => Status::permission_denied(text),
            Self::Behind => Status::unavailable(self.text()),
            _ => Status::unauthenticated(self.text()),
        })
    }
}

/// Builds the error response in the client's protocol, gRPC or HTTP.
fn reject(error: &AccessError, head: &RequestHead) -> http::Response<Body> {
    let status = error.to_status(&head.path);
    let (code, reason) = match status.code() {
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "role"),
        Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "unknown"),
        _ => (StatusCode::UNAUTHORIZED, "unknown"),
    };
    metrics::CLIENTS_REJECTED.with([reason]).increment(1);
    tracing::debug!(path = head.path, "rejected a request: {}", error.text());
    if is_grpc(&head.headers) {
        return status.into_http();
    }
    let mut response = over_http(code, status.message());
    if code == StatusCode::UNAUTHORIZED {
        let scheme = HeaderValue::from_static("Bearer");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, scheme);
    }
    response
}
