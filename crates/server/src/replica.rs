//! A cluster member: the Raft node and its subsystems, running on the log and state in the data directory.

mod activity;
pub(crate) mod disk;
pub(crate) mod divergence;
pub(crate) mod etcd_guard;
pub(crate) mod etcd_ids;
pub(crate) mod health;
pub(crate) mod host;
pub(crate) mod leader_requests;
pub(crate) mod markers;
mod peers;
pub(crate) mod reads;
pub(crate) mod reload;
mod removed_files;
pub(crate) mod resolved_peers;
pub(crate) mod resources;
pub(crate) mod restore_slot;
pub(crate) mod subsystems;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin::Admin;
use quorate_admin::alarm::Alarms;
use quorate_backup::Backup;
use quorate_coord::Runtimes;
use quorate_coord::milvus::GrpcRootCoord;
use quorate_coord::outbound::GrpcDataNodes;
use quorate_coord::{Clients, Coordinator};
use quorate_etcd_server::EtcdServer;
use quorate_leadership::{Epoch, Node};
use quorate_membership::Membership;
use quorate_objects::store::{Objects, StoredObjects};
use quorate_raft_store::{DataDir, DataDirIdentity, LogMonitor, Member, Options};
use quorate_replica::clock::MemberClocks;
use quorate_replica::consensus::{Consensus, ConsensusParts};
use quorate_replica::links::{GrpcLinks, LinkSettings};
use quorate_replica::machine::MetaMachine;
use quorate_replica::transport::{MemberLinks, MemberNetwork};
use quorate_rpc::forward::{LeaderLocation, Leadership};
use tokio::sync::watch;
use tokio::time::Instant;

use super::ServerError;
use crate::config::Config;
use crate::config::tls::PortSecurity;
use crate::process::threads::Handles;
use etcd_ids::DerivedIds;
use health::ReplicaHealth;
use reads::ReadQueue;
use subsystems::Subsystems;

/// How long a stopping leader waits for its successor.
const HANDOVER: Duration = Duration::from_secs(1);
/// How long a stopping leader keeps running so that its followers can catch up.
const CATCH_UP: Duration = Duration::from_secs(3);

/// How long a stopping replica tries to archive its last entries.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a leader's entries may stay uncommitted before it counts as stalled. Allows for a busy disk.
const STALL: Duration = Duration::from_secs(3);

/// Memory for the newest log entries. Followers that lag further behind are served from the disk.
const LOG_CACHE_BYTES: usize = 8 << 20;

/// The block cache's maximum size: at most an eighth of the container's memory.
fn block_cache_bytes() -> usize {
    let share =
        quorate_runtime::memory::limit_bytes().and_then(|limit| usize::try_from(limit / 8).ok());
    Options::default()
        .block_cache_bytes
        .min(share.unwrap_or(usize::MAX))
}

fn has_applied_own_addition(consensus: &Consensus) -> bool {
    let applied = consensus.store().applied().membership;
    applied
        .membership()
        .get_node(&consensus.node_id())
        .is_some()
}

/// Checks a condition until it has held once.
fn latch(held: &AtomicBool, holds: impl FnOnce() -> bool) -> bool {
    if !held.load(Ordering::Acquire) && holds() {
        held.store(true, Ordering::Release);
    }
    held.load(Ordering::Acquire)
}

quorate_runtime::opaque! {
    /// A member of a cluster.
    pub(super) struct Replica(ReplicaFields);
}

/// The fields of [`Replica`].
pub(super) struct ReplicaFields {
    identity: DataDirIdentity,
    /// Whether the cluster had been formed when this replica started.
    was_formed: bool,
    /// Whether another member was serving as the leader then.
    found_leader: bool,
    /// Whether another member had etcd's authentication enabled then.
    found_auth: bool,
    derived_ids: DerivedIds,
    own_etcd_id: u64,
    subsystems: Subsystems,
    reads: ReadQueue,
    clocks: Arc<MemberClocks>,
    /// The first commit index received from a leader. This replica has caught up once it has applied that index.
    committed: OnceLock<u64>,
    /// Set once [`is_caught_up`](Replica::is_caught_up) and [`has_joined`](Replica::has_joined) hold.
    caught_up: AtomicBool,
    joined: AtomicBool,
    /// When this replica last heard from a leader. Initially the start time.
    leader_heard: Mutex<Instant>,
    started: Instant,
    /// When this replica last knew of a serving leader.
    served: Mutex<Option<Instant>>,
    /// While this replica leads and has uncommitted entries: the commit index, and since when it has not changed.
    unconfirmed: Mutex<Option<(u64, Instant)>>,
    log: LogMonitor,
    /// See [`MemberNetwork::floor`].
    log_floor: Arc<watch::Sender<u64>>,
    health: Arc<ReplicaHealth>,
    links: GrpcLinks,
}

impl Replica {
    /// Opens the log and the state. Starts Raft in the current runtime, and the subsystems in the other runtimes of
    /// `threads`. `tables` limits the open table files of each database.
    pub(super) async fn start(
        config: &Config,
        data_dir: &DataDir,
        identity: DataDirIdentity,
        security: &PortSecurity,
        alarms: Arc<Alarms>,
        threads: &Handles,
        tables: usize,
    ) -> Result<Self, ServerError> {
        let machine = Arc::new(MetaMachine::new());
        let objects = match config.object_store.url.as_str() {
            "" => None,
            _ => {
                let stored = StoredObjects::open(&config.object_store)?;
                Some(Arc::new(stored) as Arc<dyn Objects>)
            }
        };
        let opening = Instant::now();
        let memory = Options {
            open_tables: Some(tables),
            log_cache_bytes: LOG_CACHE_BYTES,
            block_cache_bytes: block_cache_bytes(),
            ..Options::default()
        };
        let (log, store) = quorate_raft_store::open(data_dir, machine.clone(), &memory)?;
        let opened_ms = opening.elapsed().as_millis() as u64;
        let links = GrpcLinks::new(LinkSettings {
            cluster_id: identity.cluster_id.clone(),
            own: identity.node_id,
            process_id: rand::random::<u64>().max(1),
            address: config.known_peer_addr(),
            has_authentication: Box::new(move || machine.auth().is_enabled()),
            options: security.peers.clone(),
            raft: threads.raft.clone(),
            requests: threads.requests.clone(),
            resolved: resolved_peers::read(data_dir.path()),
        });
        let monitor = log.monitor();
        let applied = store.applied().membership;
        let members = applied.membership().nodes();
        let members: Vec<_> = members.map(|(id, member)| (*id, member.clone())).collect();
        links.set_members(&members);
        let reports = divergence::first_reports(&links).await;
        let found_leader = reports
            .iter()
            .any(|report| report.leading && !report.leaderless);
        let replaced = divergence::replaced(data_dir, &links).filter(|_| !found_leader);
        let diverged = replaced.or_else(|| divergence::lost_entries(data_dir, &reports, &monitor));
        if let Some(reason) = diverged {
            markers::DIVERGED.write_reason(data_dir, &reason);
            return Err(ServerError::OutOfService(reason));
        }
        let network = MemberNetwork::new(Arc::new(links.clone()))
            .with_snapshot_rate(config.snapshot.transfer_rate);
        let log_floor = network.floor();
        let consensus = Consensus::start(ConsensusParts {
            cluster_id: identity.cluster_id.clone(),
            member_id: identity.node_id,
            settings: config.raft.clone(),
            network,
            log,
            store,
        })
        .await?;
        // Raft has replayed the log by now.
        let joined = has_applied_own_addition(&consensus);
        let was_formed = consensus.confirm_initialized().await;
        let clocks = Arc::new(MemberClocks::default());
        // Milvus's data nodes do not use TLS.
        let node_tls = security
            .clients
            .tls
            .clone()
            .filter(|_| config.listen_datacoord.is_none());
        let clients = Clients {
            data_nodes: Arc::new(GrpcDataNodes::new(node_tls, threads.dispatch.clone())),
            root_coord: Arc::new(GrpcRootCoord::default()),
            objects,
        };
        let derived_ids = DerivedIds::of_cluster(config, &identity.cluster_id);
        let health = Arc::<ReplicaHealth>::default();
        let peers = Arc::new(peers::GrpcPeers {
            config: config.clone(),
            own: identity.clone(),
            options: security.peers.clone(),
            links: links.clone(),
            health: health.clone(),
            derived_ids: derived_ids.clone(),
        });
        let subsystems = {
            let _requests = threads.requests.enter();
            let runtimes = Runtimes {
                dispatch: threads.dispatch.clone(),
                background: threads.background.clone(),
            };
            let clocks = clocks.clone();
            Subsystems::start(config, consensus, clocks, clients, peers, alarms, runtimes)
        };
        tracing::info!(
            cluster = identity.cluster_id,
            node = identity.node_id.0,
            opened_ms,
            "replica started"
        );
        let own_etcd_id = derived_ids.member(&subsystems.node.state(), identity.node_id);
        let started = Instant::now();
        Ok(Self::from(ReplicaFields {
            joined: joined.into(),
            caught_up: false.into(),
            identity,
            was_formed,
            found_leader,
            found_auth: reports.iter().any(|report| report.has_authentication),
            derived_ids,
            own_etcd_id,
            subsystems,
            reads: ReadQueue::default(),
            clocks,
            committed: OnceLock::new(),
            leader_heard: Mutex::new(started),
            started,
            served: Mutex::default(),
            unconfirmed: Mutex::default(),
            log: monitor,
            log_floor,
            health,
            links,
        }))
    }

    /// Records a message from the leader, with the leader's commit index if the message has one.
    pub(super) fn note_leader(&self, committed: Option<u64>) {
        *self.leader_heard.lock() = Instant::now();
        if let Some(committed) = committed {
            self.committed.get_or_init(|| committed);
        }
    }

    /// If this replica leads, records that as contact with a leader. Its whole log is committed, or soon will be.
    fn note_own_lead(&self) {
        let consensus = self.consensus();
        if consensus.leading_term().is_some() {
            self.note_leader(Some(consensus.last_log().1));
        }
    }

    /// Time since a leader was last heard from; zero when this replica leads.
    pub(super) fn leaderless_for(&self) -> Duration {
        self.note_own_lead();
        self.leader_heard.lock().elapsed()
    }

    /// Time since this replica last knew of a serving leader, or `None` if it has known none since its start. Call it
    /// often: it samples the state only when called.
    ///
    /// Raft's state is not enough: a leader that has lost its quorum still considers itself the leader, and sends
    /// heartbeats to the remaining members.
    pub(super) fn served_ago(&self) -> Option<Duration> {
        let consensus = self.consensus();
        let serves = |epoch: Arc<Epoch>| epoch.check_lease().is_ok();
        let is_served = match consensus.leader().map(|(id, _)| id) {
            Some(own) if own == self.identity.node_id => self.node().epoch().is_ok_and(serves),
            Some(leader) => {
                consensus.follows_leader()
                    && self
                        .links
                        .peer(leader)
                        .is_some_and(|peer| peer.problem().is_none())
                    && !self
                        .health
                        .is_leaderless(leader, self.node().applied_index())
            }
            None => false,
        };
        let seen = is_served.then(Instant::now);
        let mut served = self.served.lock();
        *served = seen.max(*served);
        served.map(|at| at.elapsed())
    }

    /// Why requests cannot be forwarded to the leader that this replica follows, if they cannot.
    pub(super) fn leader_problem(&self) -> Option<String> {
        let consensus = self.consensus();
        let (leader, _) = consensus
            .leader()
            .filter(|_| self.leader_heard.lock().elapsed() < consensus.timing().election_max)?;
        let peer = self.links.peer(leader)?;
        let problem = peer.problem()?.text;
        Some(format!(
            "this replica hears from the leader (replica {leader}), but cannot send it requests at {}: {problem}; check \
             that address and the network",
            peer.address()
        ))
    }

    /// Whether entries have stayed uncommitted for too long, on this replica or on its leader. Call it often: it
    /// samples the state only when called.
    ///
    /// Heartbeats do not reveal a stall: a member responds to them even if its disk hangs or its log has a gap.
    pub(super) fn is_stalled(&self) -> bool {
        let consensus = self.consensus();
        let mut unconfirmed = self.unconfirmed.lock();
        *unconfirmed = consensus.uncommitted_since().map(|committed| {
            let before = unconfirmed.filter(|(index, _)| *index == committed);
            before.unwrap_or_else(|| (committed, Instant::now()))
        });
        if let Some((_, since)) = *unconfirmed {
            return since.elapsed() >= STALL;
        }
        let applied = self.node().applied_index();
        let leader = consensus.leader().map(|(id, _)| id);
        leader.is_some_and(|leader| self.health.is_stalled(leader, applied))
    }

    pub(super) fn started_ago(&self) -> Duration {
        self.started.elapsed()
    }

    /// Time since this replica last knew of a serving leader, or since its start if it has known none.
    pub(super) fn unserved_for(&self) -> Duration {
        let served = self.served_ago();
        served.unwrap_or_else(|| self.started.elapsed())
    }

    pub(super) fn log(&self) -> &LogMonitor {
        &self.log
    }

    /// The lowest log index that is still replicated; see [`MemberNetwork::floor`].
    pub(super) fn log_floor(&self) -> &watch::Sender<u64> {
        &self.log_floor
    }

    pub(super) fn health(&self) -> &ReplicaHealth {
        &self.health
    }

    /// The connections to the other members.
    pub(super) fn links(&self) -> &GrpcLinks {
        &self.links
    }

    /// This replica's entry in the member list, if it has one.
    pub(super) fn listed_address(&self) -> Option<Member> {
        let mut members = self.consensus().members().into_iter();
        let own = members.find(|(id, _)| *id == self.identity.node_id);
        own.map(|(_, member)| member)
    }

    /// Returns a warning if the member list has a different peer address than this replica advertises. A changed client
    /// address needs no warning, because it is published automatically.
    pub(super) fn address_mismatch(&self, config: &Config) -> Option<String> {
        let node = self.identity.node_id;
        let listed = self.listed_address()?;
        (config.known_peer_addr()? != listed.peer_addr).then(|| {
            let client = Some(config.attributes().client_address).filter(|it| !it.is_empty());
            let known = format!("{}={}", listed.peer_addr, listed.client_addr);
            let own = format!("{}={}", config.peer_addr(), client.unwrap_or(listed.client_addr));
            format!(
                "this replica is registered as {known} but advertises {own}; run `quorate member update {node} \
                 {own}` (`quorate member relocate` if most replicas have moved), or correct quorate.advertise"
            )
        })
    }

    pub(super) fn is_formed(&self) -> bool {
        self.was_formed || self.consensus().is_initialized()
    }

    pub(super) fn identity(&self) -> &DataDirIdentity {
        &self.identity
    }

    pub(super) fn node(&self) -> &Arc<Node> {
        &self.subsystems.node
    }

    pub(super) fn etcd(&self) -> &Arc<EtcdServer> {
        &self.subsystems.etcd
    }

    pub(super) fn backup(&self) -> &Arc<Backup> {
        &self.subsystems.backup
    }

    pub(super) fn admin(&self) -> &Arc<Admin> {
        &self.subsystems.admin
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.subsystems.membership
    }

    pub(super) fn coordinator(&self) -> &Arc<Coordinator> {
        &self.subsystems.coordinator
    }

    pub(super) fn consensus(&self) -> &Consensus {
        self.node().consensus()
    }

    /// The wall clocks of all replicas, as far as they are known.
    pub(super) fn clocks(&self) -> &MemberClocks {
        &self.clocks
    }

    /// Whether this replica has applied every entry that was committed when it first heard from a leader.
    pub(super) fn is_caught_up(&self) -> bool {
        latch(&self.caught_up, || {
            self.note_own_lead();
            let applied = self.node().applied_index();
            self.committed
                .get()
                .is_some_and(|committed| applied >= *committed)
        })
    }

    /// Whether the state includes this member's addition. In the process that joined, it must also have caught up.
    pub(super) fn has_joined(&self) -> bool {
        latch(&self.joined, || {
            has_applied_own_addition(self.consensus()) && self.is_caught_up()
        })
    }

    /// If this replica leads, waits up to [`CATCH_UP`] until the other members have a quorum without it.
    pub(super) async fn wait_dispensable(&self) {
        let consensus = self.consensus();
        if !consensus.wait_dispensable(CATCH_UP).await {
            tracing::warn!(
                "there is no quorum without this replica: other replicas are down or still catching up"
            );
        }
    }

    /// Stops serving, transfers leadership and stops Raft. After an orderly stop the data can be trusted, so the last
    /// entries are archived first, unless another replica leads and will archive them.
    pub(super) async fn stop(&self, is_orderly: bool) {
        let is_follower = matches!(self.node().leader(), LeaderLocation::There(_));
        self.node().stop().await;
        let consensus = self.consensus();
        consensus.explain_handover("it is shutting down");
        if consensus.leading_term().is_some()
            && let Some(target) = consensus.successor()
        {
            let transfer = tokio::time::timeout(HANDOVER, consensus.transfer_leadership(target));
            let done = matches!(transfer.await, Ok(Ok(())));
            tracing::info!(target = target.0, done, "leadership transferred");
        }
        if is_orderly && !is_follower {
            self.flush_backup().await;
        }
        consensus.shutdown().await;
    }

    /// Archives the last log entries at shutdown, because there may be no next leader to do so.
    async fn flush_backup(&self) {
        let problem = match tokio::time::timeout(FLUSH_TIMEOUT, self.backup().flush()).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the target did not respond within {FLUSH_TIMEOUT:?}"),
        };
        tracing::warn!(
            "the backup may lack the last writes, so keep this data directory: {problem}"
        );
    }
}
