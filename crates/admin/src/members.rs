//! The command with which the leader records what it has learned about the members.

use quorate_leadership::Result;
use quorate_meta::command::{Command, CommandOutcome, fenced};
use quorate_meta::pb;

use crate::admin::Admin;

impl Admin {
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
