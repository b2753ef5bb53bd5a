//! Implements openraft's network interface over a link that carries opaque bytes between members: gRPC in production,
//! simulated messages in the simulation.

mod acks;
mod commits;
mod history;
mod prefixes;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::{OptionalSend, RaftNetworkFactory};
use parking_lot::Mutex;
use quorate_raft_store::codec;
use quorate_raft_store::types::term_of;
use quorate_raft_store::{
    Member, MemberId, SnapshotData, SnapshotMeta, SnapshotTransfers, StateStore, TypeConfig, Vote,
};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clock::Clocks;
use crate::handover::HandoverReasons;
use crate::machine::{MetaMachine, SharedHistory};

use prefixes::KnownPrefixes;

pub use acks::{ReplicationAcks, SentRequest};
pub(crate) use commits::Commits;
pub(crate) use history::trailer_of;

/// How long the other side may take to say which part of a snapshot it has.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a message got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct LinkError {
    /// For logs.
    pub reason: String,
    /// The member cannot be reached: worth a pause before the next try.
    pub unreachable: bool,
}

impl LinkError {
    pub(crate) fn closed() -> Self {
        Self {
            reason: "the peer closed the stream".to_owned(),
            unreachable: false,
        }
    }
}

/// What a short call is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// RequestVote.
    Vote,
    /// The same without a change of term.
    PreVote,
    /// Hand leadership over.
    TransferLeader,
}

/// A link to one other member.
#[async_trait]
pub trait MemberLink: Send + Sync + 'static {
    /// Makes one short call.
    async fn call(
        &self,
        kind: CallKind,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, LinkError>;

    /// A pipeline of appends; answers come in the order of the requests.
    async fn append(
        &self,
        bodies: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError>;

    /// Sends one append without entries. It does not wait for other appends, or for earlier heartbeats.
    async fn heartbeat(&self, body: Bytes, timeout: Duration) -> Result<Bytes, LinkError> {
        let mut answers = self
            .append(futures::stream::iter([body]).boxed(), timeout)
            .await?;
        answers
            .next()
            .await
            .unwrap_or_else(|| Err(LinkError::closed()))
    }

    /// Number of the first chunk of a snapshot that the other side needs. It may have kept earlier ones.
    async fn snapshot_progress(&self, _id: Bytes, _timeout: Duration) -> Result<u32, LinkError> {
        Ok(0)
    }

    /// Sends a snapshot, or the chunks of it that are missing.
    async fn install_snapshot(
        &self,
        vote: Bytes,
        meta: Bytes,
        chunks: BoxStream<'static, Bytes>,
        timeout: Duration,
    ) -> Result<Bytes, LinkError>;
}

/// The last measurements of the round trip to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrip {
    /// Their median, which includes the delays of busy hosts.
    pub typical: Duration,
    /// The shortest, which is close to that of the network alone.
    pub shortest: Duration,
}

/// The state of the connection to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// Whether the member has responded on a connection that is still open.
    pub is_connected: bool,
    /// The start of the last connection attempt, if that was refused: the member's process was not running then. A
    /// timeout proves nothing, and is not recorded.
    pub refused_at: Option<Instant>,
    /// Zero before the first connection. It is kept while the member is down.
    pub round_trip: RoundTrip,
}

/// The connections to the other members.
#[async_trait]
pub trait MemberLinks: Send + Sync + 'static {
    /// A link to a member.
    fn link(&self, target: MemberId, member: &Member) -> Arc<dyn MemberLink>;

    /// Stays connected to exactly these members from now on.
    fn set_members(&self, _members: &[(MemberId, Member)]) {}

    /// Whether this process advertises another peer address than those members have for it.
    fn is_displaced(&self) -> bool {
        false
    }

    /// The state of the connection to a member.
    fn contact(&self, member: MemberId) -> Contact;

    /// Notifies when a connection is established or refused.
    fn changes(&self) -> watch::Receiver<()>;

    /// Whether the member's host accepts a connection in time. The kernel does so even if the process gets no CPU.
    async fn accepts_connections(&self, member: MemberId, timeout: Duration) -> bool;
}

/// openraft's factory of connections.
#[derive(Clone)]
pub struct MemberNetwork {
    links: Arc<dyn MemberLinks>,
    acks: Arc<ReplicationAcks>,
    commits: Arc<Commits>,
    prefixes: Arc<KnownPrefixes>,
    handovers: Arc<HandoverReasons>,
    floor: Arc<watch::Sender<u64>>,
    chunk_bytes: usize,
    snapshot_timeout: Duration,
    pace: Pace,
    transfers: SnapshotTransfers,
    history: SharedHistory,
}

/// How fast a snapshot is sent, in bytes a second; 0 = as fast as it goes.
#[derive(Clone, Copy, Debug, Default)]
struct Pace(u64);

impl Pace {
    /// Waits for as long as this many bytes take at this rate.
    async fn wait(self, bytes: usize) {
        if self.0 > 0 {
            let seconds = bytes as f64 / self.0 as f64;
            tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        }
    }
}

impl MemberNetwork {
    /// A network over these links.
    pub fn new(links: Arc<dyn MemberLinks>) -> Self {
        Self {
            links,
            acks: Arc::default(),
            commits: Arc::default(),
            prefixes: Arc::default(),
            handovers: Arc::default(),
            floor: Arc::new(watch::Sender::new(0)),
            chunk_bytes: 256 << 10,
            snapshot_timeout: Duration::from_secs(600),
            pace: Pace::default(),
            transfers: SnapshotTransfers::default(),
            history: Arc::default(),
        }
    }

    /// Uses these clocks instead of the machine's.
    #[must_use]
    pub fn with_clocks(mut self, clocks: Arc<dyn Clocks>) -> Self {
        self.acks = Arc::new(ReplicationAcks::new(clocks));
        self
    }

    /// The answers to requests that were sent over it.
    pub fn acks(&self) -> Arc<ReplicationAcks> {
        self.acks.clone()
    }

    pub(crate) fn commits(&self) -> Arc<Commits> {
        self.commits.clone()
    }

    /// The connections to the other members.
    pub(crate) fn links(&self) -> Arc<dyn MemberLinks> {
        self.links.clone()
    }

    /// Why leadership is handed over.
    pub(crate) fn handovers(&self) -> Arc<HandoverReasons> {
        self.handovers.clone()
    }

    /// The lowest log index that is still replicated. Raising it ends replication to every member that has not
    /// reached it. openraft keeps all entries that it still sends to a member that answers, however slowly; it
    /// purges them, and sends a snapshot instead, only after that replication has ended.
    pub fn floor(&self) -> Arc<watch::Sender<u64>> {
        self.floor.clone()
    }

    /// Limits the rate at which snapshots are sent; 0 = no limit.
    #[must_use]
    pub fn with_snapshot_rate(mut self, bytes_per_second: u64) -> Self {
        self.pace = Pace(bytes_per_second);
        self
    }

    /// Sends the history of `store`, and counts snapshot transfers there, so that the log entries after them are kept.
    #[must_use]
    pub(crate) fn with_store(mut self, store: &StateStore<MetaMachine>) -> Self {
        self.transfers = store.transfers().clone();
        self.history = store.machine().history().clone();
        self
    }
}

impl RaftNetworkFactory<TypeConfig> for MemberNetwork {
    type Network = RaftConnection;

    async fn new_client(&mut self, target: MemberId, node: &Member) -> RaftConnection {
        RaftConnection {
            target,
            link: self.links.link(target, node),
            acks: self.acks.clone(),
            commits: self.commits.clone(),
            prefixes: self.prefixes.clone(),
            handovers: self.handovers.clone(),
            floor: self.floor.subscribe(),
            chunk_bytes: self.chunk_bytes,
            snapshot_timeout: self.snapshot_timeout,
            pace: self.pace,
            transfers: self.transfers.clone(),
            history: self.history.clone(),
        }
    }
}

/// A connection to one member.
pub struct RaftConnection {
    target: MemberId,
    link: Arc<dyn MemberLink>,
    acks: Arc<ReplicationAcks>,
    commits: Arc<Commits>,
    prefixes: Arc<KnownPrefixes>,
    handovers: Arc<HandoverReasons>,
    floor: watch::Receiver<u64>,
    chunk_bytes: usize,
    snapshot_timeout: Duration,
    pace: Pace,
    transfers: SnapshotTransfers,
    history: SharedHistory,
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

fn rpc_error(error: &LinkError) -> RPCError<TypeConfig> {
    if error.unreachable {
        RPCError::Unreachable(Unreachable::new(error))
    } else {
        RPCError::Network(NetworkError::new(error))
    }
}

fn malformed(error: &codec::CodecError) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(error))
}

/// Makes the check that tells, for each request of a stream, why neither it nor a later one may be sent.
fn flaw_check() -> impl FnMut(&AppendEntriesRequest<TypeConfig>) -> Option<&'static str> {
    let (mut last_commit, mut repeats) = (None, 0);
    move |request| {
        // openraft may purge entries that a stream still needs, and then sends empty requests without end. A regular
        // empty request reports a new commit index, up to the entries that were sent.
        let commit = request.leader_commit.min(request.prev_log_id);
        let is_repeat = std::mem::replace(&mut last_commit, commit) == commit;
        repeats = if is_repeat && request.entries.is_empty() {
            repeats + 1
        } else {
            0
        };
        match repeats >= REPEATS_MAX {
            true => Some(LOG_PURGED),
            false => commits_a_later_term(request).then_some(LATER_TERM),
        }
    }
}

/// Whether a request says that entries of a later term than the sender's own are committed.
///
/// A replication task of openraft reads the commit index after it has made the rest of a request. If it is delayed in
/// between, another term may have begun and committed other entries at the same indexes. A follower that does not know
/// the new term would then apply the entries of the old one (`docs/adr/0002-openraft-0.10-pinned.md`).
pub(crate) fn commits_a_later_term(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let committed = request.leader_commit.as_ref();
    committed.is_some_and(|id| term_of(id) > request.vote.leader_id.term())
}

/// Empty requests in a row that report nothing new, after which a stream ends.
const REPEATS_MAX: u32 = 4;
const LOG_PURGED: &str =
    "the log was purged while it was being sent; the follower needs newer entries or a snapshot";
const LATER_TERM: &str = "a later term began while the log was being sent";

/// Why a stream of requests ends early.
type Broken = Arc<OnceLock<&'static str>>;

/// Waits until entries that a follower still needs, those after `reached`, are given up; records that in `broken`.
async fn outrun(mut floor: watch::Receiver<u64>, reached: Arc<AtomicU64>, broken: Broken) {
    floor.mark_unchanged();
    while floor.changed().await.is_ok() {
        if reached.load(Ordering::Relaxed) + 1 < *floor.borrow_and_update() {
            // An earlier reason stays.
            let _ = broken.set(LOG_PURGED);
            return;
        }
    }
    // The network was dropped, so nothing is purged any more.
    std::future::pending().await
}

fn broken_off(reason: &str) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&LinkError {
        reason: reason.to_owned(),
        unreachable: false,
    }))
}

impl NetBackoff<TypeConfig> for RaftConnection {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetVote<TypeConfig> for RaftConnection {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let body = codec::encode_vote_request(&rpc);
        let sent = self.acks.record_sent(rpc.vote.leader_id.term());
        let answer = self.link.call(CallKind::Vote, body, option.hard_ttl());
        let answer = answer.await.map_err(|error| rpc_error(&error))?;
        let answer = codec::decode_vote_response(&answer).map_err(|error| malformed(&error))?;
        if answer.vote_granted && answer.vote == rpc.vote {
            // So the winner has its lease at once.
            self.acks.record_answered(self.target, sent);
            self.prefixes.record(self.target, &rpc, answer.last_log_id);
        }
        Ok(answer)
    }
}

impl NetTransferLeader<TypeConfig> for RaftConnection {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let body = codec::encode_transfer_request(&req, &self.handovers.own());
        let answer = self
            .link
            .call(CallKind::TransferLeader, body, option.hard_ttl())
            .await
            .map_err(|error| rpc_error(&error))?;
        codec::decode_transfer_response(&answer).map_err(|error| malformed(&error))
    }
}

impl NetStreamAppend<TypeConfig> for RaftConnection {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> futures::future::BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // openraft paces its retries by delaying the first request, so nothing is opened before it.
            let mut input = input.fuse();
            let Some(first) = input.next().await else {
                return Ok(futures::stream::empty().boxed());
            };
            let second = input.next().now_or_never();
            if matches!(second, Some(None))
                && let Some(matching) = self.prefixes.covers(self.target, &first)
            {
                return Ok(futures::stream::iter([Ok(Ok(Some(matching)))]).boxed());
            }
            let input =
                futures::stream::iter([Some(first), second.flatten()].into_iter().flatten())
                    .chain(input);
            // The link polls the requests in a task of its own, which can outlive the responses. By then, openraft may
            // have purged their entries, or be reading them for the next stream.
            let (session, session_ended) = tokio::sync::oneshot::channel::<()>();
            let input = input.take_until(session_ended);
            let broken = Broken::default();
            let (found, mut flaw) = (broken.clone(), flaw_check());
            let input = input.take_while(move |request| {
                let flaw = flaw(request).map(|flaw| found.get_or_init(|| flaw));
                std::future::ready(flaw.is_none())
            });
            let reached = Arc::new(AtomicU64::new(0));
            let begins = reached.clone();
            let (target, acks) = (self.target, self.acks.clone());
            let unanswered = Arc::new(Mutex::new(VecDeque::new()));
            let (sending, sent) = (acks.clone(), unanswered.clone());
            let requests = self.commits.clone().piggyback(input);
            let bodies = requests.scan(true, move |is_first, request| {
                // Entries before the first request are not needed: the follower has them.
                if std::mem::take(is_first) {
                    let before = request.prev_log_id.map_or(0, |id| id.index);
                    begins.fetch_max(before, Ordering::Relaxed);
                }
                let term = request.vote.leader_id.term();
                sent.lock().push_back(sending.record_sent(term));
                std::future::ready(Some(codec::encode_append_request(&request)))
            });
            let bodies = bodies.map(history::trailing(self.history.clone()));
            let answers = self
                .link
                .append(bodies.boxed(), option.hard_ttl())
                .await
                .map_err(|error| rpc_error(&error))?;
            let outrun = outrun(self.floor.clone(), reached.clone(), broken.clone());
            let answers = answers.take_until(outrun).map(move |answer| {
                let body = answer.map_err(|error| rpc_error(&error))?;
                let answer =
                    codec::decode_stream_append(&body).map_err(|error| malformed(&error))?;
                let sent = unanswered.lock().pop_front();
                if let (Ok(Some(matching)), Some(sent)) = (&answer, sent) {
                    reached.fetch_max(matching.index, Ordering::Relaxed);
                    acks.record_matched(target, sent.term, matching.index);
                }
                // A member that lacks an entry still follows this leader.
                if let (Ok(_) | Err(StreamAppendError::Conflict(_)), Some(sent)) = (&answer, sent) {
                    acks.record_answered(target, sent);
                }
                Ok(answer.map_err(Into::into))
            });
            // End with an error: after a normal end openraft would send the same requests again.
            let ended = futures::stream::once(async move {
                drop(session);
                broken.get().map(|reason| Err(broken_off(reason)))
            });
            let ended = ended.filter_map(std::future::ready);
            Ok(answers.chain(ended).boxed())
        })
    }
}

impl NetSnapshot<TypeConfig> for RaftConnection {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let _transfer = self.transfers.begin();
        let meta: SnapshotMeta = snapshot.meta.clone();
        // The other side has kept the verified part of a transfer that broke off.
        let id = Bytes::copy_from_slice(&snapshot.snapshot.id());
        let from = self.link.snapshot_progress(id, PROGRESS_TIMEOUT).await;
        let reader = snapshot.snapshot.reader(self.chunk_bytes);
        let frames = reader.resume_from(from.unwrap_or(0)).into_frames();
        // Reading stops at the first error; the receiver misses the last chunk and refuses it all.
        let read = frames.scan((), |(), frame| {
            let frame = frame.inspect_err(|error| {
                tracing::error!(%error, "cannot read the snapshot; aborting its transfer");
            });
            std::future::ready(frame.ok())
        });
        let pace = self.pace;
        let chunks = read.then(move |chunk| async move {
            pace.wait(chunk.len()).await;
            chunk
        });
        let sending = self.link.install_snapshot(
            codec::encode_vote(&vote),
            history::trailing(self.history.clone())(codec::encode_snapshot_meta(&meta)),
            chunks.boxed(),
            self.snapshot_timeout,
        );
        tokio::select! {
            biased;
            answer = sending => {
                let answer = answer.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))?;
                codec::decode_snapshot_response(&answer)
                    .map_err(|error| StreamingError::Network(NetworkError::new(&error)))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeMap;

    use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
    use quorate_raft_store::types::log_id;
    use quorate_raft_store::{Entry, EntryPayload, MemDisk, Membership, open_mem};

    use super::*;
    use crate::consensus::{AppendRequest, RaftCallError};
    use crate::machine::MetaMachine;

    /// Takes snapshots without delay, and counts their bytes. Reads all requests to the end, then gives its answers.
    #[derive(Default)]
    struct Taker {
        bytes: AtomicU64,
        answers: Mutex<Vec<Bytes>>,
    }

    #[async_trait]
    impl MemberLink for Taker {
        async fn call(&self, _: CallKind, _: Bytes, _: Duration) -> Result<Bytes, LinkError> {
            Err(LinkError {
                reason: "only streams are taken here".to_owned(),
                unreachable: false,
            })
        }

        async fn append(
            &self,
            requests: BoxStream<'static, Bytes>,
            _: Duration,
        ) -> Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError> {
            let answers = std::mem::take(&mut *self.answers.lock());
            assert_eq!(requests.count().await, answers.len());
            Ok(futures::stream::iter(answers.into_iter().map(Ok)).boxed())
        }

        async fn install_snapshot(
            &self,
            vote: Bytes,
            _: Bytes,
            mut chunks: BoxStream<'static, Bytes>,
            _: Duration,
        ) -> Result<Bytes, LinkError> {
            while let Some(chunk) = chunks.next().await {
                self.bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            }
            let vote = codec::decode_vote(&vote).unwrap();
            Ok(codec::encode_snapshot_response(&SnapshotResponse::new(
                vote,
            )))
        }
    }

    #[async_trait]
    impl MemberLinks for Arc<Taker> {
        fn link(&self, _: MemberId, _: &Member) -> Arc<dyn MemberLink> {
            self.clone()
        }

        fn contact(&self, _: MemberId) -> Contact {
            Contact::default()
        }

        fn changes(&self) -> watch::Receiver<()> {
            watch::channel(()).1
        }

        async fn accepts_connections(&self, _: MemberId, _: Duration) -> bool {
            true
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_sent_at_the_rate_that_is_set() {
        let machine = Arc::new(MetaMachine::new());
        let (_log, mut state) = open_mem(&MemDisk::new(), machine, Duration::ZERO).unwrap();
        let mut builder = state.get_snapshot_builder().await;
        for rate in [0, 100] {
            let taker = Arc::new(Taker::default());
            let mut network = MemberNetwork::new(Arc::new(taker.clone())).with_snapshot_rate(rate);
            let mut connection = network.new_client(MemberId(2), &Member::default()).await;
            let started = Instant::now();
            connection
                .full_snapshot(
                    Vote::new(1, MemberId(1)),
                    builder.build_snapshot().await.unwrap(),
                    std::future::pending(),
                    RPCOption::new(Duration::from_secs(1)),
                )
                .await
                .unwrap();
            let bytes = taker.bytes.load(Ordering::Relaxed);
            assert!(bytes > 0);
            // Only the sleeps move the clock, and they end at whole milliseconds.
            let due = Duration::from_millis((bytes * 1000).checked_div(rate).unwrap_or(0));
            let late = started.elapsed().checked_sub(due).unwrap();
            assert!(late < Duration::from_millis(10), "{late:?} late");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_confirms_no_later_request_that_ends_at_the_same_entry() {
        let here = Ok(Some(log_id(1, 10)));
        let moved_on = Err(StreamAppendError::HigherVote(Vote::new(2, MemberId(2))));
        let answers =
            [here.clone(), here, moved_on].map(|answer| codec::encode_stream_append(&answer));
        let taker = Arc::new(Taker {
            answers: Mutex::new(answers.into()),
            ..Taker::default()
        });
        let mut network = MemberNetwork::new(Arc::new(taker));
        let mut connection = network.new_client(MemberId(2), &Member::default()).await;
        let ends_at_10 = [Some(9), Some(10), Some(10)];
        let requests = ends_at_10.map(|prev| request(prev, Some(10).filter(|_| prev == Some(9))));
        // Far enough apart to be sent one by one.
        let requests = futures::stream::iter(requests).then(|request| async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            request
        });
        let option = RPCOption::new(Duration::from_secs(1));
        let mut got = connection
            .stream_append(requests.boxed(), option)
            .await
            .unwrap();
        let both = [1, 2].map(MemberId);
        let members = both.map(|id| (id, Member::default()));
        let pair = Membership::new(vec![both.into()], BTreeMap::from(members)).unwrap();
        // All three are sent, but each answer confirms only one. A member that follows another leader confirms nothing.
        for confirmed in [0, 1, 1] {
            got.next().await.unwrap().unwrap().ok();
            let sent = network.acks().quorum_acked(&pair, MemberId(1), 1).unwrap();
            assert_eq!(sent.order, confirmed);
        }
    }

    pub(super) fn request(
        prev: Option<u64>,
        first: Option<u64>,
    ) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new(1, MemberId(1)),
            prev_log_id: prev.map(|index| log_id(1, index)),
            entries: first
                .map(|index| Entry {
                    log_id: log_id(1, index),
                    payload: EntryPayload::Blank,
                })
                .into_iter()
                .collect(),
            leader_commit: None,
        }
    }

    #[tokio::test]
    async fn entries_do_not_travel_with_what_a_later_term_committed() {
        let of_its_term = AppendEntriesRequest {
            leader_commit: Some(log_id(1, 9)),
            ..request(Some(9), Some(10))
        };
        let late = AppendEntriesRequest {
            leader_commit: Some(log_id(3, 12)),
            ..request(Some(10), Some(11))
        };
        assert!(AppendRequest::decode(&codec::encode_append_request(&of_its_term)).is_ok());
        // Followers refuse it, too, because a leader of an earlier release sends it.
        let refused = AppendRequest::decode(&codec::encode_append_request(&late));
        assert!(matches!(refused, Err(RaftCallError::Unavailable(_))));

        let answer = codec::encode_stream_append(&Ok(Some(log_id(1, 10))));
        let taker = Arc::new(Taker {
            // The taker expects one request for each answer.
            answers: Mutex::new(vec![answer]),
            ..Taker::default()
        });
        let mut connection = MemberNetwork::new(Arc::new(taker))
            .new_client(MemberId(2), &Member::default())
            .await;
        let requests = futures::stream::iter([of_its_term, late]);
        let option = RPCOption::new(Duration::from_secs(1));
        let answers = connection.stream_append(requests, option).await.unwrap();
        let answers: Vec<_> = answers.collect().await;
        assert!(matches!(&answers[..], [Ok(_), Err(RPCError::Network(_))]));
    }

    #[test]
    fn a_stream_whose_entries_are_purged_ends_and_commit_updates_do_not() {
        let flaw = |commits: [u64; 6]| {
            let requests = commits.map(|commit| AppendEntriesRequest {
                leader_commit: Some(log_id(1, commit)),
                ..request(Some(10), None)
            });
            requests.iter().find_map(flaw_check())
        };
        assert_eq!(flaw([5, 6, 7, 8, 9, 10]), None);
        assert_eq!(flaw([50; 6]), Some(LOG_PURGED));
        assert_eq!(flaw([50, 51, 52, 53, 54, 55]), Some(LOG_PURGED));
    }
}
