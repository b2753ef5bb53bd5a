//! MVCC compaction: history up to a revision becomes unreadable immediately, and is then deleted in small batches.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_etcd::log::answer::Answer;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::{api, log};
use tokio::sync::{Notify, watch};

use crate::command::{decode_answer, odd_answer, to_command};
use crate::error::EtcdResult;
use crate::server::EtcdServer;
use crate::server::Scope;
use quorate_leadership::ApiError;

/// How long a `physical` compaction may wait until all that it has forgotten is deleted.
const DELETED_TIMEOUT: Duration = Duration::from_secs(600);

/// History of this size is kept however full the disks are, so that watches can resume.
const HISTORY_BYTES_MIN: u64 = 16 << 20;

/// Signals between the loop that deletes history and the calls that wait for it.
#[derive(Debug)]
pub struct HistorySignals {
    /// History was forgotten, and can be deleted.
    pub(crate) forgotten: Notify,
    /// Changes with each part that was deleted.
    pub(crate) deleted: watch::Sender<()>,
}

impl Default for HistorySignals {
    fn default() -> Self {
        Self {
            forgotten: Notify::new(),
            deleted: watch::Sender::new(()),
        }
    }
}

impl EtcdServer {
    /// Limits history to half of `spare_bytes`, the space that the fullest disk has left before it rejects writes. The
    /// other half is for the copies that snapshots and RocksDB's compactions make.
    pub fn fit_history_to_disk(&self, spare_bytes: u64) {
        // A quota that counts history limits it in the same way as a disk.
        let quotas = self.quotas().unwrap_or_default();
        let live_bytes = self.head().map_or(0, |head| head.live_bytes);
        let spare_quota = quotas
            .iter()
            .filter(|quota| quota.counts_history)
            .map(|quota| quota.limit_bytes.saturating_sub(live_bytes));
        let fitting = (spare_quota.fold(spare_bytes, u64::min) / 2).max(HISTORY_BYTES_MIN);
        self.history_bytes_fitting.store(fitting, Ordering::Relaxed);
        if let Ok(scope) = self.scope()
            && self.head().is_ok_and(|head| head.past_bytes > fitting)
        {
            scope.history.forgotten.notify_one();
        }
    }

    /// Forgets history up to a revision; a `physical` request ends when it is deleted as well.
    ///
    /// # Errors
    /// The revision is forgotten already or lies in the future, or this replica does not lead.
    pub async fn compact(
        &self,
        request: api::CompactionRequest,
    ) -> EtcdResult<api::CompactionResponse> {
        let scope = self.scope()?;
        let command = to_command(Change::Compact(request));
        // Compaction frees disk space, so it is proposed even when disks are nearly full.
        let answer = decode_answer(scope.epoch.propose_unfenced_essential(command).await?)?;
        let Answer::Compact(response) = answer else {
            return Err(odd_answer());
        };
        scope.history.forgotten.notify_one();
        if request.physical {
            let deleted = self.wait_deleted(&scope, request.revision);
            match tokio::time::timeout(DELETED_TIMEOUT, deleted).await {
                Ok(deleted) => deleted?,
                Err(_) => return Err(not_deleted()),
            }
        }
        Ok(response)
    }

    /// Waits until all history is deleted that was forgotten up to a revision.
    async fn wait_deleted(&self, scope: &Scope, compacted: i64) -> EtcdResult<()> {
        let mut deleted = scope.history.deleted.subscribe();
        loop {
            let head = self.head()?;
            if quorate_etcd::is_trimmed(&log::Head { compacted, ..head }) {
                return Ok(());
            }
            tokio::select! {
                // The sender is in `scope`, so this cannot fail.
                _ = deleted.changed() => {}
                () = scope.epoch.cancel.cancelled() => return Err(not_deleted()),
            }
        }
    }
}

fn not_deleted() -> super::EtcdError {
    let problem = "the history is compacted up to that revision, but not yet physically deleted";
    ApiError::Unknown(problem.into()).into()
}
