//! Drives the channel lifecycle: assigns buffered channels to data nodes, advances their state, and removes dropped
//! channels (`docs/rules.md` §5).

mod in_flight;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use quorate_meta::command::Command;
use quorate_meta::model::Channel;
use quorate_meta::model::channel::{Owner, WatchState};
use quorate_meta::plan::channel_assign::{
    BufferedChannel, NodeLoad, Unassigned, assign, check_unassigned,
};
use quorate_meta::{DataNodeId, State, pb};
use quorate_rpc::proto::milvus::data::{
    ChannelOperationsRequest, ChannelWatchInfo, ChannelWatchState,
};
use tokio::time::Instant;

use super::unsettled_channels::UnsettledChannels;
use super::{announce, balance};
use crate::coordinator::Coordinator;
use crate::leader::{NodeOrder, Scope};
use crate::outbound::registered_endpoint;
use crate::wire::watch_info;
use in_flight::InFlight;

/// Channels that are moved on at a time. Their proposals share entries.
const PARALLEL: usize = 256;

pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let wakes = coordinator.wakes().clone();
    let under_way = InFlight::default();
    let mut unsettled = UnsettledChannels::default();
    let mut next = Some(Duration::ZERO);
    let mut announced: Option<Instant> = None;
    loop {
        let idle = coordinator.settings().policy.channel_check_interval;
        let period = next.map_or(idle, |next| next.min(idle));
        if !scope.next_round(&wakes.channels, period).await {
            return;
        }
        if announced.is_none_or(|at| at.elapsed() >= idle) {
            announced = Some(Instant::now());
            announce::round(&coordinator, &scope).await;
            unsettled.learn(&coordinator);
            unsettled.sweep(&coordinator);
        }
        unsettled.learn(&coordinator);
        hand_out(&coordinator, &scope, unsettled.names()).await;
        unsettled.learn(&coordinator);
        next = advance(&coordinator, &scope, &under_way, unsettled.names()).await;
        unsettled.learn(&coordinator);
        balance::round(&coordinator, &scope, unsettled.names()).await;
    }
}

/// Assigns channels in the buffer to live data nodes.
async fn hand_out(coordinator: &Coordinator, scope: &Scope, unsettled: &BTreeSet<Arc<str>>) {
    if unsettled.is_empty() {
        return;
    }
    let live = scope.live_nodes(coordinator.settings().policy.node_lease);
    let (waiting, workers) = {
        let state = coordinator.state();
        let waiting: Vec<BufferedChannel> = unsettled
            .iter()
            .filter_map(|name| state.channel(name))
            .filter(|row| check_unassigned(row).is_ok())
            .map(|row| waiting(scope, row, &live))
            .collect();
        if waiting.is_empty() {
            return;
        }
        (waiting, workers(&state, &live))
    };
    let decisions: Vec<(String, DataNodeId)> = assign(&waiting, &workers)
        .into_iter()
        .filter_map(|(channel, node)| Some((channel, node.ok()?)))
        .collect();
    if decisions.is_empty() {
        return;
    }
    let count = u32::try_from(decisions.len()).unwrap_or(u32::MAX);
    let first = match scope.alloc_ids(count).await {
        Ok(first) => first,
        Err(error) => {
            tracing::info!(%error, "failed to assign channels; will retry");
            return;
        }
    };
    let assignments = decisions
        .into_iter()
        .zip(first..)
        .map(|((channel, node), op_id)| pb::ChannelAssignment {
            channel,
            node_id: node.0,
            op_id,
        })
        .collect();
    let command = Command::AssignChannels(pb::AssignChannels { assignments });
    if let Err(error) = scope.propose_fenced(command).await {
        tracing::info!(%error, "failed to assign channels; will retry");
    }
}

/// The data node that a channel goes to next.
///
/// # Errors
/// Not an error: why it goes to none.
pub(crate) fn next_owner(
    coordinator: &Coordinator,
    scope: &Scope,
    state: &State,
    row: &Channel,
) -> Result<DataNodeId, Unassigned> {
    check_unassigned(row)?;
    let live = scope.live_nodes(coordinator.settings().policy.node_lease);
    let placed = assign(&[waiting(scope, row, &live)], &workers(state, &live));
    let (_, node) = placed.into_iter().next().ok_or(Unassigned::NoNodes)?;
    node
}

/// Live data nodes that take channels, with their numbers of channels.
fn workers(state: &State, live: &[DataNodeId]) -> Vec<NodeLoad> {
    let mut channels: BTreeMap<DataNodeId, usize> = BTreeMap::new();
    for node in state.channels().filter_map(|channel| channel.node()) {
        *channels.entry(node).or_default() += 1;
    }
    let open = live.iter().filter(|id| state.takes_channels(**id));
    open.map(|&node| NodeLoad {
        node,
        channels: channels.get(&node).copied().unwrap_or(0),
    })
    .collect()
}

/// A channel as it is to be assigned.
fn waiting(scope: &Scope, row: &Channel, live: &[DataNodeId]) -> BufferedChannel {
    let orders = [
        NodeOrder::Move(row.name.to_string()),
        NodeOrder::Flush(row.name.to_string()),
    ];
    let pause = orders
        .iter()
        .map(|order| scope.orders.backoff_left(order))
        .max();
    let mut waiting = BufferedChannel {
        channel: row.name.to_string(),
        avoid: row.last_node.into_iter().collect(),
        pause_ms: pause.map_or(0, |pause| pause.as_micros().div_ceil(1000) as u64),
    };
    if waiting.pause_ms == 0 {
        for order in &orders {
            waiting.avoid.extend(scope.orders.failed_nodes(order, live));
        }
    }
    waiting
}

/// Advances every moving channel that is due by one step. Returns the time until the next one is due; none if no
/// channel is moving.
async fn advance(
    coordinator: &Coordinator,
    scope: &Scope,
    under_way: &InFlight,
    unsettled: &BTreeSet<Arc<str>>,
) -> Option<Duration> {
    let moving: Vec<(Arc<Channel>, String)> = {
        let state = coordinator.state();
        let moving = unsettled
            .iter()
            .filter_map(|name| state.channel(name))
            .filter(|row| row.watcher().is_none() || row.is_dropped())
            .filter(|row| row.owner.is_some() || row.is_dropped())
            .cloned()
            .collect();
        let due = under_way.take_turns(moving, Instant::now());
        due.into_iter()
            .map(|row| {
                let node = row.node().and_then(|node| state.node(node));
                let address = node.map_or(String::new(), |node| registered_endpoint(node));
                (row, address)
            })
            .collect()
    };
    // Each advances by itself: a node that does not answer does not hold up the channels of others.
    futures::stream::iter(moving)
        .for_each_concurrent(PARALLEL, |(row, address)| async move {
            advance_one(coordinator, scope, under_way, &row, &address).await;
        })
        .await;
    under_way.next()
}

async fn advance_one(
    coordinator: &Coordinator,
    scope: &Scope,
    under_way: &InFlight,
    row: &Channel,
    address: &str,
) {
    let Some(owner) = row.owner else {
        remove(coordinator, scope, row).await;
        return;
    };
    let policy = &coordinator.settings().policy;
    let order = NodeOrder::Move(row.name.to_string());
    let failure = match ask(coordinator, scope, (row, owner), address).await {
        Progress::Done => None,
        Progress::Failed(problem) => Some(problem),
        Progress::Settled => return,
        Progress::InFlight(percent, problem) => {
            let waited = under_way.stalled_for(&row.name, percent);
            match &problem {
                Some(problem) => scope.orders.set_problem(order.clone(), problem),
                None => scope.orders.note_progress(&order),
            }
            if waited < policy.channel_watch_timeout {
                return;
            }
            Some(problem.unwrap_or_else(|| {
                let (node, seconds) = (owner.node, waited.as_secs());
                format!("data node {node} made no progress on the channel in {seconds} s")
            }))
        }
    };
    if let Some(problem) = failure {
        tracing::warn!(channel = &*row.name, problem, "channel operation failed");
        scope
            .orders
            .note_failure(order, owner.node, problem, &policy.work);
        give_up(scope, &row.name, owner).await;
        return;
    }
    if step(scope, &row.name, owner, true).await && owner.state == WatchState::Watching {
        scope.orders.done(&order);
    }
}

/// Moves a channel on by one step. Returns whether that was accepted.
async fn step(scope: &Scope, channel: &str, owner: Owner, success: bool) -> bool {
    let command = Command::StepChannel(pb::StepChannel {
        channel: channel.to_owned(),
        op_id: owner.op_id,
        success,
    });
    let taken = scope.propose_fenced(command).await;
    if let Err(error) = &taken {
        tracing::info!(channel, %error, "failed to advance channel state; will retry");
    }
    taken.is_ok()
}

/// Takes a channel from a node that makes no progress with an operation. Its late writes are refused,
/// because the next owner has a new epoch.
async fn give_up(scope: &Scope, channel: &str, owner: Owner) {
    // Only an operation that has begun can fail, so it is first marked as begun.
    let is_begun = !matches!(owner.state, WatchState::ToWatch | WatchState::ToRelease);
    if is_begun || step(scope, channel, owner, true).await {
        step(scope, channel, owner, false).await;
    }
}

enum Progress {
    /// The operation ended well.
    Done,
    /// The data node gave it up.
    Failed(String),
    /// In progress: the percentage that is done, and the problem, if there is one.
    InFlight(i32, Option<String>),
    /// No step is due: a proposal was made already, or the next round checks again.
    Settled,
}

async fn ask(
    coordinator: &Coordinator,
    scope: &Scope,
    (row, owner): (&Channel, Owner),
    address: &str,
) -> Progress {
    let timeout = coordinator.settings().policy.channel_notify_timeout;
    match owner.state {
        WatchState::Watched => {
            release(scope, &row.name).await;
            Progress::Settled
        }
        WatchState::ToWatch | WatchState::ToRelease => {
            if row.is_dropped() && owner.state == WatchState::ToWatch {
                release(scope, &row.name).await;
                return Progress::Settled;
            }
            let info = operation(coordinator, row, owner);
            let request = ChannelOperationsRequest { infos: vec![info] };
            match coordinator
                .data_nodes
                .notify_channel(address, request, timeout)
                .await
            {
                Ok(()) => Progress::Done,
                Err(error) => {
                    tracing::debug!(channel = &*row.name, %error, "failed to start channel operation");
                    Progress::InFlight(-1, Some(error.to_string()))
                }
            }
        }
        WatchState::Watching | WatchState::Releasing => {
            let request = ChannelWatchInfo {
                vchan: Some(quorate_rpc::proto::milvus::data::VchannelInfo {
                    collection_id: row.collection.0,
                    channel_name: row.name.to_string(),
                    ..Default::default()
                }),
                state: wanted(owner.state).into(),
                op_id: owner.op_id,
                assignment_epoch: row.assignment_epoch,
                ..Default::default()
            };
            match coordinator
                .data_nodes
                .channel_progress(address, request, timeout)
                .await
            {
                Ok(answer) if answer.op_id != owner.op_id => Progress::InFlight(-1, None),
                Ok(answer) => match answer.state() {
                    ChannelWatchState::WatchSuccess | ChannelWatchState::ReleaseSuccess => {
                        Progress::Done
                    }
                    ChannelWatchState::WatchFailure => Progress::Failed(format!(
                        "data node {} failed to watch the channel",
                        owner.node
                    )),
                    ChannelWatchState::ReleaseFailure => Progress::Failed(format!(
                        "data node {} failed to release the channel",
                        owner.node
                    )),
                    _ => Progress::InFlight(answer.progress, None),
                },
                Err(error) => {
                    tracing::debug!(channel = &*row.name, %error, "no response to channel operation");
                    Progress::InFlight(-1, Some(error.to_string()))
                }
            }
        }
    }
}

fn wanted(state: WatchState) -> ChannelWatchState {
    match state {
        WatchState::ToWatch | WatchState::Watching | WatchState::Watched => {
            ChannelWatchState::ToWatch
        }
        WatchState::ToRelease | WatchState::Releasing => ChannelWatchState::ToRelease,
    }
}

/// The operation as the data node gets it. Its lists of segments are made now, and never stored.
fn operation(coordinator: &Coordinator, row: &Channel, owner: Owner) -> ChannelWatchInfo {
    let state = coordinator.state();
    let collection = state.collection(row.collection).cloned();
    let wanted = wanted(owner.state);
    watch_info(&state, (row, owner), collection.as_deref(), wanted)
}

/// Releases a channel from its data node. Returns whether that was accepted.
pub(super) async fn release(scope: &Scope, channel: &str) -> bool {
    let Ok(op_id) = scope.alloc_ids(1).await else {
        return false;
    };
    let command = Command::ReleaseChannel(pb::ReleaseChannel {
        channel: channel.to_owned(),
        op_id,
    });
    let taken = scope.propose_fenced(command).await;
    if let Err(error) = &taken {
        tracing::info!(channel, %error, "failed to release channel; will retry");
    }
    taken.is_ok()
}

async fn remove(coordinator: &Coordinator, scope: &Scope, row: &Channel) {
    // Its segments are rewritten first; the tombstone loop does that.
    if coordinator.state().segments_on(&row.name).next().is_some() {
        return;
    }
    let command = Command::RemoveChannel(pb::RemoveChannel {
        channel: row.name.to_string(),
    });
    if let Err(error) = scope.propose_fenced(command).await {
        tracing::info!(channel = &*row.name, %error, "failed to remove channel; will retry");
    }
}
