//! Schedules test restores, and records their outcomes. The server chooses the replica that runs one.

use std::time::Duration;

use quorate_leadership::ApiError;
use quorate_meta::pb::{BackupVerification, update_backup::Update};
use quorate_raft_store::MemberId;
use quorate_runtime::millis;

use crate::subsystem::Backup;

/// The longest delay before a cluster's first test restore, and before a retry after a failure.
const SHORT_INTERVAL: Duration = Duration::from_secs(600);
const PROBLEM_CHARS_MAX: usize = 1000;

impl Backup {
    /// The log index that a test restore must reach, if one is due.
    pub fn verification_due(&self) -> Option<u64> {
        let (scope, settings) = (self.active_scope()?, self.settings());
        self.recorded().filter(|_| settings.snapshot.verify)?;
        let interval = settings.snapshot.verify_interval;
        let row = self.node.state().backup().clone();
        // A time in the future comes from a wrong clock.
        let age_ms = |last: BackupVerification| self.node.clocks_ms().abs_diff(last.at_ms);
        let is_due = match (row.failed, row.verified) {
            (Some(failed), _) => age_ms(failed) >= millis(interval.min(SHORT_INTERVAL)),
            (None, Some(verified)) => age_ms(verified) >= millis(interval),
            (None, None) => scope.began.elapsed() >= interval.min(SHORT_INTERVAL),
        };
        let progress = scope.progress.borrow();
        let has_snapshot = progress
            .snapshot
            .is_some_and(|it| it.index >= row.snapshot_from_index);
        progress
            .restorable_index()
            .filter(|_| is_due && has_snapshot && progress.problem().is_none())
    }

    /// Records the log index that a replica's test restore reached, or why it failed.
    ///
    /// # Errors
    /// This replica is no longer the leader.
    pub async fn record_verification(
        &self,
        replica: MemberId,
        outcome: Result<u64, String>,
    ) -> Result<(), ApiError> {
        let scope = self.active_scope().ok_or_else(|| self.node.not_leading())?;
        scope.update(|it| it.declined = None);
        let (index, problem) = match outcome {
            Ok(index) => (index, String::new()),
            Err(problem) => (0, problem.chars().take(PROBLEM_CHARS_MAX).collect()),
        };
        let verification = BackupVerification {
            at_ms: self.node.clocks_ms(),
            node_id: replica.0,
            index,
            problem,
        };
        scope.propose(Update::Verification(verification)).await
    }

    /// Records why no replica could run the test restore.
    pub fn note_verification_declined(&self, why: String) {
        if let Some(scope) = self.active_scope() {
            scope.update(|it| it.declined = Some(why));
        }
    }
}
