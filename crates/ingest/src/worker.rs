//! Sends one channel's rows to its owner, in order.
//!
//! Invariants:
//! - A batch is sent only after the previous one was accepted, so a channel's rows arrive in order.
//! - A previously stored row is sent again only if it is known to have been removed from the collection.
//! - What to send is determined by what the coordinator reports as stored, never by what a node once accepted: an owner
//!   that crashes loses its buffered rows.
//! - A batch's timestamp is below the expiry of each of its grants.

mod batch;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use prost::Message;
use quorate_binlog::{ObjectStoreConfig, RowSet};
use tokio::time::Instant;

use crate::channel_time::{Stopwatch, WaitedFor};
use crate::collection::KnownCollection;
use crate::coordinator::{ChannelCoverage, ChannelOwner, IngestCoordinator, is_final_error};
use crate::error::IngestError;
use crate::limits::{Backoff, RateLimiter, StallTimeout};
use crate::owner::{OwnerConnection, WriteDenied};
use crate::plan::ChannelPlan;
use crate::progress::ProgressTracker;
use crate::row_names::{FileRows, FileStream};
use crate::source::{BlockReader, BoundSource};
use crate::visible_rows::visible_rows;
use batch::{NoTicket, Ordinals, PreparedBatch, Ticket};

/// Waits of this length and longer are shown in the progress.
const NOTED_FROM: Duration = Duration::from_secs(1);
/// Deadline of a sync, unless the stall timeout is shorter.
const SYNC_DEADLINE: Duration = Duration::from_secs(60);
/// Deadline for getting the next batch's ticket while the batch before it is in flight.
const TICKET_AHEAD_DEADLINE: Duration = Duration::from_millis(500);

/// What the workers of an ingest share.
#[derive(Debug)]
pub(crate) struct IngestJob {
    pub(crate) coordinator: IngestCoordinator,
    pub(crate) collection: KnownCollection,
    pub(crate) partition_id: i64,
    pub(crate) stream: FileStream,
    /// What must be stored of each channel, shared with the task that reports progress.
    pub(crate) targets: Vec<Mutex<Arc<Target>>>,
    pub(crate) object_store: Option<ObjectStoreConfig>,
    pub(crate) skip_deleted: bool,
    pub(crate) source: BoundSource,
    pub(crate) plan: ChannelPlan,
    pub(crate) blocks: BlockReader,
    pub(crate) field_ids: Vec<i64>,
    pub(crate) batch_rows: u32,
    pub(crate) pace: RateLimiter,
    pub(crate) tracker: ProgressTracker,
    pub(crate) stall_timeout: Duration,
}

/// What must be stored before a channel is done.
#[derive(Debug, Default)]
pub(crate) struct Target {
    /// Rows that were visible before.
    pub(crate) before: u64,
    /// Names of the others, all of which must be stored.
    pub(crate) wanted: RowSet,
}

impl IngestJob {
    pub(crate) fn target(&self, channel: usize) -> Arc<Target> {
        let target = self.targets[channel].lock();
        Arc::clone(&target.unwrap_or_else(PoisonError::into_inner))
    }
}

/// Result of the rows of one channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelReport {
    /// The channel.
    pub channel: String,
    /// Rows of the file that belong to it, all stored now.
    pub rows: u64,
    /// Rows that were there before this run, or were stored by another one meanwhile.
    pub rows_already_stored: u64,
    /// Rows that were accepted again, because an owner had lost them.
    pub rows_sent_again: u64,
    /// How often its owner was seen to change.
    pub owner_changes: u64,
    /// Its last owner, when one was needed: node id and address.
    pub owner: Option<(i64, String)>,
    /// Where its time went.
    pub waited: BTreeMap<WaitedFor, Duration>,
}

impl ChannelReport {
    /// How long it took, without waiting for the rate that was asked for.
    pub fn took(&self) -> Duration {
        let waited = self.waited.iter();
        let waited = waited.filter(|(what, _)| **what != WaitedFor::Rate);
        waited.map(|(_, time)| *time).sum()
    }
}

/// Why the owner of a channel is looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Look {
    /// A call failed: the owner may have changed.
    Failure,
    /// The owner has synced: whatever is not stored must be sent again.
    Synced,
}

/// What a data node did with a batch.
#[derive(Debug, Clone, Copy)]
struct Taken {
    /// Rows it accepted that had been accepted before.
    again: u64,
    /// Rows it had already, though this run never sent them: another run did.
    by_others: u64,
}

pub(crate) struct ChannelWorker {
    job: Arc<IngestJob>,
    index: usize,
    channel: String,
    total: u64,
    target: Arc<Target>,
    /// Whether it was determined which rows of the file are visible.
    looked: bool,
    /// Wanted rows that are stored, as the coordinator says.
    stored: RowSet,
    /// Whether all rows are stored.
    complete: bool,
    /// Rows that were accepted or are stored.
    known: RowSet,
    /// Rows that were sent, whatever became of them.
    sent: RowSet,
    /// Ordinals yet to be read from the file.
    missing: VecDeque<(u64, u64)>,
    /// Batches read: the one to send now, and at most one more.
    pending: VecDeque<PreparedBatch>,
    connection: Option<OwnerConnection>,
    patience: StallTimeout,
    backoff: Backoff,
    /// When the last batch was accepted, or when rows began to wait.
    waiting_since: Instant,
    /// Since when syncs have succeeded without storing more rows.
    futile_since: Option<Instant>,
    /// Why the last attempt failed.
    last: String,
    stopwatch: Stopwatch,
    report: ChannelReport,
}

impl ChannelWorker {
    pub(crate) fn new(job: Arc<IngestJob>, index: usize, channel: String) -> ChannelWorker {
        let total = job.plan.rows_of(index);
        ChannelWorker {
            index,
            total,
            target: Arc::default(),
            looked: false,
            stored: RowSet::new(),
            complete: total == 0,
            known: RowSet::new(),
            sent: RowSet::new(),
            missing: VecDeque::new(),
            pending: VecDeque::new(),
            connection: None,
            patience: StallTimeout::new(job.stall_timeout),
            backoff: Backoff::new(),
            waiting_since: Instant::now(),
            futile_since: None,
            last: String::new(),
            stopwatch: Stopwatch::start(),
            report: ChannelReport {
                channel: channel.clone(),
                rows: total,
                rows_already_stored: 0,
                rows_sent_again: 0,
                owner_changes: 0,
                owner: None,
                waited: BTreeMap::new(),
            },
            channel,
            job,
        }
    }

    /// Works until every row of the channel is stored.
    pub(crate) async fn run(mut self) -> Result<ChannelReport, IngestError> {
        if self.total > 0 {
            self.begin().await?;
        }
        self.waiting_since = Instant::now();
        while !self.complete {
            if self.pending.is_empty() && self.missing.is_empty() {
                self.sync().await?;
            } else {
                self.send().await?;
            }
        }
        self.report.owner = self
            .connection
            .map(|connection| (connection.owner.node_id, connection.owner.address));
        self.report.waited = self.stopwatch.waited();
        Ok(self.report)
    }

    /// Decides which rows are to be stored, and under which names.
    async fn begin(&mut self) -> Result<(), IngestError> {
        let stream = self.job.stream.clone();
        let mut known = false;
        for name in [&stream.name, &stream.early_name] {
            known |= !self.coverage(Some(name)).await?.stored.is_empty();
        }
        if known {
            self.look_what_is_there().await?;
        } else {
            self.aim(0, stream.first_names(self.total));
        }
        self.look_up(Look::Failure).await
    }

    /// Decides what to store when rows of the file were stored before: rows that are not visible get free names, and
    /// rows accepted from this run keep theirs.
    async fn look_what_is_there(&mut self) -> Result<(), IngestError> {
        let stored = self.settled().await?;
        let stream = self.job.stream.clone();
        let mut ours = FileRows::default();
        for (from, to) in self.known.ranges(&stream.name) {
            for places in stream.rows_of(from..to, self.total) {
                ours.insert(places);
            }
        }
        let there = visible_rows(&self.job, self.index, &self.channel, &stored).await?;
        self.stopwatch.lap(WaitedFor::File);
        let before = there.without(&ours);
        let gone = FileRows::all(self.total).without(&before).without(&ours);
        let mut wanted = stream.names_for(gone, self.total, &stored);
        wanted.union(&self.known);
        self.aim(before.len(), wanted);
        self.looked = true;
        self.patience.reset();
        Ok(())
    }

    /// Returns what is stored on the channel once its owner has synced, so that rows and deletes in the owner's memory
    /// are included.
    async fn settled(&mut self) -> Result<RowSet, IngestError> {
        loop {
            let coverage = self.coverage(Some(&self.job.stream.name.clone())).await?;
            if let Some(owner) = coverage.owner {
                let deadline = SYNC_DEADLINE.min(self.patience.remaining());
                let synced =
                    match OwnerConnection::new(owner.clone(), self.job.coordinator.client()) {
                        Ok(connection) => connection.sync(&self.channel, deadline).await,
                        Err(denied) => Err(denied),
                    };
                self.stopwatch.lap(WaitedFor::Store);
                match synced {
                    Ok(_) => {
                        let after = self.coverage(None).await?;
                        if after.owner == Some(owner) {
                            return Ok(after.stored);
                        }
                        self.last = "the channel's owner changed during the request".into();
                    }
                    Err(WriteDenied::Refused(message)) => {
                        return Err(self.refused(&owner.to_string(), "sync", message));
                    }
                    Err(
                        WriteDenied::Late(message)
                        | WriteDenied::Busy(message)
                        | WriteDenied::Lost(message),
                    ) => {
                        self.last = message;
                    }
                }
            } else {
                self.last = "the channel has no owner".into();
            }
            self.check_patience()?;
            self.backoff.pause().await;
        }
    }

    fn aim(&mut self, before: u64, wanted: RowSet) {
        self.target = Arc::new(Target { before, wanted });
        let mut shared = self.job.targets[self.index]
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *shared = Arc::clone(&self.target);
        drop(shared);
        self.found_stored(before);
    }

    /// Counts rows that this run need not store.
    fn found_stored(&mut self, rows: u64) {
        self.report.rows_already_stored += rows;
        self.job.tracker.already_stored(rows);
    }

    /// Returns what is stored of a stream (or of all) and who owns the channel; retries until there is an answer.
    async fn coverage(&mut self, stream: Option<&[u8]>) -> Result<ChannelCoverage, IngestError> {
        loop {
            let deadline = self.patience.remaining();
            let coordinator = &self.job.coordinator;
            let answer = coordinator.coverage(deadline, &self.channel, stream).await;
            self.job.tracker.leader(self.job.coordinator.leader());
            self.stopwatch.lap(WaitedFor::Leader);
            match answer {
                Ok(coverage) => return Ok(coverage),
                Err(error) if is_final_error(&error) => {
                    return Err(self.refused(
                        "the coordinator",
                        "look up the channel",
                        error.to_string(),
                    ));
                }
                // The stall timeout cut this call short: the error before it says more.
                Err(_) if self.patience.is_over() && !self.last.is_empty() => {}
                Err(error) => self.last = error.to_string(),
            }
            self.check_patience()?;
            self.backoff.pause().await;
        }
    }

    /// Asks what is stored and who owns the channel, until everything is stored or there is an owner. Everything that
    /// is not stored is queued for a new owner.
    async fn look_up(&mut self, why: Look) -> Result<(), IngestError> {
        loop {
            let coverage = self.coverage(Some(&self.job.stream.name.clone())).await?;
            self.take_stored(&coverage.stored);
            if self.complete {
                self.missing.clear();
                self.pending.clear();
                return Ok(());
            }
            match coverage.owner {
                Some(owner) => return self.take_owner(owner, why),
                None => self.last = "the channel has no owner".into(),
            }
            self.check_patience()?;
            self.backoff.pause().await;
            self.stopwatch.lap(WaitedFor::Owner);
        }
    }

    fn take_stored(&mut self, stored: &RowSet) {
        let wanted = stored.intersect(&self.target.wanted);
        if wanted.len() > self.stored.len() {
            self.patience.reset();
            self.futile_since = None;
        }
        let mut found = wanted.clone();
        found.subtract(&self.known);
        self.known.union(&wanted);
        self.stored = wanted;
        if !found.is_empty() {
            // These rows are stored, although no answer said that they were accepted.
            let ours = found.intersect(&self.sent).len();
            self.job.tracker.accepted(ours, 0);
            self.found_stored(found.len() - ours);
        }
        let rows = self.target.before + self.stored.len();
        self.complete = rows == self.total;
        self.job.tracker.durable(self.index, rows);
    }

    /// What is wanted and not stored.
    fn not_stored(&self) -> RowSet {
        let mut missing = self.target.wanted.clone();
        missing.subtract(&self.stored);
        missing
    }

    fn take_owner(&mut self, owner: ChannelOwner, why: Look) -> Result<(), IngestError> {
        let same = self
            .connection
            .as_ref()
            .is_some_and(|connection| connection.owner == owner);
        if same && why == Look::Failure {
            return Ok(());
        }
        if !same {
            if self.connection.is_some() {
                tracing::info!(channel = %self.channel, %owner, "the channel has another owner");
                self.report.owner_changes += 1;
                self.job.tracker.owner_changed();
            }
            self.connection = match OwnerConnection::new(owner, self.job.coordinator.client()) {
                Ok(connection) => Some(connection),
                Err(WriteDenied::Lost(reason) | WriteDenied::Refused(reason)) => {
                    return Err(self.refused(
                        "the client",
                        "connect to the owner's address",
                        reason,
                    ));
                }
                Err(_) => None,
            };
            self.backoff.reset();
        }
        let was_waiting = !(self.pending.is_empty() && self.missing.is_empty());
        self.pending.clear();
        let missing = self.not_stored();
        self.missing = missing.ranges(&self.job.stream.name).collect();
        if !was_waiting {
            self.waiting_since = Instant::now();
        }
        Ok(())
    }

    /// Sends the next batch once, and reads the one after it meanwhile.
    async fn send(&mut self) -> Result<(), IngestError> {
        if self.pending.is_empty() {
            let ordinals = batch::take_ordinals(&mut self.missing, self.job.batch_rows);
            let (batch, rest) = batch::read(Arc::clone(&self.job), self.index, ordinals).await?;
            self.put_back(rest);
            self.pending.push_back(batch);
            self.stopwatch.lap(WaitedFor::File);
        }
        let (rows, ticket) = {
            let batch = &mut self.pending[0];
            if !batch.paced {
                let waited = self.job.pace.wait(batch.rows).await;
                batch.paced = true;
                self.stopwatch.lap(WaitedFor::Rate);
                self.patience.extend(waited);
                self.waiting_since += waited;
            }
            (batch.rows, batch.ticket.take())
        };
        let ticket = match ticket {
            Some(ticket) => ticket,
            None => self.ticket(rows).await?,
        };
        let Some(connection) = self.connection.clone() else {
            return self.look_up(Look::Failure).await;
        };

        let batch = &self.pending[0];
        let request = batch.request(&self.job, &self.channel, connection.owner.epoch, ticket);
        let again: u64 = batch
            .ordinals
            .iter()
            .map(|(from, to)| to - from - self.unknown_rows(*from, *to))
            .sum();
        let first = u64::from(rows) - again;
        let name = &self.job.stream.name;
        let ordinals = batch.ordinals.iter();
        let sent_first: u64 = ordinals
            .map(|(from, to)| self.sent.insert(name, *from, *to))
            .sum();
        let is_new = sent_first == u64::from(rows);
        let looked = self.looked;
        let next = match self.pending.len() {
            1 => batch::take_ordinals(&mut self.missing, self.job.batch_rows),
            _ => Vec::new(),
        };
        let job = &*self.job;
        let insert = async {
            job.tracker.sent(request.encoded_len() as u64);
            let answer = connection.insert(request).await;
            // Rows that the node skips were not lost: it has them. They are counted at once, and not only when the next
            // batch has been read, because others watch the progress.
            let answer = answer.map(|taken| Taken {
                again: again.min(taken.accepted_rows),
                by_others: match is_new {
                    true => taken.skipped_rows.min(first),
                    false => 0,
                },
            });
            if let Ok(Taken { again, by_others }) = answer
                && (looked || by_others == 0)
            {
                job.tracker.accepted(first - by_others, again);
            }
            (answer, Instant::now())
        };
        let ahead = read_ahead(Arc::clone(&self.job), self.index, &self.channel, next);
        let ((answer, answered), ahead) = tokio::join!(insert, ahead);
        self.stopwatch.lap_until(WaitedFor::Insert, answered);
        self.stopwatch.lap(WaitedFor::File);
        if let Some((batch, rest)) = ahead? {
            self.put_back(rest);
            self.pending.push_back(batch);
        }
        self.job
            .tracker
            .gap(answered.saturating_duration_since(self.waiting_since));
        match answer {
            // Another run sent these rows, maybe long ago: they may have been deleted since.
            Ok(Taken { by_others, .. }) if by_others > 0 && !self.looked => {
                self.waiting_since = answered;
                self.look_what_is_there().await?;
                self.look_up(Look::Synced).await
            }
            Ok(Taken { again, by_others }) => {
                self.found_stored(by_others);
                self.report.rows_sent_again += again;
                if let Some(batch) = self.pending.pop_front() {
                    for (from, to) in batch.ordinals {
                        self.known.insert(&self.job.stream.name, from, to);
                    }
                }
                self.waiting_since = answered;
                self.patience.reset();
                self.backoff.reset();
                Ok(())
            }
            Err(denied) => self.insert_denied(denied).await,
        }
    }

    async fn insert_denied(&mut self, denied: WriteDenied) -> Result<(), IngestError> {
        tracing::debug!(channel = %self.channel, ?denied, "a batch was not accepted");
        // This batch gets a new ticket, and later batches must not have an older one.
        for batch in &mut self.pending {
            batch.ticket = None;
        }
        let (message, waited_for) = match denied {
            WriteDenied::Refused(message) => {
                let by = self.owner();
                return Err(self.refused(&by, "insert rows", message));
            }
            WriteDenied::Late(message) => (message, WaitedFor::Insert),
            WriteDenied::Busy(message) => (message, WaitedFor::Room),
            WriteDenied::Lost(message) => (message, WaitedFor::Owner),
        };
        self.last = message;
        self.check_patience()?;
        self.backoff.pause().await;
        self.stopwatch.lap(waited_for);
        match waited_for {
            WaitedFor::Owner => self.look_up(Look::Failure).await,
            _ => Ok(()),
        }
    }

    /// Has the owner store what it accepted, and checks whether everything is stored.
    async fn sync(&mut self) -> Result<(), IngestError> {
        let Some(connection) = self.connection.clone() else {
            return self.look_up(Look::Failure).await;
        };
        let deadline = SYNC_DEADLINE.min(self.patience.remaining());
        let synced = connection.sync(&self.channel, deadline).await;
        self.stopwatch.lap(WaitedFor::Store);
        match synced {
            Ok(_) => {
                self.look_up(Look::Synced).await?;
                if self.complete {
                    return Ok(());
                }
                self.last = "rows that were accepted and synced are not stored".into();
                let since = *self.futile_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= self.job.stall_timeout {
                    return Err(self.stalled(since.elapsed()));
                }
                self.backoff.pause().await;
                Ok(())
            }
            Err(WriteDenied::Refused(message)) => {
                let by = self.owner();
                Err(self.refused(&by, "sync", message))
            }
            Err(
                WriteDenied::Late(message)
                | WriteDenied::Busy(message)
                | WriteDenied::Lost(message),
            ) => {
                self.last = message;
                self.check_patience()?;
                self.backoff.pause().await;
                self.look_up(Look::Failure).await
            }
        }
    }

    /// Gets segments and a timestamp for a batch. Retries while the coordinator cannot be reached.
    async fn ticket(&mut self, rows: u32) -> Result<Ticket, IngestError> {
        loop {
            let deadline = self.patience.remaining();
            match batch::ticket(&self.job, &self.channel, rows, deadline).await {
                Ok(ticket) => {
                    self.stopwatch.lap(WaitedFor::Leader);
                    return Ok(ticket);
                }
                Err(NoTicket::Never(message)) => {
                    return Err(self.refused("the coordinator", "grant segments", message));
                }
                Err(NoTicket::NotNow(message)) => self.last = message,
            }
            self.job.tracker.gap(self.waiting_since.elapsed());
            self.check_patience()?;
            self.backoff.pause().await;
        }
    }

    /// How many rows of `[from, to)` were neither accepted nor stored yet.
    fn unknown_rows(&self, from: u64, to: u64) -> u64 {
        let unknown = self.known.missing(&self.job.stream.name, from, to);
        unknown.into_iter().map(|(from, to)| to - from).sum()
    }

    fn put_back(&mut self, ordinals: Ordinals) {
        for range in ordinals.into_iter().rev() {
            self.missing.push_front(range);
        }
    }

    fn check_patience(&self) -> Result<(), IngestError> {
        if self.patience.is_over() {
            return Err(self.stalled(self.patience.waited()));
        }
        if self.patience.waited() >= NOTED_FROM {
            // A transport error names no address.
            let owner = self.connection.as_ref();
            let owner = owner.map_or(String::new(), |it| format!(" (owner: {})", it.owner));
            let what = format!("{}: {}{owner}", self.channel, self.last);
            self.job.tracker.waits_for(&what);
        }
        Ok(())
    }

    fn owner(&self) -> String {
        match &self.connection {
            Some(connection) => connection.owner.to_string(),
            None => "unknown".into(),
        }
    }

    fn stalled(&self, waited: Duration) -> IngestError {
        let missing = self.not_stored();
        let first = missing.iter().next().map_or(0, |(_, first, _)| first);
        IngestError::Stalled {
            channel: self.channel.clone(),
            waited,
            missing: match self.target.wanted.is_empty() {
                true => self.total,
                false => missing.len(),
            },
            total: self.total,
            first_missing: self.job.stream.row_of(first, self.total).unwrap_or(0),
            owner: self.owner(),
            last: self.last.clone(),
        }
    }

    fn refused(&self, by: &str, action: &'static str, message: String) -> IngestError {
        IngestError::Refused {
            channel: self.channel.clone(),
            by: by.to_owned(),
            action,
            message,
        }
    }
}

/// Reads the next batch. Gets its ticket, too, unless the ticket could expire while the rate limit delays the batch.
async fn read_ahead(
    job: Arc<IngestJob>,
    index: usize,
    channel: &str,
    ordinals: Ordinals,
) -> Result<Option<(PreparedBatch, Ordinals)>, IngestError> {
    if ordinals.is_empty() {
        return Ok(None);
    }
    let (mut batch, rest) = batch::read(Arc::clone(&job), index, ordinals).await?;
    if !job.pace.is_limited() {
        batch.ticket = batch::ticket(&job, channel, batch.rows, TICKET_AHEAD_DEADLINE)
            .await
            .ok();
    }
    Ok(Some((batch, rest)))
}
