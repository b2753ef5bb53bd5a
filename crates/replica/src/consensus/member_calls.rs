//! Handles RPCs from other members. The bodies are openraft's messages, encoded with the store's codec.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId;
use quorate_meta::pb::History;
use quorate_raft_store::codec;
use quorate_raft_store::types::term_of;
use quorate_raft_store::{SnapshotMeta, TypeConfig, Vote};

use super::Consensus;
use crate::incoming_snapshot::Receiving;
use crate::transport::{CallKind, commits_a_later_term, trailer_of};

/// Why a member gets no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftCallError {
    /// Its message cannot be decoded.
    #[error("peer message cannot be decoded: {0}")]
    Malformed(String),
    /// This replica cannot answer now, or has stopped.
    #[error("{0}")]
    Unavailable(String),
    /// A snapshot that fails verification, or cannot be written.
    #[error("snapshot: {0}")]
    Snapshot(String),
}

fn malformed(error: impl std::fmt::Display) -> RaftCallError {
    RaftCallError::Malformed(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> RaftCallError {
    RaftCallError::Unavailable(format!("raft: {error}"))
}

fn diverged() -> RaftCallError {
    stopped("this replica and the sender have different histories")
}

fn broken(error: std::io::Error) -> RaftCallError {
    RaftCallError::Snapshot(error.to_string())
}

/// Log entries that a leader sends, or its heartbeat.
pub struct AppendRequest(AppendEntriesRequest<TypeConfig>, Option<History>);

impl AppendRequest {
    /// Decodes a message.
    ///
    /// # Errors
    /// `Malformed`, or `Unavailable`: the sender's term is over.
    pub fn decode(body: &Bytes) -> Result<Self, RaftCallError> {
        let request = codec::decode_shared_append_request(body.clone()).map_err(malformed)?;
        if commits_a_later_term(&request) {
            return Err(RaftCallError::Unavailable(
                "these entries are from an earlier term than the committed entry in the same message"
                    .into(),
            ));
        }
        Ok(Self(request, trailer_of(body).map_err(malformed)?))
    }

    /// Whether it brings entries, which need room on the disk.
    pub fn has_entries(&self) -> bool {
        !self.0.entries.is_empty()
    }

    /// Index up to which all entries are committed. `None` while the leader has committed nothing in its own term:
    /// until then it may not know of all that is committed (Raft paper, section 8).
    pub fn committed(&self) -> Option<u64> {
        let committed = self.0.leader_commit.as_ref()?;
        (term_of(committed) == self.0.vote.leader_id.term()).then_some(committed.index)
    }
}

impl Consensus {
    /// Answers a vote or transfer request.
    ///
    /// # Errors
    /// `Malformed`, or `Unavailable` when this replica has stopped.
    pub async fn answer(&self, kind: CallKind, body: &[u8]) -> Result<Bytes, RaftCallError> {
        match kind {
            CallKind::Vote | CallKind::PreVote => {
                let vote = codec::decode_vote_request(body).map_err(malformed)?;
                let granted = if kind == CallKind::Vote {
                    self.answer_vote(vote).await
                } else {
                    self.answer_pre_vote(vote).await
                };
                Ok(codec::encode_vote_response(&granted.map_err(stopped)?))
            }
            CallKind::TransferLeader => {
                let (transfer, reason) = codec::decode_transfer_request(body).map_err(malformed)?;
                let term = transfer.from_leader().leader_id.term();
                self.handovers.note(term, reason);
                let taken = self.raft.handle_transfer_leader(transfer).await;
                Ok(codec::encode_transfer_response(&taken.map_err(stopped)?))
            }
        }
    }

    /// Takes a leader's pipeline of appends, and answers each in order.
    pub fn append(
        &self,
        requests: impl Stream<Item = AppendRequest> + Send + 'static,
    ) -> BoxStream<'static, Result<Bytes, RaftCallError>> {
        let is_rejected = Arc::new(AtomicBool::new(false));
        let rejects = is_rejected.clone();
        let requests = requests.scan(self.clone(), move |own, AppendRequest(request, history)| {
            let entries = request.entries.iter().map(|entry| entry.log_id);
            let named = entries
                .chain(request.prev_log_id)
                .chain(request.leader_commit);
            let is_shared = own.shares_history(&request.vote, history, named);
            rejects.store(!is_shared, Ordering::Relaxed);
            std::future::ready(is_shared.then_some(request))
        });
        let answers = self.respond_to_appends(requests);
        let encoded = answers.map(|answer| {
            let answer = answer.map_err(stopped)?;
            Ok(codec::encode_stream_append(&answer))
        });
        // After a normal end, the leader would retry without a pause.
        let rejection = std::iter::from_fn(move || {
            is_rejected
                .swap(false, Ordering::Relaxed)
                .then(|| Err(diverged()))
        });
        encoded.chain(futures::stream::iter(rejection)).boxed()
    }

    /// Number of the first chunk of a snapshot that is missing here. Earlier ones may have been received before.
    pub fn snapshot_progress(&self, snapshot_id: &[u8]) -> u32 {
        self.incoming.next_frame(snapshot_id)
    }

    /// Begins to receive a snapshot, or resumes a transfer that broke off.
    ///
    /// # Errors
    /// `Malformed`, or `Unavailable` after a [`fork`](Self::fork).
    pub fn take_snapshot(
        &self,
        vote: &[u8],
        meta: &[u8],
    ) -> Result<IncomingSnapshot<'_>, RaftCallError> {
        let vote = codec::decode_vote(vote).map_err(malformed)?;
        let history = trailer_of(meta).map_err(malformed)?;
        let meta = codec::decode_snapshot_meta(meta).map_err(malformed)?;
        if !self.shares_history(&vote, history, meta.last_log_id) {
            return Err(diverged());
        }
        Ok(IncomingSnapshot {
            consensus: self,
            receiving: self.incoming.receive(&meta, || self.store.stage_snapshot()),
            vote,
            meta,
        })
    }
}

/// A snapshot that is being received. If dropped before its end, it keeps what it has for the next transfer.
pub struct IncomingSnapshot<'a> {
    consensus: &'a Consensus,
    receiving: Receiving,
    vote: Vote,
    meta: SnapshotMeta,
}

impl IncomingSnapshot<'_> {
    /// Takes the next chunk.
    ///
    /// # Errors
    /// `Snapshot`: the chunk fails verification, or the disk failed. The next transfer starts from the beginning.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RaftCallError> {
        self.receiving.push(chunk).map_err(broken)
    }

    /// Replaces this replica's state with the snapshot.
    ///
    /// # Errors
    /// `Snapshot`: it is incomplete. `Unavailable`: this replica has stopped.
    pub async fn install(self) -> Result<Bytes, RaftCallError> {
        let snapshot = openraft::Snapshot {
            snapshot: self.receiving.finish(self.meta.clone()).map_err(broken)?,
            meta: self.meta,
        };
        let raft = &self.consensus.raft;
        let installed = raft.install_full_snapshot(self.vote, snapshot).await;
        Ok(codec::encode_snapshot_response(
            &installed.map_err(stopped)?,
        ))
    }
}
