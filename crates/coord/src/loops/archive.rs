//! Copies the committed Raft log to the backup target.
//!
//! Invariants: only applied entries are copied. This loop never blocks writes or log purging: if entries are purged
//! before they are copied, it starts a new chain and requests a snapshot.

use std::sync::Arc;
use std::time::Duration;

use quorate_meta::command::{Command, decode_entry};
use quorate_planted::planted;
use quorate_raft_store::runtime::run_blocking;
use quorate_raft_store::types::payload_bytes;
use quorate_raft_store::{Entry, EntryPayload, PieceHeader};
use tokio::time::{Instant, sleep, timeout};

use crate::coordinator::Coordinator;
use crate::error::{CoordError, Result};
use crate::leader::Scope;
use crate::metrics;
use quorate_backup::{Archive, BackupError, PieceName, entry_ms};

/// Time between two pieces under load. An election and an upload must fit into the rest of 5 s.
const PERIOD: Duration = Duration::from_secs(2);
/// Longest time between two pieces while only the clock advances.
const IDLE_PERIOD: Duration = Duration::from_secs(600);
/// Time between two reads of the log under load.
const TICK: Duration = Duration::from_millis(100);
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// After this time the target is listed again, in case it was emptied or another cluster writes there.
const RECHECK: Duration = Duration::from_secs(60);
/// A piece is full at about this size, uncompressed.
const PIECE_BYTES: usize = 8 << 20;
/// Bytes that an entry takes besides its payload.
const ENTRY_OVERHEAD: usize = 32;

/// Archives until the epoch ends.
pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let mut archiver = Archiver {
        coordinator: &coordinator,
        scope: &scope,
        chain: None,
    };
    scope
        .backup
        .send_modify(|it| it.behind_since = Some(Instant::now()));
    let rounds = async {
        loop {
            let Err(error) = archiver.round().await else {
                continue;
            };
            metrics::ARCHIVE_FAILURES.increment(1);
            if scope.backup.borrow().archive_error.is_none() {
                tracing::error!(%error, "failed to archive the Raft log");
            }
            scope.backup.send_modify(|progress| {
                progress.archive_error = Some(error.to_string());
                progress.behind_since.get_or_insert_with(Instant::now);
            });
            sleep(RETRY).await;
        }
    };
    tokio::select! {
        biased;
        () = scope.cancel.cancelled() => {}
        () = rounds => {}
    }
}

/// Whether an entry does more than advance the clock. A restored cluster takes its time from the wall clocks.
fn is_write(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else {
        return true;
    };
    let is_clock = |command: &Option<Command>| matches!(command, Some(Command::AdvanceClock(_)));
    payload.0.len() > 128
        || !decode_entry(&payload.0).is_ok_and(|all| all.iter().all(|it| is_clock(&it.command)))
}

/// The end of the chain of pieces, and the entries for the next piece.
struct Chain {
    /// The newest piece at the target, as last seen or written.
    newest: Option<PieceName>,
    /// The header of the next piece. Its digest and times are those of the last read of the log.
    header: PieceHeader,
    /// Index of the last entry that is archived or pending.
    read_index: u64,
    pending: Vec<Entry>,
    pending_bytes: usize,
    has_writes: bool,
    read_at: Instant,
    listed_at: Instant,
    written_at: Option<Instant>,
}

impl Chain {
    fn new(newest: Option<PieceName>, header: PieceHeader, read_index: u64) -> Self {
        Self {
            newest,
            header,
            read_index,
            pending: Vec::new(),
            pending_bytes: 0,
            has_writes: false,
            read_at: Instant::now(),
            listed_at: Instant::now(),
            written_at: None,
        }
    }

    /// Reads newly applied entries until the piece is full. Returns false if the log no longer has the next one.
    fn fill(&mut self, coordinator: &Coordinator, scope: &Scope) -> Result<bool> {
        let applied = coordinator.consensus().store().applied();
        let applied_index = applied.index().unwrap_or(0);
        let room = PIECE_BYTES.saturating_sub(self.pending_bytes);
        if room > 0 && applied_index > self.read_index {
            let read =
                coordinator
                    .consensus()
                    .log()
                    .entries(self.read_index + 1, applied_index + 1, room);
            let Some(entries) = read.map_err(unreadable)? else {
                // What was read before the gap still goes into a piece.
                return Ok(!self.pending.is_empty());
            };
            for entry in entries {
                self.has_writes = self.has_writes || is_write(&entry);
                self.pending_bytes += ENTRY_OVERHEAD + payload_bytes(&entry);
                self.read_index = entry.log_id.index;
                self.pending.push(entry);
            }
            let now_ms = coordinator.node().clocks_ms();
            let lead_ms = scope
                .clock
                .stamp()
                .ms()
                .checked_signed_diff(now_ms)
                .unwrap_or(0);
            self.header.clock_lead_ms = lead_ms;
            self.header.digest = (self.read_index == applied_index).then_some(applied.digest);
            self.header.end_ms = match self.header.digest {
                Some(_) => now_ms,
                None => self
                    .pending
                    .iter()
                    .rev()
                    .find_map(|it| entry_ms(it, lead_ms))
                    .unwrap_or(now_ms),
            };
            self.read_at = Instant::now();
        }
        Ok(true)
    }

    /// Whether entries were left in the log because the piece is full.
    fn is_full(&self) -> bool {
        !self.pending.is_empty()
            && (self.header.digest.is_none() || self.pending_bytes >= PIECE_BYTES)
    }
}

fn unreadable(error: std::io::Error) -> CoordError {
    CoordError::Internal(format!("cannot read the log: {error}"))
}

struct Archiver<'a> {
    coordinator: &'a Coordinator,
    scope: &'a Scope,
    chain: Option<Chain>,
}

impl Archiver<'_> {
    /// Writes one piece when it is due, or finds the chain that it belongs to.
    async fn round(&mut self) -> Result<()> {
        let (coordinator, scope) = (self.coordinator, self.scope);
        let archive = coordinator
            .backup_target()?
            .archive(&coordinator.consensus().cluster_id());
        let Some(chain) = &mut self.chain else {
            return self.attach(&archive).await;
        };
        if !wait_until_due(chain, coordinator, scope).await? {
            let (newest, files_since_ms) = (chain.newest, chain.header.files_since_ms);
            let reason = format!(
                "entry {} was purged before it was archived",
                chain.read_index + 1
            );
            return self.begin_chain(newest, files_since_ms, Some(reason)).await;
        }
        if chain.listed_at.elapsed() > RECHECK {
            return self.attach(&archive).await;
        }
        write_piece(chain, &archive, coordinator, scope).await
    }

    /// Looks at the target, and continues its newest piece if the log here does.
    async fn attach(&mut self, archive: &Archive) -> Result<()> {
        let (coordinator, scope) = (self.coordinator, self.scope);
        let saved_before = scope.backup.borrow().snapshot_index;
        let listing = futures::future::try_join(
            archive.newest(coordinator.applied_index()),
            coordinator.backup_target()?.list(),
        );
        let (newest, snapshots) = listing.await?;
        let (cluster_id, applied) = (
            coordinator.consensus().cluster_id(),
            coordinator.applied_index(),
        );
        let own = snapshots.iter().filter_map(|it| it.of.as_ref());
        let own = own.filter(|it| it.cluster_id == cluster_id && it.index <= applied);
        let snapshot_index = own.map(|it| it.index).max();
        scope.backup.send_modify(|progress| {
            // A snapshot that was saved meanwhile may be missing from the listing.
            if progress.snapshot_index == saved_before {
                progress.snapshot_index = snapshot_index;
            }
        });
        if let Some(chain) = self.chain.as_mut().filter(|chain| chain.newest == newest) {
            chain.listed_at = Instant::now();
            return Ok(());
        }
        let Some(name) = newest else {
            let reason = self
                .chain
                .as_ref()
                .map(|_| "its log pieces were deleted".to_owned());
            return self.begin_chain(None, 0, reason).await;
        };
        if name.last > applied {
            return self.refuse(archive, &name).await;
        }
        let piece = match archive.read(&name).await {
            Err(error @ BackupError::Piece { .. }) => {
                return self.begin_chain(newest, 0, Some(error.to_string())).await;
            }
            read => read?,
        };
        let own = run_blocking(|| {
            coordinator
                .consensus()
                .log()
                .entries(name.last, name.last + 1, 1)
        });
        match own.map_err(unreadable)? {
            None => {
                let reason = format!("the leader's log no longer contains entry {}", name.last);
                self.begin_chain(newest, piece.header.files_since_ms, Some(reason))
                    .await
            }
            Some(own) if own.last() != piece.entries.last() => self.refuse(archive, &name).await,
            Some(_) => {
                let header = PieceHeader {
                    previous: name.id,
                    ..piece.header
                };
                let index = if planted("archive-skips-entries") {
                    applied
                } else {
                    name.last
                };
                self.continue_with(Chain::new(newest, header, index));
                Ok(())
            }
        }
    }

    /// Stops writing to a target whose archive continues another log than this cluster's.
    async fn refuse(&mut self, archive: &Archive, name: &PieceName) -> Result<()> {
        // Unless this leader is deposed, and the piece is its successor's.
        self.scope.confirm().await?;
        self.chain = None;
        self.scope.backup.send_modify(|it| it.base_index = None);
        Err(CoordError::Internal(format!(
            "{} has log entries that this cluster does not have: another cluster uses or used the same ID, or the \
             file was copied there. Move that archive elsewhere, or change quorate.snapshot.target",
            archive.place(name)
        )))
    }

    /// Begins a chain at the present index. `gap` says why the one before has ended.
    async fn begin_chain(
        &mut self,
        newest: Option<PieceName>,
        files_since_ms: u64,
        gap: Option<String>,
    ) -> Result<()> {
        let index = self.coordinator.applied_index();
        let header = PieceHeader {
            cluster_id: self.coordinator.consensus().cluster_id(),
            base_index: index,
            files_since_ms,
            ..Default::default()
        };
        self.continue_with(Chain::new(newest, header, index));
        let Some(reason) = gap else {
            return Ok(());
        };
        metrics::ARCHIVE_GAPS.increment(1);
        tracing::warn!(
            reason,
            index,
            "the log archive has a gap; restarting it with a new snapshot"
        );
        let what = format!(
            "Restarted the log archive after a gap, at log index {index}, with a new snapshot"
        );
        self.scope.record_action("backup", what).await
    }

    fn continue_with(&mut self, mut chain: Chain) {
        if chain.header.files_since_ms == 0 {
            chain.header.files_since_ms =
                files_since_ms(self.coordinator, 0, self.coordinator.node().clocks_ms());
        }
        self.scope.backup.send_modify(|progress| {
            progress.base_index = Some(chain.header.base_index);
            progress.archived_index = chain.read_index;
            progress.files_since_ms = Some(chain.header.files_since_ms);
            progress.archive_error = None;
            progress.behind_since.get_or_insert_with(Instant::now);
        });
        self.chain = Some(chain);
    }
}

/// The time from which on a piece that ends at `end_ms` promises files; 0 without an object store. It does not go back
/// from `before_ms` when the tolerance is raised, because those files may be gone.
fn files_since_ms(coordinator: &Coordinator, before_ms: u64, end_ms: u64) -> u64 {
    if coordinator.objects().is_none() {
        return 0;
    }
    let tolerance_ms = coordinator.settings().policy.plan.gc.drop_tolerance_ms;
    end_ms
        .saturating_sub(tolerance_ms)
        .max(before_ms.min(end_ms))
        .max(1)
}

/// Reads the log until a piece is due. Returns false at a gap.
async fn wait_until_due(
    chain: &mut Chain,
    coordinator: &Coordinator,
    scope: &Scope,
) -> Result<bool> {
    // The next leader's log must still reach back to the newest piece.
    let entries_max = coordinator.consensus().entries_kept() / 2;
    loop {
        if !chain.fill(coordinator, scope)? {
            return Ok(false);
        }
        scope.backup.send_if_modified(|progress| {
            let is_behind =
                chain.has_writes || !progress.is_restorable() || progress.archive_error.is_some();
            let since = is_behind.then(|| progress.behind_since.unwrap_or(chain.read_at));
            std::mem::replace(&mut progress.behind_since, since) != since
        });
        let is_snapshot_ahead = {
            let progress = scope.backup.borrow();
            progress.snapshot_index > Some(progress.archived_index)
        };
        // Garbage collection waits for the promise in the next piece.
        let tolerance =
            Duration::from_millis(coordinator.settings().policy.plan.gc.drop_tolerance_ms);
        let period = match chain.has_writes || is_snapshot_ahead {
            true => PERIOD,
            false => (tolerance / 10).clamp(PERIOD, IDLE_PERIOD),
        };
        let is_time = chain.written_at.is_none_or(|at| at.elapsed() >= period)
            || chain.pending.len() as u64 >= entries_max;
        if chain.is_full()
            || is_time && !chain.pending.is_empty() && !planted("archive-waits-until-full")
        {
            return Ok(true);
        }
        if chain.has_writes {
            sleep(TICK).await;
        } else {
            let _quiet = timeout(
                RETRY,
                coordinator
                    .consensus()
                    .store()
                    .wait_applied(chain.read_index + 1),
            )
            .await;
        }
    }
}

async fn write_piece(
    chain: &mut Chain,
    archive: &Archive,
    coordinator: &Coordinator,
    scope: &Scope,
) -> Result<()> {
    let mut header = chain.header.clone();
    // Until a snapshot leads to this chain, the backup before it keeps its files.
    if scope.backup.borrow().is_restorable() {
        header.files_since_ms = files_since_ms(coordinator, header.files_since_ms, header.end_ms);
    }
    let began = Instant::now();
    let (name, bytes) = archive.write(&header, &chain.pending).await?;
    metrics::ARCHIVE_BYTES.increment(bytes);
    let is_complete = name.last == coordinator.applied_index();
    scope.backup.send_modify(|progress| {
        progress.archived_index = name.last;
        progress.files_since_ms = Some(header.files_since_ms);
        if progress.archive_error.take().is_some() {
            tracing::info!("log archiving resumed");
        }
        if progress.is_restorable() {
            let age =
                Duration::from_millis(coordinator.node().clocks_ms().saturating_sub(name.end_ms));
            progress.behind_since = Instant::now().checked_sub(age).filter(|_| !is_complete);
        }
    });
    header.previous = name.id;
    *chain = Chain {
        listed_at: chain.listed_at,
        written_at: Some(began),
        ..Chain::new(Some(name), header, name.last)
    };
    Ok(())
}
