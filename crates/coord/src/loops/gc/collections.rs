//! Removes dropped collections and partitions that have nothing left (`docs/rules.md` §10.10).

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use quorate_meta::command::Command;
use quorate_meta::model::channel::belongs_to_served_milvus;
use quorate_meta::pb::Remains;
use quorate_meta::plan::gc::is_tolerance_over;
use quorate_meta::{CollectionId, State, Ts, pb};
use quorate_objects::path::BINLOG_DIRECTORIES;

use super::object_name::ObjectName;
use super::{Gc, GcTotals};
use crate::error::Result;

/// Collections removed by one command.
const SLICE: usize = 1000;

/// Removes the records. With Milvus, it first deletes their directories: data nodes write files there that are never
/// recorded, and without the collection's record the orphan scan would attribute them to another cluster.
pub(super) async fn run(gc: &Gc<'_>, done: &mut GcTotals) -> Result<()> {
    let now = gc.confirm().await?;
    let mut kept = gc.kept();
    let (mut collection_ids, mut directories) = (Vec::new(), Vec::new());
    {
        let state = gc.coordinator.state();
        for row in state.tombstoned_collections() {
            let (id, empty) = (CollectionId(row.id), empty_parts(&state, row));
            if empty.is_empty() {
                continue;
            }
            if belongs_to_served_milvus(row) {
                let policy = kept.policy(&state, id);
                let is_recent = row.dropped_at != 0
                    && !is_tolerance_over(&state, Ts(row.dropped_at), now, &policy);
                if is_recent || state.gc_pause(id, now).is_some() {
                    continue;
                }
                for part in empty {
                    directories
                        .extend(BINLOG_DIRECTORIES.map(|kind| (row.id, format!("{kind}/{part}"))));
                }
            }
            collection_ids.push(row.id);
            if collection_ids.len() == SLICE {
                break;
            }
        }
    }
    let concurrency = gc.coordinator.settings().policy.gc.concurrency;
    let listings = stream::iter(directories)
        .map(|(id, directory)| async move { (id, gc.names_below(&directory).await) });
    let listings: Vec<_> = listings.buffered(concurrency).collect().await;
    for (id, paths) in listings {
        let mut paths = paths?;
        paths.retain(|path| ObjectName::of(path) != ObjectName::Unreadable);
        if !gc.delete(&paths, &mut done.objects).await?.is_empty() {
            collection_ids.retain(|it| *it != id);
        }
    }
    if collection_ids.is_empty() {
        return Ok(());
    }
    let count = collection_ids.len() as u64;
    let command = Command::ForgetCollections(pb::ForgetCollections { collection_ids });
    gc.scope.propose_fenced(command).await?;
    done.collections += count;
    Ok(())
}

/// What is dropped and has nothing left, as `COLLECTION` or `COLLECTION/PARTITION`. Apply checks it again.
fn empty_parts(state: &State, row: &pb::CollectionRow) -> Vec<String> {
    let id = CollectionId(row.id);
    if row.dropped_at == 0 {
        let dropped = row.partitions.iter().filter(|part| part.dropped_at != 0);
        let dropped = dropped.filter(|part| part.remains() != Remains::All);
        let mut empty: BTreeSet<i64> = dropped.map(|part| part.id).collect();
        // Partitions are mostly dropped in the order in which they came, so this loop usually ends early.
        for segment in state.segments_of(id) {
            empty.remove(&segment.partition.0);
            if empty.is_empty() {
                break;
            }
        }
        return empty.iter().map(|part| format!("{id}/{part}")).collect();
    }
    let is_empty = row.remains() != Remains::All
        && state.segments_of(id).next().is_none()
        && state.channels_of(id).is_empty()
        && state.dropped_indexes().all(|index| {
            index
                .index
                .as_ref()
                .is_none_or(|index| index.collection_id != row.id)
        });
    Vec::from_iter(is_empty.then(|| id.to_string()))
}
