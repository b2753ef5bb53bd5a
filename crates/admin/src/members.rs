//! Commands with which the leader records what it has learned about the members.

use quorate_leadership::Result;
use quorate_meta::command::{Command, CommandOutcome, fenced};
use quorate_meta::pb;

use crate::admin::Admin;

impl Admin {
    /// Raises the cluster's feature level. The caller knows that every member supports it.
    ///
    /// # Errors
    /// This replica does not lead, or has no quorum.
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

    /// Records the members' names and etcd URLs, also while disks are nearly full.
    ///
    /// # Errors
    /// This replica does not lead, or has no quorum, or the feature level is too low.
    pub async fn publish_members(&self, members: pb::MembersRow) -> Result<()> {
        let members = Some(members);
        let command = Command::PublishMembers(pb::PublishMembers { members });
        self.node
            .epoch()?
            .propose_fenced_essential(command)
            .await
            .map(drop)
    }

    /// Records what this leader sees of the replicas. Nothing is proposed if events have told all of it.
    ///
    /// # Errors
    /// This replica does not lead, or has no quorum.
    pub async fn note_replicas(&self, note: pb::NoteReplicas) -> Result<()> {
        let epoch = self.node.epoch()?;
        let command = Command::NoteReplicas(note);
        let stamped = fenced(epoch.term, epoch.clock.stamp(), command);
        // It is refused as long as not every replica knows events.
        if matches!(
            self.node.proposer().dry_run(&stamped)?,
            CommandOutcome::Done(_)
        ) {
            // An alarm may be about full disks.
            self.node.proposer().propose_essential(stamped).await?;
        }
        Ok(())
    }
}
