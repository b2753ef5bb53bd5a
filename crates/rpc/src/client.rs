//! A cluster client that discovers the leader, follows leader changes, and reports whether a failed request may have
//! been applied.
//!
//! Every request has one of three outcomes: a response; *definitely not applied*; or *unknown*, meaning that it was
//! sent but no response arrived. A non-idempotent request ([`Retry::IfNotApplied`]) is retried only if every earlier
//! attempt was definitely not applied.
//!
//! Each request names the cluster that the client first reached, so an address that has passed to another cluster
//! rejects it. The client switches to another cluster only if a majority of its endpoints belong to that one, as after a
//! restore.
//!
//! Invariants: no request outlives its deadline; an attempt with an unknown outcome is always reported, even if later
//! attempts are rejected.

mod attempt;
mod calling;
mod login;
mod methods;
mod targets;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_runtime::Opaque;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{GrpcMethod, Request, Response, Status};

use crate::protocol::calls::Call;
use crate::protocol::headers;
use crate::protocol::stale::Staleness;
use crate::protocol::status::{Code, from_grpc};
use crate::transport::causes::causes_of;
use crate::transport::channel::{self, ChannelOptions, ConnectError};
use crate::transport::tls::TlsError;
use crate::transport::token::BearerToken;
#[cfg(feature = "serving")]
pub(crate) use attempt::is_connect_error;
use calling::Calling;
use login::UserToken;
pub use login::{Login, needs_login};
use targets::ClientTargets;

/// How a [`Client`] behaves.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// How long a call may take with all its attempts.
    pub deadline: Duration,
    /// How long one attempt may take.
    pub attempt_timeout: Duration,
    /// Wait after every known address was tried once without success; doubled each time.
    pub backoff_initial: Duration,
    /// Longest such wait. The waits are jittered between half and the whole.
    pub backoff_max: Duration,
    /// Settings of the connections.
    pub channel: ChannelOptions,
    /// Says who calls, beside the certificate that `channel` may show; sent with every call.
    pub token: Option<BearerToken>,
    /// One of etcd's users to log in as, instead of `token`.
    pub login: Option<Login>,
    /// Whether stale answers will do for calls that only read. Without it all answers are linearizable.
    pub stale_reads: Option<StaleReads>,
}

/// How a [`Client`] takes stale answers.
#[derive(Clone, Copy, Debug)]
pub struct StaleReads {
    /// How long a call searches for the leader first. After a stale answer, the next call need not search again.
    pub after: Duration,
    /// Called for each stale answer, with the address it came from.
    pub tell: fn(&str, &Staleness),
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(5),
            backoff_initial: Duration::from_millis(20),
            backoff_max: Duration::from_millis(500),
            channel: ChannelOptions::default(),
            token: None,
            login: None,
            stale_reads: None,
        }
    }
}

/// When a call may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Always: it has a natural key, an expected revision or a request token, or only reads.
    Idempotent,
    /// Only when the earlier attempt was surely not applied: it was refused before anything was
    /// proposed, or the connection could not be opened.
    IfNotApplied,
}

/// What is known of the effect of a call that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Certainly none.
    NotApplied,
    /// It may have been applied, or may be applied yet.
    Unknown,
}

/// Why a call did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// An address is wrong.
    #[error(transparent)]
    Address(#[from] ConnectError),
    /// One given replica cannot be reached; nothing was sent.
    #[error(transparent)]
    Unreachable(ConnectError),
    /// No replica accepted the call before its deadline; it certainly had no effect.
    #[error(
        "request not accepted after {elapsed:.1?} and {attempts} attempts, the last at {address}: {}",
        describe(last)
    )]
    Unavailable {
        /// Who was asked last.
        address: String,
        /// How the last attempt ended.
        last: Status,
        /// Attempts made.
        attempts: u32,
        /// Time spent.
        elapsed: Duration,
    },
    /// A definite answer: no.
    #[error("{}", describe(.0))]
    Refused(Status),
    /// A definite answer, but an earlier attempt of the same call ended unknown.
    #[error("{} (an earlier attempt of this request got no response and may have been applied)", describe(.0))]
    RefusedAfterUnknown(Status),
    /// No answer came, and the call may have been applied.
    #[error(
        "no response after {elapsed:.1?} and {attempts} attempts, the last at {address}; the request may have been applied: {}",
        describe(last)
    )]
    Unknown {
        /// Who was asked last.
        address: String,
        /// How the last attempt ended.
        last: Status,
        /// Attempts made.
        attempts: u32,
        /// Time spent.
        elapsed: Duration,
    },
}

impl ClientError {
    /// What is known of the effect of the call.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Address(_)
            | Self::Unreachable(_)
            | Self::Unavailable { .. }
            | Self::Refused(_) => Effect::NotApplied,
            Self::RefusedAfterUnknown(_) | Self::Unknown { .. } => Effect::Unknown,
        }
    }

    /// The status behind the error: the refusal, or how the last attempt ended.
    pub fn status(&self) -> Option<&Status> {
        match self {
            Self::Address(_) | Self::Unreachable(_) => None,
            Self::Unavailable { last, .. } | Self::Unknown { last, .. } => Some(last),
            Self::Refused(status) | Self::RefusedAfterUnknown(status) => Some(status),
        }
    }

    /// Milvus's code for the error, if a replica sent a known one.
    pub fn code(&self) -> Option<Code> {
        from_grpc(self.status()?)?.code()
    }

    /// The gRPC code of a definite answer; none when no definite answer came.
    pub fn refusal(&self) -> Option<tonic::Code> {
        match self {
            Self::Refused(status) | Self::RefusedAfterUnknown(status) => Some(status.code()),
            _ => None,
        }
    }
}

/// The message of a status, and the cause at the root of it when the message does not say it.
pub fn describe(status: &Status) -> String {
    if attempt::is_unreadable(status) {
        return "cannot decode the response; the usual cause is an error message that is too long"
            .to_owned();
    }
    let mut text = if status.message().is_empty() {
        status.code().description().to_lowercase()
    } else {
        status.message().to_owned()
    };
    let root = causes_of(status).last();
    if let Some(root) = root.map(|root| root.to_string())
        && !text.contains(&root)
    {
        text.push_str(": ");
        text.push_str(&root);
    }
    if let Some(meaning) = crate::transport::tls::explain_status(status)
        && !text.contains(&meaning)
    {
        text.push_str(&format!(" ({meaning})"));
    }
    text
}

/// What a client has seen since it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientStats {
    /// Attempts beyond the first of their call, redirects not counted.
    pub retries: u64,
    /// Attempts that went to the leader because a replica named it.
    pub redirects: u64,
    /// Longest time from the start of the first failed attempt of a call to its success.
    pub longest_gap: Duration,
    /// Client address of the leader, as far as known.
    pub leader: Option<String>,
}

/// A connection to one replica that marks its calls; what [`Client::call`] hands to its closure,
/// to be wrapped into a generated client.
pub type LeaderChannel = InterceptedService<Channel, RedirectInterceptor>;

/// Adds `quorate-redirect`, a `grpc-timeout` and the caller's token to each request. A request that only reads also
/// says whether a stale answer will do.
#[derive(Clone, Debug)]
pub struct RedirectInterceptor {
    redirect: bool,
    accepts_stale: bool,
    timeout: Duration,
    token: Option<MetadataValue<Ascii>>,
    user_token: Option<UserToken>,
    /// The cluster that the request is meant for, once it is known.
    cluster: Option<MetadataValue<Ascii>>,
    /// Set by a request that does more than read.
    writes: Arc<AtomicBool>,
}

impl tonic::service::Interceptor for RedirectInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let method = request.extensions().get::<GrpcMethod<'_>>();
        let path = method.map(|call| format!("/{}/{}", call.service(), call.method()));
        if !path.is_some_and(|path| Call::to(&path).only_reads) {
            self.writes.store(true, Ordering::Relaxed);
        } else if !self.accepts_stale && !request.metadata().contains_key(headers::READ) {
            request.metadata_mut().insert(
                headers::READ,
                MetadataValue::from_static(headers::READ_LINEARIZABLE),
            );
        }
        if self.redirect {
            request.metadata_mut().insert(
                headers::REDIRECT,
                tonic::metadata::MetadataValue::from_static("1"),
            );
        }
        if let Some(cluster) = &self.cluster {
            let metadata = request.metadata_mut();
            metadata.insert(headers::CLUSTER, cluster.clone());
        }
        if !request.metadata().contains_key("grpc-timeout") {
            request.set_timeout(self.timeout);
        }
        if let Some(token) = &self.token {
            let metadata = request.metadata_mut();
            metadata.insert(headers::AUTHORIZATION, token.clone());
        }
        if let Some(token) = &self.user_token {
            token.add_to(request.metadata_mut());
        }
        Ok(request)
    }
}

/// Sends requests to a cluster's leader. Clones are cheap, and share their connections.
///
/// Each request has a method, which retries when that is safe and returns Milvus's status as an
/// [error](ClientError::code). [`call`](Self::call) sends any other request.
///
/// ```no_run
/// use quorate_rpc::proto::milvus::schema::FieldSchema;
/// use quorate_rpc::proto::quorate::collection::CreateCollectionRequest;
/// use quorate_rpc::{Client, ClientOptions};
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let client = Client::new(["127.0.0.1:13333".to_owned()], ClientOptions::default())?;
///     let fields = [FieldSchema::primary_key("id"), FieldSchema::float_vector("vector", 4)];
///     let created = client.create_collection(CreateCollectionRequest::new("docs", fields)).await?;
///     let grants = client.assign_rows(&created.collection.unwrap_or_default(), 0, 100).await?;
///     println!("segment {}", grants[0].segment_id);
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    shared: Opaque<Shared>,
    deadline: Duration,
}

#[derive(Debug)]
struct Shared {
    options: ClientOptions,
    endpoints: Vec<String>,
    targets: Mutex<ClientTargets>,
    /// Addresses where a TLS handshake was seen to succeed.
    admitted: Mutex<BTreeSet<String>>,
    /// Whether the warning was logged that the token goes unencrypted over a network.
    warned: AtomicBool,
    /// The last answer was stale.
    leaderless: AtomicBool,
}

impl Client {
    /// A client of the replicas at `endpoints` (`host:port`); one of them is enough to find the leader. Opens no
    /// connection yet.
    pub fn new(
        endpoints: impl IntoIterator<Item = String>,
        options: ClientOptions,
    ) -> Result<Self, ConnectError> {
        let mut known: Vec<String> = Vec::new();
        for endpoint in endpoints {
            let endpoint = endpoint.trim().to_owned();
            channel::check_address(&endpoint)?;
            if !known.contains(&endpoint) {
                known.push(endpoint);
            }
        }
        if known.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        // The first use decodes the protocol's descriptors, which must not count against a request's deadline.
        Call::all();
        Ok(Self {
            deadline: options.deadline,
            shared: Opaque::new(Shared {
                targets: Mutex::new(ClientTargets::new(known.clone())),
                endpoints: known,
                admitted: Mutex::default(),
                warned: AtomicBool::new(false),
                leaderless: AtomicBool::new(false),
                options,
            }),
        })
    }

    /// A clone whose requests have another deadline.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self {
            deadline,
            ..self.clone()
        }
    }

    /// Runs `call` against the leader, within the client's deadline.
    ///
    /// The leader is learnt from the `quorate-leader` metadata of a refusal or of any reply, and
    /// kept; while it is not known, the endpoints are tried in turn. After every address known was
    /// tried once, the client backs off. If the leader stays unreachable, a follower forwards the request.
    pub async fn call<T, F, Fut>(&self, retry: Retry, call: F) -> Result<T, ClientError>
    where
        F: Fn(LeaderChannel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_within(self.deadline, retry, call).await
    }

    /// [`call`](Self::call) with another deadline than the client's.
    pub async fn call_within<T, F, Fut>(
        &self,
        deadline: Duration,
        retry: Retry,
        call: F,
    ) -> Result<T, ClientError>
    where
        F: Fn(LeaderChannel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let mut calling = Calling::new(self, deadline, retry);
        while let Some((attempt, leader)) = calling.next().await? {
            let answer = match leader {
                Ok(leader) => {
                    let answer = tokio::time::timeout_at(attempt.ends(), call(leader)).await;
                    answer.unwrap_or_else(|_| Err(attempt.unanswered()))
                }
                Err(unreached) => Err(unreached),
            };
            match answer {
                Ok(response) => {
                    calling.answered(&attempt, response.metadata());
                    return Ok(response.into_inner());
                }
                Err(status) => calling.failed(attempt, status).await?,
            }
        }
        Err(calling.over())
    }

    /// Whether a call that began at `started` accepts a stale answer by now.
    fn accepts_stale(&self, started: Instant) -> bool {
        let stale_reads = self.shared.options.stale_reads;
        stale_reads.is_some_and(|stale| {
            started.elapsed() >= stale.after || self.shared.leaderless.load(Ordering::Relaxed)
        })
    }

    /// Reports an answer if it is stale.
    fn note_stale(&self, address: &str, metadata: &MetadataMap) {
        let Some(stale_reads) = self.shared.options.stale_reads else {
            return;
        };
        let stale = Staleness::from_metadata(metadata);
        let leaderless = &self.shared.leaderless;
        leaderless.store(stale.is_some(), Ordering::Relaxed);
        if let Some(stale) = stale {
            (stale_reads.tell)(address, &stale);
        }
    }

    /// A connection to one given replica, for calls about that replica itself: no redirect, no retry. A call without a
    /// timeout of its own gets the client's attempt timeout.
    pub async fn channel_to(&self, endpoint: &str) -> Result<LeaderChannel, ClientError> {
        let options = &self.shared.options;
        if let Some(refusal) = self.tls_refusal(endpoint, options.attempt_timeout).await {
            return Err(ClientError::Unreachable(refusal));
        }
        let cached = self.targets().cached(endpoint);
        let channel = match cached {
            Some(channel) => channel,
            None => {
                let channel = channel::connect(endpoint, &options.channel).await.map_err(
                    |error| match error {
                        ConnectError::Connect { .. } => ClientError::Unreachable(error),
                        other => ClientError::Address(other),
                    },
                )?;
                self.targets().keep(endpoint, channel.clone());
                channel
            }
        };
        let user_token = self.user_token(&channel, options.attempt_timeout).await;
        let interceptor = RedirectInterceptor {
            user_token: user_token.map_err(ClientError::Refused)?,
            redirect: false,
            accepts_stale: false,
            timeout: options.attempt_timeout,
            token: self.token_for(endpoint).await,
            cluster: None,
            writes: Arc::default(),
        };
        Ok(InterceptedService::new(channel, interceptor))
    }

    /// The token of this client's user, if it has one. It may have to log in through `channel`.
    async fn user_token(
        &self,
        channel: &Channel,
        within: Duration,
    ) -> Result<Option<UserToken>, Status> {
        match self.login() {
            // Boxed, because the future of every request contains this one.
            Some(login) => Box::pin(login.token(channel, within)).await,
            None => Ok(None),
        }
    }

    /// The user that this client logs in as.
    pub fn login(&self) -> Option<&Login> {
        self.shared.options.login.as_ref()
    }

    /// The token for the replica at `address`, if this client has one.
    async fn token_for(&self, address: &str) -> Option<MetadataValue<Ascii>> {
        let options = &self.shared.options;
        let token = options.token.as_ref()?;
        if options.channel.tls.is_none()
            && !channel::is_loopback(address)
            && !self.shared.warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                address,
                "the token is sent without TLS and can be intercepted on the network"
            );
        }
        Some(token.current().await)
    }

    /// Checks before the first call over TLS to an address whether both sides accept each other. A refusal in the
    /// middle of a call would leave its effect unknown.
    async fn tls_refusal(&self, address: &str, timeout: Duration) -> Option<ConnectError> {
        let tls = self.shared.options.channel.tls.as_ref()?;
        let admitted = || {
            self.shared
                .admitted
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if admitted().contains(address) {
            return None;
        }
        let reason = match tls.probe_refusal(address, timeout).await {
            Ok(()) => {
                admitted().insert(address.to_owned());
                return None;
            }
            // The call itself finds out what is wrong.
            Err(None) => return None,
            Err(Some(reason)) => reason,
        };
        Some(ConnectError::Refused {
            address: address.to_owned(),
            reason,
        })
    }

    /// Settings of connections to a data node whose port shows the certificate of `holder`, as the coordinator
    /// says; empty: the port has no TLS. The token is for replicas alone.
    ///
    /// # Errors
    /// The port has TLS, and this client was made without.
    pub fn to_node(&self, holder: &str) -> Result<ChannelOptions, TlsError> {
        let own = &self.shared.options.channel;
        let tls = match (holder, &own.tls) {
            ("", _) => None,
            (holder, Some(tls)) => Some(tls.to_node(holder)),
            (_, None) => {
                return Err(TlsError::Incomplete(
                    "the data node requires TLS, but no client certificate is configured",
                ));
            }
        };
        Ok(ChannelOptions { tls, ..own.clone() })
    }

    /// The addresses the client was made with.
    pub fn endpoints(&self) -> Vec<String> {
        self.shared.endpoints.clone()
    }

    /// What this client and its clones have seen so far.
    pub fn stats(&self) -> ClientStats {
        self.targets().stats()
    }

    fn channel(&self, address: &str) -> Result<Channel, ConnectError> {
        let mut targets = self.targets();
        if let Some(channel) = targets.cached(address) {
            return Ok(channel);
        }
        let channel = channel::connect_lazy(address, &self.shared.options.channel)?;
        targets.keep(address, channel.clone());
        Ok(channel)
    }

    fn targets(&self) -> std::sync::MutexGuard<'_, ClientTargets> {
        self.shared
            .targets
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
