//! Deletes the objects of condemned segments, then their metadata.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use quorate_meta::command::Command;
use quorate_meta::plan::gc::may_delete;
use quorate_meta::validation::path::log_path;
use quorate_meta::{SegmentId, State, Ts, pb};
use quorate_objects::LogPath;

use super::{Gc, GcTotals};
use crate::error::Result;
use crate::milvus::deltalogs::Misplaced;

/// Condemned segments read at a time.
const BATCH: usize = 1000;
/// Segments forgotten by one command.
const SLICE: usize = 64;

/// Deletes the objects of condemned segments whose grace is over, and forgets the segments of which
/// none is left. One whose objects cannot be deleted now stays for the next round.
pub(super) async fn run(gc: &Gc<'_>, done: &mut GcTotals) -> Result<()> {
    let mut after = SegmentId(i64::MIN);
    loop {
        let now = gc.confirm().await?;
        let mut kept = gc.kept();
        let due: Vec<SegmentId> = {
            let state = gc.coordinator.state();
            state
                .condemned()
                .filter(|segment| segment.id > after)
                .filter(|segment| {
                    let policy = kept.policy(&state, segment.collection);
                    may_delete(&state, segment, now, &policy).is_ok()
                })
                .map(|segment| segment.id)
                .take(BATCH)
                .collect()
        };
        let Some(&last) = due.last() else {
            return Ok(());
        };
        after = last;
        for slice in due.chunks(SLICE) {
            let gone = delete_all(gc, slice, now, done).await?;
            if gone.is_empty() {
                continue;
            }
            let count = gone.len() as u64;
            gc.scope
                .propose_fenced(Command::ForgetSegments(pb::ForgetSegments {
                    segment_ids: gone,
                }))
                .await?;
            done.segments += count;
        }
    }
}

/// Deletes the objects of these segments together, because each request to the store can be slow. Returns the segments
/// that have none left.
async fn delete_all(
    gc: &Gc<'_>,
    ids: &[SegmentId],
    now: Ts,
    done: &mut GcTotals,
) -> Result<Vec<i64>> {
    let concurrency = gc.coordinator.settings().policy.gc.concurrency;
    let listing: Vec<_> = ids.iter().map(|&id| objects_of(gc, id, now)).collect();
    let objects: Vec<Vec<String>> = stream::iter(listing)
        .buffered(concurrency)
        .try_collect()
        .await?;
    // Segments can share a deltalog.
    let paths: BTreeSet<String> = objects.iter().flatten().cloned().collect();
    let left = BTreeSet::from_iter(gc.delete(&Vec::from_iter(paths), &mut done.objects).await?);
    let gone = ids
        .iter()
        .zip(objects)
        .filter(|(_, paths)| !paths.iter().any(|path| left.contains(path)));
    Ok(gone.map(|(id, _)| id.0).collect())
}

/// The objects to delete with a condemned segment.
async fn objects_of(gc: &Gc<'_>, id: SegmentId, now: Ts) -> Result<Vec<String>> {
    let files = gc.coordinator.files_of(id)?;
    let (mut paths, builds) = {
        let state = gc.coordinator.state();
        let Some(segment) = state.segment(id) else {
            return Ok(Vec::new());
        };
        let mut paths: Vec<String> = files
            .iter()
            .filter(|file| !is_held_elsewhere(&state, gc, id, file, now))
            .filter_map(|file| match file.path.as_str() {
                "" => Some(log_path(segment, file)),
                told => {
                    // The root folder of the writer may precede the layout in the path, and is cut off.
                    let below = LogPath::parse(told).ok().map(|path| path.to_string());
                    if below.is_none() {
                        tracing::warn!(
                            segment = id.0,
                            path = told,
                            "binlog not deleted: its path is not one that Quorate writes"
                        );
                    }
                    below
                }
            })
            .collect();
        if gc.coordinator.settings().mode.is_milvus() {
            let copies = files.iter().filter_map(|file| Misplaced::of(segment, file));
            paths.extend(copies.map(|copy| copy.to));
        }
        let builds: Vec<i64> = state.builds_of(id).map(|build| build.id).collect();
        (paths, builds)
    };
    for build in builds {
        // These are the files of all versions.
        paths.extend(gc.names_below(&format!("index_files/{build}")).await?);
    }
    Ok(paths)
}

/// Whether a carried delete log is still held by another segment whose grace is not over.
fn is_held_elsewhere(
    state: &State,
    gc: &Gc<'_>,
    id: SegmentId,
    file: &pb::BinlogRef,
    now: Ts,
) -> bool {
    let Some(carried) = state.carried(file.log_id) else {
        return false;
    };
    let mut kept = gc.kept();
    carried
        .holders
        .iter()
        .map(|&holder| SegmentId(holder))
        .filter(|&holder| holder != id)
        .filter_map(|holder| state.segment(holder))
        .any(|holder| {
            let policy = kept.policy(state, holder.collection);
            may_delete(state, holder, now, &policy).is_err()
        })
}
