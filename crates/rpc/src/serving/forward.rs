//! How a follower handles requests that need the leader. It forwards them to the leader's peer port, or returns the
//! leader's client address if the client asks for a redirect. It serves many reads locally after catching up with the
//! leader (`ReadIndex`; see `own_answer.rs`).
//!
//! While there is no leader, requests wait briefly, because most elections finish before a client would retry. Once it
//! is clear that no leader is reachable, reads are served from local state to clients that accept stale data
//! ([`Staleness`](crate::Staleness)).
//!
//! Invariants: a forwarded request is never forwarded again; the rejections made here, and only those, are marked as
//! having had no effect; every forwarded request has a deadline.

mod confirmation;
mod connections;
mod link;
mod own_answer;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use http_body_util::Full;
use quorate_runtime::Opaque;
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service, ServiceExt};

use crate::protocol::audit::{Audit, Auditor};
use crate::protocol::calls::{AnsweredBy, Call};
use crate::protocol::headers;
use crate::protocol::stale::FromMemory;
use crate::protocol::status::{Code, not_applied, to_grpc, with_leader};
use crate::serving::answer_wait::{self, GivenUp};
use crate::serving::call_origin;
use crate::serving::json::HttpUri;
use crate::serving::middleware::take_ready;
use crate::serving::relay::{call_of, message_of};
use crate::serving::request::{deadline_of, parse_timeout, read_body};
use crate::transport::tls::Caller;
use own_answer::OwnAnswer;

pub use confirmation::Confirmation;
pub use link::ForwardLink;
pub use own_answer::CaughtUp;

/// How long a call waits for a leader: about as long as an election takes.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(400);
/// Time without a leader after which calls are answered from this replica's own state. An election takes less, even on
/// a busy machine.
const STALE_AFTER: Duration = Duration::from_secs(2);

/// Where the leader is, as a replica knows at this moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderLocation {
    /// This replica leads, or it says itself why it does not serve.
    Here,
    /// Another replica leads.
    There(Leader),
    /// Nobody is known to serve as the leader.
    Unknown,
}

/// Another replica that leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its node ID.
    pub id: u64,
    /// Where clients reach it, `host:port`.
    pub client_addr: String,
}

/// The connections to other replicas.
pub trait ForwardLinks: Send + Sync {
    /// The link to this leader. It must not block.
    ///
    /// # Errors
    /// Why there is no connection to it.
    fn link(&self, leader: &Leader) -> Result<Arc<ForwardLink>, Status>;
}

/// See [`Leadership::settled`].
pub type Settled<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// See [`Leadership::has_caught_up`].
pub type CatchingUp<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// Who leads.
pub trait Leadership: Send + Sync {
    /// Where the leader is now. Asked for each call, so it must not block.
    fn leader(&self) -> LeaderLocation;

    /// Returns once it is known where the leader is; that may be never.
    fn settled(&self) -> Settled<'_>;

    /// For how long nobody has led, as far as this replica knows; zero while an ordinary election explains it.
    fn leaderless_for(&self) -> Duration;

    /// Waits until this replica has applied all that was acknowledged anywhere before this call. False: that would take
    /// long, or nobody knows, so the leader must answer.
    fn has_caught_up(&self) -> CatchingUp<'_> {
        Box::pin(std::future::ready(false))
    }

    /// What this replica sends with a request that it forwards now.
    fn confirmation(&self) -> Option<Confirmation> {
        None
    }
}

/// The layer to put around a replica's gRPC services. An audited call carries its row of the table among its
/// extensions, as `&'static` [`Call`].
#[derive(Clone)]
pub struct ForwardLayer {
    shared: Opaque<Shared>,
}

struct Shared {
    leadership: Arc<dyn Leadership>,
    /// Whether callers that do not say what they accept get stale answers while nobody leads.
    stale_reads: bool,
    auditor: Option<Arc<dyn Auditor>>,
    links: Arc<dyn ForwardLinks>,
}

fn hold<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ForwardLayer {
    /// Forwards to the leader that `leadership` names. `stale_reads`: callers that do not say what they accept get stale
    /// answers while nobody leads.
    pub fn new(
        leadership: Arc<dyn Leadership>,
        links: Arc<dyn ForwardLinks>,
        stale_reads: bool,
    ) -> Self {
        Self::audited(leadership, links, stale_reads, None)
    }

    /// The same for a replica that keeps an audit trail of the requests that it executes.
    pub fn audited(
        leadership: Arc<dyn Leadership>,
        links: Arc<dyn ForwardLinks>,
        stale_reads: bool,
        auditor: Option<Arc<dyn Auditor>>,
    ) -> Self {
        Self {
            shared: Opaque::new(Shared {
                leadership,
                stale_reads,
                auditor,
                links,
            }),
        }
    }

    /// Forwards a request whose work is short and whose messages are small. Such requests are sent in batches. Returns
    /// the response message, with gRPC framing.
    ///
    /// # Errors
    /// As for any other forwarded request.
    pub async fn forward_fast(
        &self,
        leader: &Leader,
        caller: &Caller,
        request: &http::Request<Bytes>,
    ) -> Result<Bytes, Status> {
        let call = Call::to(request.uri().path());
        let (mut head, body) = request.clone().into_parts();
        // These are writes, which their commit confirms.
        let timeout = mark_forwarded(call, Some(caller), None, &mut head.headers);
        let answer = pin!(async {
            let link = self.shared.links.link(leader).map_err(Failure::Unsent)?;
            link.exchange(call_of(&head, body)).await
        });
        let answer = self
            .shared
            .while_it_leads(leader, call, timeout, answer)
            .await;
        message_of(answer.map_err(|failure| failure.status(leader, call.only_reads))?)
    }
}

impl<S> Layer<S> for ForwardLayer {
    type Service = Forward<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Forward {
            inner,
            shared: self.shared.clone(),
        }
    }
}

/// The service of [`ForwardLayer`].
#[derive(Clone)]
pub struct Forward<S> {
    inner: S,
    shared: Opaque<Shared>,
}

/// Why a forwarded call has no answer.
enum Failure {
    /// It is malformed.
    Refused(Status),
    /// It was never sent.
    Unsent(Status),
    /// There was none in time.
    TimedOut,
    /// The leader was lost after the call was sent.
    Lost(Status),
}

impl Failure {
    fn status(self, leader: &Leader, only_reads: bool) -> Status {
        let leader = match leader.client_addr.as_str() {
            "" => format!("replica {}", leader.id),
            _ => format!("the leader (replica {})", leader.id),
        };
        let (code, text) = match self {
            Self::Refused(status) => return status,
            Self::Unsent(reason) => {
                let text = format!("cannot reach {leader}: {}", reason.message());
                return not_applied(to_grpc(Code::ServiceUnavailable, text));
            }
            Self::TimedOut => (
                Code::Timeout,
                format!("no response from {leader} before the deadline"),
            ),
            Self::Lost(reason) => {
                let effect = if only_reads {
                    ""
                } else {
                    ", the request may have been applied"
                };
                let text = format!("lost {leader}{effect}: {}", reason.message());
                (Code::ServiceUnavailable, text)
            }
        };
        to_grpc(code, text)
    }
}

impl From<Status> for Failure {
    fn from(refusal: Status) -> Self {
        Self::Refused(refusal)
    }
}

enum Route {
    Pass,
    /// To be answered here, from this replica's own state.
    FromMemory,
    Refuse(Status),
    Forward(Leader),
}

impl Shared {
    /// None: nobody is known to serve as the leader, which this call needs.
    fn route(&self, call: &Call, headers: &HeaderMap) -> Option<Route> {
        if !call.needs_leader() {
            return Some(named_member(call, headers).map_or(Route::Pass, Route::Forward));
        }
        let asked = headers.get(headers::READ).map(HeaderValue::as_bytes);
        let may_be_stale = call.may_be_stale;
        if asked == Some(headers::READ_STALE.as_bytes()) {
            // What cannot be answered from memory is refused behind this layer.
            return Some(if may_be_stale {
                Route::FromMemory
            } else {
                Route::Pass
            });
        }
        Some(match self.leadership.leader() {
            LeaderLocation::Here => Route::Pass,
            LeaderLocation::Unknown => {
                let accepts = may_be_stale && asked.is_none() && self.stale_reads;
                let is_time = || self.leadership.leaderless_for() >= STALE_AFTER;
                return (accepts && is_time()).then_some(Route::FromMemory);
            }
            LeaderLocation::There(Leader { client_addr, .. })
                if headers.contains_key(headers::FORWARDED) =>
            {
                let status = to_grpc(
                    Code::ServiceUnavailable,
                    format!("not the leader any more; the leader is at {client_addr}; try again"),
                );
                Route::Refuse(not_applied(with_leader(status, &client_addr)))
            }
            LeaderLocation::There(Leader { client_addr, .. })
                if headers.contains_key(headers::REDIRECT) =>
            {
                let status = to_grpc(
                    Code::ServiceUnavailable,
                    format!("not the leader; the leader is at {client_addr}"),
                );
                Route::Refuse(not_applied(with_leader(status, &client_addr)))
            }
            LeaderLocation::There(leader) => Route::Forward(leader),
        })
    }

    /// Waits for a new leader to be elected and to begin, but no longer than the call may take. The caller checks
    /// afterwards whether there is one.
    async fn settle(&self, timeout: Duration) {
        let settled = self.leadership.settled();
        let _ = tokio::time::timeout(timeout.min(SETTLE_TIMEOUT), settled).await;
    }

    async fn forward(
        &self,
        leader: &Leader,
        mut request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Status> {
        let call = Call::to(request.uri().path());
        let caller = request.extensions_mut().remove::<Caller>();
        let headers = request.headers_mut();
        let confirmation = self.leadership.confirmation();
        let timeout = mark_forwarded(call, caller.as_ref(), confirmation, headers);
        if call.path.starts_with("/etcdserverpb.KV/") {
            headers.insert(
                crate::protocol::headers::APPLIED,
                http::HeaderValue::from_static("?"),
            );
        }
        let answer = pin!(async {
            let link = self.links.link(leader).map_err(Failure::Unsent)?;
            if call.is_brief {
                link.send_in_bundle(request).await
            } else {
                let request = read_ahead(request).await?;
                Box::pin(link.send_alone(request)).await
            }
        });
        self.while_it_leads(leader, call, timeout, answer)
            .await
            .map_err(|failure| failure.status(leader, call.only_reads))
    }

    /// Waits for a leader's answer, but not much longer than it leads: a leader that is paused or cut off does not
    /// answer, and the caller should ask its successor, if there is one.
    async fn while_it_leads<T>(
        &self,
        leader: &Leader,
        call: &Call,
        timeout: Duration,
        answer: Pin<&mut impl Future<Output = Result<T, Failure>>>,
    ) -> Result<T, Failure> {
        answer_wait::wait_for_answer(
            timeout,
            || call.may_hand_over || !call.needs_leader() || !self.is_replaced(leader),
            answer,
        )
        .await
        .unwrap_or_else(|given_up| {
            Err(match given_up {
                GivenUp::TimedOut => Failure::TimedOut,
                GivenUp::InVain => Failure::Lost(Status::unavailable(
                    "the leader has changed or stepped down",
                )),
            })
        })
    }

    fn is_replaced(&self, leader: &Leader) -> bool {
        match self.leadership.leader() {
            LeaderLocation::Here => true,
            LeaderLocation::There(now) => now.id != leader.id,
            LeaderLocation::Unknown => !self.leadership.leaderless_for().is_zero(),
        }
    }
}

/// The member that takes the leader's place for a request with the header [`headers::MEMBER`].
fn named_member(call: &Call, headers: &HeaderMap) -> Option<Leader> {
    let id = headers.get(headers::MEMBER)?.to_str().ok()?.parse().ok()?;
    let is_allowed = call.path.starts_with("/quorate.admin.") && !call.answers_stream;
    let client_addr = String::new();
    (is_allowed && !headers.contains_key(headers::FORWARDED)).then_some(Leader { id, client_addr })
}

/// Marks a call as forwarded, and says whom it is made for. Returns how long its answer may take.
fn mark_forwarded(
    call: &Call,
    caller: Option<&Caller>,
    confirmation: Option<Confirmation>,
    headers: &mut HeaderMap,
) -> Duration {
    call_origin::set_origin(headers, caller);
    headers.insert(headers::FORWARDED, Confirmation::to_header(confirmation));
    // The connection sets its own authority; this header named this replica.
    headers.remove(http::header::HOST);
    // Only the link may bind a request to a member.
    headers.remove(headers::ROUTE);
    let asked = headers.get("grpc-timeout").and_then(parse_timeout);
    let timeout = asked.unwrap_or(call.timeout);
    if asked.is_none()
        && let Ok(seconds) = HeaderValue::try_from(format!("{}S", timeout.as_secs()))
    {
        headers.insert("grpc-timeout", seconds);
    }
    timeout
}

/// Reads the message of a call that came over HTTP. A mistake in it would otherwise break off the stream to the leader,
/// and look like a lost connection.
async fn read_ahead(request: http::Request<Body>) -> Result<http::Request<Body>, Status> {
    if request.extensions().get::<HttpUri>().is_none() {
        return Ok(request);
    }
    let (head, body) = request.into_parts();
    let body = Body::new(Full::new(read_body(body).await?));
    Ok(http::Request::from_parts(head, body))
}

/// Whether another replica sends this, with the calls of others. Its certificate proves it; a caller that was not asked
/// for one is believed.
pub fn is_from_replica(request: &http::Request<Body>) -> bool {
    match request.extensions().get::<Caller>() {
        Some(caller) if caller.was_asked => caller.is_peer,
        _ => is_forwarded(request),
    }
}

/// Whether a request claims to be forwarded by a replica, alone or as a stream of requests.
pub fn is_forwarded(request: &http::Request<Body>) -> bool {
    request.uri().path() == crate::serving::relay::PATH
        || request.headers().contains_key(headers::FORWARDED)
}

fn no_leader() -> Status {
    not_applied(to_grpc(
        Code::ServiceUnavailable,
        "no leader: an election is in progress, or there is no quorum; try again",
    ))
}

impl<S> Service<http::Request<Body>> for Forward<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let asked = Call::to(request.uri().path());
        if asked.is_audited
            && let Some(auditor) = self.shared.auditor.clone()
        {
            let audit = Audit {
                call: asked,
                auditor,
            };
            request.extensions_mut().insert(audit);
        }
        let mut route = self.shared.route(asked, request.headers());
        if matches!(route, Some(Route::Pass)) {
            return Box::pin(self.inner.call(request));
        }
        let shared = self.shared.clone();
        let mut inner = take_ready(&mut self.inner);
        Box::pin(async move {
            if asked.answered_by == AnsweredBy::AnyReplica
                && let Some(Route::Forward(leader)) = &route
            {
                let answer = shared.answer_here(&mut inner, leader, request);
                match answer.await? {
                    OwnAnswer::Given(answer) => return Ok(answer),
                    OwnAnswer::LeftToLeader(same) => request = same,
                }
                // Another replica may lead by now.
                route = shared.route(asked, request.headers());
            }
            let route = match route {
                Some(route) => route,
                None => {
                    let timeout = deadline_of(request.headers());
                    shared.settle(timeout).await;
                    let route = shared.route(asked, request.headers());
                    route.unwrap_or_else(|| Route::Refuse(no_leader()))
                }
            };
            let answer = match route {
                Route::Pass => return inner.ready().await?.call(request).await,
                Route::FromMemory => {
                    request.extensions_mut().insert(FromMemory);
                    return inner.ready().await?.call(request).await;
                }
                Route::Refuse(status) => Err(status),
                Route::Forward(leader) => shared.forward(&leader, request).await,
            };
            Ok(answer.unwrap_or_else(Status::into_http))
        })
    }
}

#[cfg(test)]
mod tests;
