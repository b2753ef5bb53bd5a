//! The controls that disk and data checks have over the Raft node: whether it accepts writes, and how much log it
//! retains.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use quorate_raft_store::{Member, MemberId};

use super::Consensus;
use crate::error::{ConsensusError, Result};

/// Another voter, as this replica sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherVoter {
    /// Its id.
    pub id: MemberId,
    /// Index up to which its log is known to be equal to this one's; 0 when this replica does not lead.
    pub matched: u64,
}

impl Consensus {
    /// Refuses writes for a reason, or takes them again. What a new leader has to write before it can serve reads is
    /// never refused.
    pub fn forbid_writes(&self, reason: Option<String>) {
        self.read_only.store(reason.map(Arc::new));
    }

    /// Why writes are refused; `None` = they are taken.
    pub fn writes_forbidden(&self) -> Option<Arc<String>> {
        self.read_only.load_full()
    }

    /// Whether writes are taken.
    ///
    /// # Errors
    /// `ReadOnly` with the reason.
    pub fn check_writes(&self) -> Result<()> {
        match &*self.read_only.load() {
            Some(reason) => Err(ConsensusError::ReadOnly(reason.to_string())),
            None => Ok(()),
        }
    }

    /// Why this replica must not touch the object store, the backup or any node, if it must not. With other voters, a
    /// copy is not elected.
    pub fn possible_copy(&self) -> Option<&'static str> {
        (self.links.is_displaced() && self.other_voters().is_empty()).then_some(
            "the only voter is not at its registered peer address, so it may be a copy, and does not use the object \
             store or the backup target; if it has moved, run the command in the alarm address-changed",
        )
    }

    /// Whether this replica has a vote.
    pub fn is_voter(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.membership().voter_ids();
        voters.any(|id| id == *self.raft.node_id())
    }

    /// The other members with a vote.
    pub fn other_voters(&self) -> Vec<OtherVoter> {
        let metrics = self.metrics();
        let own = *self.raft.node_id();
        let voters = metrics.membership_config.membership().voter_ids();
        voters
            .filter(|id| *id != own)
            .map(|id| OtherVoter {
                id,
                matched: super::members::progress(&metrics, id).0,
            })
            .collect()
    }

    /// The other members, with their addresses.
    pub fn other_members(&self) -> Vec<(MemberId, Member)> {
        let own = *self.raft.node_id();
        let mut members = self.members();
        members.retain(|(id, _)| *id != own);
        members
    }

    /// Triggers a new snapshot, if anything was applied since the last one.
    pub async fn renew_snapshot(&self) {
        self.store.transfers().allow_next_snapshot();
        // It fails only when this replica has stopped, which is reported elsewhere.
        let _stopped = self.raft.trigger().snapshot().await;
    }

    /// Purges the log up to `index`, or as far as the newest snapshot reaches. In the latter case `may_build` triggers
    /// a newer snapshot, and the caller must call this again. Returns the index up to which the log is purged.
    ///
    /// # Errors
    /// This replica has stopped.
    pub async fn shorten_log(&self, index: u64, may_build: bool) -> Result<u64> {
        let snapshot = self.metrics().snapshot.map_or(0, |id| id.index);
        if snapshot < index && may_build {
            self.renew_snapshot().await;
        }
        let covered = index.min(snapshot);
        let purged = self.raft.trigger().purge_log(covered).await;
        purged.map_err(|fatal| ConsensusError::NotReady(super::stopped(&fatal)))?;
        Ok(covered)
    }
}
