//! The leader's part of the backup: four loops that share a [`Progress`].
//!
//! `surveyor` lists the target, `archiver` writes pieces, `snapshots` saves and deletes snapshots, and `lag` records
//! the lag for the next leader. Each has its own task, so a slow listing or snapshot does not delay a piece.

mod archiver;
mod claim;
mod lag;
mod progress;
mod snapshots;
mod surveyor;
mod verification;

use std::sync::Arc;
use std::time::Duration;

use quorate_leadership::{ApiError, Epoch, Loops, Node};
use quorate_meta::command::Command;
use quorate_meta::pb::{UpdateBackup, update_backup::Update};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::chain::instant_of;
use crate::metrics;
use crate::subsystem::Backup;
pub(crate) use progress::Progress;

/// The backup's state in one epoch.
pub(crate) struct Scope {
    epoch: Arc<Epoch>,
    began: Instant,
    pub progress: watch::Sender<Progress>,
    /// Counts the requests for a new survey (a listing of the target).
    survey_requests: watch::Sender<u64>,
    /// Held while the recorded destination changes.
    claiming: Mutex<()>,
}

impl Scope {
    pub fn new(node: &Node, epoch: Arc<Epoch>) -> Self {
        let behind_since = match node.state().backup().behind_since_ms {
            0 => Instant::now(),
            since_ms => instant_of(since_ms, node.clocks_ms()),
        };
        Self {
            epoch,
            began: Instant::now(),
            progress: watch::Sender::new(Progress::behind_since(behind_since)),
            survey_requests: watch::Sender::new(0),
            claiming: Mutex::default(),
        }
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        self.progress
            .send_modify(|progress| progress.change(change));
    }

    /// Waits until `select` returns `Some` for the current progress.
    async fn wait_for<T>(&self, select: impl Fn(&Progress) -> Option<T>) -> T {
        let mut progress = self.progress.subscribe();
        loop {
            if let Some(found) = select(&progress.borrow_and_update()) {
                return found;
            }
            // This cannot fail, because the scope owns the sender.
            let _ = progress.changed().await;
        }
    }

    /// Requests a new survey. It is complete when [`Progress::surveyed_request`] reaches the returned number.
    fn request_survey(&self) -> u64 {
        self.survey_requests.send_modify(|count| *count += 1);
        *self.survey_requests.borrow()
    }

    /// Proposes an update of the backup's replicated state, even while disks are nearly full.
    async fn propose(&self, update: Update) -> Result<(), ApiError> {
        let command = Command::UpdateBackup(UpdateBackup {
            update: Some(update),
        });
        self.epoch.propose_fenced_essential(command).await.map(drop)
    }

    /// Reports that some states cannot be restored, and that a snapshot at about `index` will close the gap.
    async fn report_gap(&self, reason: &str, index: u64) {
        metrics::ARCHIVE_GAPS.increment(1);
        tracing::warn!(
            reason,
            index,
            "the log archive has a gap; restarting it with a new snapshot"
        );
        let what = format!(
            "Restarted the log archive after a gap, at log index {index}, with a new snapshot"
        );
        if let Err(error) = self.epoch.record_action("backup", what).await {
            tracing::info!(%error, "failed to record the gap as an event");
        }
    }
}

pub(crate) fn add_loops(backup: &Arc<Backup>, scope: &Arc<Scope>, loops: &mut Loops) {
    macro_rules! add {
        ($name:literal, $run:path) => {
            loops.add_on(
                &backup.background,
                $name,
                backup,
                scope,
                |backup, scope| async move {
                    let running = async {
                        // A drill makes no backups. It becomes a normal cluster when it adopts an object store.
                        while backup.node.state().is_drill() {
                            scope
                                .progress
                                .send_replace(Progress::behind_since(Instant::now()));
                            tokio::time::sleep(Duration::from_secs(1)).await;
                        }
                        $run(&backup, &scope).await
                    };
                    tokio::select! {
                        biased;
                        () = scope.epoch.cancel.cancelled() => {}
                        never = running => match never {},
                    }
                },
            )
        };
    }
    add!("backup-survey", surveyor::run);
    add!("archive", archiver::run);
    add!("snapshots", snapshots::run);
    add!("backup-lag", lag::run);
}
