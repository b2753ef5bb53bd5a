//! Copies the committed Raft log to the target.
//!
//! Invariant: this loop never blocks writes or log purging. If entries are purged before they are copied, it starts a
//! new chain and requests a snapshot.

use std::convert::Infallible;
use std::time::Duration;

use quorate_planted::planted;
use tokio::time::{Instant, sleep, timeout};

use super::{Progress, Scope};
use crate::chain::{Chain, Urgency};
use crate::error::BackupError;
use crate::metrics;
use crate::subsystem::Backup;
use crate::survey::{Continuation, Survey};

/// The interval between pieces under load. It leaves time for an election and an upload within the 5 s RPO.
const PERIOD: Duration = Duration::from_secs(2);
/// Longest time between two pieces while the cluster is idle.
const IDLE_PERIOD: Duration = Duration::from_secs(600);
/// Time between two reads of the log under load.
const TICK: Duration = Duration::from_millis(100);
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

pub(super) async fn run(backup: &Backup, scope: &Scope) -> Infallible {
    loop {
        let survey = scope.wait_for(|it| it.survey.clone()).await;
        let (mut archiver, gap) = Archiver::attach(backup, scope, &survey);
        drop(survey);
        tokio::select! {
            biased;
            () = scope.wait_for(|it| it.continuous_from.is_none().then_some(())) => {}
            never = archiver.run(gap) => match never {},
        }
    }
}

struct Archiver<'a> {
    backup: &'a Backup,
    scope: &'a Scope,
    chain: Chain,
    /// When the last upload began. `None` means that the next upload is due immediately.
    written_at: Option<Instant>,
}

impl<'a> Archiver<'a> {
    /// Continues the surveyed archive, or begins a new chain. Also returns why there is a gap, if there is one.
    fn attach(backup: &'a Backup, scope: &'a Scope, survey: &Survey) -> (Self, Option<String>) {
        let (mut chain, gap) = match &survey.continuation {
            Continuation::Chain(chain) => (Some(chain.clone()), None),
            Continuation::Gap {
                reason,
                files_since_ms,
                ..
            } => (None, Some((reason, *files_since_ms))),
            Continuation::Empty | Continuation::Unknown(_) => (None, None),
        };
        if let Some(chain) = chain.as_mut().filter(|_| planted("archive-skips-entries")) {
            chain.archived_index = backup.node.applied_index();
        }
        let is_new = chain.is_none();
        let mut archiver = Self {
            backup,
            scope,
            chain: chain.unwrap_or_else(|| new_chain(backup, gap.map_or(0, |(_, ms)| ms))),
            written_at: None,
        };
        archiver.start(is_new);
        (archiver, gap.map(|(reason, _)| reason.clone()))
    }

    /// Reports that the chain is contiguous from the current index. A new chain also requests a snapshot.
    fn start(&mut self, is_new: bool) {
        if self.chain.header.files_since_ms == 0 {
            let retention = self.backup.settings().file_retention;
            self.chain.header.files_since_ms = self.chain.next_files_since_ms(retention);
        }
        // Delay a new chain's first piece: without its snapshot, the piece would make the target look broken.
        self.written_at = is_new.then(Instant::now);
        let index = self.chain.archived_index;
        self.report(|progress| {
            // A new chain may have nothing to upload, so clear the error here. A persistent error will recur.
            (progress.continuous_from, progress.archive_error) = (Some(index), None);
            if is_new {
                progress.snapshot_from = progress.snapshot_from.max(index);
            }
        });
    }

    /// Publishes the chain's progress together with `change`. It reads the log first, so that a backlog is never
    /// reported as zero lag.
    fn report(&mut self, change: impl FnOnce(&mut Progress)) {
        // If this read fails, the next one reports the error.
        let _ = self.fill();
        self.scope.update(|progress| {
            progress.archived_index = self.chain.archived_index;
            progress.files_since_ms = self.chain.header.files_since_ms;
            progress.oldest_write = self.oldest_write();
            change(progress);
        });
    }

    /// When the oldest unarchived write was proposed. If the piece is full, assume that unread writes follow it.
    fn oldest_write(&self) -> Option<Instant> {
        self.chain
            .oldest_write
            .or_else(|| self.chain.is_full().then(Instant::now))
    }

    fn fill(&mut self) -> Result<bool, BackupError> {
        let node = &self.backup.node;
        let lead_ms = self
            .scope
            .epoch
            .clock
            .stamp()
            .ms()
            .checked_signed_diff(node.clocks_ms());
        self.chain.header.clock_lead_ms = lead_ms.unwrap_or(0);
        Ok(self.chain.fill(node)?)
    }

    async fn run(&mut self, gap: Option<String>) -> Infallible {
        if let Some(reason) = gap {
            self.scope
                .report_gap(&reason, self.chain.archived_index)
                .await;
        }
        loop {
            let Err(error) = self.round().await else {
                continue;
            };
            metrics::ARCHIVE_FAILURES.increment(1);
            if self.scope.progress.borrow().archive_error.is_none() {
                tracing::error!(%error, "failed to archive the Raft log");
            }
            self.scope
                .update(|it| it.archive_error = Some(error.to_string()));
            // A directory may have disappeared.
            self.scope.request_survey();
            sleep(RETRY).await;
        }
    }

    /// Writes one piece when it is due.
    async fn round(&mut self) -> Result<(), BackupError> {
        if !self.wait_until_due().await? {
            let reason = format!(
                "entry {} was purged before it was archived",
                self.chain.read_index() + 1
            );
            self.chain = new_chain(self.backup, self.chain.header.files_since_ms);
            self.start(true);
            self.scope
                .report_gap(&reason, self.chain.archived_index)
                .await;
            return Ok(());
        }
        let survey = self.scope.wait_for(|it| it.survey.clone()).await;
        // Until this chain has a snapshot, keep the files that the previous restorable states need.
        let files_since_ms = match self.scope.progress.borrow().restorable_index() {
            Some(_) => self
                .chain
                .next_files_since_ms(self.backup.settings().file_retention),
            None => self.chain.header.files_since_ms,
        };
        let began = Instant::now();
        // Writes that arrive during the upload are not seen, so count the upload as lag even if none is pending.
        self.scope
            .update(|it| it.oldest_write = it.oldest_write.or(Some(began)));
        let archive = survey.target.archive(&survey.cluster_id);
        metrics::ARCHIVE_BYTES.increment(self.chain.write(&archive, files_since_ms).await?);
        self.written_at = Some(began);
        self.report(|progress| {
            if progress.archive_error.take().is_some() {
                tracing::info!("log archiving resumed");
            }
        });
        Ok(())
    }

    /// Reads the log until a piece is due. Returns false if the next entry was purged.
    async fn wait_until_due(&mut self) -> Result<bool, BackupError> {
        let consensus = self.backup.node.consensus();
        // The next leader's log must still reach back to the newest piece.
        let entries_max = consensus.entries_kept() / 2;
        loop {
            if !self.fill()? {
                return Ok(false);
            }
            let (reported, snapshot, has_failed) = {
                let progress = self.scope.progress.borrow();
                (
                    progress.oldest_write,
                    progress.snapshot,
                    progress.archive_error.is_some(),
                )
            };
            if reported.is_none() && self.chain.oldest_write.is_some() {
                self.scope
                    .update(|it| it.oldest_write = self.chain.oldest_write);
            }
            let is_urgent = self.chain.urgency > Urgency::Idle
                || has_failed
                || snapshot.is_some_and(|it| it.index > self.chain.archived_index);
            // Garbage collection advances only with each piece's `files_since_ms`, so idle pieces are needed too.
            let period = match self.backup.settings().file_retention {
                _ if is_urgent => PERIOD,
                Some(retention) => (retention / 10).clamp(PERIOD, IDLE_PERIOD),
                None => IDLE_PERIOD,
            };
            let pending = self.chain.pending.len() as u64;
            let is_time =
                self.written_at.is_none_or(|at| at.elapsed() >= period) || pending >= entries_max;
            if self.chain.is_full()
                || is_time && pending > 0 && !planted("archive-waits-until-full")
            {
                return Ok(true);
            }
            if is_urgent {
                sleep(TICK).await;
            } else {
                let next = consensus.store().wait_applied(self.chain.read_index() + 1);
                let _quiet = timeout(RETRY, next).await;
            }
        }
    }
}

/// Starts a chain at the current applied index.
fn new_chain(backup: &Backup, files_since_ms: u64) -> Chain {
    let node = &backup.node;
    let cluster_id = node.consensus().cluster_id();
    Chain::begin(
        cluster_id,
        node.applied_index(),
        node.clocks_ms(),
        files_since_ms,
    )
}
