//! gRPC connections to the other members.

mod addresses;
mod connection;
pub mod recognition;
mod repeated_log;
mod resolver;
mod round_trips;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::stream::BoxStream;
use parking_lot::Mutex;
use quorate_raft_store::{Member, MemberId};
use quorate_rpc::PeerLink;
use quorate_rpc::channel::ChannelOptions;
use quorate_rpc::peer::{PeerCall, Route};
use quorate_rpc::socket::unix_path;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::transport::{CallKind, Contact, LinkError, MemberLink, MemberLinks};
use addresses::PeerAddresses;
use recognition::OwnProcess;

pub use connection::{PeerConnection, PeerProblem};
pub use repeated_log::RepeatedLog;

/// Idle heartbeat streams that are kept for each member.
const IDLE_STREAMS_MAX: usize = 32;

/// What the connections of one member to the others are made with.
pub struct LinkSettings {
    /// The cluster.
    pub cluster_id: String,
    /// This member.
    pub own: MemberId,
    /// A random number other than 0, by which peers tell this process from others with its member ID.
    pub process_id: u64,
    /// The peer address that this process advertises, if it knows one.
    pub address: Option<String>,
    /// Whether etcd's authentication is enabled. A member without a state cannot know that otherwise.
    pub has_authentication: Box<dyn Fn() -> bool + Send + Sync>,
    /// TLS and timeouts.
    pub options: ChannelOptions,
    /// Runs the connections for Raft.
    pub raft: Handle,
    /// Runs the connections for clients' requests.
    pub requests: Handle,
    /// What [`GrpcLinks::resolved`] returned before a restart. It is used only while DNS does not respond.
    pub resolved: BTreeMap<String, SocketAddr>,
}

/// Keeps this member connected to all others. Cheap to clone.
#[derive(Clone)]
pub struct GrpcLinks(Arc<Shared>);

struct Shared {
    settings: Arc<LinkSettings>,
    process: Arc<OwnProcess>,
    changed: watch::Sender<()>,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    addresses: PeerAddresses,
    connections: BTreeMap<MemberId, Arc<PeerConnection>>,
}

impl GrpcLinks {
    /// No connections yet; see [`set_members`](MemberLinks::set_members).
    pub fn new(settings: LinkSettings) -> Self {
        Self(Arc::new(Shared {
            process: Arc::new(OwnProcess::new(settings.process_id)),
            settings: Arc::new(settings),
            changed: watch::Sender::new(()),
            peers: Mutex::default(),
        }))
    }

    /// See [`LinkSettings::process_id`].
    pub fn process_id(&self) -> u64 {
        self.0.process.id
    }

    /// The connection to a member, if it is one.
    pub fn peer(&self, member: MemberId) -> Option<Arc<PeerConnection>> {
        self.0.peers.lock().connections.get(&member).cloned()
    }

    /// The connections to all other members.
    pub fn peers(&self) -> BTreeMap<MemberId, Arc<PeerConnection>> {
        self.0.peers.lock().connections.clone()
    }

    /// The link to a member.
    ///
    /// # Errors
    /// Why it is not connected.
    pub fn connected(&self, member: MemberId) -> Result<PeerLink, Status> {
        let unknown = || Status::unavailable(format!("replica {member} is not known as a member"));
        self.peer(member).ok_or_else(unknown)?.link()
    }

    /// The socket addresses at which members last responded, by their peer addresses. IP addresses are left out.
    pub fn resolved(&self) -> BTreeMap<String, SocketAddr> {
        let peers = self.peers().into_values();
        let named = peers.filter(|peer| {
            peer.address().parse::<SocketAddr>().is_err() && unix_path(peer.address()).is_none()
        });
        let known = named.filter_map(|peer| {
            let before = || self.0.settings.resolved.get(peer.address()).copied();
            Some((peer.address().to_owned(), peer.socket().or_else(before)?))
        });
        known.collect()
    }

    /// Connects to a member at the address where it was found, until its address in the membership changes.
    pub fn override_address(&self, member: MemberId, address: &str) {
        let mut peers = self.0.peers.lock();
        if peers.addresses.override_address(member, address) {
            self.connect(&mut peers, member, address.to_owned());
        }
    }

    /// The connection to a member at this address. It replaces one to another address.
    fn connect(&self, peers: &mut Peers, member: MemberId, address: String) -> Arc<PeerConnection> {
        let known = peers.connections.get(&member);
        if let Some(known) = known.filter(|known| known.address() == address) {
            return known.clone();
        }
        let Shared {
            settings,
            process,
            changed,
            ..
        } = &*self.0;
        let route = Route {
            cluster_id: settings.cluster_id.clone(),
            from: settings.own.0,
            to: member.0,
        };
        let peer = PeerConnection::open(
            route,
            address,
            settings.clone(),
            process.clone(),
            changed.clone(),
        );
        let peer = Arc::new(peer);
        peers.connections.insert(member, peer.clone());
        peer
    }
}

#[async_trait]
impl MemberLinks for GrpcLinks {
    fn link(&self, target: MemberId, member: &Member) -> Arc<dyn MemberLink> {
        // openraft asks for a link to a new member before it reports the new membership.
        let first = self.peer(target).unwrap_or_else(|| {
            self.connect(&mut self.0.peers.lock(), target, member.peer_addr.clone())
        });
        Arc::new(GrpcLink {
            links: self.clone(),
            target,
            last: Mutex::new(first),
            idle: Mutex::default(),
        })
    }

    fn set_members(&self, members: &[(MemberId, Member)]) {
        let LinkSettings { own, address, .. } = &*self.0.settings;
        let listed = members
            .iter()
            .find(|(id, _)| id == own)
            .zip(address.as_ref());
        let is_displaced = listed.is_some_and(|((_, it), address)| it.peer_addr != *address);
        self.0
            .process
            .is_displaced
            .store(is_displaced, Ordering::Relaxed);
        let mut peers = self.0.peers.lock();
        let others = members.iter().filter(|(id, _)| id != own);
        let listed = others.map(|(id, member)| (*id, member.peer_addr.clone()));
        let addresses = peers.addresses.set_listed(listed.collect());
        peers.connections.retain(|id, _| addresses.contains_key(id));
        for (id, address) in addresses {
            self.connect(&mut peers, id, address);
        }
    }

    fn is_displaced(&self) -> bool {
        self.0.process.is_displaced.load(Ordering::Relaxed)
    }

    fn contact(&self, member: MemberId) -> Contact {
        self.peer(member)
            .map(|peer| peer.contact())
            .unwrap_or_default()
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    async fn accepts_connections(&self, member: MemberId, timeout: Duration) -> bool {
        let Some(peer) = self.peer(member).filter(|peer| peer.socket().is_some()) else {
            return false;
        };
        let connecting = quorate_rpc::socket::connect(peer.address(), peer.socket());
        matches!(tokio::time::timeout(timeout, connecting).await, Ok(Ok(_)))
    }
}

/// A stream that carries one heartbeat at a time. Opening a stream for each would cost more than the heartbeat.
struct HeartbeatStream {
    requests: UnboundedSender<Bytes>,
    responses: BoxStream<'static, Result<Bytes, Status>>,
}

/// Raft's link to a member.
struct GrpcLink {
    links: GrpcLinks,
    target: MemberId,
    /// Kept for a member that is being removed: it still receives the entry that removes it.
    last: Mutex<Arc<PeerConnection>>,
    idle: Mutex<Vec<HeartbeatStream>>,
}

impl GrpcLink {
    async fn peer(&self, timeout: Duration) -> Result<PeerLink, LinkError> {
        let peer = {
            let mut last = self.last.lock();
            if let Some(current) = self.links.peer(self.target) {
                *last = current;
            }
            last.clone()
        };
        peer.first_link(timeout).await.map_err(failed)
    }

    async fn send_heartbeat(&self, body: Bytes, timeout: Duration) -> Result<Bytes, LinkError> {
        let is_duplicate = self.last.lock().is_duplicate();
        let idle = self.idle.lock().pop().filter(|_| !is_duplicate);
        // If the stream has ended, `responses` has the reason.
        let mut stream = match idle {
            Some(stream) => {
                let _ = stream.requests.unbounded_send(body);
                stream
            }
            None => {
                let (requests, bodies) = unbounded();
                let _ = requests.unbounded_send(body);
                let peer = self.peer(timeout).await?;
                let responses = peer.heartbeat_stream(bodies.boxed(), timeout).await;
                HeartbeatStream {
                    requests,
                    responses: responses.map_err(failed)?,
                }
            }
        };
        let response = stream.responses.next().await;
        let response = response.ok_or_else(LinkError::closed)?.map_err(failed)?;
        // Only now: a caller that stops waiting drops the stream, so a late response is never matched to another request.
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_STREAMS_MAX {
            idle.push(stream);
        }
        Ok(response)
    }
}

fn failed(status: Status) -> LinkError {
    LinkError {
        reason: status.message().to_owned(),
        unreachable: matches!(
            status.code(),
            Code::Unavailable | Code::FailedPrecondition | Code::PermissionDenied
        ),
    }
}

#[async_trait]
impl MemberLink for GrpcLink {
    async fn call(
        &self,
        kind: CallKind,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        let kind = match kind {
            CallKind::Vote => PeerCall::Vote,
            CallKind::PreVote => PeerCall::PreVote,
            CallKind::TransferLeader => PeerCall::TransferLeader,
        };
        let peer = self.peer(timeout).await?;
        peer.call(kind, body, timeout).await.map_err(failed)
    }

    async fn append(
        &self,
        bodies: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError> {
        let peer = self.peer(timeout).await?;
        // An open stream outlives its link.
        let connection = self.last.lock().clone();
        let bodies = bodies
            .take_while(move |_| std::future::ready(!connection.is_duplicate()))
            .boxed();
        let responses = peer.append_stream(bodies, timeout).await.map_err(failed)?;
        Ok(responses.map(|response| response.map_err(failed)).boxed())
    }

    async fn heartbeat(&self, body: Bytes, timeout: Duration) -> Result<Bytes, LinkError> {
        let response = self.send_heartbeat(body, timeout).await;
        // The other streams were on the same connection, and each would lose a heartbeat.
        response.inspect_err(|_| self.idle.lock().clear())
    }

    async fn snapshot_progress(&self, id: Bytes, timeout: Duration) -> Result<u32, LinkError> {
        let peer = self.peer(timeout).await?;
        peer.snapshot_progress(id, timeout).await.map_err(failed)
    }

    async fn install_snapshot(
        &self,
        vote: Bytes,
        meta: Bytes,
        chunks: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        let peer = self.peer(timeout).await?;
        let installed = peer.install_snapshot(vote, meta, chunks, timeout);
        installed.await.map_err(failed)
    }
}
