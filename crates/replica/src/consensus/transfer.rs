//! Leadership transfer.
//!
//! Once a successor is named, openraft rejects writes for the rest of the term, and only its own election timer, which
//! is disabled, would end that term. So the leader sends no further heartbeat, and ends the term itself if the
//! successor does not.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::error::ForwardToLeader;
use openraft::vote::RaftLeaderId;
use quorate_raft_store::MemberId;

use super::{Consensus, stopped};
use crate::error::{ConsensusError, Result};

/// The successor has one election timeout to take over, within these limits.
const TAKEOVER_MIN: Duration = Duration::from_secs(1);
const TAKEOVER_MAX: Duration = Duration::from_secs(3);

impl Consensus {
    /// The other voter whose log is longest, if this replica leads and there is one.
    pub fn successor(&self) -> Option<MemberId> {
        let metrics = self.metrics();
        let own = *self.raft.node_id();
        let voters: Vec<MemberId> = metrics.membership_config.membership().voter_ids().collect();
        metrics
            .replication?
            .into_iter()
            .filter(|(id, _)| *id != own && voters.contains(id))
            .max_by_key(|(id, matched)| {
                let index = matched.as_ref().map_or(0, |log_id| log_id.index);
                (index, std::cmp::Reverse(*id))
            })
            .map(|(id, _)| id)
    }

    /// Says why this replica is about to hand leadership over: "it …".
    pub fn explain_handover(&self, reason: &str) {
        self.handovers.set_own(reason);
    }

    /// Why the leader before `term` handed over; `None`: it did not, as far as this replica knows.
    pub fn handover_before(&self, term: u64) -> Option<String> {
        self.handovers.before(term)
    }

    /// Stops serving in the term that this replica leads, which it returns. A successor does not wait for its lease.
    ///
    /// # Errors
    /// This replica does not lead, or is transferring leadership already.
    pub fn stop_serving(&self) -> Result<u64> {
        self.leading_term()
            .filter(|term| self.resigned.swap(*term, Ordering::AcqRel) != *term)
            .ok_or_else(|| self.not_leader(&ForwardToLeader::empty()))
    }

    /// Serves again after [`stop_serving`](Self::stop_serving). Allowed only while no successor was named.
    pub fn serve_again(&self) {
        self.resigned.store(0, Ordering::Release);
    }

    /// Hands leadership to a voter, and waits until it leads. This replica must have stopped serving.
    ///
    /// # Errors
    /// `NotReady`: it does not lead in time. The voters then elect a leader.
    pub async fn transfer_leadership(&self, target: MemberId) -> Result<()> {
        self.name_successor(target).await?;
        let wait = self.raft.wait(Some(TAKEOVER_MAX));
        let handed = wait.metrics(|it| it.current_leader == Some(target), "a transfer");
        handed.await.map(drop).map_err(|_| {
            ConsensusError::NotReady(format!(
                "replica {target} did not take over leadership within {TAKEOVER_MAX:?}; `quorate status` shows the \
                 current leader"
            ))
        })
    }

    async fn name_successor(&self, target: MemberId) -> Result<()> {
        let stop = |fatal| ConsensusError::NotReady(stopped(&fatal));
        self.heartbeats.end(self.term(), target);
        let trigger = self.raft.trigger();
        trigger.transfer_leader(target).await.map_err(stop)?;
        // This replica may have won a later term before openraft received the request.
        let (vote, _) = self.position().await.map_err(stop)?;
        self.heartbeats.end(vote.leader_id.term(), target);
        Ok(())
    }

    /// Waits for the named successor to end `term`, and otherwise ends it.
    pub(super) async fn end_term(&self, term: u64, successor: MemberId) {
        let limit = self.timing().election_max.clamp(TAKEOVER_MIN, TAKEOVER_MAX);
        let wait = self.raft.wait(Some(limit));
        let ended = wait.metrics(|it| it.vote.leader_id.term() > term, "the next term");
        if ended.await.is_err() {
            tracing::warn!(term, "replica {successor} did not take over; stepping down");
            // This fails only if openraft has stopped.
            let _ = self.step_down(term, successor).await;
        }
    }
}
