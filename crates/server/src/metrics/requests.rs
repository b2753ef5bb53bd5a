//! Request metrics: the count by method and status code, and the latency by method. A forwarded request is recorded on
//! the follower that received it, and not again on the leader.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use futures::TryFutureExt;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use quorate_rpc::access::Allowed;
use quorate_rpc::middleware::{Handling, HttpService, Middleware, defer, pass};
use quorate_rpc::{Call, headers};
use quorate_runtime::metrics::{
    Counter, Histogram, HistogramSeries, Label, Metric, Publisher, SECONDS, declare,
};
use tonic::Code;
use tonic::body::Body;

declare! {
    pub(crate) static METRICS;

    static REQUESTS: Counter<2> = Counter::new(Metric {
        name: "quorate_requests_total",
        text: "Client requests by method and gRPC status code",
        publisher: Publisher::Replica,
        unit: "requests",
        question: "How many [requests](#requests) do clients send, and how many fail?",
        labels: [Label::open(&["method"]), Label::open(&["code"])],
    });

    static REQUEST_SECONDS: Histogram<1> = Histogram::new(&SECONDS, Metric {
        name: "quorate_request_seconds",
        text: "Time from a client request's arrival until its response begins",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How long do [requests](#requests) take?",
        labels: [Label::open(&["method"])],
    });

    static GRPC_STARTED: Counter<3> = Counter::new(Metric {
        name: "grpc_server_started_total",
        text: "Requests to the etcd API whose response has begun",
        publisher: Publisher::Replica,
        unit: "requests",
        question: "How many etcd requests are there? Minus the handled ones: how many streams are open?",
        labels: [
            Label::open(&["grpc_type"]),
            Label::open(&["grpc_service"]),
            Label::open(&["grpc_method"]),
        ],
    });

    static GRPC_HANDLED: Counter<4> = Counter::new(Metric {
        name: "grpc_server_handled_total",
        text: "Completed requests to the etcd API, by gRPC status code",
        publisher: Publisher::Replica,
        unit: "requests",
        question: "How many etcd requests fail?",
        labels: [
            Label::open(&["grpc_type"]),
            Label::open(&["grpc_service"]),
            Label::open(&["grpc_method"]),
            Label::open(&["grpc_code"]),
        ],
    });

    static GRPC_SECONDS: Histogram<3> = Histogram::new(&SECONDS, Metric {
        name: "grpc_server_handling_seconds",
        text: "Latency of unary requests to the etcd API, in seconds",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How long do etcd requests take?",
        labels: [
            Label::open(&["grpc_type"]),
            Label::open(&["grpc_service"]),
            Label::open(&["grpc_method"]),
        ],
    });
}

/// The gRPC status codes by number, spelled as in etcd's metrics.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
/// These start at 0, because `rate` misses the requests with which a series appears, and outages are often short.
const ALWAYS_PUBLISHED: [&str; 4] = ["OK", "DeadlineExceeded", "ResourceExhausted", "Unavailable"];

/// All API methods, indexed by ID, name and path.
static METHODS: LazyLock<Methods> = LazyLock::new(Methods::new);

struct Methods {
    names: Vec<&'static str>,
    /// The values of the `grpc_server_*` labels, for the methods of the etcd API.
    grpc_labels: Vec<Option<[&'static str; 3]>>,
    by_name: HashMap<&'static str, MethodId>,
    by_path: HashMap<&'static str, (MethodId, &'static Call)>,
}

/// The index of a method in [`METHODS`]. It is valid only within this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MethodId(u16);

impl Methods {
    fn new() -> Self {
        let mut all = Self {
            names: Vec::new(),
            grpc_labels: Vec::new(),
            by_name: HashMap::new(),
            by_path: HashMap::new(),
        };
        for call in Call::all() {
            // Strip the package: `/etcdserverpb.KV/Put` becomes `KV/Put`.
            let name = call.path.rsplit('.').next().unwrap_or(call.path);
            let next = MethodId(u16::try_from(all.names.len()).unwrap_or(u16::MAX));
            let id = *all.by_name.entry(name).or_insert(next);
            if id == next {
                all.names.push(name);
                all.grpc_labels.push(grpc_labels(call));
            }
            if call.open_to != Allowed::Replicas {
                all.by_path.insert(call.path, (id, call));
            }
        }
        all
    }
}

fn grpc_labels(call: &Call) -> Option<[&'static str; 3]> {
    let (service, method) = call
        .path
        .strip_prefix('/')?
        .split_once('/')
        .filter(|_| Call::is_etcd_path(call.path))?;
    let kind = match (call.sends_stream, call.answers_stream) {
        (true, _) => "bidi_stream",
        (false, true) => "server_stream",
        (false, false) => "unary",
    };
    Some([kind, service, method])
}

impl MethodId {
    fn grpc_labels(self) -> Option<[&'static str; 3]> {
        *METHODS.grpc_labels.get(usize::from(self.0))?
    }

    /// The method with this name, if this release knows it.
    pub(crate) fn named(name: &str) -> Option<Self> {
        METHODS.by_name.get(name).copied()
    }

    /// The method's name, such as `KV/Put`.
    pub(crate) fn name(self) -> &'static str {
        METHODS
            .names
            .get(usize::from(self.0))
            .copied()
            .unwrap_or("")
    }
}

#[derive(Debug, Default)]
struct MethodMetrics {
    by_code: [AtomicU64; CODES.len()],
    /// Registered on first use, so that unused methods have no series.
    seconds: OnceLock<(HistogramSeries, Option<HistogramSeries>)>,
    /// How the streams of responses have ended.
    ended_by_code: [AtomicU64; CODES.len()],
}

/// Per-method counts and latencies of the client requests since this process started.
#[derive(Debug)]
pub(crate) struct RequestMetrics(Vec<MethodMetrics>);

impl Default for RequestMetrics {
    fn default() -> Self {
        Self(
            METHODS
                .names
                .iter()
                .map(|_| MethodMetrics::default())
                .collect(),
        )
    }
}

impl RequestMetrics {
    /// The count of each method's requests, by status code.
    fn counts(&self) -> impl Iterator<Item = (MethodId, [u64; CODES.len()])> {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let methods = (0..).zip(&self.0);
        methods.map(move |(id, method)| (MethodId(id), method.by_code.each_ref().map(load)))
    }

    /// Each method's total and failed request counts.
    pub(crate) fn sums(&self) -> Vec<(MethodId, u64, u64)> {
        let sums = self.counts().map(|(id, [ok, failures @ ..])| {
            let failed: u64 = failures.iter().sum();
            (id, ok + failed, failed)
        });
        sums.collect()
    }

    /// Copies the counts to the metrics recorder, for a scrape.
    pub(crate) fn publish(&self) {
        let used = self
            .counts()
            .filter(|(_, counts)| *counts != [0; CODES.len()]);
        for (id, counts) in used {
            for (code, count) in CODES.into_iter().zip(counts) {
                if count > 0 || ALWAYS_PUBLISHED.contains(&code) {
                    REQUESTS.with([id.name(), code]).absolute(count);
                }
            }
            if let Some(labels) = id.grpc_labels() {
                self.publish_grpc(id, labels, counts);
            }
        }
    }

    fn publish_grpc(&self, id: MethodId, labels: [&'static str; 3], counts: [u64; CODES.len()]) {
        let [kind, service, method] = labels;
        GRPC_STARTED.with(labels).absolute(counts.iter().sum());
        for ((code, count), ended) in CODES
            .into_iter()
            .zip(counts)
            .zip(&self.0[usize::from(id.0)].ended_by_code)
        {
            // A stream that has begun is handled only when it ends.
            let count = if kind != "unary" && code == "OK" {
                0
            } else {
                count
            } + ended.load(Ordering::Relaxed);
            if count > 0 || ALWAYS_PUBLISHED.contains(&code) {
                GRPC_HANDLED
                    .with([kind, service, method, code])
                    .absolute(count);
            }
        }
    }

    /// Starts timing a request. Returns `None` if `path` is not a client-facing method.
    pub(crate) fn start(self: &Arc<Self>, path: &str) -> Option<RequestTimer> {
        let (id, call) = *METHODS.by_path.get(path)?;
        Some(RequestTimer {
            metrics: self.clone(),
            id,
            // Watches and locks stay open as long as the client wants, so their latency is not recorded.
            began: (!call.is_open_ended()).then(Instant::now),
            code: Some(Code::Cancelled),
        })
    }
}

/// Records a request when dropped. The request counts as canceled unless `finish` was called.
pub(crate) struct RequestTimer {
    metrics: Arc<RequestMetrics>,
    id: MethodId,
    began: Option<Instant>,
    code: Option<Code>,
}

impl RequestTimer {
    /// Records the request with this status code. `None` records nothing, because it is recorded elsewhere.
    pub(crate) fn finish(mut self, code: Option<Code>) {
        self.code = code;
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        let method = self.metrics.0.get(usize::from(self.id.0));
        let Some((code, method)) = self.code.zip(method) else {
            return;
        };
        method.by_code[code as usize].fetch_add(1, Ordering::Relaxed);
        if let Some(began) = self.began {
            let (series, grpc) = method.seconds.get_or_init(|| {
                (
                    REQUEST_SECONDS.with([self.id.name()]),
                    self.id
                        .grpc_labels()
                        .map(|labels| GRPC_SECONDS.with(labels)),
                )
            });
            let seconds = began.elapsed().as_secs_f64();
            std::iter::once(series)
                .chain(grpc)
                .for_each(|series| series.record(seconds));
        }
    }
}

/// Records the end of a stream of responses when dropped. Without trailers, the client has canceled it.
struct StreamEnd {
    metrics: Arc<RequestMetrics>,
    id: MethodId,
    code: Code,
}

impl StreamEnd {
    fn observe(&mut self, frame: &Frame<Bytes>) {
        if let Some(code) = frame
            .trailers_ref()
            .and_then(|trailers| trailers.get("grpc-status"))
        {
            self.code = Code::from_bytes(code.as_bytes());
        }
    }
}

impl Drop for StreamEnd {
    fn drop(&mut self) {
        self.metrics.0[usize::from(self.id.0)].ended_by_code[self.code as usize]
            .fetch_add(1, Ordering::Relaxed);
    }
}

/// Records a request whose response has begun.
fn finish(timer: RequestTimer, response: Response<Body>) -> Response<Body> {
    let (code, id) = (code_of(&response), timer.id);
    let is_stream =
        code == Some(Code::Ok) && id.grpc_labels().is_some_and(|[kind, ..]| kind != "unary");
    let end = is_stream.then(|| StreamEnd {
        metrics: timer.metrics.clone(),
        id,
        code: Code::Cancelled,
    });
    timer.finish(code);
    match end {
        None => response,
        Some(mut end) => response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                end.observe(&frame);
                frame
            }))
        }),
    }
}

/// The status code in a response's headers. `None` for a redirect: the client repeats that request at the leader.
fn code_of(response: &Response<Body>) -> Option<Code> {
    let headers = response.headers();
    let code = match headers.get("grpc-status") {
        Some(code) => Code::from_bytes(code.as_bytes()),
        None if response.status().is_success() => Code::Ok,
        None => Code::Unknown,
    };
    (code == Code::Ok || !headers.contains_key(headers::LEADER)).then_some(code)
}

/// Records the requests on the regular path. A port has this layer twice. The outer one also sees the requests that are
/// rejected under overload, and the inner one sees JSON requests after their conversion to gRPC.
#[derive(Clone)]
pub(crate) struct MetricsLayer(pub(crate) Arc<RequestMetrics>);

/// Marks a request that the outer layer records.
#[derive(Clone)]
struct Timed;

quorate_rpc::impl_layer!(MetricsLayer);

impl Middleware for MetricsLayer {
    fn call<S: HttpService>(&self, inner: &mut S, mut request: Request<Body>) -> Handling<S> {
        let is_recorded_elsewhere = request.extensions().get::<Timed>().is_some()
            || request.headers().contains_key(headers::FORWARDED);
        if !is_recorded_elsewhere && let Some(timer) = self.0.start(request.uri().path()) {
            request.extensions_mut().insert(Timed);
            return defer(
                inner
                    .call(request)
                    .map_ok(|response| finish(timer, response)),
            );
        }
        pass(inner, request)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::convert::Infallible;

    use tower::{Layer, Service, ServiceExt};

    use super::*;

    const PUT: &str = "/etcdserverpb.KV/Put";

    /// Sends one request with the header `request_header`, responds with `response_headers`, and returns the total and
    /// failed request counts.
    async fn counted(
        request_header: &'static str,
        response_headers: &'static [(&'static str, &'static str)],
    ) -> (u64, u64) {
        let counts = Arc::new(RequestMetrics::default());
        let inner = tower::service_fn(move |_: Request<Body>| async move {
            let mut response = Response::new(Body::empty());
            for (name, value) in response_headers {
                response.headers_mut().insert(*name, value.parse().unwrap());
            }
            Ok::<_, Infallible>(response)
        });
        let request = Request::post(PUT)
            .header(request_header, "1")
            .body(Body::empty())
            .unwrap();
        let service = MetricsLayer(counts.clone()).layer(inner);
        service.oneshot(request).await.unwrap();
        sum_of(&counts)
    }

    fn sum_of(counts: &RequestMetrics) -> (u64, u64) {
        let put = MethodId::named("KV/Put").unwrap();
        assert_eq!(put.name(), "KV/Put");
        let sums = counts.sums();
        let (_, requests, errors) = sums.iter().find(|(id, ..)| *id == put).unwrap();
        (*requests, *errors)
    }

    #[tokio::test]
    async fn a_call_counts_once_wherever_it_is_answered() {
        assert_eq!(counted("any", &[]).await, (1, 0));
        assert_eq!(counted("any", &[("grpc-status", "0")]).await, (1, 0));
        assert_eq!(counted("any", &[("grpc-status", "14")]).await, (1, 1));
        assert_eq!(counted(headers::FORWARDED, &[]).await, (0, 0));
        let elsewhere = &[("grpc-status", "14"), (headers::LEADER, "a:1")];
        assert_eq!(counted(headers::REDIRECT, elsewhere).await, (0, 0));
    }

    #[test]
    fn a_call_whose_caller_gives_up_has_failed() {
        let counts = Arc::new(RequestMetrics::default());
        let inner = tower::service_fn(|_: Request<Body>| {
            std::future::pending::<Result<Response<Body>, Infallible>>()
        });
        let mut service = MetricsLayer(counts.clone()).layer(inner);
        drop(service.call(Request::post(PUT).body(Body::empty()).unwrap()));
        assert_eq!(sum_of(&counts), (1, 1));
    }
}
