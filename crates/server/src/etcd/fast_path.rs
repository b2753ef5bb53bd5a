//! The fast path for small KV requests, which bypasses the ports' layers. One task handles a batch of requests from all
//! connections: reads share one ReadIndex request, writes are forwarded or proposed together, and responses are written
//! together. The leader also uses it for the writes that followers forward.
//!
//! Invariant: [`EtcdFastPath::accept`] takes a request only if every layer would pass it on unchanged. Any other
//! request takes the regular path, as does one that finds no leader, so each rejection is implemented in one place.

mod request;

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::{HeaderMap, HeaderName, Method};
use quorate_etcd::KeyBounds;
use quorate_rpc::budget::header_bytes;
use quorate_rpc::etcd::{ErrorMapper, is_no_leader};
use quorate_rpc::forward::{LeaderLocation, Leadership};
use quorate_rpc::port::{FastPath, FastPathFactory, FastRequest, fast_response};
use quorate_rpc::refusal::is_grpc;
use quorate_rpc::tls::Caller;
use quorate_rpc::{CallBudget, FastShare, ForwardLayer, RelayFastPath, RelayedRequest, headers};
use tokio::sync::{Mutex, mpsc};
use tokio::task::yield_now;
use tonic::{Code, Status};

use super::EtcdServices;
use super::token_header::move_token;
use crate::access::Credentials;
use crate::access::browser::is_browser;
use crate::access::gate::Generation;
use crate::metrics::requests::RequestTimer;
use request::KvRequest;

/// The length of the queue. When it is full, requests take the regular path.
const QUEUED_MAX: usize = 16_384;
/// How many reads run before the task yields.
const READS_MAX: usize = 32;
/// A read with a larger response takes the regular path, which streams it to a client that may be slow.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// Headers that do not affect the response. A request with any other header takes the regular path.
const PLAIN_HEADERS: [&str; 14] = [
    "content-type",
    "te",
    "user-agent",
    "accept-encoding",
    "grpc-accept-encoding",
    "grpc-timeout",
    "authorization",
    "token",
    // This header requires a leader, which the fast path requires anyway.
    "hasleader",
    // etcd uses this header only for a metric.
    "client-api-version",
    // The host is checked only for browsers, which never take the fast path.
    "host",
    "traceparent",
    "tracestate",
    "baggage",
];
/// The headers that a follower adds when it forwards a request.
const FORWARDING: [&str; 2] = [headers::FORWARDED, headers::CALLER];

fn has_plain_headers(headers: &HeaderMap) -> bool {
    let mut names = headers.keys().map(HeaderName::as_str);
    names.all(|name| PLAIN_HEADERS.contains(&name)) && !is_browser(headers)
}

/// The fast path of one replica, shared by all connections.
pub(crate) struct EtcdFastPath {
    services: EtcdServices,
    forward: ForwardLayer,
    budget: CallBudget,
    errors: ErrorMapper,
    queue: mpsc::Sender<Queued>,
    queued: Mutex<mpsc::Receiver<Queued>>,
}

/// A decoded and authorized request.
struct Accepted {
    request: KvRequest,
    /// The keys that the client may use, unless the cluster is open to all.
    keys: Option<KeyBounds>,
    generation: Generation,
}

/// An accepted request from a client's own connection.
struct Queued {
    accepted: Accepted,
    exchange: Exchange,
}

/// The state that is needed to respond to a queued request.
struct Exchange {
    http: FastRequest,
    caller: Arc<Caller>,
    share: FastShare,
    timer: RequestTimer,
}

impl Exchange {
    /// Passes the request to the regular path, which also records its metrics.
    fn take_regular_path(self) {
        self.timer.finish(None);
        self.http.reply.pass_on(self.http.request);
    }
}

impl EtcdFastPath {
    /// `forward`, `budget` and `errors` must be the instances that the regular path uses.
    pub(crate) fn new(
        services: EtcdServices,
        forward: ForwardLayer,
        budget: CallBudget,
        errors: ErrorMapper,
    ) -> Arc<Self> {
        let (queue, queued) = mpsc::channel(QUEUED_MAX);
        Arc::new(Self {
            services,
            forward,
            budget,
            errors,
            queue,
            queued: Mutex::new(queued),
        })
    }

    /// Decodes and authorizes a request from a client or a follower. Returns `None` if it must take the regular path.
    /// The caller has already checked the headers.
    fn accept(&self, path: &str, body: &Bytes, sender: &impl Credentials) -> Option<Accepted> {
        if self.services.host.leader() == LeaderLocation::Unknown {
            return None;
        }
        let request = KvRequest::read(path, body)?;
        let generation = self.services.gate.generation();
        let keys = match self.services.gate.is_open() {
            true => None,
            false => Some(self.services.gate.authorize(path, sender).ok()?),
        };
        Some(Accepted {
            request,
            keys,
            generation,
        })
    }

    /// Offers the fast path to each connection of the etcd port.
    pub(crate) fn factory(self: &Arc<Self>) -> FastPathFactory {
        let path = self.clone();
        Arc::new(move |caller: &Caller| -> Box<dyn FastPath> {
            let (path, caller) = (path.clone(), Arc::new(caller.clone()));
            Box::new(Connection { path, caller })
        })
    }

    /// Serves the queued requests.
    pub(crate) async fn run(&self) -> Infallible {
        let mut queued = self.queued.lock().await;
        let mut running = FuturesUnordered::new();
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                _ = queued.recv_many(&mut batch, QUEUED_MAX) => {
                    // Requests that have already arrived on other connections join the batch.
                    yield_now().await;
                    batch.extend(std::iter::from_fn(|| queued.try_recv().ok()));
                    let mut reads = Vec::new();
                    for request in batch.drain(..) {
                        match request.accepted.request.only_reads() {
                            true => reads.push(request),
                            false => running.push(self.write(request).boxed()),
                        }
                    }
                    if !reads.is_empty() {
                        running.push(self.read(reads).boxed());
                    }
                }
                Some(()) = running.next(), if !running.is_empty() => {}
            }
        }
    }

    async fn read(&self, reads: Vec<Queued>) {
        let caught_up = async { self.services.host.member()?.catch_up().await }.await;
        for (nth, Queued { accepted, exchange }) in (1..).zip(reads) {
            // The client may have lost or gained a permission in the entries that were just applied.
            if accepted.generation != self.services.gate.generation() {
                exchange.take_regular_path();
                continue;
            }
            let result = match &caught_up {
                Ok(()) => self.services.execute(accepted.request, accepted.keys).await,
                Err(error) => Err(error.clone()),
            };
            match result {
                Ok(message) if message.len() > RESPONSE_BYTES_MAX => exchange.take_regular_path(),
                result => self.respond(exchange, result, true),
            }
            if nth % READS_MAX == 0 {
                yield_now().await;
            }
        }
    }

    async fn write(&self, Queued { accepted, exchange }: Queued) {
        if accepted.generation != self.services.gate.generation() {
            return exchange.take_regular_path();
        }
        let (caller, http) = (&*exchange.caller, &exchange.http.request);
        let result = match self.services.host.leader() {
            LeaderLocation::Here if self.services.has_large_response(&accepted.request) => {
                return exchange.take_regular_path();
            }
            LeaderLocation::Here => {
                let sender = (caller, http.headers());
                let write = self.services.sample_fast_write(&accepted.request, &sender);
                let result = self.services.execute(accepted.request, accepted.keys).await;
                self.services.counted(write, result)
            }
            LeaderLocation::There(leader) => {
                let result = self.forward.forward_fast(&leader, caller, http).await;
                result.inspect(|framed| self.services.own_writes.note_revision(framed))
            }
            LeaderLocation::Unknown => return exchange.take_regular_path(),
        };
        match result {
            // The write had no effect. The regular path waits for the next leader.
            Err(error) if is_no_leader(&error) => exchange.take_regular_path(),
            result => self.respond(exchange, result, false),
        }
    }

    fn respond(&self, exchange: Exchange, result: Result<Bytes, Status>, only_reads: bool) {
        let result = match result {
            // It had no effect, and the regular path records the rejection.
            Err(error) if error.code() == Code::PermissionDenied => {
                return exchange.take_regular_path();
            }
            Ok(message) => exchange.share.count_answer(message, only_reads),
            Err(error) => Err(self
                .errors
                .refusal(error, exchange.http.request.uri().path())),
        };
        let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        exchange.timer.finish(Some(code));
        exchange.http.reply.send(fast_response(result));
    }
}

/// Queues the requests of one client connection.
struct Connection {
    path: Arc<EtcdFastPath>,
    caller: Arc<Caller>,
}

impl Connection {
    fn prepare(
        &self,
        http: &mut http::Request<Bytes>,
    ) -> Option<(Accepted, FastShare, RequestTimer)> {
        let headers = http.headers();
        let is_plain =
            http.method() == Method::POST && is_grpc(headers) && has_plain_headers(headers);
        if !is_plain || !self.caller.line.is_settled() {
            return None;
        }
        move_token(http.headers_mut());
        let (path, sender) = (http.uri().path(), (&*self.caller, http.headers()));
        let accepted = self.path.accept(path, http.body(), &sender)?;
        let bytes = header_bytes(http.headers()) + http.body().len();
        let share = self.path.budget.share(Some(&self.caller), bytes)?;
        Some((
            accepted,
            share,
            self.path.services.monitor.requests.start(path)?,
        ))
    }
}

impl FastPath for Connection {
    fn take(&mut self, mut http: FastRequest) -> Option<FastRequest> {
        let Ok(slot) = self.path.queue.try_reserve() else {
            return Some(http);
        };
        let Some((accepted, share, timer)) = self.prepare(&mut http.request) else {
            return Some(http);
        };
        let caller = self.caller.clone();
        let exchange = Exchange {
            http,
            caller,
            share,
            timer,
        };
        slot.send(Queued { accepted, exchange });
        None
    }
}

impl RelayFastPath for EtcdFastPath {
    fn serve(
        self: Arc<Self>,
        relayed: &RelayedRequest<'_>,
    ) -> Option<BoxFuture<'static, Result<Bytes, Status>>> {
        let is_plain = |name: &str| PLAIN_HEADERS.contains(&name) || FORWARDING.contains(&name);
        let is_leader = self.services.host.leader() == LeaderLocation::Here;
        if !is_leader || !relayed.header_names().all(is_plain) {
            return None;
        }
        let Accepted { request, keys, .. } =
            self.accept(relayed.path(), relayed.body(), relayed)?;
        // Followers serve reads themselves.
        if request.only_reads() || self.services.has_large_response(&request) {
            return None;
        }
        let write = self.services.sample_fast_write(&request, relayed);
        let serving = async move {
            let result = self.services.execute(request, keys).await;
            self.services.counted(write, result)
        };
        Some(serving.boxed())
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn what_clients_of_etcd_send_is_plain() {
        let sent = [
            ("content-type", "application/grpc"),
            ("user-agent", "grpc-go/1.65.0"),
            ("te", "trailers"),
            ("grpc-accept-encoding", "gzip,zstd"),
            ("grpc-timeout", "9999m"),
            ("client-api-version", "3.5"),
            ("hasleader", "true"),
            ("token", "secret"),
            ("host", "#initially=[10.0.0.1:2379;10.0.0.2:2379]"),
        ];
        let mut headers = HeaderMap::new();
        for (name, value) in sent {
            headers.insert(name, HeaderValue::from_static(value));
        }
        assert!(has_plain_headers(&headers));
        for (name, value) in [
            ("user-agent", "Mozilla/5.0"),
            (headers::READ, headers::READ_STALE),
            (headers::FORWARDED, "1"),
        ] {
            let mut headers = headers.clone();
            headers.insert(name, HeaderValue::from_static(value));
            assert!(!has_plain_headers(&headers), "{name}");
        }
    }
}
