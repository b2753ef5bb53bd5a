//! The authorization layer of the client and etcd ports. It runs before a request is forwarded or executed. An HTTP
//! request that maps to a gRPC method arrives here as that method.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::{BodyStream, StreamBody};
use quorate_etcd::KeyBounds;
use quorate_rpc::refusal::{is_grpc, over_http};
use quorate_rpc::status::not_applied;
use quorate_rpc::{Call, end_with, headers};
use tokio::time::MissedTickBehavior;
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use super::{AccessRefusal, Admitted, Credentials};
use crate::metrics;
use crate::replica::host::Host;

/// How long to wait for an unknown token: it may be new, and the log brings it.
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
/// etcd's words for a token that does not count. When client libraries read them, they ask for another one by name and
/// password.
const INVALID_TOKEN: &str = "etcdserver: invalid auth token";

/// The layer.
#[derive(Clone)]
pub(crate) struct GateLayer(pub(crate) Arc<Host>);

impl<S> Layer<S> for GateLayer {
    type Service = Gate<S>;

    fn layer(&self, inner: S) -> Gate<S> {
        Gate {
            inner,
            host: self.0.clone(),
        }
    }
}

/// The service of [`GateLayer`].
#[derive(Clone)]
pub(crate) struct Gate<S> {
    inner: S,
    host: Arc<Host>,
}

/// What access to a call depends on.
#[derive(Clone)]
struct Asked {
    path: String,
    extensions: http::Extensions,
    headers: HeaderMap,
}

impl Asked {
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

    fn admit(&self, host: &Host) -> Result<Admitted, AccessRefusal> {
        host.admit(&self.path, self)
    }
}

impl Credentials for Asked {
    fn with_credentials<T>(&self, check: impl FnOnce(&http::Extensions, &HeaderMap) -> T) -> T {
        check(&self.extensions, &self.headers)
    }
}

/// Notes at a call which keys its caller may use, where the method checks that.
fn note<B>(request: &mut http::Request<B>, keys: Option<KeyBounds>) {
    if let Some(keys) = keys {
        request.extensions_mut().insert(keys);
    }
}

impl<S> Service<http::Request<Body>> for Gate<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future =
        Pin<Box<dyn Future<Output = Result<http::Response<Body>, S::Error>> + Send + 'static>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let first = self.host.admit(path, &request);
        // Other calls are short, so their callers are checked only once.
        let is_long = Call::to(path).is_open_ended();
        let first = match first {
            Ok(Admitted::Unchecked) => return Box::pin(self.inner.call(request)),
            Ok(Admitted::Checked(keys)) if !is_long => {
                note(&mut request, keys);
                return Box::pin(self.inner.call(request));
            }
            first => first,
        };
        let host = self.host.clone();
        let mut inner = quorate_rpc::take_ready(&mut self.inner);
        Box::pin(async move {
            let asked = Asked::of(&request);
            let admitted = match first {
                Err(AccessRefusal::UnknownToken) => {
                    tokio::time::sleep(TOKEN_DELAY).await;
                    asked.admit(&host)
                }
                first => first,
            };
            let keys = match admitted {
                Ok(admitted) => admitted.keys(),
                Err(refusal) => return Ok(refuse(&refusal, &asked)),
            };
            note(&mut request, keys);
            if !is_long {
                return inner.call(request).await;
            }
            call_while_admitted(inner, request, Arc::new(Admission { host, asked })).await
        })
    }
}

/// The credentials of a long-running request, to check them again.
struct Admission {
    host: Arc<Host>,
    asked: Asked,
}

impl Admission {
    fn check(&self) -> Result<(), Status> {
        let admitted = self.asked.admit(&self.host);
        let rejected = |refusal| Status::unauthenticated(text_of(&refusal, &self.asked.path));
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

/// Serves a long-running request until its client would be rejected: while it waits, and before each message in either
/// direction.
async fn call_while_admitted<S>(
    mut inner: S,
    mut request: http::Request<Body>,
    admission: Arc<Admission>,
) -> Result<http::Response<Body>, S::Error>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
{
    let call = Call::to(&admission.asked.path);
    if call.sends_stream {
        let admission = admission.clone();
        let checked = move |frame| admission.check().and(frame);
        request =
            request.map(|body| Body::new(StreamBody::new(BodyStream::new(body).map(checked))));
    }
    let response = tokio::select! {
        biased;
        // A lock that was acquired must reach its holder.
        response = inner.call(request) => response?,
        status = admission.clone().revoked() => return Ok(status.into_http()),
    };
    Ok(match call.answers_stream {
        true => response.map(|body| end_with(body, admission.revoked())),
        false => response,
    })
}

/// The text for a caller of the method at this path.
fn text_of<'a>(refusal: &'a AccessRefusal, path: &str) -> &'a str {
    let is_etcds = Call::is_etcd_path(path);
    match refusal {
        AccessRefusal::UnknownToken | AccessRefusal::EndedToken(_) if is_etcds => INVALID_TOKEN,
        refusal => refusal.text(),
    }
}

/// Refuses in the caller's own protocol.
fn refuse(refusal: &AccessRefusal, asked: &Asked) -> http::Response<Body> {
    let text = text_of(refusal, &asked.path);
    let is_denied = matches!(refusal, AccessRefusal::Denied(_));
    let reason = if is_denied { "role" } else { "unknown" };
    metrics::CALLERS_REFUSED.with([reason]).increment(1);
    tracing::debug!(path = asked.path, "rejected a request: {}", refusal.text());
    if is_grpc(&asked.headers) {
        let status = match refusal {
            AccessRefusal::Denied(_) => Status::permission_denied(text),
            AccessRefusal::Behind => Status::unavailable(text),
            _ => Status::unauthenticated(text),
        };
        return not_applied(status).into_http();
    }
    let code = match refusal {
        AccessRefusal::Denied(_) => StatusCode::FORBIDDEN,
        AccessRefusal::Behind => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::UNAUTHORIZED,
    };
    let mut answer = over_http(code, text);
    if code == StatusCode::UNAUTHORIZED {
        let scheme = HeaderValue::from_static("Bearer");
        answer
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, scheme);
    }
    answer
}
