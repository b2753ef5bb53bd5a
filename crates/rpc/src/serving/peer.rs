//! The client side of the peer protocol. Message bodies are opaque here; the Raft storage crate encodes and decodes
//! them.
//!
//! A link has a connection for each kind of traffic, so that a large append, a snapshot or a forwarded request never
//! delays a heartbeat or a vote.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use http::HeaderValue;
use quorate_etcd::log::SetAlarm;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::protocol::proto::quorate::peer::{
    ActivityRequest, ActivityResponse, HealthRequest, HealthResponse, HelloRequest, HelloResponse,
    JoinRequest, PeerRequest, ReadIndexRequest, ReadIndexResponse, RecordRequest,
    RenewLeaseRequest, RestoreCommand, RestoreReply, SetAlarmRequest, SnapshotHeader, SnapshotPart,
    SnapshotProgressRequest, StandingRequest, StandingResponse, VerifyBackupRequest,
    VerifyBackupResponse, WithdrawRequest, peer_client::PeerClient, snapshot_part::Part,
};
pub use crate::protocol::proto::quorate::peer::{PeerCall, Route};
use crate::serving::forward::ForwardLink;
use crate::transport::channel::{self, ChannelOptions, MAX_DECODE_BYTES, MAX_ENCODE_BYTES};
use crate::transport::dialer::Dialer;
use crate::transport::traffic::Traffic;

/// Resolves to the responses of an append stream, once the other replica has accepted it.
pub type Opening = BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, Status>>, Status>>;

/// From one replica to another. Cheap to clone; clones share the connections.
#[derive(Clone)]
pub struct PeerLink(Arc<Connections>);

struct Connections {
    route: Route,
    /// Votes, heartbeats and health.
    control: PeerClient<Channel>,
    appends: PeerClient<Channel>,
    /// Small requests on behalf of clients.
    questions: PeerClient<Channel>,
    /// Snapshots and long lists. It connects only when it is used.
    bulk: PeerClient<Channel>,
    forward: Arc<ForwardLink>,
    control_closed: Arc<Notify>,
    other_closed: Arc<Notify>,
}

impl Route {
    /// The value of the header [`ROUTE`](crate::headers::ROUTE).
    pub(crate) fn to_header(&self) -> Option<HeaderValue> {
        HeaderValue::try_from(format!("{}/{}/{}", self.cluster_id, self.from, self.to)).ok()
    }

    /// Parses that header.
    pub fn from_header(value: &HeaderValue) -> Option<Self> {
        let mut parts = value.to_str().ok()?.rsplitn(3, '/');
        let (to, from) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let cluster_id = parts.next()?.to_owned();
        Some(Self {
            cluster_id,
            from,
            to,
        })
    }
}

impl PeerLink {
    /// A link to the peer port of the replica `route.to`. Each connection opens on first use, and again after it has
    /// closed. Those for clients' requests run in `requests`, the others in the current runtime.
    pub fn new(route: Route, dialer: &Dialer, requests: &Handle) -> Self {
        let (control_closed, other_closed) = (Arc::default(), Arc::default());
        let control = client(dialer.channel(&control_closed));
        let appends = client(dialer.channel(&other_closed));
        let bulk = client(dialer.channel(&Arc::default()));
        let _entered = requests.enter();
        let forward = ForwardLink::to_peer_port(&route, dialer, &other_closed);
        Self(Arc::new(Connections {
            route,
            control,
            appends,
            questions: client(dialer.channel(&other_closed)),
            bulk,
            forward: Arc::new(forward),
            control_closed,
            other_closed,
        }))
    }

    /// Asks who responds, on the connection for votes and heartbeats.
    pub async fn hello(
        &self,
        has_authentication: bool,
        timeout: Duration,
    ) -> Result<HelloResponse, Status> {
        self.hello_on(&self.0.control, has_authentication, timeout)
            .await
    }

    async fn hello_on(
        &self,
        client: &PeerClient<Channel>,
        has_authentication: bool,
        timeout: Duration,
    ) -> Result<HelloResponse, Status> {
        let request = HelloRequest {
            route: Some(self.0.route.clone()),
            forms_cluster: false,
            has_authentication,
        };
        let mut client = client.clone();
        let answer = client.hello(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner())
    }

    /// Opens the connections for replication and for reads, so that their first request needs no handshake.
    pub async fn warm_up(&self, timeout: Duration) -> Result<(), Status> {
        let Connections {
            appends, questions, ..
        } = &*self.0;
        tokio::try_join!(
            self.hello_on(appends, false, timeout),
            self.hello_on(questions, false, timeout)
        )
        .map(drop)
    }

    /// Waits until the connection for votes and heartbeats closes. For one caller.
    pub async fn control_closed(&self) {
        self.0.control_closed.notified().await;
    }

    /// Waits until a connection for replication, reads or forwarding closes. For one caller.
    pub async fn other_closed(&self) {
        self.0.other_closed.notified().await;
    }

    /// Forwards clients' requests to the other replica.
    pub fn forward(&self) -> &Arc<ForwardLink> {
        &self.0.forward
    }

    /// Who calls whom.
    pub fn route(&self) -> &Route {
        &self.0.route
    }

    /// One short call: a vote, a heartbeat, a transfer of leadership.
    pub async fn call(
        &self,
        kind: PeerCall,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Status> {
        let request = with_timeout(request(&self.0.route, kind, body), timeout);
        let mut client = self.0.control.clone();
        Ok(in_time(timeout, client.call(request))
            .await?
            .into_inner()
            .body)
    }

    /// Asks how the other replica's disk and state are.
    pub async fn health(&self, timeout: Duration) -> Result<HealthResponse, Status> {
        let request = HealthRequest {
            route: Some(self.0.route.clone()),
        };
        let mut client = self.0.control.clone();
        let answer = client.health(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner())
    }

    /// Asks the leader for the log index to apply here before reading what was acknowledged before this call.
    /// `term` is that of this replica's [`Confirmation`](crate::forward::Confirmation).
    pub async fn read_index(
        &self,
        term: u64,
        timeout: Duration,
    ) -> Result<ReadIndexResponse, Status> {
        let request = ReadIndexRequest {
            route: Some(self.0.route.clone()),
            term,
        };
        let mut client = self.0.questions.clone();
        let answer = client.read_index(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner())
    }

    /// Has the leader renew a lease of the store behind etcd's API. Returns the seconds until it ends, 0 = there is no
    /// such lease. `term` is as in [`read_index`](Self::read_index).
    pub async fn renew_lease(
        &self,
        lease_id: i64,
        term: u64,
        timeout: Duration,
    ) -> Result<i64, Status> {
        let request = RenewLeaseRequest {
            route: Some(self.0.route.clone()),
            lease_id,
            term,
        };
        let mut client = self.0.questions.clone();
        let answer = client.renew_lease(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner().ttl_seconds)
    }

    /// Has the leader delete the key of a client that waited for a lock here.
    pub async fn withdraw(
        &self,
        mut request: WithdrawRequest,
        timeout: Duration,
    ) -> Result<(), Status> {
        request.route = Some(self.0.route.clone());
        let mut client = self.0.questions.clone();
        let answer = client.withdraw(with_timeout(request, timeout));
        in_time(timeout, answer).await.map(drop)
    }

    /// Has the leader raise or clear etcd's alarm NOSPACE.
    pub async fn set_alarm(&self, alarm: SetAlarm, timeout: Duration) -> Result<(), Status> {
        let request = SetAlarmRequest {
            route: Some(self.0.route.clone()),
            alarm: Some(alarm),
        };
        let mut client = self.0.questions.clone();
        in_time(timeout, client.set_alarm(with_timeout(request, timeout)))
            .await
            .map(drop)
    }

    /// Asks whether this replica is still a member.
    pub async fn standing(
        &self,
        mut request: StandingRequest,
        timeout: Duration,
    ) -> Result<StandingResponse, Status> {
        request.route = Some(self.0.route.clone());
        let mut client = self.0.control.clone();
        let answer = client.standing(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner())
    }

    /// Has the leader add a record to the audit trail. Returns its number there.
    pub async fn record(
        &self,
        mut request: RecordRequest,
        timeout: Duration,
    ) -> Result<u64, Status> {
        request.route = Some(self.0.route.clone());
        let mut client = self.0.questions.clone();
        let answer = client.record(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner().number)
    }

    /// Asks what the other replica's etcd clients do.
    pub async fn activity(
        &self,
        mut request: ActivityRequest,
        timeout: Duration,
    ) -> Result<ActivityResponse, Status> {
        request.route = Some(self.0.route.clone());
        let mut client = self.0.bulk.clone();
        let answer = client.activity(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner())
    }

    /// Has the other replica restore the backup into a temporary directory, and waits for the outcome.
    pub async fn verify_backup(&self, timeout: Duration) -> Result<VerifyBackupResponse, Status> {
        let request = VerifyBackupRequest {
            route: Some(self.0.route.clone()),
        };
        let mut client = self.0.bulk.clone();
        let response = client.verify_backup(with_timeout(request, timeout));
        Ok(in_time(timeout, response).await?.into_inner())
    }

    /// Opens a pipeline of appends: the responses arrive in the order of the requests. `timeout` limits only the
    /// opening.
    pub fn append_stream(&self, bodies: BoxStream<'static, Bytes>, timeout: Duration) -> Opening {
        self.stream_on(self.0.appends.clone(), bodies, timeout)
    }

    /// The same for appends without entries, which must not wait behind those with entries.
    pub fn heartbeat_stream(
        &self,
        bodies: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> Opening {
        self.stream_on(self.0.control.clone(), bodies, timeout)
    }

    fn stream_on(
        &self,
        mut client: PeerClient<Channel>,
        bodies: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> Opening {
        let route = self.0.route.clone();
        let traffic = Traffic::of_peer(route.to);
        let sent = traffic.clone();
        let bodies = bodies
            .inspect(move |body| sent.count_sent(body.len()))
            .boxed();
        let requests = Appends { route, bodies };
        async move {
            let answers = in_time(timeout, client.append(requests))
                .await?
                .into_inner();
            Ok(answers
                .map(|answer| answer.map(|answer| answer.body))
                .inspect(move |body| traffic.count_received(body.as_ref().map_or(0, Bytes::len)))
                .boxed())
        }
        .boxed()
    }

    /// The first chunk of a snapshot that the other replica still needs.
    pub async fn snapshot_progress(
        &self,
        snapshot_id: Bytes,
        timeout: Duration,
    ) -> Result<u32, Status> {
        let request = SnapshotProgressRequest {
            route: Some(self.0.route.clone()),
            snapshot_id,
        };
        let mut client = self.0.control.clone();
        let answer = client.snapshot_progress(with_timeout(request, timeout));
        Ok(in_time(timeout, answer).await?.into_inner().next_chunk)
    }

    /// Sends a snapshot, or the chunks of it that are needed, and waits until the other replica has it in place.
    pub fn install_snapshot(
        &self,
        vote: Bytes,
        meta: Bytes,
        chunks: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, Status>> {
        let header = Part::Header(SnapshotHeader {
            route: Some(self.0.route.clone()),
            vote,
            meta,
        });
        let traffic = Traffic::of_peer(self.0.route.to);
        let chunks = chunks
            .inspect(move |chunk| traffic.count_sent(chunk.len()))
            .boxed();
        let parts = Parts {
            header: Some(header),
            chunks,
        };
        let mut client = self.0.bulk.clone();
        async move {
            let answer = client.install_snapshot(with_timeout(parts, timeout));
            Ok(in_time(timeout, answer).await?.into_inner().body)
        }
        .boxed()
    }
}

/// The requests of an append stream. A named type: with a boxed or mapped stream in its place the compiler does not see
/// that the call's future is `Send`.
struct Appends {
    route: Route,
    bodies: BoxStream<'static, Bytes>,
}

impl Stream for Appends {
    type Item = PeerRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<PeerRequest>> {
        let body = std::task::ready!(self.bodies.poll_next_unpin(cx));
        Poll::Ready(body.map(|body| request(&self.route, PeerCall::Append, body)))
    }
}

/// The parts of a snapshot: the header, then the chunks. A named type for the same reason.
struct Parts {
    header: Option<Part>,
    chunks: BoxStream<'static, Bytes>,
}

impl Stream for Parts {
    type Item = SnapshotPart;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<SnapshotPart>> {
        let part = match self.header.take() {
            Some(header) => Some(header),
            None => std::task::ready!(self.chunks.poll_next_unpin(cx)).map(Part::Chunk),
        };
        Poll::Ready(part.map(|part| SnapshotPart { part: Some(part) }))
    }
}

/// Asks who listens at a peer address.
pub async fn hello(
    address: &str,
    options: &ChannelOptions,
    timeout: Duration,
) -> Result<HelloResponse, Status> {
    hello_with(HelloRequest::default(), address, options, timeout).await
}

/// Like [`hello`], with a request of the caller's.
pub async fn hello_with(
    request: HelloRequest,
    address: &str,
    options: &ChannelOptions,
    timeout: Duration,
) -> Result<HelloResponse, Status> {
    let mut client = once(address, options)?;
    let request = with_timeout(request, timeout);
    Ok(in_time(timeout, client.hello(request)).await?.into_inner())
}

/// Tells a waiting replica which cluster it now belongs to, and its node id there.
pub async fn join(
    address: &str,
    request: JoinRequest,
    options: &ChannelOptions,
    timeout: Duration,
) -> Result<(), Status> {
    let mut client = once(address, options)?;
    in_time(timeout, client.join(with_timeout(request, timeout))).await?;
    Ok(())
}

/// Begins the part of the replica at a peer address in a restore. `timeout` applies to the first response.
pub async fn restore(
    address: &str,
    commands: BoxStream<'static, RestoreCommand>,
    options: &ChannelOptions,
    timeout: Duration,
) -> Result<BoxStream<'static, Result<RestoreReply, Status>>, Status> {
    let mut client = once(address, options)?;
    let replies = in_time(timeout, client.restore(commands).boxed()).await?;
    Ok(replies.into_inner().boxed())
}

/// Asks the replica at a peer address whether the sender is still a member.
pub async fn standing(
    address: &str,
    request: StandingRequest,
    options: &ChannelOptions,
    timeout: Duration,
) -> Result<StandingResponse, Status> {
    let mut client = once(address, options)?;
    let request = with_timeout(request, timeout);
    Ok(in_time(timeout, client.standing(request))
        .await?
        .into_inner())
}

fn once(address: &str, options: &ChannelOptions) -> Result<PeerClient<Channel>, Status> {
    let channel = channel::connect_lazy(address, options);
    let channel = channel.map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(client(channel))
}

fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(MAX_DECODE_BYTES)
        .max_encoding_message_size(MAX_ENCODE_BYTES)
}

fn request(route: &Route, kind: PeerCall, body: Bytes) -> PeerRequest {
    PeerRequest {
        route: Some(route.clone()),
        call: kind.into(),
        body,
    }
}

fn with_timeout<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

/// Also limits the time a connection takes to open, which a `grpc-timeout` does not.
async fn in_time<T>(
    timeout: Duration,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    tokio::time::timeout(timeout, answer)
        .await
        .unwrap_or_else(|_| {
            Err(Status::deadline_exceeded(format!(
                "no response from the peer within {timeout:.1?}"
            )))
        })
}

#[cfg(test)]
mod tests;
