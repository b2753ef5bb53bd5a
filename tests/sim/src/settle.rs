//! Checks what remains after all faults are healed and writes have stopped: nothing that was dropped, and in the object
//! store exactly the objects that live segments and indexes reference.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_coord::wire;
use quorate_meta::model::SegmentState;
use quorate_meta::validation::path::log_path;
use quorate_meta::{DataNodeId, SegmentId, State};
use quorate_raft_store::MemberId;
use quorate_server::Subsystems;
use tokio::time::Instant;

use super::workload::{Client, Shared};

/// How long compactions, index builds and all tolerances may take to end.
const SETTLE: Duration = Duration::from_secs(120);

/// An id below that of every segment.
const FIRST: SegmentId = SegmentId(i64::MIN);

/// Waits until nothing is left to do, and reports what is left after [`SETTLE`]. Also reports missing objects.
pub(super) async fn no_garbage_is_left(shared: &Arc<Shared>) {
    let world = &shared.cluster.world;
    let client = Client::new(shared.clone(), 300);
    let deadline = Instant::now() + SETTLE;
    let mut left;
    loop {
        client.run_gc(true).await;
        left = leftovers(shared);
        if left.is_empty() || Instant::now() > deadline {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    for what in left {
        world.violation(format!("after {SETTLE:?} of calm: {what}"));
    }
    if let Some((_, running)) = leader(shared) {
        for path in named(&running.subsystems) {
            if shared.cluster.store.peek(&path).is_none() {
                world.violation(format!("{path} is named and is not there"));
            }
        }
    }
}

fn leader(shared: &Shared) -> Option<(MemberId, Arc<super::replica::Running>)> {
    let id = shared.cluster.leader()?;
    Some((id, shared.cluster.running(id)?))
}

/// Everything that should have ended or been deleted.
fn leftovers(shared: &Shared) -> Vec<String> {
    let Some((_, running)) = leader(shared) else {
        return vec!["nobody leads".into()];
    };
    let mut left = Vec::new();
    {
        let state = running.subsystems.node.state();
        let mut count = |what: &str, count: usize| {
            if count > 0 {
                left.push(format!("{count} {what}"));
            }
        };
        count(
            "compactions are not ended",
            state.live_compactions().count(),
        );
        count("index builds are not ended", state.open_builds().count());
        let gone = state
            .segments_after(FIRST)
            .filter(|segment| state.effective_state(segment) == SegmentState::Dropped);
        count("dropped segments are not forgotten", gone.count());
        let tombstones = state.tombstoned_collections().count();
        count(
            "dropped collections or partitions are not forgotten",
            tombstones,
        );
        count(
            "dropped indexes are not forgotten",
            state.dropped_indexes().count(),
        );
    }
    left.extend(shares(&running.subsystems.node.state()));
    let known = named(&running.subsystems);
    let orphans: Vec<String> = shared
        .cluster
        .store
        .names()
        .into_iter()
        .filter(|path| !known.contains(path))
        .collect();
    if let Some(first) = orphans.first() {
        left.push(format!("{} orphans, the first is {first}", orphans.len()));
    }
    left
}

/// Drained data nodes that have channels, and unequal shares of the others.
fn shares(state: &State) -> Vec<String> {
    let count = |node: DataNodeId| {
        let channels = state.channels().filter(|row| !row.is_dropped());
        channels.filter(|row| row.node() == Some(node)).count()
    };
    let (drained, open): (Vec<_>, Vec<_>) =
        state.nodes().partition(|node| node.drained_at().is_some());
    let mut wrong = Vec::new();
    for node in drained {
        if count(node.id) > 0 {
            wrong.push(format!("data node {} is drained and has channels", node.id));
        }
    }
    let counts: Vec<usize> = open.iter().map(|node| count(node.id)).collect();
    let spread = counts.iter().max().zip(counts.iter().min());
    if spread.is_some_and(|(most, least)| most - least > 1) {
        wrong.push(format!("data nodes have {counts:?} channels"));
    }
    wrong
}

/// The objects that live segments and finished builds of live indexes name.
fn named(subsystems: &Subsystems) -> BTreeSet<String> {
    let state = subsystems.node.state();
    let mut paths = BTreeSet::new();
    for segment in state.segments_after(FIRST) {
        if state.effective_state(segment) == SegmentState::Dropped {
            continue;
        }
        let files = subsystems
            .node
            .consensus()
            .store()
            .with_view(|view| wire::read_files(view, segment.id))
            .and_then(|read| read)
            .unwrap_or_default();
        for file in &files {
            paths.insert(match file.path.as_str() {
                "" => log_path(segment, file),
                told => told.to_owned(),
            });
        }
        let live: BTreeSet<i64> = state
            .indexes_of(segment.collection)
            .filter_map(|row| Some(row.index.as_ref()?.index_id))
            .collect();
        let builds = state.builds_of(segment.id);
        for build in builds.filter(|build| live.contains(&build.index_id)) {
            let files = build.files().into_iter();
            paths.extend(files.flat_map(|files| files.paths.iter().cloned()));
        }
    }
    paths
}
