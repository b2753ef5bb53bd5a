//! Commands with which the leader records what it has learned about the members.

use quorate_leadership::Result;
use quorate_meta::command::{Command, CommandOutcome, fenced};
use quorate_meta::pb;

use crate::admin::Admin;

impl Admin {
    /// Raises the cluster's feature level. The caller must have checked that every member supports it.
    ///
    /// # Errors
    /// This replica is not the leader, or has no quorum.
    pub async fn raise_feature_level(&self, level: u32) -> Result<()> {
        if level <= self.node.state().feature_level() {
            return Ok(());
        }
        let command = Command::RaiseFeatureLevel(pb::RaiseFeatureLevel { level });
        self.node.epoch()?.propose_fenced(command).await?;
        tracing::info!(
            level,
            "feature level raised; replicas of older releases can no longer join"
        );
        Ok(())
    }

    /// Records the members' names and etcd URLs, even while disks are nearly full.
    ///
    /// # Errors
    /// This replica is not the leader or has no quorum, or the feature level is too low.
    pub async fn publish_members(&self, members: pb::MembersRow) -> Result<()> {
        let members = Some(members);
        let command = Command::PublishMembers(pb::PublishMembers { members });
        self.node
            .epoch()?
            .propose_fenced_essential(command)
            .await
            .map(drop)
    }

    /// Records the leader's view of the replicas. Nothing is proposed if the view is unchanged.
    ///
    /// # Errors
    /// This replica is not the leader, or has no quorum.
    pub async fn note_replicas(&self, note: pb::NoteReplicas) -> Result<()> {
        let epoch = self.node.epoch()?;
        let command = Command::NoteReplicas(note);
        let stamped = fenced(epoch.term, epoch.clock.stamp(), command);
        // The dry run also rejects the command until every replica supports events.
        if matches!(
            self.node.proposer().dry_run(&stamped)?,
            CommandOutcome::Done(_)
        ) {
            // Essential, because the note may report that the disks are full.
            self.node.proposer().propose_essential(stamped).await?;
        }
        Ok(())
    }
}
