//! Syncs Milvus collections with what RootCoord has stored about them (`docs/rules.md` §5.16).

use super::channel::take_partitions;
use super::collection::{alter_row, no_collection};
use super::{Ctx, RejectReason, compaction, reject};
use crate::command::CommandOutcome;
use crate::feature::{MILVUS_NAMES, MILVUS_PARTITION_DROPS, MILVUS_PROPERTIES};
use crate::id::{CollectionId, PartitionId};
use crate::model::channel::{announced_name, belongs_to_root_coord};
use crate::pb;
use crate::plan::expiry::set_ttl;
use crate::state::{Delta, State, StateChange, StateEvent};

/// Gives a collection its current name, aliases and partitions. Another one that still has the name gets its id appended:
/// Milvus has renamed or dropped it.
pub(super) fn sync(
    state: &State,
    ctx: Ctx,
    cmd: &pb::SyncCollection,
    out: &mut Delta,
) -> CommandOutcome {
    if state.feature_level() < MILVUS_NAMES {
        return reject(
            RejectReason::IllegalState,
            "collection names cannot be synced from Milvus until every replica supports it",
        );
    }
    let id = CollectionId(cmd.id);
    let Some(before) = state
        .live_collection(id)
        .filter(|row| belongs_to_root_coord(row))
    else {
        return no_collection(cmd.id);
    };
    let Some(milvus) = cmd.milvus.as_ref().filter(|it| !it.name.is_empty()) else {
        return reject(RejectReason::Invalid, "a collection needs a name");
    };
    let mut row = pb::CollectionRow {
        name: milvus.qualified_name(),
        of_root_coord: true,
        milvus: Some(milvus.clone()),
        ..pb::CollectionRow::clone(before)
    };
    if state.feature_level() >= MILVUS_PROPERTIES && before.milvus.is_none() {
        // This distinguishes it from a collection that an earlier release has synced.
        row.milvus_properties.get_or_insert_default();
    }
    if state.feature_level() >= MILVUS_PARTITION_DROPS {
        drop_partitions(state, ctx, &mut row, &cmd.dropped_partition_ids, out);
    }
    take_partitions(&mut row, &cmd.partitions);
    match state
        .collection_named(&row.name)
        .filter(|other| other.id != cmd.id)
    {
        Some(other) if belongs_to_root_coord(other) => {
            out.changes.push(StateChange::Collection(pb::CollectionRow {
                name: format!("{}{}", other.name, announced_name(other.id)),
                ..pb::CollectionRow::clone(other)
            }));
        }
        Some(_) => row.name.push_str(&announced_name(cmd.id)),
        None => {}
    }
    if row == **before {
        return CommandOutcome::already();
    }
    out.changes.push(StateChange::Collection(row));
    out.events.push(StateEvent::Altered(id));
    CommandOutcome::done()
}

/// Drops partitions by ID. One that was never listed can have segments too.
fn drop_partitions(
    state: &State,
    ctx: Ctx,
    row: &mut pb::CollectionRow,
    ids: &[i64],
    out: &mut Delta,
) {
    let mut dropped = Vec::new();
    for &id in ids {
        if state.partition_dropped(row, PartitionId(id)) {
            continue;
        }
        match row.partitions.iter_mut().find(|it| it.id == id) {
            Some(partition) => partition.dropped_at = ctx.now.0,
            None => row.partitions.push(pb::PartitionRow {
                id,
                name: announced_name(id),
                dropped_at: ctx.now.0,
                ..Default::default()
            }),
        }
        dropped.push(id);
    }
    if !dropped.is_empty() {
        compaction::cancel(state, ctx, out, "the partition was dropped", |plan| {
            plan.collection_id == row.id && dropped.contains(&plan.partition_id)
        });
        out.events.push(StateEvent::Dropped(CollectionId(row.id)));
    }
}

/// Replaces a collection's properties and its TTL, unless they have changed since the proposer read them.
pub(super) fn set_properties(
    state: &State,
    ctx: Ctx,
    cmd: &pb::SetMilvusProperties,
    out: &mut Delta,
) -> CommandOutcome {
    if state.feature_level() < MILVUS_PROPERTIES {
        return reject(
            RejectReason::IllegalState,
            "Milvus's collection properties cannot be stored until every replica supports it",
        );
    }
    let Some(before) = state.live_collection(CollectionId(cmd.id)) else {
        return no_collection(cmd.id);
    };
    let mut properties = cmd.properties.clone().unwrap_or_default();
    if properties.revision
        != before
            .milvus_properties
            .as_ref()
            .map_or(0, |it| it.revision)
    {
        let problem = format!(
            "the properties of collection {} were changed concurrently",
            cmd.id
        );
        return reject(RejectReason::FilesChanged, problem);
    }
    properties.revision += 1;
    let row = pb::CollectionRow {
        milvus_properties: Some(properties),
        ..pb::CollectionRow::clone(before)
    };
    alter_row(state, ctx, row, &set_ttl(cmd.id, cmd.ttl_seconds), out)
}
