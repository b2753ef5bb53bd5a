//! Completes drops. A drop writes a single tombstone, and from that entry on readers see its segments as Dropped. Once
//! the drop can no longer be undone, this loop rewrites the segments' records in batches. It also removes expired
//! request tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_meta::command::Command;
use quorate_meta::model::SegmentState;
use quorate_meta::pb::Remains;
use quorate_meta::plan::restorable;
use quorate_meta::{CollectionId, PartitionId, State, pb};

use super::gc::{GcPolicies, may_end_tolerances};
use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::leader::Scope;

/// Rows rewritten by one command.
const SLICE: usize = 1000;
/// Time between two rounds if no wake comes.
const SWEEP: Duration = Duration::from_secs(10);

pub(super) async fn run(coordinator: Arc<Coordinator>, scope: Arc<Scope>) {
    let wakes = coordinator.wakes().clone();
    let mut done = Done::new();
    loop {
        finish(&coordinator, &scope, &mut done).await;
        if !scope.next_round(&wakes.drops, SWEEP).await {
            return;
        }
    }
}

/// Ends the time to restore what was dropped long enough ago, and rewrites what is garbage then.
pub(super) async fn finish(coordinator: &Coordinator, scope: &Scope, done: &mut Done) {
    if let Err(error) = end_restorable(coordinator, scope).await {
        tracing::info!(%error, "failed to make expired drops permanent; will retry");
    }
    rewrite(coordinator, scope, done).await;
}

async fn end_restorable(coordinator: &Coordinator, scope: &Scope) -> Result<()> {
    while may_end_tolerances(coordinator, scope).is_ok() {
        let now = scope.clock.stamp();
        let ended = {
            let mut kept = GcPolicies::new(coordinator, scope);
            let state = coordinator.state();
            restorable::ended(&state, now, SLICE, |id| kept.policy(&state, id))
        };
        if ended == pb::EndRestorable::default() {
            break;
        }
        let command = Command::EndRestorable(ended);
        scope.propose_fenced_at(now, command).await?;
    }
    Ok(())
}

/// Rewrites all segments that tombstones cover, except in collections that are in `done`.
async fn rewrite(coordinator: &Coordinator, scope: &Scope, done: &mut Done) {
    loop {
        let segment_ids = entombed(&coordinator.state(), done);
        if segment_ids.is_empty() {
            return;
        }
        let count = segment_ids.len();
        let command = Command::RewriteDropped(pb::RewriteDropped { segment_ids });
        match scope.propose_fenced(command).await {
            Ok(_) => {
                tracing::info!(count, "dropped segments rewritten");
                // Their channels can be removed now.
                coordinator.wakes().channels.notify_one();
            }
            Err(error) => {
                tracing::info!(%error, "failed to rewrite dropped segments; will retry");
                return;
            }
        }
    }
}

/// Collections with nothing left to rewrite, each with its number of tombstones and the time of the latest. They need
/// not be scanned again until they get another tombstone, because what is dropped gets no new segments.
pub(super) type Done = BTreeMap<i64, (usize, u64)>;

/// The next slice of segments that a tombstone covers, but whose own rows are not rewritten yet.
fn entombed(state: &State, done: &mut Done) -> Vec<i64> {
    let mut ids = Vec::new();
    let mut seen = Done::new();
    for row in state.tombstoned_collections() {
        let parts = row.partitions.iter();
        let parts = parts.map(|partition| (partition.dropped_at, partition.remains()));
        let tombstones = parts.chain([(row.dropped_at, row.remains())]);
        let tombstones = tombstones.filter(|(at, remains)| *at != 0 && *remains != Remains::All);
        let tombstones = tombstones.fold((0, 0), |(count, latest), (at, _)| {
            (count + 1, at.max(latest))
        });
        if tombstones.0 > 0 && done.get(&row.id) != Some(&tombstones) {
            let before = ids.len();
            ids.extend(most_of(state, row).take(SLICE - before));
            if ids.len() == before {
                ids.extend(rest_of(state, row).take(SLICE - before));
            }
            if ids.len() >= SLICE {
                return ids;
            }
            if ids.len() > before {
                continue;
            }
        }
        seen.insert(row.id, tombstones);
    }
    *done = seen;
    let channels = state
        .channels()
        .filter(|row| row.is_dropped())
        .flat_map(|row| state.segments_on(&row.name))
        .filter(|segment| !state.can_return(segment));
    ids.extend(channels.map(|segment| segment.id.0).take(SLICE - ids.len()));
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// Segments left to rewrite in a collection that is dropped or has dropped partitions, as far as they are found without
/// a scan of all its segments.
fn most_of<'a>(state: &'a State, row: &'a pb::CollectionRow) -> impl Iterator<Item = i64> + 'a {
    let id = CollectionId(row.id);
    let channels = match (row.dropped_at, row.remains()) {
        (0, _) | (_, Remains::All) => Vec::new(),
        _ => state.channels_of(id),
    };
    let segments = channels
        .into_iter()
        .flat_map(|channel| state.segments_on(&channel.name))
        .filter(move |segment| segment.collection == id);
    let partitions = row.partitions.iter();
    let partitions =
        partitions.filter(|part| part.dropped_at != 0 && part.remains() != Remains::All);
    let flushed = partitions.flat_map(move |part| state.flushed_of(id, PartitionId(part.id)));
    segments.chain(flushed).map(|segment| segment.id.0)
}

/// Segments left to rewrite, found by a scan of all segments of the collection.
fn rest_of<'a>(state: &'a State, row: &pb::CollectionRow) -> impl Iterator<Item = i64> + 'a {
    state
        .segments_of(CollectionId(row.id))
        .filter(|segment| segment.state != SegmentState::Dropped)
        .filter(|segment| state.effective_state(segment) == SegmentState::Dropped)
        .filter(|segment| !state.can_return(segment))
        .map(|segment| segment.id.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::run;

    fn open(state: &mut State, id: i64, partition_id: i64) {
        let command = pb::OpenSegment {
            id,
            collection_id: 1,
            partition_id,
            channel: "c".into(),
            max_rows: 10,
            ..Default::default()
        };
        run(state, Command::OpenSegment(command));
    }

    #[test]
    fn what_is_rewritten_is_looked_at_once() {
        let (mut state, mut done) = (State::new(), Done::new());
        let ids = pb::ReserveIds { count: 1000 };
        run(&mut state, Command::ReserveIds(ids));
        let collection = pb::CreateCollection {
            id: 1,
            name: "docs".into(),
            default_partition_id: 2,
            channels: vec!["c".into()],
            ..Default::default()
        };
        run(&mut state, Command::CreateCollection(collection));
        let partition = pb::CreatePartition {
            collection_id: 1,
            id: 3,
            name: "old".into(),
        };
        run(&mut state, Command::CreatePartition(partition));
        open(&mut state, 10, 2);
        open(&mut state, 11, 3);
        let partition = pb::DropPartition {
            collection_id: 1,
            name: "old".into(),
        };
        run(&mut state, Command::DropPartition(partition));
        let rewrite = |state: &mut State, done: &mut Done| {
            let segment_ids = entombed(state, done);
            let command = pb::RewriteDropped {
                segment_ids: segment_ids.clone(),
            };
            run(state, Command::RewriteDropped(command));
            segment_ids
        };
        assert_eq!(rewrite(&mut state, &mut done), [11]);
        assert!(done.is_empty(), "there may be more");
        assert!(rewrite(&mut state, &mut done).is_empty());
        assert!(done.contains_key(&1));

        run(
            &mut state,
            Command::DropCollection(pb::DropCollection { id: 1 }),
        );
        assert_eq!(rewrite(&mut state, &mut done), [10]);
    }
}
