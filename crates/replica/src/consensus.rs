//! This replica's Raft node: proposals, linearizable reads, leadership, membership, and peer RPCs.

mod appends;
mod confirmation;
mod election;
mod fork;
mod heartbeats;
mod member_calls;
mod members;
mod start;
mod status;
mod transfer;
mod upkeep;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::{ClientWriteError, Fatal, ForwardToLeader, LinearizableReadError, RaftError};
use openraft::metrics::WaitError;
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::vote::RaftLeaderId;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use quorate_planted::planted;
use quorate_raft_store::types::term_of;
use quorate_raft_store::{LogMonitor, Member, MemberId, Payload, Raft, StateStore, TypeConfig};
use quorate_rpc::answer_wait::{self, GivenUp};
use quorate_runtime::Opaque;

use crate::error::{ConsensusError, Result};
use crate::handover::HandoverReasons;
use crate::incoming_snapshot::Incoming;
use crate::machine::MetaMachine;
use crate::transport::{Commits, MemberLinks, ReplicationAcks, SentRequest};

pub use fork::new_epoch_id;
pub use member_calls::{AppendRequest, IncomingSnapshot, RaftCallError};
pub use members::{MembershipChange, MembershipView, quorum};
pub use start::{ConsensusParts, StartError};
pub use status::{Changes, RaftRole, RaftStatus};

/// This replica's Raft node.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) raft: Opaque<Raft<MetaMachine>>,
    store: Opaque<StateStore<MetaMachine>>,
    log: Opaque<LogMonitor>,
    acks: Arc<ReplicationAcks>,
    commits: Arc<Commits>,
    handovers: Arc<HandoverReasons>,
    links: Arc<dyn MemberLinks>,
    election: Arc<election::Election>,
    heartbeats: Arc<heartbeats::Heartbeats>,
    acknowledged: Arc<Mutex<appends::Acknowledged>>,
    /// The term that this replica leads without serving, because it hands leadership over; 0 = none.
    resigned: Arc<AtomicU64>,
    /// Why writes are refused; `None` = they are taken.
    read_only: Arc<ArcSwapOption<String>>,
    /// Snapshots that are being received.
    incoming: Incoming,
    forks: Arc<fork::Forks>,
}

/// An applied entry.
#[derive(Clone, Debug)]
pub struct AppliedCommand {
    /// Term of the entry.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
    /// What apply answered.
    pub reply: Bytes,
}

impl Consensus {
    /// The state store.
    pub fn store(&self) -> &StateStore<MetaMachine> {
        &self.store
    }

    /// Reads the log. Only the entries that are applied are known to be committed.
    pub fn log(&self) -> &LogMonitor {
        &self.log
    }

    /// How many applied entries stay in the log when it is purged, unless it is too large.
    pub fn entries_kept(&self) -> u64 {
        self.raft.config().max_in_snapshot_log_to_keep
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> String {
        self.raft.config().cluster_name.clone()
    }

    /// Waits until entry `index` is applied here: its rows can be read, and watchers have its events.
    ///
    /// # Errors
    /// `NotReady`: it is not applied in time, or this replica has stopped.
    pub async fn wait_applied(&self, index: u64, timeout: Duration) -> Result<()> {
        if planted("early-reads") {
            return Ok(());
        }
        let stopped = async {
            let mut server = self.raft.server_metrics();
            while server.changed().await.is_ok() {}
        };
        let problem = tokio::select! {
            biased;
            () = self.store.wait_applied(index) => return Ok(()),
            () = stopped => "this replica has stopped".to_owned(),
            () = tokio::time::sleep(timeout) => format!("timed out after {timeout:?}"),
        };
        Err(ConsensusError::NotReady(format!(
            "this replica has not applied log index {index}: {problem}"
        )))
    }

    /// This replica's id.
    pub fn node_id(&self) -> MemberId {
        *self.raft.node_id()
    }

    /// openraft's metrics of the Raft node.
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The term this replica is in.
    pub fn term(&self) -> u64 {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().vote.leader_id.term()
    }

    /// The term this replica leads, if a quorum has elected it.
    pub fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader
            && metrics.current_leader == Some(*self.raft.node_id())
            && metrics.vote.committed;
        leads.then(|| metrics.vote.leader_id.term())
    }

    /// The leader as this replica knows it.
    pub fn leader(&self) -> Option<(MemberId, Member)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader?;
        let member = metrics.membership_config.membership().get_node(&id)?;
        Some((id, member.clone()))
    }

    /// The ID of [`leader`](Self::leader), without copying its addresses.
    pub fn leader_id(&self) -> Option<MemberId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let is_known = |id: &MemberId| members.get_node(id).is_some();
        metrics.current_leader.filter(is_known)
    }

    /// Whether the leader lease still runs. It counts from the *sending* of the last messages that a quorum
    /// acknowledged (Raft dissertation §6.4.1), and is longer while that quorum is only slow. A lone voter is its own
    /// quorum.
    ///
    /// The clock stands still while the machine is suspended, and others elect meanwhile. So an ended lease is enough
    /// to refuse a call, but a running one is not enough to answer it: see [`barrier`](Self::barrier).
    pub fn lease_runs(&self) -> bool {
        self.leads_with_quorum_within(self.timing().lease())
    }

    /// Whether it is too early for a successor to serve. That takes an election timeout and an election; a quorum
    /// whose disks stall meanwhile elects nobody.
    fn is_without_successor(&self) -> bool {
        self.leads_with_quorum_within(self.timing().election_max * 2)
    }

    fn leads_with_quorum_within(&self, time: Duration) -> bool {
        let resigned = self.resigned.load(Ordering::Acquire);
        self.leading_term().is_some_and(|term| term != resigned)
            && (planted("lease-unchecked") || self.keeps_quorum(time))
    }

    /// Whether a quorum has responded within `time`, or longer if it is only slow, and is not known to be down since.
    fn keeps_quorum(&self, time: Duration) -> bool {
        !self.is_quorum_down() && self.hears_quorum_within(self.extended(time))
    }

    /// Whether this replica leads, and a quorum has responded to a request of the last `time`.
    fn hears_quorum_within(&self, time: Duration) -> bool {
        let is_recent = |term| self.has_quorum(term, |sent| self.acks.now() < sent.at + time);
        self.leading_term().is_some_and(is_recent)
    }

    /// Whether the newest request of this term that a quorum has answered is `recent` enough. A lone voter needs no
    /// answer.
    fn has_quorum(&self, term: u64, recent: impl Fn(SentRequest) -> bool) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let own = *self.raft.node_id();
        let mut voters = membership.voter_ids();
        if voters.next() == Some(own) && voters.next().is_none() {
            return true;
        }
        let answered = self.acks.quorum_acked(membership, own, term);
        answered.is_some_and(recent)
    }

    /// Waits until a quorum has answered a request that was sent in `term` after `mark`.
    async fn confirmed(&self, term: Option<u64>, mark: u64) -> Result<()> {
        let mut answers = self.acks.subscribe();
        let mut server = self.raft.server_metrics();
        loop {
            let Some(term) = self.leading_term().filter(|now| term == Some(*now)) else {
                return Err(self.not_leader(&ForwardToLeader::empty()));
            };
            if self.has_quorum(term, |sent| sent.order > mark) {
                return Ok(());
            }
            tokio::select! {
                // It cannot fail: `self.acks` holds the sender.
                _ = answers.changed() => {}
                changed = server.changed() => if changed.is_err() {
                    return Err(ConsensusError::NotReady("this replica has stopped".into()));
                }
            }
        }
    }

    fn not_leader(&self, forward: &ForwardToLeader<TypeConfig>) -> ConsensusError {
        let hint = forward
            .leader_node
            .as_ref()
            .map(|member| member.client_addr.clone())
            .or_else(|| self.leader().map(|(_, member)| member.client_addr));
        ConsensusError::NotLeader { hint }
    }

    /// Waits until a new leader can [`propose`](Self::propose): openraft rejects proposals until a quorum has
    /// acknowledged the first entry of the term. Also returns when `term` is over.
    ///
    /// # Errors
    /// `NotReady`: no quorum responded in time, or this replica has stopped.
    pub async fn wait_writable(&self, term: u64, timeout: Duration) -> Result<()> {
        let wait = self.raft.wait(Some(timeout));
        let writable = pin!(wait.metrics(
            |metrics| {
                let mut voters = metrics.membership_config.membership().voter_ids();
                metrics.last_quorum_acked.is_some()
                    || voters.all(|id| id == metrics.id)
                    || metrics.vote.leader_id.term() > term
            },
            "the first acknowledgement of the term",
        ));
        let waited = self.with_quorum(timeout, writable).await;
        let waited = waited.and_then(|waited| waited.map_err(wait_failure));
        waited.map(drop).map_err(ConsensusError::NotReady)
    }

    /// Sets whether another proposal waits for those in flight. Its entry then carries their commit index.
    pub fn set_entry_waiting(&self, is_waiting: bool) {
        self.commits.set_entry_waiting(is_waiting);
    }

    /// Puts an entry into the log and waits until it is applied here.
    ///
    /// # Errors
    /// `NotLeader`: it was not proposed. `Unknown`: it may still be applied.
    pub async fn propose(&self, payload: Bytes, timeout: Duration) -> Result<AppliedCommand> {
        // Without a quorum, the entry would stay in the log with an unknown outcome.
        if self.leading_term().is_some() && !self.keeps_quorum(self.timing().election_max) {
            return Err(self.not_leader(&ForwardToLeader::empty()));
        }
        let written = pin!(self.raft.client_write(Payload(payload)));
        match self.with_quorum(timeout, written).await {
            Err(reason) => Err(ConsensusError::Unknown(reason)),
            Ok(Ok(response)) => Ok(AppliedCommand {
                term: term_of(&response.log_id),
                index: response.log_id.index,
                reply: response.data.0,
            }),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(self.not_leader(&forward))
            }
            Ok(Err(RaftError::APIError(error))) => Err(ConsensusError::Unknown(error.to_string())),
            // The others may have committed the entry even if writing it failed here.
            Ok(Err(RaftError::Fatal(fatal))) => Err(ConsensusError::Unknown(stopped(&fatal))),
        }
    }

    /// Confirms with a quorum that this replica leads, and waits until it has applied all that was
    /// committed before (ReadIndex, Raft dissertation §6.4).
    ///
    /// # Errors
    /// `NotLeader`, or `NotReady` without a quorum in time or when this replica has stopped.
    pub async fn barrier(&self, timeout: Duration) -> Result<()> {
        if planted("unconfirmed-reads") && self.leading_term().is_some() {
            return Ok(());
        }
        // ReadIndex sends heartbeats, too.
        if self.heartbeats.are_paused() && self.leading_term().is_some() {
            return Err(ConsensusError::NotReady(
                "leadership is not confirmed: this replica has lost its quorum".into(),
            ));
        }
        let confirmed = pin!(async {
            let (term, mark) = (self.leading_term(), self.acks.mark());
            self.heartbeats.send_now();
            // openraft supplies only the read index. Its lease never expires, and confirms nothing.
            let linearizer = self
                .raft
                .get_read_linearizer(LinearizerOption::new(None, true).with_wait_timeout(timeout))
                .await
                .map_err(|error| match error {
                    RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                        self.not_leader(&forward)
                    }
                    RaftError::APIError(_) => {
                        ConsensusError::NotReady("no quorum has confirmed its leadership".into())
                    }
                    RaftError::Fatal(fatal) => ConsensusError::NotReady(stopped(&fatal)),
                })?;
            self.confirmed(term, mark).await?;
            linearizer
                .await_ready(&self.raft)
                .await
                .map_err(|fatal| ConsensusError::NotReady(stopped(&fatal)))?;
            Ok(())
        });
        self.with_quorum(timeout, confirmed)
            .await
            .unwrap_or_else(|reason| {
                Err(ConsensusError::NotReady(format!(
                    "leadership is not confirmed: {reason}"
                )))
            })
    }

    /// Waits for something that needs a quorum, but not much longer than an election takes: by then the caller should
    /// ask the new leader.
    async fn with_quorum<T>(
        &self,
        timeout: Duration,
        answer: Pin<&mut impl Future<Output = T>>,
    ) -> std::result::Result<T, String> {
        answer_wait::wait_for_answer(timeout, || self.is_without_successor(), answer)
            .await
            .map_err(|given_up| match given_up {
                GivenUp::TimedOut => format!("no quorum responded within {timeout:?}"),
                GivenUp::InVain => "this replica has lost its quorum".to_owned(),
            })
    }
}

fn stopped(fatal: &Fatal<TypeConfig>) -> String {
    format!("this replica has stopped: {fatal}")
}

/// openraft's own text lists all its metrics.
fn wait_failure(error: WaitError) -> String {
    match error {
        WaitError::Timeout(limit, _) => format!("no quorum responded within {limit:?}"),
        WaitError::ShuttingDown => "this replica has stopped".to_owned(),
    }
}
