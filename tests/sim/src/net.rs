//! The network between replicas: openraft's messages over simulated links, and the called side
//! of the protocol, which does what the peers' service of a real replica does.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use quorate_raft_store::{Member, MemberId};
use quorate_replica::consensus::AppendRequest;
use quorate_replica::transport::{
    CallKind, Contact, LinkError, MemberLink, MemberLinks, RoundTrip,
};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::replica::{Cluster, Running};
use super::world::Place;

/// Most messages in flight in a pipeline; then its sender waits.
const WINDOW: usize = 64;
/// How long calls of a dead replica take to fail.
const DEAD_PAUSE: Duration = Duration::from_millis(50);
/// How long a refused connection attempt takes, beyond its round trip.
const ATTEMPT: Duration = Duration::from_millis(1);

fn broken(reason: impl ToString) -> LinkError {
    LinkError {
        reason: reason.to_string(),
        unreachable: false,
    }
}

fn refused(reason: &str) -> LinkError {
    LinkError {
        reason: reason.to_owned(),
        unreachable: true,
    }
}

/// Makes the links of one run of a replica, which break when it ends.
pub(super) struct SimLinks {
    pub(super) cluster: Arc<Cluster>,
    pub(super) own: MemberId,
    pub(super) life: CancellationToken,
}

#[async_trait]
impl MemberLinks for SimLinks {
    fn link(&self, target: MemberId, _member: &Member) -> Arc<dyn MemberLink> {
        Arc::new(SimLink {
            cluster: self.cluster.clone(),
            own: self.own,
            target,
            life: self.life.clone(),
        })
    }

    fn contact(&self, member: MemberId) -> Contact {
        let world = &self.cluster.world;
        let (from, to) = (Place::Replica(self.own), Place::Replica(member));
        let round_trip = world.replica_latency() * 2;
        let is_refused =
            world.is_refused(from, to) || self.cluster.peer(self.own, member).is_none();
        let is_open = world.is_open(from, to);
        Contact {
            is_connected: is_open && !is_refused,
            // The last attempt began a round trip ago.
            refused_at: (is_open && is_refused).then(|| Instant::now() - round_trip - ATTEMPT),
            round_trip: RoundTrip {
                typical: round_trip,
                shortest: round_trip,
            },
        }
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.cluster.world.connection_changes()
    }

    async fn accepts_connections(&self, member: MemberId, timeout: Duration) -> bool {
        let world = &self.cluster.world;
        let is_open = world.is_open(Place::Replica(self.own), Place::Replica(member));
        let round_trip = world.replica_latency() * 2;
        tokio::time::sleep(if is_open {
            round_trip.min(timeout)
        } else {
            timeout
        })
        .await;
        round_trip < timeout && self.contact(member).is_connected
    }
}

#[derive(Clone)]
struct SimLink {
    cluster: Arc<Cluster>,
    own: MemberId,
    target: MemberId,
    life: CancellationToken,
}

impl SimLink {
    /// Sends a request, has `work` done at the target, and returns its answer.
    async fn exchange<F, Fut>(
        &self,
        what: &str,
        timeout: Duration,
        work: F,
    ) -> Result<Bytes, LinkError>
    where
        F: FnOnce(Arc<Running>) -> Fut + Send,
        Fut: Future<Output = Result<Bytes, LinkError>> + Send,
    {
        let world = &self.cluster.world;
        let (from, to) = (Place::Replica(self.own), Place::Replica(self.target));
        let exchange = async {
            if !world.carry(from, to, what).await {
                futures::future::pending::<()>().await;
            }
            let peer = self.cluster.peer(self.own, self.target);
            let answer = match peer.filter(|_| !world.is_refused(from, to)) {
                None => Err(refused("connection refused")),
                Some(peer) => {
                    let life = peer.life.clone();
                    tokio::select! {
                        biased;
                        () = life.cancelled() => Err(refused("connection reset")),
                        answer = work(peer) => answer,
                    }
                }
            };
            if !world.carry(to, from, what).await {
                futures::future::pending::<()>().await;
            }
            answer
        };
        tokio::select! {
            biased;
            () = self.life.cancelled() => {
                // Tasks that are left of a dead replica must not spin.
                tokio::time::sleep(DEAD_PAUSE).await;
                Err(refused("this replica has crashed"))
            }
            answer = tokio::time::timeout(timeout, exchange) => {
                answer.unwrap_or_else(|_| Err(broken(format!("no answer in {timeout:?}"))))
            }
        }
    }
}

#[async_trait]
impl MemberLink for SimLink {
    async fn call(
        &self,
        kind: CallKind,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        let what = match kind {
            CallKind::Vote => "vote",
            CallKind::PreVote => "pre-vote",
            CallKind::TransferLeader => "transfer",
        };
        self.exchange(what, timeout, |peer| async move {
            let consensus = peer.subsystems.node.consensus();
            consensus.answer(kind, &body).await.map_err(broken)
        })
        .await
    }

    async fn append(
        &self,
        bodies: BoxStream<'static, Bytes>,
        _: Duration,
    ) -> Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError> {
        let (from, to) = (Place::Replica(self.own), Place::Replica(self.target));
        let is_refused = self.life.is_cancelled() || self.cluster.world.is_refused(from, to);
        let Some(peer) = self
            .cluster
            .peer(self.own, self.target)
            .filter(|_| !is_refused)
        else {
            tokio::time::sleep(DEAD_PAUSE).await;
            return Err(refused("connection refused"));
        };
        // As in HTTP/2, requests flow before the other side has accepted the stream.
        let (answers, receiver) = mpsc::channel(WINDOW);
        tokio::spawn(pipeline(self.clone(), peer, bodies, answers));
        Ok(drain(receiver).boxed())
    }

    async fn snapshot_progress(&self, id: Bytes, timeout: Duration) -> Result<u32, LinkError> {
        let told = self.exchange("snapshot progress", timeout, |peer| async move {
            let next = peer.subsystems.node.consensus().snapshot_progress(&id);
            Ok(Bytes::copy_from_slice(&next.to_le_bytes()))
        });
        let told = told.await?;
        let next = <[u8; 4]>::try_from(&*told).map_err(broken)?;
        Ok(u32::from_le_bytes(next))
    }

    async fn install_snapshot(
        &self,
        vote: Bytes,
        meta: Bytes,
        mut chunks: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        let world = &self.cluster.world;
        let (from, to) = (Place::Replica(self.own), Place::Replica(self.target));
        let resets = world.resets(from, to);
        let is_reset = || world.resets(from, to) != resets;
        let Some(peer) = self.cluster.peer(self.own, self.target) else {
            tokio::time::sleep(world.pipeline_transit()).await;
            return Err(refused("connection refused"));
        };
        let transfer = async {
            let consensus = peer.subsystems.node.consensus();
            let mut snapshot = consensus.take_snapshot(&vote, &meta).map_err(broken)?;
            while let Some(chunk) = chunks.next().await {
                tokio::time::sleep(world.pipeline_transit()).await;
                if !world.pass(from, to, is_reset, "snapshot").await {
                    return Err(broken("the connection broke"));
                }
                snapshot.push(&chunk).map_err(broken)?;
            }
            let installed = snapshot.install().await.map_err(broken);
            tokio::time::sleep(world.pipeline_transit()).await;
            if !world.pass(to, from, is_reset, "snapshot installed").await {
                return Err(broken("the connection broke"));
            }
            installed
        };
        tokio::select! {
            biased;
            () = self.life.cancelled() => {
                tokio::time::sleep(DEAD_PAUSE).await;
                Err(refused("this replica has crashed"))
            }
            () = peer.life.cancelled() => Err(refused("connection reset")),
            answer = tokio::time::timeout(timeout, transfer) => {
                answer.unwrap_or_else(|_| Err(broken(format!("no answer in {timeout:?}"))))
            }
        }
    }
}

fn drain<T: Send + 'static>(receiver: mpsc::Receiver<T>) -> impl futures::Stream<Item = T> + Send {
    futures::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|item| (item, receiver))
    })
}

type Answer = Result<Bytes, LinkError>;

/// One open pipeline of appends: order is kept both ways, messages overlap on their way.
async fn pipeline(
    link: SimLink,
    peer: Arc<Running>,
    bodies: BoxStream<'static, Bytes>,
    answers: mpsc::Sender<Answer>,
) {
    let world = link.cluster.world.clone();
    let (from, to) = (Place::Replica(link.own), Place::Replica(link.target));
    let resets = world.resets(from, to);
    let (sent, on_the_way) = mpsc::channel(WINDOW);
    let (arrived, arriving) = mpsc::channel(WINDOW);
    let (answered, coming_back) = mpsc::channel(WINDOW);

    let send = stamp(link.clone(), true, bodies, sent);
    let carry = deliver(&link, from, to, resets, "append", on_the_way, arrived);
    let requests = drain(arriving).map(|body: Bytes| AppendRequest::decode(&body));
    let requests = requests.take_while(|request| std::future::ready(request.is_ok()));
    let requests = requests.filter_map(|request| std::future::ready(request.ok()));
    let serving = peer.subsystems.node.consensus().append(requests);
    let serving = serving.take_while(|answer| std::future::ready(answer.is_ok()));
    let serving = serving.filter_map(|answer| std::future::ready(answer.ok()));
    let serve = stamp(link.clone(), false, serving.boxed(), answered);
    let back = async {
        let (arrived, mut arriving) = mpsc::channel(WINDOW);
        let carry = deliver(&link, to, from, resets, "appended", coming_back, arrived);
        let hand_over = async {
            while let Some(answer) = arriving.recv().await {
                if answers.send(Ok(answer)).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(carry, hand_over).0.then_some(()).ok_or(())
    };
    let forth = async { Ok(tokio::join!(send, carry, serve).1) };
    // As with TCP, the sender notices at once that the responses have broken off.
    let whole = async { tokio::try_join!(forth, back).is_ok_and(|(is_whole, ())| is_whole) };
    let broke = tokio::select! {
        biased;
        () = link.life.cancelled() => true,
        () = peer.life.cancelled() => true,
        () = answers.closed() => return,
        whole = whole => !whole,
    };
    if broke {
        // The receiver may be gone by now.
        let _ = answers.send(Err(broken("the pipeline broke"))).await;
    }
}

/// Gives each message its time of arrival, in order. `leaves` is true for requests.
async fn stamp(
    link: SimLink,
    leaves: bool,
    mut messages: BoxStream<'static, Bytes>,
    sent: mpsc::Sender<(Instant, Bytes)>,
) {
    let mut last = Instant::now();
    while let Some(message) = messages.next().await {
        if leaves {
            link.cluster.sends(&message, link.own);
        }
        let at = (Instant::now() + link.cluster.world.pipeline_transit()).max(last);
        last = at;
        if sent.send((at, message)).await.is_err() {
            return;
        }
    }
}

/// Delivers messages at their time of arrival. Returns false if the pipeline broke.
async fn deliver(
    link: &SimLink,
    from: Place,
    to: Place,
    resets: u64,
    what: &str,
    mut on_the_way: mpsc::Receiver<(Instant, Bytes)>,
    arrived: mpsc::Sender<Bytes>,
) -> bool {
    let (own, target) = (Place::Replica(link.own), Place::Replica(link.target));
    let is_reset = || link.cluster.world.resets(own, target) != resets;
    while let Some((at, message)) = on_the_way.recv().await {
        tokio::time::sleep_until(at).await;
        if !link.cluster.world.pass(from, to, is_reset, what).await {
            return false;
        }
        if arrived.send(message).await.is_err() {
            return true;
        }
    }
    true
}
