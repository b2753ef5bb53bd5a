//! Batches commands into log entries: all waiting commands share one entry.
//!
//! One task takes commands from the queue, up to an entry's limits. While an entry is in flight, the next is proposed
//! only if it is full, because replicating an entry costs nearly the same however many commands it has. So entries grow
//! when disks are slow or CPUs are busy, like TCP segments under Nagle's algorithm (RFC 896).
//!
//! If the quorum is far away, that would make a command wait for up to two round trips. Entries are then pipelined, at
//! most one per millisecond.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use prost::Message;
use quorate_meta::command::{
    COMMAND_BYTES_MAX, Command, CommandOutcome, ENTRY_BYTES_TARGET, ENTRY_COMMANDS_MAX,
    decode_outcomes, encode_entry_at,
};
use quorate_meta::decide::LogPos;
use quorate_meta::pb;
use quorate_replica::Consensus;
use quorate_replica::clock::Clocks;
use quorate_replica::machine::{etcd_change, is_wide};
use quorate_runtime::tasks::run_restarting_until;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::error::{ApiError, Result};
use crate::metrics;

const IN_FLIGHT_MAX: usize = 2;
/// The minimum interval between pipelined entries on a slow network.
const PACE: Duration = Duration::from_millis(1);
const PIPELINE_BYTES_MAX: usize = 16 << 20;

type OutcomeSender = oneshot::Sender<Result<CommandOutcome>>;

struct Waiting {
    stamped: pb::Stamped,
    bytes: usize,
    kind: Kind,
    responder: OutcomeSender,
}

/// What a command changes. `ManyKeys` and `Metadata` never share an entry: changing many keys can take seconds, and the
/// state can be read meanwhile only if the entry changes no metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    /// A few keys in the etcd keyspace.
    #[default]
    Keys,
    /// An unbounded number of keys in the etcd keyspace.
    ManyKeys,
    /// Anything outside the etcd keyspace.
    Metadata,
}

impl Kind {
    /// Fails if the state machine could not decode the command.
    fn of(stamped: &pb::Stamped) -> Result<Self> {
        let change = etcd_change(stamped);
        let change = change.map_err(|error| ApiError::Invalid(error.to_string()))?;
        Ok(match (&stamped.command, change) {
            (Some(Command::Etcd(_)), Some(change)) if is_wide(&change) => Self::ManyKeys,
            (Some(Command::Etcd(_)), _) => Self::Keys,
            _ => Self::Metadata,
        })
    }
}

/// The number and total latency of the log entries that this replica has proposed since it started, including failures.
#[derive(Debug, Default)]
pub struct ProposeTimes {
    entries: AtomicU64,
    micros: AtomicU64,
    /// Each waiting command holds a reference.
    pending: Arc<()>,
}

impl ProposeTimes {
    fn add(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// The number of commands that wait for their outcome.
    pub fn pending(&self) -> usize {
        Arc::strong_count(&self.pending) - 1
    }

    /// The number of entries and their total latency.
    pub fn sums(&self) -> (u64, Duration) {
        let micros = self.micros.load(Ordering::Relaxed);
        let entries = self.entries.load(Ordering::Relaxed);
        (entries, Duration::from_micros(micros))
    }
}

/// A handle for proposing commands. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Waiting>,
    consensus: Consensus,
    timeout: Duration,
    times: Arc<ProposeTimes>,
}

impl Proposer {
    /// Starts the proposing task, which runs until `cancel` is cancelled.
    pub(crate) fn start(
        consensus: Consensus,
        clocks: Arc<dyn Clocks>,
        queue_max: usize,
        timeout: Duration,
        cancel: CancellationToken,
    ) -> Self {
        let (queue, waiting) = mpsc::channel(queue_max.max(1));
        // The queue survives a panic of the task. Callers whose entry was in flight get `ApiError::Unknown`.
        let waiting = Arc::new(Mutex::new(waiting));
        let times = Arc::new(ProposeTimes::default());
        let proposing = Proposing {
            consensus: Arc::new(consensus.clone()),
            clocks,
            timeout,
            times: times.clone(),
        };
        tokio::spawn(async move {
            let run = || run(proposing.clone(), waiting.clone(), cancel.clone());
            run_restarting_until("proposer", &cancel, run).await;
        });
        Self {
            queue,
            consensus,
            timeout,
            times,
        }
    }

    pub(crate) fn quorum_distance(&self) -> Option<Duration> {
        self.consensus.quorum_distance()
    }

    /// The latency totals of proposed entries.
    pub fn times(&self) -> &ProposeTimes {
        &self.times
    }

    /// Proposes a command and waits for its outcome. A command that the state would reject, or has already applied,
    /// returns without a log entry, after a read barrier has ruled out that the local state is stale.
    ///
    /// # Errors
    /// After `ReadOnly` or `Overloaded`, the command was not proposed. After `Unknown`, it may still be applied.
    pub async fn propose(&self, stamped: pb::Stamped) -> Result<CommandOutcome> {
        self.submit(stamped, false).await
    }

    /// Like [`propose`](Self::propose), for commands that free space, or that a new leader needs even to serve reads.
    /// These commands are accepted even while disks are nearly full.
    ///
    /// # Errors
    /// See [`propose`](Self::propose). `ReadOnly` is not returned for low disk space.
    pub async fn propose_essential(&self, stamped: pb::Stamped) -> Result<CommandOutcome> {
        self.submit(stamped, true).await
    }

    async fn submit(&self, stamped: pb::Stamped, is_essential: bool) -> Result<CommandOutcome> {
        let kind = Kind::of(&stamped)?;
        if !matches!(self.decide(&stamped)?, CommandOutcome::Done(_)) {
            // Boxed, because this branch is rare and would make the enclosing future ten times larger.
            Box::pin(self.consensus.barrier(self.timeout)).await?;
            let outcome = self.decide(&stamped)?;
            if !matches!(outcome, CommandOutcome::Done(_)) {
                return Ok(outcome);
            }
        }
        if !is_essential {
            let writes = self.consensus.check_writes();
            writes.inspect_err(|_| metrics::WRITES_REFUSED.with(["read-only"]).increment(1))?;
        }
        let bytes = stamped.encoded_len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(ApiError::Invalid(format!(
                "the request needs a log entry of {bytes} bytes, but the maximum is {COMMAND_BYTES_MAX}: split it"
            )));
        }
        let (responder, outcome) = oneshot::channel();
        let waiting = Waiting {
            stamped,
            bytes,
            kind,
            responder,
        };
        self.queue.try_send(waiting).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                metrics::WRITES_REFUSED.with(["overload"]).increment(1);
                ApiError::Overloaded("too many commands are waiting to be proposed".into())
            }
            mpsc::error::TrySendError::Closed(_) => {
                ApiError::NotReady("this replica is stopping".into())
            }
        })?;
        let _pending = self.times.pending.clone();
        let result = match tokio::time::timeout(self.timeout * 2, outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Err(ApiError::Unknown(
                "no result was received for the proposal; it may still be applied".into(),
            )),
        };
        result.inspect_err(|_| metrics::PROPOSALS_FAILED.increment(1))
    }

    /// Evaluates a command against the local state without proposing it. If the evaluation panics, only this request
    /// fails, instead of every replica crashing at the same log index.
    ///
    /// # Errors
    /// The evaluation panicked, or the command cannot be decoded.
    pub fn dry_run(&self, stamped: &pb::Stamped) -> Result<CommandOutcome> {
        Kind::of(stamped)?;
        self.decide(stamped)
    }

    /// Like [`dry_run`](Self::dry_run), for a command that is already known to decode.
    fn decide(&self, stamped: &pb::Stamped) -> Result<CommandOutcome> {
        let machine = self.consensus.store().machine();
        let pos = LogPos {
            term: self.consensus.leading_term().unwrap_or_default(),
            index: machine.applied_index() + 1,
            ordinal: 0,
            wall_ms: 0,
        };
        catch_unwind(AssertUnwindSafe(|| machine.read().dry_run(pos, stamped))).map_err(|_| {
            ApiError::Internal("handling this request panicked; it was not proposed".into())
        })
    }
}

/// What the proposing task needs for each entry.
#[derive(Clone)]
struct Proposing {
    consensus: Arc<Consensus>,
    clocks: Arc<dyn Clocks>,
    timeout: Duration,
    times: Arc<ProposeTimes>,
}

async fn run(
    proposing: Proposing,
    waiting: Arc<Mutex<mpsc::Receiver<Waiting>>>,
    cancel: CancellationToken,
) {
    let mut waiting = waiting.lock().await;
    let mut in_flight = FuturesUnordered::new();
    let mut next = Batch::default();
    let (mut proposed_at, mut bytes_in_flight) = (Instant::now(), 0);
    loop {
        next.fill(&mut waiting);
        let may_pipeline = !next.commands.is_empty()
            && bytes_in_flight < PIPELINE_BYTES_MAX
            && proposing
                .consensus
                .quorum_distance()
                .is_some_and(|round_trip| {
                    // Beyond this many entries, the disks are the bottleneck and larger entries are better.
                    (in_flight.len() as u128) < 2 * round_trip.as_nanos() / PACE.as_nanos()
                });
        if next.may_propose(in_flight.len()) || (may_pipeline && proposed_at.elapsed() >= PACE) {
            // Let requests that have already arrived enqueue their commands, so that they join this entry.
            tokio::task::yield_now().await;
            next.fill(&mut waiting);
            let bytes = next.bytes;
            (proposed_at, bytes_in_flight) = (Instant::now(), bytes_in_flight + bytes);
            in_flight.push(propose_batch(proposing.clone(), next.take()).map(move |()| bytes));
        }
        let is_waiting = !next.commands.is_empty();
        proposing.consensus.set_entry_waiting(is_waiting);
        let paced = async move { sleep_until(proposed_at + PACE).await };
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            Some(bytes) = in_flight.next() => bytes_in_flight -= bytes,
            () = paced, if may_pipeline && is_waiting => {}
            more = waiting.recv(), if !next.is_full() => {
                let Some(more) = more else { return };
                next.add(more);
            }
        }
    }
}

/// The commands of the next entry.
#[derive(Default)]
struct Batch {
    commands: Vec<Waiting>,
    bytes: usize,
    /// `Keys` until a command of another kind is added. `Keys` commands can share an entry with any kind.
    kind: Kind,
    /// The command that did not fit. It begins the next entry.
    held: Option<Waiting>,
}

impl Batch {
    fn add(&mut self, command: Waiting) {
        let kinds = [self.kind, command.kind];
        let is_compatible = kinds.contains(&Kind::Keys) || self.kind == command.kind;
        let fits = self.bytes + command.bytes <= ENTRY_BYTES_TARGET;
        if self.commands.is_empty() || (is_compatible && fits) {
            if command.kind != Kind::Keys {
                self.kind = command.kind;
            }
            self.bytes += command.bytes;
            self.commands.push(command);
        } else {
            self.held = Some(command);
        }
    }

    fn is_full(&self) -> bool {
        self.held.is_some() || self.commands.len() >= ENTRY_COMMANDS_MAX
    }

    /// Adds queued commands until the batch is full or the queue is empty.
    fn fill(&mut self, waiting: &mut mpsc::Receiver<Waiting>) {
        while !self.is_full()
            && let Ok(command) = waiting.try_recv()
        {
            self.add(command);
        }
    }

    /// Whether the batch may be proposed while `in_flight` entries are in flight.
    fn may_propose(&self, in_flight: usize) -> bool {
        let in_flight_max = if self.is_full() { IN_FLIGHT_MAX } else { 1 };
        !self.commands.is_empty() && in_flight < in_flight_max
    }

    /// Removes and returns the commands. The held command, if any, starts the next batch.
    fn take(&mut self) -> Vec<Waiting> {
        let Self { commands, held, .. } = std::mem::take(self);
        if let Some(held) = held {
            self.add(held);
        }
        commands
    }
}

/// Splits a batch into commands and outcome senders, dropping commands whose callers have stopped waiting.
fn still_awaited(batch: Vec<Waiting>) -> (Vec<pb::Stamped>, Vec<OutcomeSender>) {
    let awaited = batch
        .into_iter()
        .filter(|waiting| !waiting.responder.is_closed());
    awaited
        .map(|waiting| (waiting.stamped, waiting.responder))
        .unzip()
}

async fn propose_batch(proposing: Proposing, batch: Vec<Waiting>) {
    let (commands, responders) = still_awaited(batch);
    if commands.is_empty() {
        return;
    }
    let started = Instant::now();
    let entry = encode_entry_at(proposing.clocks.wall_clocks().best_ms(), commands);
    let result = proposing.consensus.propose(entry, proposing.timeout).await;
    let took = started.elapsed();
    metrics::proposed(responders.len(), took);
    proposing.times.add(took);
    match result {
        Ok(applied) => {
            let outcomes = decode_outcomes(&applied.reply)
                .filter(|outcomes| outcomes.len() == responders.len());
            match outcomes {
                Some(outcomes) => {
                    for (responder, outcome) in responders.into_iter().zip(outcomes) {
                        // The caller may have stopped waiting.
                        let _ = responder.send(Ok(outcome));
                    }
                }
                None => fail_all(
                    responders,
                    &ApiError::Unknown("cannot decode the result of applying the command".into()),
                ),
            }
        }
        Err(error) => fail_all(responders, &error.into()),
    }
}

fn fail_all(responders: Vec<OutcomeSender>, error: &ApiError) {
    for responder in responders {
        let _ = responder.send(Err(error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd::api::DeleteRangeRequest;
    use quorate_etcd::log::command::Command as Change;
    use quorate_meta::Ts;
    use quorate_meta::command::unfenced;

    use super::*;

    /// A queue of commands of the given sizes in bytes. The `at` of each command is its number.
    fn queue(sizes: &[usize]) -> mpsc::Receiver<Waiting> {
        queue_of(sizes.iter().map(|bytes| (*bytes, Kind::Metadata)))
    }

    fn queue_of(commands: impl ExactSizeIterator<Item = (usize, Kind)>) -> mpsc::Receiver<Waiting> {
        let (sender, queue) = mpsc::channel(commands.len().max(1));
        for (at, (bytes, kind)) in (0..).zip(commands) {
            let stamped = pb::Stamped {
                at,
                ..Default::default()
            };
            let waiting = Waiting {
                stamped,
                bytes,
                kind,
                responder: oneshot::channel().0,
            };
            assert!(sender.try_send(waiting).is_ok());
        }
        queue
    }

    /// Batches a queue into entries, and returns the command numbers in each entry.
    fn entries(mut queue: mpsc::Receiver<Waiting>) -> Vec<Vec<u64>> {
        let (mut batch, mut entries) = (Batch::default(), Vec::new());
        loop {
            batch.fill(&mut queue);
            let entry = batch.take();
            if entry.is_empty() {
                return entries;
            }
            entries.push(entry.iter().map(|command| command.stamped.at).collect());
        }
    }

    fn batch_of(sizes: &[usize]) -> Batch {
        let mut batch = Batch::default();
        batch.fill(&mut queue(sizes));
        batch
    }

    #[test]
    fn only_a_full_entry_goes_before_the_last_one_is_answered() {
        let few = [100; 2];
        let many = [100; ENTRY_COMMANDS_MAX];
        let large = [ENTRY_BYTES_TARGET, 1];
        let cases: [(&[usize], usize); 4] = [
            (&[], 0),
            (&few, 1),
            (&many, IN_FLIGHT_MAX),
            (&large, IN_FLIGHT_MAX),
        ];
        for (sizes, in_flight_max) in cases {
            let batch = batch_of(sizes);
            for in_flight in 0..=IN_FLIGHT_MAX {
                let is_proposed = batch.may_propose(in_flight);
                let commands = sizes.len();
                assert_eq!(
                    is_proposed,
                    in_flight < in_flight_max,
                    "{commands}, {in_flight}"
                );
            }
        }
    }

    #[test]
    fn entries_keep_their_limits_and_the_order_of_the_queue() {
        let mut sizes = vec![100; ENTRY_COMMANDS_MAX + 1];
        sizes.extend([
            COMMAND_BYTES_MAX,
            ENTRY_BYTES_TARGET / 2,
            ENTRY_BYTES_TARGET,
        ]);
        let first: Vec<u64> = (0..ENTRY_COMMANDS_MAX as u64).collect();
        let next = first.len() as u64;
        let mut expected = vec![first];
        expected.extend((next..next + 4).map(|number| vec![number]));
        assert_eq!(entries(queue(&sizes)), expected);
    }

    #[test]
    fn a_change_of_many_keys_shares_no_entry_with_the_metadata() {
        let kind_of = |command| {
            let kind = Kind::of(&unfenced(Ts::from_ms(1), command));
            kind.expect("it can be read")
        };
        let [few, many] = ["", "b"].map(|range_end| {
            let change = quorate_etcd::log::Command {
                command: Some(Change::DeleteRange(DeleteRangeRequest {
                    key: "a".into(),
                    range_end: range_end.into(),
                    prev_kv: false,
                })),
            };
            kind_of(Command::Etcd(pb::Etcd {
                command: change.encode_to_vec().into(),
                ..Default::default()
            }))
        });
        let metadata = kind_of(Command::ReserveIds(pb::ReserveIds { count: 1 }));
        let kinds = [metadata, few, many, few, many, metadata, few, metadata];
        let queue = queue_of(kinds.into_iter().map(|kind| (100, kind)));
        assert_eq!(entries(queue), [vec![0, 1], vec![2, 3, 4], vec![5, 6, 7]]);
    }

    #[test]
    fn nothing_is_begun_for_callers_that_have_given_up() {
        let waiting = |at| {
            let (responder, outcome) = oneshot::channel();
            let stamped = pb::Stamped {
                at,
                ..Default::default()
            };
            let waiting = Waiting {
                stamped,
                bytes: 100,
                kind: Kind::Metadata,
                responder,
            };
            (waiting, outcome)
        };
        let (given_up, outcome) = waiting(0);
        let (patient, _outcome) = waiting(1);
        drop(outcome);
        let (commands, responders) = still_awaited(vec![given_up, patient]);
        assert_eq!(commands.len(), responders.len());
        assert!(matches!(&commands[..], [command] if command.at == 1));
    }
}
