//! The fast path for small requests. One task handles all that arrive in the same turn, on any connection: reads share
//! one `ReadIndex` request, writes are forwarded or proposed together, and responses are written together.
//!
//! Invariant: a request takes the fast path only if every layer of the port would admit it. Any other request takes the
//! regular path, as does one that found no leader, so each rejection is implemented in one place.

pub(crate) mod request;

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::{Extensions, HeaderMap, HeaderName, Method, Request};
use quorate_etcd::KeyBounds;
use quorate_rpc::budget::header_bytes;
use quorate_rpc::etcd::{ErrorMapper, is_no_leader};
use quorate_rpc::forward::{LeaderLocation, Leadership};
use quorate_rpc::port::{Express, ExpressFor, WholeRequest, whole_answer};
use quorate_rpc::refusal::is_grpc;
use quorate_rpc::tls::Caller;
use quorate_rpc::{CallBudget, DirectCall, DirectCalls, ForwardLayer, SmallShare, headers};
use tokio::sync::{Mutex, mpsc};
use tokio::task::yield_now;
use tonic::Status;

use super::fast_path::request::SmallCall;
use super::token_header::move_token;
use crate::access::Credentials;
use crate::access::browser::is_browser;
use crate::grpc::Services;
use crate::replica::host::Host;

/// Small calls that wait for their turn. Further ones take the usual way.
const WAITING_MAX: usize = 16_384;
/// Keys that are read before others have a turn.
const READS_MAX: usize = 32;
/// A longer answer to a read takes the usual way, which hands it over piece by piece. Its caller may be slow.
const WHOLE_BYTES_MAX: usize = 256 << 10;
/// Headers that do not change how a small call is answered. One with any other takes the usual way.
const PLAIN: [&str; 14] = [
    "content-type",
    "te",
    "user-agent",
    "accept-encoding",
    "grpc-accept-encoding",
    "grpc-timeout",
    "authorization",
    "token",
    // Its caller wants no answer without a leader, and there is one.
    "hasleader",
    // etcd counts its clients by this.
    "client-api-version",
    // Only of browsers it is asked where they sent a request to.
    "host",
    "traceparent",
    "tracestate",
    "baggage",
];
/// The same for calls that another replica forwards.
const OF_FORWARDING: [&str; 2] = [headers::FORWARDED, headers::CALLER];

/// Whether a call with these headers is answered like one without them.
fn has_plain_headers(headers: &HeaderMap) -> bool {
    let mut names = headers.keys().map(HeaderName::as_str);
    names.all(|name| PLAIN.contains(&name)) && !is_browser(headers)
}

/// The small calls of a port.
pub(crate) struct SmallCalls {
    host: Arc<Host>,
    services: Services,
    forward: ForwardLayer,
    budget: CallBudget,
    errors: ErrorMapper,
    queue: mpsc::Sender<Waiting>,
    waiting: Mutex<mpsc::Receiver<Waiting>>,
}

/// A call that waits for its answer.
struct Waiting {
    small: SmallCall,
    /// The keys that its caller may use, where roles are on.
    keys: Option<KeyBounds>,
    caller: Arc<Caller>,
    share: SmallShare,
    call: WholeRequest,
}

impl SmallCalls {
    /// Those of a replica, with what the port's other calls have.
    pub(crate) fn new(
        host: Arc<Host>,
        services: Services,
        forward: ForwardLayer,
        budget: CallBudget,
        errors: ErrorMapper,
    ) -> Arc<Self> {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        Arc::new(Self {
            host,
            services,
            forward,
            budget,
            errors,
            queue,
            waiting: Mutex::new(waiting),
        })
    }

    /// Takes small calls out of what arrives at the port.
    pub(crate) fn express(self: &Arc<Self>) -> ExpressFor {
        let calls = self.clone();
        Arc::new(move |caller: &Caller| -> Box<dyn Express> {
            let (calls, caller) = (calls.clone(), Arc::new(caller.clone()));
            Box::new(OfCaller { calls, caller })
        })
    }

    /// Answers the calls that are taken. Never returns.
    pub(crate) async fn answer(self: &Arc<Self>) -> Infallible {
        let mut waiting = self.waiting.lock().await;
        let mut running = FuturesUnordered::new();
        let mut turn = Vec::new();
        loop {
            tokio::select! {
                _ = waiting.recv_many(&mut turn, WAITING_MAX) => {
                    // Calls that have already arrived join them.
                    yield_now().await;
                    while let Ok(call) = waiting.try_recv() {
                        turn.push(call);
                    }
                    self.begin(&mut turn, &running);
                }
                Some(()) = running.next(), if !running.is_empty() => {}
            }
        }
    }

    fn begin(
        self: &Arc<Self>,
        turn: &mut Vec<Waiting>,
        running: &FuturesUnordered<BoxFuture<'static, ()>>,
    ) {
        let mut reads = Vec::new();
        for call in turn.drain(..) {
            match call.small.only_reads() {
                true => reads.push(call),
                false => running.push(self.clone().change(call).boxed()),
            }
        }
        if !reads.is_empty() {
            running.push(self.clone().read(reads).boxed());
        }
    }

    /// Answers all reads of a turn.
    async fn read(self: Arc<Self>, reads: Vec<Waiting>) {
        let caught_up = self.host.catch_up().await;
        for (nth, waiting) in (1..).zip(reads) {
            let Waiting {
                small,
                keys,
                share,
                call,
                ..
            } = waiting;
            let found = match &caught_up {
                Ok(()) => self.services.answer_small(small, keys).await,
                Err(refusal) => Err(refusal.clone()),
            };
            let is_long = found
                .as_ref()
                .is_ok_and(|message| message.len() > WHOLE_BYTES_MAX);
            match is_long {
                true => call.reply.pass_on(call.request),
                false => self.send(call, &share, found, true),
            }
            if nth % READS_MAX == 0 {
                yield_now().await;
            }
        }
    }

    /// Has a change made by whoever leads.
    async fn change(self: Arc<Self>, waiting: Waiting) {
        let Waiting {
            small,
            keys,
            caller,
            share,
            call,
        } = waiting;
        let made = match self.host.leader() {
            LeaderLocation::Here if self.services.has_large_response(&small) => {
                return call.reply.pass_on(call.request);
            }
            LeaderLocation::Here => {
                let sent = Sent {
                    caller: &caller,
                    headers: call.request.headers(),
                };
                self.services.count_small_write(&small, &sent);
                self.services.answer_small(small, keys).await
            }
            LeaderLocation::There(leader) => {
                let request = &call.request;
                let response = self.forward.forward_small(&leader, &caller, request);
                response
                    .await
                    .inspect(|framed| self.host.note_own_write(framed))
            }
            LeaderLocation::Unknown => return call.reply.pass_on(call.request),
        };
        match made {
            // It had no effect. The usual way waits for the next leader.
            Err(refusal) if is_no_leader(&refusal) => call.reply.pass_on(call.request),
            made => self.send(call, &share, made, false),
        }
    }

    fn send(
        &self,
        call: WholeRequest,
        share: &SmallShare,
        answer: Result<Bytes, Status>,
        only_reads: bool,
    ) {
        let path = call.request.uri().path();
        let answer = match answer {
            Ok(message) => share.count_answer(message, only_reads),
            Err(refusal) => Err(self.errors.refusal(refusal, path)),
        };
        self.host.call_counts().count(path, answer.is_err());
        call.reply.send(whole_answer(answer));
    }
}

/// Takes the small calls of one connection.
struct OfCaller {
    calls: Arc<SmallCalls>,
    caller: Arc<Caller>,
}

impl Express for OfCaller {
    fn take(&mut self, mut call: WholeRequest) -> Option<WholeRequest> {
        let Some((small, keys, share)) = self.prepare(&mut call.request) else {
            return Some(call);
        };
        let waiting = Waiting {
            small,
            keys,
            caller: self.caller.clone(),
            share,
            call,
        };
        let refused = self.calls.queue.try_send(waiting).err()?;
        Some(refused.into_inner().call)
    }
}

impl OfCaller {
    /// What it takes to answer a request; none if it takes the usual way.
    fn prepare(
        &self,
        request: &mut Request<Bytes>,
    ) -> Option<(SmallCall, Option<KeyBounds>, SmallShare)> {
        let host = &self.calls.host;
        let headers = request.headers();
        let is_plain =
            request.method() == Method::POST && is_grpc(headers) && has_plain_headers(headers);
        if !is_plain || !self.caller.line.is_settled() || host.leader() == LeaderLocation::Unknown {
            return None;
        }
        let small = SmallCall::read(request.uri().path(), request.body())?;
        move_token(request.headers_mut());
        let sent = Sent {
            caller: &self.caller,
            headers: request.headers(),
        };
        let keys = host.admit(request.uri().path(), &sent).ok()?.keys();
        let bytes = header_bytes(request.headers()) + request.body().len();
        let share = self.calls.budget.share(Some(&self.caller), bytes);
        Some((small, keys, share?))
    }
}

/// A request that a client has sent over its own connection.
struct Sent<'a> {
    caller: &'a Caller,
    headers: &'a HeaderMap,
}

impl Credentials for Sent<'_> {
    fn with_credentials<T>(&self, check: impl FnOnce(&Extensions, &HeaderMap) -> T) -> T {
        let mut extensions = Extensions::new();
        extensions.insert(self.caller.clone());
        check(&extensions, self.headers)
    }
}

impl Credentials for DirectCall<'_> {
    fn with_credentials<T>(&self, check: impl FnOnce(&Extensions, &HeaderMap) -> T) -> T {
        let (extensions, headers) = self.origin();
        check(&extensions, &headers)
    }
}

/// Answers the small calls that other replicas forward.
pub(crate) struct ForwardedSmallCalls {
    host: Arc<Host>,
    services: Services,
}

impl ForwardedSmallCalls {
    pub(crate) fn new(host: Arc<Host>, services: Services) -> Self {
        Self { host, services }
    }
}

impl DirectCalls for ForwardedSmallCalls {
    fn answer(&self, call: &DirectCall<'_>) -> Option<BoxFuture<'static, Result<Bytes, Status>>> {
        let is_plain = |name: &str| PLAIN.contains(&name) || OF_FORWARDING.contains(&name);
        if !call.header_names().all(is_plain) || self.host.leader() != LeaderLocation::Here {
            return None;
        }
        let small = SmallCall::read(call.path(), call.body())?;
        if small.only_reads() || self.services.has_large_response(&small) {
            return None;
        }
        let keys = self.host.admit(call.path(), call).ok()?.keys();
        self.services.count_small_write(&small, call);
        let services = self.services.clone();
        Some(async move { services.answer_small(small, keys).await }.boxed())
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
