//! Seals and flushes segments, driven by their channels' time ticks (`docs/rules.md` §3, §4).

mod channel_sweep;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use quorate_meta::command::Command;
use quorate_meta::model::{Segment, SegmentState};
use quorate_meta::pb::{self, SealReason};
use quorate_meta::plan::PlanPolicy;
use quorate_meta::plan::flush::{flush_target, flushable, is_durable};
use quorate_meta::plan::seal::{GrowingView, NotSealable, SealPolicy, seal_reason};
use quorate_meta::{SegmentId, State, Ts};
use quorate_planted::planted;
use quorate_rpc::proto::milvus::data::{FlushChannelsRequest, FlushSegmentsRequest};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::stalls::Stalls;
use crate::coordinator::Coordinator;
use crate::error::ApiError;
use crate::leader::grants::{ChannelGrants, SealGuard};
use crate::leader::{NodeOrder, Scope};
use crate::metrics;
use crate::outbound::{base_for, registered_endpoint};
use channel_sweep::Unmarked;
use turns::Turns;

/// Time between two checks of what data nodes were asked to flush, even if no wake comes.
pub(crate) const SWEEP: Duration = Duration::from_secs(1);
/// Deadline of a flush call to a data node; the call only queues the work there.
const DISPATCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Channels handled at a time, so that their proposals share entries.
const PARALLEL: usize = 256;
/// Most flush calls in flight. A data node that does not answer holds up no calls to others.
const CALLS: usize = 256;
/// Most flush calls in flight or waiting. Beyond that, a later sweep makes them.
const CALLS_MAX: usize = 16_384;

/// What the loop remembers. It is volatile: a new leader handles all channels and dispatches again, which is harmless.
struct Memory {
    noted: Mutex<Noted>,
    calls: Mutex<JoinSet<()>>,
    places: Arc<Semaphore>,
}

#[derive(Default)]
struct Noted {
    /// When a data node was asked to flush a segment.
    segments: BTreeMap<SegmentId, Instant>,
    /// When it was asked to flush a channel, and up to which timestamp.
    channels: BTreeMap<Arc<str>, (u64, Instant)>,
    /// Channels with something that their data node has not written out.
    awaited: BTreeSet<Arc<str>>,
    /// Channels to handle once more, because a proposal was refused.
    again: BTreeSet<Arc<str>>,
    /// Channels that are being handled, or wait for that.
    turns: Turns,
}

impl Memory {
    fn new() -> Self {
        Self {
            noted: Mutex::default(),
            calls: Mutex::new(JoinSet::new()),
            places: Arc::new(Semaphore::new(CALLS)),
        }
    }

    /// Starts a call to a data node, without waiting for it. The calls end with the epoch. `is_confirmed`: a command
    /// of this leader was just applied, so a call that need not queue needs no other confirmation by a quorum.
    fn call(
        &self,
        scope: &Arc<Scope>,
        is_confirmed: bool,
        call: impl Future<Output = ()> + Send + 'static,
    ) {
        let (places, scope) = (self.places.clone(), scope.clone());
        let call = async move {
            let is_confirmed = is_confirmed && places.available_permits() > 0;
            let Ok(_place) = places.acquire().await else {
                return;
            };
            let leads = match is_confirmed {
                true => scope.check_lease(),
                false => scope.confirm().await,
            };
            if leads.is_ok() {
                call.await;
            }
        };
        let mut calls = self.calls.lock();
        while calls.try_join_next().is_some() {}
        if calls.len() < CALLS_MAX {
            calls.spawn(async move {
                quorate_runtime::tasks::run_once("flush-call", call).await;
            });
        }
    }

    fn next_channel(&self) -> Option<Arc<str>> {
        self.noted.lock().turns.start()
    }

    /// Forgets segments that are no longer sealed, and channels that are gone.
    fn tidy(&self, state: &State) {
        let mut noted = self.noted.lock();
        noted.segments.retain(|id, _| {
            let segment = state.segment(*id);
            segment.is_some_and(|segment| segment.state == SegmentState::Sealed)
        });
        noted
            .channels
            .retain(|name, _| state.channel(name).is_some());
    }
}

pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let memory = Memory::new();
    tokio::select! {
        biased;
        () = scope.cancel.cancelled() => {}
        () = handle_marks(&coordinator, &scope, &memory) => {}
        () = sweep(&coordinator, &scope, &memory) => {}
    }
}

/// Handles each channel as soon as it is marked. No channel waits for the proposals of another one.
async fn handle_marks(coordinator: &Arc<Coordinator>, scope: &Arc<Scope>, memory: &Memory) {
    let mut running = FuturesUnordered::new();
    let mut next_sweep = Instant::now();
    // What applies to all segments. When it changes, and at first, all channels are handled.
    let mut rules: Option<(bool, SealPolicy)> = None;
    loop {
        let seal = coordinator.settings().policy.plan.seal.clone();
        let before = rules.replace((scope.scarcity.lasts(), seal));
        let is_sweep = Instant::now() >= next_sweep;
        if is_sweep {
            next_sweep = Instant::now() + SWEEP;
        }
        let channels = match marked(coordinator, scope, memory, is_sweep) {
            Some(marked) if before == rules => marked,
            _ => all(&coordinator.state()),
        };
        let due = due(coordinator, scope, memory, channels).await;
        memory.noted.lock().turns.extend(due);
        // A finished channel takes no new marks, or a rejected proposal would be repeated without a pause.
        loop {
            while running.len() < PARALLEL
                && let Some(channel) = memory.next_channel()
            {
                running.push(look(coordinator, scope, memory, channel));
            }
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                () = scope.ticked.notified() => break,
                () = coordinator.wakes().segments.notified() => break,
                () = sleep_until(next_sweep) => break,
            }
        }
    }
}

/// Finds stalled data nodes and work that was not marked, and forgets what is over.
async fn sweep(coordinator: &Coordinator, scope: &Scope, memory: &Memory) {
    let mut stalls = Stalls::default();
    let mut unmarked = Unmarked::default();
    loop {
        sleep(SWEEP).await;
        let awaited = memory.noted.lock().awaited.clone();
        stalls.round(coordinator, scope, awaited).await;
        let is_round = unmarked.round(coordinator, scope, memory).await;
        let state = coordinator.state();
        memory.tidy(&state);
        scope.flushes.retain_known(&state);
        // This goes through all channels, so it is done once in each sweep.
        if is_round {
            scope.grants.retain_known(&state);
        }
    }
}

/// Channels that may have something to do, because of time ticks, changed rows or refused proposals. `with_awaited`
/// adds those whose data nodes were asked to flush something. `None` = handle all channels.
fn marked(
    coordinator: &Coordinator,
    scope: &Scope,
    memory: &Memory,
    with_awaited: bool,
) -> Option<BTreeSet<Arc<str>>> {
    let wakes = coordinator.wakes();
    let (ticked, channels) = (scope.ticked.take(), wakes.flushable.take());
    let segments = wakes.sealable.take();
    let mut marked = ticked?;
    marked.extend(channels?);
    {
        let state = coordinator.state();
        let segments = segments?;
        let changed = segments.iter().filter_map(|id| state.segment(*id));
        marked.extend(changed.map(|segment| segment.channel.clone()));
    }
    let mut noted = memory.noted.lock();
    marked.append(&mut noted.again);
    if with_awaited {
        marked.extend(noted.awaited.iter().cloned());
    }
    Some(marked)
}

/// All channels, and those that were never announced.
fn all(state: &State) -> BTreeSet<Arc<str>> {
    let known = state.channels().map(|row| row.name.clone());
    let open = state.channels_with_unflushed().cloned();
    known.chain(open).collect()
}

/// Leaves out the channels that have nothing to do. Handling a channel costs several times as much as this check.
async fn due(
    coordinator: &Coordinator,
    scope: &Scope,
    memory: &Memory,
    channels: BTreeSet<Arc<str>>,
) -> Vec<Arc<str>> {
    let settings = coordinator.settings();
    let mut due = Vec::new();
    for (channel, number) in channels.into_iter().zip(1_usize..) {
        if may_be_due(coordinator, scope, &settings.policy.plan, &channel) {
            due.push(channel);
        } else {
            memory.noted.lock().awaited.remove(&channel);
        }
        if number.is_multiple_of(PARALLEL) {
            tokio::task::yield_now().await;
        }
    }
    due
}

fn may_be_due(
    coordinator: &Coordinator,
    scope: &Scope,
    policy: &PlanPolicy,
    channel: &str,
) -> bool {
    let grants = scope.grants.channel(channel);
    let Ok(mut grants) = grants.try_lock() else {
        // A writer is being granted rows. `look` waits until that is done.
        return true;
    };
    is_due(&coordinator.state(), &mut grants, scope, policy, channel)
}

/// Whether a channel has something to seal or flush. Forgets the grants of segments that take no more rows.
pub(crate) fn is_due(
    state: &State,
    grants: &mut ChannelGrants,
    scope: &Scope,
    policy: &PlanPolicy,
    channel: &str,
) -> bool {
    grants.retain_growing(state);
    let is_due = |segment: &Segment| {
        let has_work = match segment.state {
            SegmentState::Growing => reason_to_seal(state, segment, grants, scope, policy).is_ok(),
            SegmentState::Sealed | SegmentState::Flushing => true,
            _ => false,
        };
        // This is asked last, because it looks up the collection and the channel.
        has_work && state.effective_state(segment) != SegmentState::Dropped
    };
    is_behind_a_flush(state, channel) || state.unflushed_on(channel).any(is_due)
}

/// Does what is due on a channel.
async fn look(
    coordinator: &Arc<Coordinator>,
    scope: &Arc<Scope>,
    memory: &Memory,
    channel: Arc<str>,
) {
    let finished = finish_flushes(coordinator, scope, &channel).await;
    let sealed = seal(coordinator, scope, &channel).await;
    dispatch_segments(coordinator, scope, &channel, memory, sealed == Sealed::Some).await;
    dispatch_channel(coordinator, scope, &channel, memory);
    let is_awaited = is_awaited(&coordinator.state(), &channel);
    let mut noted = memory.noted.lock();
    noted.turns.finish(&channel);
    if !finished || sealed == Sealed::Failed {
        noted.again.insert(channel.clone());
    }
    match is_awaited {
        true => noted.awaited.insert(channel),
        false => noted.awaited.remove(&channel),
    };
}

/// Whether a channel has sealed segments, or a requested flush, that its data node has yet to write out.
fn is_awaited(state: &State, channel: &str) -> bool {
    is_behind_a_flush(state, channel)
        || state
            .unflushed_on(channel)
            .any(|segment| state.effective_state(segment) == SegmentState::Sealed)
}

fn is_behind_a_flush(state: &State, channel: &str) -> bool {
    let row = state.channel(channel);
    row.is_some_and(|row| !row.is_dropped() && is_durable(state, row).is_err())
}

/// Flushing → Flushed, for every segment of a channel whose final save has come, from this or an earlier epoch.
/// Returns whether all proposals were accepted.
async fn finish_flushes(coordinator: &Coordinator, scope: &Scope, channel: &str) -> bool {
    let flushing: Vec<SegmentId> = {
        let state = coordinator.state();
        state
            .unflushed_on(channel)
            .filter(|segment| state.effective_state(segment) == SegmentState::Flushing)
            .map(|segment| segment.id)
            .collect()
    };
    let finish = flushing
        .into_iter()
        .map(|id| scope.propose_fenced(Command::FinishFlush(pb::FinishFlush { segment_id: id.0 })));
    let mut is_taken = true;
    for result in futures::future::join_all(finish).await {
        if let Err(error) = result {
            tracing::info!(%error, "failed to complete flush; will retry");
            is_taken = false;
        }
    }
    is_taken
}

/// The result of [`seal`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sealed {
    Nothing,
    Some,
    Failed,
}

/// Seals the full and old segments of a channel. Meanwhile they take no grants. The entry has their last expiry, so
/// that every replica knows it.
async fn seal(coordinator: &Coordinator, scope: &Scope, channel: &str) -> Sealed {
    let floor = {
        let state = coordinator.state();
        let segment = state.unflushed_on(channel).next();
        let collection = segment.map(|segment| segment.collection);
        coordinator.grant_floor(scope, &state, collection.unwrap_or_default())
    };
    let Ok(floor) = floor else {
        // The next time tick leads here again.
        return Sealed::Nothing;
    };
    let mut grants = scope.grants.channel(channel).lock_owned().await;
    let policy = &coordinator.settings().policy.plan;
    let seals: Vec<pb::Seal> = {
        let state = coordinator.state();
        grants.retain_growing(&state);
        state
            .unflushed_on(channel)
            .filter(|segment| state.effective_state(segment) == SegmentState::Growing)
            .filter_map(|segment| {
                let reason = reason_to_seal(&state, segment, &grants, scope, policy).ok()?;
                Some(seal_of(segment.id, reason, &grants, floor))
            })
            .collect()
    };
    if seals.is_empty() {
        return Sealed::Nothing;
    }
    let ids: Vec<SegmentId> = seals
        .iter()
        .map(|seal| SegmentId(seal.segment_id))
        .collect();
    let sealing = SealGuard::begin(grants, ids);
    let reasons: Vec<SealReason> = seals.iter().map(pb::Seal::reason).collect();
    let command = Command::SealSegments(pb::SealSegments {
        seals,
        flush_ts: 0,
        flush_channels: Vec::new(),
    });
    match scope.propose_fenced(command).await {
        Ok(_) => {
            sealing.done();
            for reason in reasons {
                metrics::sealed(reason, 1);
            }
            Sealed::Some
        }
        Err(error) => {
            if matches!(error, ApiError::Unknown(_)) {
                // The seals may yet be applied, and would not cover grants made from here on.
                sealing.done();
            }
            tracing::info!(channel, %error, "failed to seal segments; will retry");
            Sealed::Failed
        }
    }
}

/// Whether to seal a Growing segment at the channel's time tick.
///
/// # Errors
/// Not an error: why it stays open.
pub(crate) fn reason_to_seal(
    state: &State,
    segment: &Segment,
    grants: &ChannelGrants,
    scope: &Scope,
    policy: &PlanPolicy,
) -> Result<SealReason, NotSealable> {
    let rows = grants.rows(segment.id, segment.rows);
    let view = GrowingView {
        segment,
        rows,
        size_bytes: size_of(state, segment, rows),
        is_scarce: scope.scarcity.lasts(),
    };
    let policy = policy.of(state, segment.collection);
    seal_reason(&view, grants.tick, &policy.seal)
}

/// A seal with the last expiry any leader can have granted on the segment. `floor` is that of earlier leaders.
pub(crate) fn seal_of(
    segment: SegmentId,
    reason: SealReason,
    grants: &ChannelGrants,
    floor: Ts,
) -> pb::Seal {
    let mut last_expire = grants.last_expire(segment, floor);
    if planted("seal-forgets-grants") {
        last_expire = Ts::ZERO;
    }
    pb::Seal {
        segment_id: segment.0,
        last_expire_ts: last_expire.0,
        reason: reason.into(),
    }
}

/// Saved bytes, and an estimate for the rows that are still in memory.
fn size_of(state: &State, segment: &Segment, rows: i64) -> u64 {
    let row_size = state
        .collection(segment.collection)
        .map_or(0, |row| u64::from(row.row_size_bytes));
    let buffered = u64::try_from(rows.saturating_sub(segment.rows)).unwrap_or(0);
    let buffered_bytes = buffered.saturating_mul(row_size);
    segment.size_bytes.saturating_add(buffered_bytes)
}

/// Asks the owner to flush sealed segments whose last grants its own time tick has passed.
/// Losing the call is harmless: a later round sends it again.
async fn dispatch_segments(
    coordinator: &Arc<Coordinator>,
    scope: &Arc<Scope>,
    channel: &Arc<str>,
    memory: &Memory,
    is_confirmed: bool,
) {
    let interval = coordinator.settings().policy.flush_interval;
    let grants = scope.grants.channel(channel);
    let grants = grants.lock().await;
    let (owner, collection, segments) = {
        let state = coordinator.state();
        let Ok(owner) = flush_target(&state, channel).cloned() else {
            return;
        };
        let consumed = grants.consumed(&state, channel);
        let mut noted = memory.noted.lock();
        let due: Vec<_> = state
            .unflushed_on(channel)
            .filter(|segment| state.effective_state(segment) == SegmentState::Sealed)
            .filter(|segment| {
                let rows = grants.rows(segment.id, segment.rows);
                flushable(segment, rows, consumed).is_ok()
                    && noted
                        .segments
                        .get(&segment.id)
                        .is_none_or(|at| at.elapsed() >= interval)
            })
            .map(|segment| (segment.id, segment.collection))
            .collect();
        let Some(&(_, collection)) = due.first() else {
            return;
        };
        let ids: Vec<SegmentId> = due.into_iter().map(|(id, _)| id).collect();
        noted
            .segments
            .extend(ids.iter().map(|id| (*id, Instant::now())));
        (owner, collection, ids)
    };
    drop(grants);
    let address = registered_endpoint(&owner);
    let request = FlushSegmentsRequest {
        base: base_for(owner.id),
        collection_id: collection.0,
        segment_i_ds: segments.iter().map(|id| id.0).collect(),
        channel_name: channel.to_string(),
        ..Default::default()
    };
    let (nodes, own) = (coordinator.data_nodes.clone(), scope.clone());
    let (coordinator, channel) = (coordinator.clone(), channel.clone());
    memory.call(scope, is_confirmed, async move {
        own.flushes.asked(collection, &segments);
        let flushed = nodes.flush_segments(&address, request, DISPATCH_TIMEOUT);
        if let Err(error) = flushed.await {
            tracing::info!(%channel, %error, "failed to dispatch flush; will retry");
            not_dispatched(&coordinator, &own, &channel, error);
        }
    });
}

/// Asks the owner to make everything up to a manual flush's timestamp durable, until the checkpoint
/// has passed it. The timestamp is on the channel, so a new owner or leader goes on with it.
fn dispatch_channel(
    coordinator: &Arc<Coordinator>,
    scope: &Arc<Scope>,
    channel: &Arc<str>,
    memory: &Memory,
) {
    let interval = coordinator.settings().policy.flush_interval;
    let (owner, flush_ts) = {
        let state = coordinator.state();
        let Some(row) = state.channel(channel) else {
            return;
        };
        let Err(behind) = is_durable(&state, row) else {
            return;
        };
        if state.live_collection(row.collection).is_none() {
            return;
        }
        let Ok(owner) = flush_target(&state, channel) else {
            return;
        };
        (owner.clone(), behind.flush.0)
    };
    {
        let mut noted = memory.noted.lock();
        let asked = noted.channels.get(channel);
        if asked.is_some_and(|(ts, at)| *ts == flush_ts && at.elapsed() < interval) {
            return;
        }
        let now = (flush_ts, Instant::now());
        noted.channels.insert(channel.clone(), now);
    }
    let address = registered_endpoint(&owner);
    let request = FlushChannelsRequest {
        base: base_for(owner.id),
        flush_ts,
        channels: vec![channel.to_string()],
    };
    let (nodes, own) = (coordinator.data_nodes.clone(), scope.clone());
    let (coordinator, channel) = (coordinator.clone(), channel.clone());
    memory.call(scope, false, async move {
        let flushed = nodes.flush_channels(&address, request, DISPATCH_TIMEOUT);
        if let Err(error) = flushed.await {
            tracing::info!(%channel, %error, "failed to dispatch channel flush; will retry");
            not_dispatched(&coordinator, &own, &channel, error);
        }
    });
}

/// Records that a data node did not answer a flush call, unless it has written everything out all the same: then
/// nothing would remove the record.
fn not_dispatched(coordinator: &Coordinator, scope: &Scope, channel: &str, problem: impl ToString) {
    if is_awaited(&coordinator.state(), channel) {
        let order = NodeOrder::Flush(channel.to_owned());
        scope.orders.set_problem(order, problem);
    }
}
