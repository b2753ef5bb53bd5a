//! Raises an alarm, with the cause, when work is stuck on Milvus's nodes (`docs/rules.md` §5.17).
//!
//! Milvus still acknowledges inserts in all these cases; only flushes and loads hang.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_meta::model::{EventKind, IndexBuild};
use quorate_meta::pb::{EventCode, LogKind};
use quorate_meta::{CollectionId, DataNodeId, SegmentId, State, Ts};
use quorate_objects::LogPath;
use tokio::time::Instant;

use super::{LEASE, MilvusKeys, PrefixCopy};
use crate::coordinator::Coordinator;
use crate::leader::{NodeOrder, Scope};
use crate::loops::jobs::JobKind;
use crate::loops::jobs::index::IndexBuilds;
use crate::wire::path_of;

const ROUND: Duration = Duration::from_secs(1);
/// Failed attempts after which work counts as stuck.
const ATTEMPTS: u32 = 3;
/// Time between two searches for the missing file of the same channel, and the most time for one.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);
const SEARCH_TIME: Duration = Duration::from_secs(10);

const ALARMS: [Alarm; 3] = [Alarm::ChannelStuck, Alarm::NoTimeTicks, Alarm::IndexStuck];

/// What a channel looked like, and since when.
struct Progress {
    watcher: Option<DataNodeId>,
    tick: Ts,
    since: Instant,
}

#[derive(Default)]
struct Monitor {
    channels: BTreeMap<Arc<str>, Progress>,
    /// Since when builds wait and there is no index node.
    without_index_node: Option<Instant>,
    /// The last search for a missing file: for which channel, when, and what it found.
    searched: Option<(Arc<str>, Instant, Option<String>)>,
}

/// Clears the alarms when the loop ends, or is suspended for a migration.
struct Cleanup<'a>(&'a Coordinator);

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        for alarm in ALARMS {
            self.0.alarms.set(alarm, None);
        }
    }
}

pub(crate) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let _cleanup = Cleanup(&coordinator);
    let never = tokio::sync::Notify::new();
    let mut sessions: Option<(String, PrefixCopy)> = None;
    let mut monitor = Monitor::default();
    while scope.next_round(&never, ROUND).await {
        let root_path = coordinator.settings().mode.root_path().to_owned();
        sessions = sessions.filter(|(known, _)| *known == root_path);
        let mut is_running = false;
        if !root_path.is_empty() {
            let prefix = MilvusKeys::new(&root_path).session("");
            let (_, copy) = sessions
                .get_or_insert_with(|| (root_path, PrefixCopy::new(&coordinator, prefix, true)));
            if copy.refresh(&coordinator).await.is_err() {
                continue;
            }
            is_running = copy.keys().iter().any(|kv| ![0, LEASE].contains(&kv.lease));
        }
        // Nothing is expected of Milvus while it is stopped.
        let found = match is_running {
            true => monitor.check(&coordinator, &scope).await,
            false => {
                monitor = Monitor::default();
                [None, None, None]
            }
        };
        for (alarm, text) in ALARMS.into_iter().zip(found) {
            coordinator.alarms.set(alarm, text);
        }
    }
}

impl Monitor {
    /// The texts of [`ALARMS`].
    async fn check(&mut self, coordinator: &Coordinator, scope: &Scope) -> [Option<String>; 3] {
        self.observe(coordinator, scope);
        [
            self.stuck_channel(coordinator, scope).await,
            self.silent_channel(coordinator),
            self.stuck_index(coordinator, scope),
        ]
    }

    fn observe(&mut self, coordinator: &Coordinator, scope: &Scope) {
        let ticks: BTreeMap<String, Ts> = scope.grants.ticks().into_iter().collect();
        let mut before = std::mem::take(&mut self.channels);
        let state = coordinator.state();
        for channel in state.channels().filter(|it| !it.is_dropped()) {
            let watcher = channel.watcher();
            let known = before
                .remove(&channel.name)
                .filter(|it| it.watcher == watcher);
            // A channel whose lock is taken just now has no entry.
            let tick = ticks.get(&*channel.name).copied();
            let known =
                known.filter(|it| watcher.is_none() || tick.is_none_or(|tick| tick == it.tick));
            let progress = known.unwrap_or(Progress {
                watcher,
                tick: tick.unwrap_or_default(),
                since: Instant::now(),
            });
            self.channels.insert(channel.name.clone(), progress);
        }
    }

    async fn stuck_channel(&mut self, coordinator: &Coordinator, scope: &Scope) -> Option<String> {
        let timeout = coordinator.settings().policy.channel_watch_timeout;
        let order = |name: &str| NodeOrder::Move(name.to_owned());
        let mut stuck = self.channels.iter().filter(|(name, it)| {
            it.watcher.is_none()
                && (it.since.elapsed() >= timeout
                    || scope.orders.failures(&order(name)) >= ATTEMPTS)
        });
        let name = stuck.next()?.0.clone();
        let others = and_more(stuck.count());
        let has_nodes = coordinator
            .state()
            .nodes()
            .any(|node| node.takes_channels());
        let cause = match (has_nodes, self.missing_statslog(coordinator, &name).await) {
            (false, _) => "no data node is running; start Milvus's datanode role".to_owned(),
            (true, Some(path)) => format!(
                "the statslog {path} is missing from the object store; restore that file, or drop the collection in Milvus"
            ),
            (true, None) => format!(
                "{}; see the data node's log, and check that msgChannel.subNamePrefix.dataCoordWatchSubPath is \
                 channelwatch in milvus.yaml",
                scope
                    .orders
                    .problem(&order(&name))
                    .unwrap_or_else(|| "no data node has confirmed it".into())
            ),
        };
        let channel = channel_label(&coordinator.state(), &name);
        Some(format!(
            "no data node can take {channel}{others}, so flushes hang: {cause}"
        ))
    }

    /// A data node reads the statslogs of all segments on a channel before it confirms the channel.
    async fn missing_statslog(
        &mut self,
        coordinator: &Coordinator,
        channel: &Arc<str>,
    ) -> Option<String> {
        if let Some((known, at, found)) = &self.searched
            && known == channel
            && at.elapsed() < SEARCH_INTERVAL
        {
            return found.clone();
        }
        let found =
            tokio::time::timeout(SEARCH_TIME, find_missing_statslog(coordinator, channel)).await;
        let found = found.ok().flatten();
        self.searched = Some((channel.clone(), Instant::now(), found.clone()));
        found
    }

    fn silent_channel(&self, coordinator: &Coordinator) -> Option<String> {
        let patience = coordinator.settings().policy.work.silence_max;
        let silent = self
            .channels
            .iter()
            .filter(|(_, it)| it.since.elapsed() >= patience);
        let mut silent = silent.filter_map(|(name, it)| Some((name, it.watcher?)));
        let (name, node) = silent.next()?;
        Some(format!(
            "data node {node} reports no time ticks for {}{}, so flushes hang; check that dataNode.timetick.byRPC and \
             common.ttMsgEnabled are true in milvus.yaml, and that Milvus's message queue and RootCoord work",
            channel_label(&coordinator.state(), name),
            and_more(silent.count())
        ))
    }

    fn stuck_index(&mut self, coordinator: &Coordinator, scope: &Scope) -> Option<String> {
        let patience = coordinator.settings().policy.work.silence_max;
        let state = coordinator.state();
        let has_nodes = state
            .nodes()
            .any(|node| IndexBuilds::suits(node) && state.takes_work(node.id));
        let waiting = state.open_builds().next().filter(|_| !has_nodes);
        self.without_index_node =
            waiting.map(|_| self.without_index_node.unwrap_or_else(Instant::now));
        if self
            .without_index_node
            .is_some_and(|since| since.elapsed() >= patience)
        {
            return not_built(
                &state,
                waiting?,
                "no index node is accepting builds; start Milvus's indexnode role",
            );
        }
        let retried = scope
            .orders
            .jobs(IndexBuilds::NAME)
            .into_iter()
            .find_map(|id| {
                let order = IndexBuilds::order(id);
                let build = state
                    .build(id)
                    .filter(|_| scope.orders.failures(&order) >= ATTEMPTS)?;
                let cause = format!(
                    "{}; see the index node's log",
                    scope.orders.describe(&order)
                );
                not_built(&state, build, &cause)
            });
        // There can be millions of builds, but few events.
        retried.or_else(|| {
            let events = state.events_of(EventKind::Job);
            let mut failed =
                events.filter(|(_, event)| event.code() == EventCode::IndexBuildFailed);
            failed.find_map(|(_, event)| {
                let build = state.build(event.id)?;
                let cause = format!(
                    "{}; drop the index in Milvus, and create it again",
                    build.fail_reason()?
                );
                not_built(&state, build, &cause)
            })
        })
    }
}

async fn find_missing_statslog(coordinator: &Coordinator, channel: &str) -> Option<String> {
    let objects = coordinator.objects()?;
    let ids: Vec<SegmentId> = coordinator
        .state()
        .segments_on(channel)
        .map(|it| it.id)
        .collect();
    for id in ids {
        let Some(segment) = coordinator.state().healthy_segment(id).cloned() else {
            continue;
        };
        for file in coordinator.files_of(id).ok()? {
            let path = LogPath::parse(&path_of(&segment, &file)).ok()?.to_string();
            if file.kind() == LogKind::Stats && objects.modified_ms(&path).await.ok()?.is_none() {
                return Some(path);
            }
        }
    }
    None
}

/// `None`: the segment or the index is gone.
fn not_built(state: &State, build: &IndexBuild, cause: &str) -> Option<String> {
    let segment = state.healthy_segment(build.segment)?.id;
    let mut indexes = state
        .indexes_of(build.collection)
        .filter_map(|row| row.index.as_ref());
    let index = &indexes.find(|index| index.index_id == build.index_id)?.name;
    let collection = collection_name(state, build.collection);
    Some(format!(
        "index {index} of collection {collection} is not built for segment {segment}: {cause}"
    ))
}

fn collection_name(state: &State, id: CollectionId) -> String {
    state
        .collection(id)
        .map_or_else(|| id.to_string(), |row| row.name.clone())
}

fn channel_label(state: &State, name: &str) -> String {
    match state.channel(name) {
        Some(row) => format!(
            "channel {name} of collection {}",
            collection_name(state, row.collection)
        ),
        None => format!("channel {name}"),
    }
}

fn and_more(count: usize) -> String {
    match count {
        0 => String::new(),
        count => format!(" (and {count} more)"),
    }
}
