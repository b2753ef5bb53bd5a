//! Collections and partitions. A drop writes one tombstone; a leader loop then rewrites the affected rows in batches.

use super::{Ctx, RejectReason, channel, compaction, expiry, reject, restorable};
use crate::command::CommandOutcome;
use crate::feature::COLLECTION_SETTINGS;
use crate::id::CollectionId;
use crate::pb::{self, Remains};
use crate::plan::property;
use crate::state::{Delta, State, StateChange, StateEvent};

/// Most partitions of a collection, as in Milvus.
pub const PARTITIONS_MAX: usize = 4096;
/// Most channels of a collection.
pub const CHANNELS_MAX: usize = 64;

fn reply(id: i64) -> pb::Reply {
    pb::Reply {
        id,
        ..Default::default()
    }
}

pub(super) fn create(
    state: &State,
    ctx: Ctx,
    cmd: &pb::CreateCollection,
    out: &mut Delta,
) -> CommandOutcome {
    if cmd.name.is_empty() || cmd.channels.is_empty() || cmd.channels.len() > CHANNELS_MAX {
        return reject(
            RejectReason::Invalid,
            format!("a collection needs a name and 1 to {CHANNELS_MAX} channels"),
        );
    }
    let own = match owned(state, None, &cmd.properties, &[]) {
        Ok(own) => own,
        Err(refusal) => return refusal,
    };
    if let Some(existing) = state.collection_named(&cmd.name) {
        let existing_own = existing.own.as_ref().map(|own| &own.properties);
        if !cmd.properties.is_empty() && existing_own != own.as_ref().map(|own| &own.properties) {
            return reject(
                RejectReason::Exists,
                format!(
                    "collection {} already exists with different settings",
                    cmd.name
                ),
            );
        }
        if existing.schema == cmd.schema && existing.channels.len() == cmd.channels.len() {
            return CommandOutcome::Already(reply(existing.id));
        }
        return reject(
            RejectReason::Exists,
            format!(
                "collection {} already exists with a different definition",
                cmd.name
            ),
        );
    }
    if state.collection(CollectionId(cmd.id)).is_some()
        || cmd
            .channels
            .iter()
            .any(|name| state.channel(name).is_some() || state.is_channel_parked(name))
    {
        return reject(
            RejectReason::Exists,
            format!("collection id {} is already in use", cmd.id),
        );
    }
    if cmd.id >= state.id_bound() || cmd.default_partition_id >= state.id_bound() {
        return reject(
            RejectReason::Invalid,
            format!("collection id {} was never allocated", cmd.id),
        );
    }
    out.changes.push(StateChange::Collection(pb::CollectionRow {
        id: cmd.id,
        name: cmd.name.clone(),
        schema: cmd.schema.clone(),
        partitions: vec![pb::PartitionRow {
            id: cmd.default_partition_id,
            name: "_default".into(),
            created_at: ctx.now.0,
            ..Default::default()
        }],
        channels: cmd.channels.clone(),
        created_at: ctx.now.0,
        dropped_at: 0,
        row_size_bytes: cmd.row_size_bytes,
        past_partition_ids: Vec::new(),
        own,
        of_root_coord: false,
        milvus: None,
        milvus_properties: None,
        remains: Remains::Unspecified.into(),
    }));
    for name in &cmd.channels {
        out.put_channel(channel::new_channel(
            state,
            name,
            CollectionId(cmd.id),
            ctx.now,
            bytes::Bytes::from_static(channel::BEFORE_ALL_ROWS),
        ));
    }
    CommandOutcome::Done(reply(cmd.id))
}

/// A collection's own settings after a change; `None`: it has none.
fn owned(
    state: &State,
    before: Option<&pb::CollectionOwn>,
    set: &[pb::Property],
    unset: &[String],
) -> Result<Option<pb::CollectionOwn>, CommandOutcome> {
    if state.feature_level() < COLLECTION_SETTINGS && !(set.is_empty() && unset.is_empty()) {
        return Err(reject(
            RejectReason::IllegalState,
            "per-collection settings are not available until every replica supports them; upgrade the older \
             replicas (see `quorate status -o json`)",
        ));
    }
    property::altered(before, set, unset).map_err(|problem| reject(RejectReason::Invalid, problem))
}

/// Changes a collection's own settings. Compactions that would remove rows which now live longer are cancelled.
pub(super) fn alter(
    state: &State,
    ctx: Ctx,
    cmd: &pb::AlterCollection,
    out: &mut Delta,
) -> CommandOutcome {
    let Some(row) = state.live_collection(CollectionId(cmd.id)) else {
        return no_collection(cmd.id);
    };
    alter_row(state, ctx, pb::CollectionRow::clone(row), cmd, out)
}

/// Stores `row` with the settings of `cmd`.
pub(super) fn alter_row(
    state: &State,
    ctx: Ctx,
    mut row: pb::CollectionRow,
    cmd: &pb::AlterCollection,
    out: &mut Delta,
) -> CommandOutcome {
    row.own = match owned(state, row.own.as_ref(), &cmd.set, &cmd.unset) {
        Ok(own) => own,
        Err(refusal) => return refusal,
    };
    if state
        .collection(CollectionId(cmd.id))
        .is_some_and(|before| **before == row)
    {
        return CommandOutcome::Already(reply(cmd.id));
    }
    expiry::spare(state, ctx, &row, out);
    out.changes.push(StateChange::Collection(row));
    // Segments may be due for sealing under the new settings.
    let channels = state.channels_of(CollectionId(cmd.id)).into_iter();
    let names = channels.map(|channel| channel.name.clone());
    out.events.extend(names.map(StateEvent::Channel));
    out.events.push(StateEvent::Altered(CollectionId(cmd.id)));
    CommandOutcome::Done(reply(cmd.id))
}

pub(super) fn drop_collection(
    state: &State,
    ctx: Ctx,
    cmd: &pb::DropCollection,
    out: &mut Delta,
) -> CommandOutcome {
    let Some(row) = state.live_collection(CollectionId(cmd.id)) else {
        return CommandOutcome::already();
    };
    let mut row = pb::CollectionRow::clone(row);
    let remains = state.left_by_drop(&row);
    row.dropped_at = ctx.now.0;
    row.set_remains(remains);
    for channel in state.channels_of(CollectionId(cmd.id)) {
        if channel.is_dropped() {
            continue;
        }
        let mut dropped = channel::entombed(channel, ctx.now);
        if remains == Remains::All {
            dropped.kept_checkpoint = Some(restorable::checkpoint_to_keep(channel));
        }
        out.put_channel(dropped);
    }
    if remains == Remains::All {
        restorable::end_growth(state, ctx, out, |segment| segment.collection.0 == cmd.id);
    }
    compaction::cancel(state, ctx, out, "the collection was dropped", |plan| {
        plan.collection_id == cmd.id
    });
    out.changes.push(StateChange::Collection(row));
    out.events.push(StateEvent::Dropped(CollectionId(cmd.id)));
    CommandOutcome::Done(reply(cmd.id))
}

pub(super) fn create_partition(
    state: &State,
    ctx: Ctx,
    cmd: &pb::CreatePartition,
    out: &mut Delta,
) -> CommandOutcome {
    let Some(row) = state.live_collection(CollectionId(cmd.collection_id)) else {
        return no_collection(cmd.collection_id);
    };
    if cmd.name.is_empty() {
        return reject(RejectReason::Invalid, "a partition needs a name");
    }
    if let Some(existing) = live_partition(row, &cmd.name) {
        return CommandOutcome::Already(reply(existing.id));
    }
    let live = row.partitions.iter().filter(|p| p.dropped_at == 0).count();
    if live >= PARTITIONS_MAX {
        return reject(
            RejectReason::OverLimit,
            format!("a collection can have at most {PARTITIONS_MAX} partitions"),
        );
    }
    if cmd.id >= state.id_bound() || row.partitions.iter().any(|p| p.id == cmd.id) {
        return reject(
            RejectReason::Invalid,
            format!(
                "partition id {} was never allocated or is already in use",
                cmd.id
            ),
        );
    }
    let mut row = pb::CollectionRow::clone(row);
    row.partitions.push(pb::PartitionRow {
        id: cmd.id,
        name: cmd.name.clone(),
        created_at: ctx.now.0,
        ..Default::default()
    });
    out.changes.push(StateChange::Collection(row));
    CommandOutcome::Done(reply(cmd.id))
}

pub(super) fn drop_partition(
    state: &State,
    ctx: Ctx,
    cmd: &pb::DropPartition,
    out: &mut Delta,
) -> CommandOutcome {
    let Some(row) = state.live_collection(CollectionId(cmd.collection_id)) else {
        return no_collection(cmd.collection_id);
    };
    let Some(id) = live_partition(row, &cmd.name).map(|partition| partition.id) else {
        return CommandOutcome::already();
    };
    if cmd.name == "_default" {
        return reject(
            RejectReason::Invalid,
            "the default partition cannot be dropped",
        );
    }
    let mut row = pb::CollectionRow::clone(row);
    let remains = state.left_by_drop(&row);
    for partition in &mut row.partitions {
        if partition.id == id {
            partition.dropped_at = ctx.now.0;
            partition.set_remains(remains);
        }
    }
    if remains == Remains::All {
        restorable::end_growth(state, ctx, out, |segment| {
            (segment.collection.0, segment.partition.0) == (row.id, id)
        });
    }
    compaction::cancel(state, ctx, out, "the partition was dropped", |plan| {
        plan.collection_id == row.id && plan.partition_id == id
    });
    out.events.push(StateEvent::Dropped(CollectionId(row.id)));
    out.changes.push(StateChange::Collection(row));
    CommandOutcome::Done(reply(id))
}

pub(super) fn live_partition<'a>(
    row: &'a pb::CollectionRow,
    name: &str,
) -> Option<&'a pb::PartitionRow> {
    row.partitions
        .iter()
        .find(|partition| partition.dropped_at == 0 && partition.name == name)
}

pub(super) fn no_collection(id: i64) -> CommandOutcome {
    reject(
        RejectReason::CollectionNotFound,
        format!("collection not found[collection={id}]"),
    )
}
