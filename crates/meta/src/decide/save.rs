//! `SaveBinlogPaths`: records binlogs, positions and the resulting state transition in one entry (`docs/rules.md` §4.3
//! to §4.7).

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_planted::planted;

use super::compaction::cancel_holders;
use super::segment::{dropped, no_segment};
use super::{Ctx, RejectReason, changed, collection::no_collection, late_deletes, reject};
use crate::command::CommandOutcome;
use crate::feature::{CHECKED_FACTS, KEPT_STARTS, OWN_CHANNELS, REPEATED_SAVES, ROW_BYTES};
use crate::id::{CollectionId, DataNodeId, PartitionId, SegmentId};
use crate::model::{Channel, Level, Segment, SegmentState};
use crate::pb;
use crate::ranges::RangeSet;
use crate::state::remains::is_partition_restorable;
use crate::state::{Delta, State, StateChange, StateEvent};
use crate::text::truncate;
use crate::time::Ts;
use crate::validation::path;

pub(super) fn save_binlogs(
    state: &State,
    ctx: Ctx,
    cmd: &pb::SaveBinlogs,
    out: &mut Delta,
) -> CommandOutcome {
    if let Some(outcome) = late_deletes::pass_on(state, cmd, out) {
        return outcome;
    }
    let segment = match admit(state, ctx, cmd) {
        Ok(segment) => segment,
        Err(CommandOutcome::Already(_)) => return ignore(state, cmd, out),
        Err(outcome) => return outcome,
    };
    if !cmd.refs.is_empty() && u64::from(segment.files_rev) != cmd.files_rev {
        return reject(
            RejectReason::FilesChanged,
            format!(
                "segment {}: files are at revision {}, not {}",
                segment.id, segment.files_rev, cmd.files_rev
            ),
        );
    }
    if cmd.added_rows > 0 && segment.state.is_flush_state() && segment.level != Level::L0 {
        if state.feature_level() >= REPEATED_SAVES && brings_known_rows(&segment, cmd) {
            return ignore(state, cmd, out);
        }
        return reject(
            RejectReason::IllegalState,
            format!(
                "segment {} is flushed and accepts no more insert logs",
                segment.id
            ),
        );
    }
    let coverage = match cover(state, cmd) {
        Ok(coverage) => coverage,
        Err(refusal) => return refusal,
    };

    let before = state.segment(segment.id);
    let mut after = segment.clone();
    add_files(state, &mut after, cmd, out);
    if !(cmd.flushed && planted("flush-before-checkpoint")) {
        move_positions(state, &mut after, cmd, out);
    }
    end_growth(ctx, &mut after, cmd, out);
    if after.state == SegmentState::Dropped {
        cancel_holders(state, ctx, out, &[after.id]);
    }
    if before.is_none() && after.state == SegmentState::Flushed {
        out.events.push(StateEvent::Flushed(after.id));
    }
    for ((channel, stream), stored) in coverage {
        out.changes.push(StateChange::Coverage {
            channel,
            stream,
            stored,
        });
    }
    if before != Some(&after) {
        out.put_segment(after);
    }
    changed(out)
}

/// Acknowledges a save from the channel's owner without storing its files.
fn ignore(state: &State, cmd: &pb::SaveBinlogs, out: &mut Delta) -> CommandOutcome {
    if state.feature_level() >= KEPT_STARTS {
        late_deletes::record_starts(state, cmd, &cmd.channel, out);
    }
    changed(out)
}

/// Whether all rows of a save were stored before, in other logs: it reaches no further than the segment does. It comes
/// from a data node without names for its rows that had the channel, lost it and got it back. Its process would end if it
/// were refused for good.
fn brings_known_rows(segment: &Segment, cmd: &pb::SaveBinlogs) -> bool {
    let reached = cmd.checkpoints.iter().filter_map(|entry| {
        let position = entry.position.as_ref()?;
        (entry.segment_id == segment.id.0).then_some(Ts(position.ts))
    });
    let reached = reached.max();
    cmd.row_ranges.is_empty()
        && reached.is_some_and(|reached| !reached.is_zero() && reached <= segment.dml)
}

/// The segment that a save may change. The save must come from the owner of the segment's own channel.
fn admit(state: &State, ctx: Ctx, cmd: &pb::SaveBinlogs) -> Result<Segment, CommandOutcome> {
    let node = DataNodeId(cmd.node_id);
    let epoch = (cmd.assignment_epoch != 0).then_some(cmd.assignment_epoch);
    let is_owner = |channel: &Arc<Channel>| channel.is_owned_by(node, epoch);
    // A save without a channel passes this check, as in Milvus.
    if !cmd.channel.is_empty() && !state.channel(&cmd.channel).is_some_and(is_owner) {
        return Err(not_owner(node, &cmd.channel));
    }
    let segment = target(state, ctx, cmd)?;
    let changes = !cmd.refs.is_empty()
        || !cmd.row_ranges.is_empty()
        || !cmd.start_positions.is_empty()
        || !cmd.checkpoints.is_empty()
        || cmd.flushed
        || cmd.dropped;
    if state.segment(segment.id).is_none() {
        // A save without data creates a segment, too.
        let since = if changes { CHECKED_FACTS } else { OWN_CHANNELS };
        if ctx.checks_since(state, since) {
            check_new(state, cmd)?;
        }
        return Ok(segment);
    }
    if !changes || !ctx.checks_since(state, CHECKED_FACTS) {
        return Ok(segment);
    }
    let channel = &*segment.channel;
    let elsewhere = !cmd.channel.is_empty() && *cmd.channel != *channel
        || cmd.collection_id != 0 && cmd.collection_id != segment.collection.0;
    if elsewhere {
        let detail = format!(
            "segment {} belongs to channel {channel} and collection {}, not to channel {} and collection {}",
            segment.id,
            segment.collection,
            truncate(&cmd.channel),
            cmd.collection_id
        );
        return Err(reject(RejectReason::Invalid, detail));
    }
    let owned = state
        .channel(channel)
        .filter(|channel| channel.owner.is_some());
    if owned.is_some_and(|channel| !is_owner(channel)) {
        return Err(not_owner(node, channel));
    }
    let mut files = cmd.refs.iter();
    match files.find_map(|file| path::check_segment_path(&segment, file).err()) {
        Some(problem) => Err(reject(RejectReason::Invalid, problem.to_string())),
        None => Ok(segment),
    }
}

/// Refuses a new segment whose channel is not one of its collection.
fn check_new(state: &State, cmd: &pb::SaveBinlogs) -> Result<(), CommandOutcome> {
    let channel = state.channel(&cmd.channel);
    let is_own = channel.is_some_and(|channel| channel.collection.0 == cmd.collection_id);
    if is_own && cmd.partition_id >= -1 {
        return Ok(());
    }
    let detail = format!(
        "segment {} does not exist; creating it requires a channel of collection {}, and a partition id or -1",
        cmd.segment_id, cmd.collection_id
    );
    Err(reject(RejectReason::Invalid, detail))
}

fn not_owner(node: DataNodeId, channel: &str) -> CommandOutcome {
    reject(
        RejectReason::ChannelNotFound,
        format!(
            "for node {node}: channel not found[channel={}]",
            truncate(channel)
        ),
    )
}

/// The segment to save to: the stored one, or a fresh level-zero one.
fn target(state: &State, ctx: Ctx, cmd: &pb::SaveBinlogs) -> Result<Segment, CommandOutcome> {
    if let Some(segment) = state.segment(SegmentId(cmd.segment_id)) {
        if state.effective_state(segment) == SegmentState::Dropped {
            // Milvus answers success and ignores the save. A writer that names its rows would then take them for
            // stored, so it gets an error.
            return Err(if cmd.row_ranges.is_empty() {
                CommandOutcome::already()
            } else {
                no_segment(cmd.segment_id)
            });
        }
        return Ok(segment.clone());
    }
    if cmd.level != Level::L0 as u32 {
        return Err(no_segment(cmd.segment_id));
    }
    let Some(collection) = state.collection(CollectionId(cmd.collection_id)) else {
        return Err(no_collection(cmd.collection_id));
    };
    let is_dropped = collection.dropped_at != 0;
    if is_dropped && state.feature_level() < REPEATED_SAVES {
        return Err(no_collection(cmd.collection_id));
    }
    let partition = PartitionId(cmd.partition_id);
    let is_dropped = is_dropped || state.partition_dropped(collection, partition);
    if is_dropped && !is_partition_restorable(collection, partition) {
        // The rows to delete are gone, as with a dropped segment.
        return Err(CommandOutcome::already());
    }
    if cmd.segment_id >= state.id_bound() {
        return Err(reject(
            RejectReason::Invalid,
            format!("segment id {} was never allocated", cmd.segment_id),
        ));
    }
    Ok(Segment {
        state: SegmentState::Flushed,
        level: Level::L0,
        sealed_at: ctx.now,
        ..Segment::new(
            SegmentId(cmd.segment_id),
            CollectionId(cmd.collection_id),
            PartitionId(cmd.partition_id),
            state.shared_name(&cmd.channel),
            ctx.now,
        )
    })
}

type Coverage = BTreeMap<(String, bytes::Bytes), RangeSet>;

/// The coverage with the saved rows added; refused when one of them is stored already.
fn cover(state: &State, cmd: &pb::SaveBinlogs) -> Result<Coverage, CommandOutcome> {
    let mut coverage = Coverage::new();
    for range in &cmd.row_ranges {
        let stored = coverage
            .entry((cmd.channel.clone(), range.stream.clone()))
            .or_insert_with(|| {
                state
                    .coverage_of(&cmd.channel)
                    .and_then(|streams| streams.get(&range.stream))
                    .cloned()
                    .unwrap_or_default()
            });
        if stored.overlaps(range.from, range.to) {
            return Err(reject(
                RejectReason::RowsStored,
                format!(
                    "segment {}: some or all of rows {} to {} of channel {} are already stored",
                    cmd.segment_id, range.from, range.to, cmd.channel
                ),
            ));
        }
        stored.insert(range.from, range.to);
    }
    Ok(coverage)
}

fn add_files(state: &State, segment: &mut Segment, cmd: &pb::SaveBinlogs, out: &mut Delta) {
    let mut brought_rows = false;
    if state.feature_level() >= REPEATED_SAVES {
        // They stay on disk beside what takes their place, and whoever reads both takes the newer one.
        for file in &cmd.replaced {
            segment.uncount_file(file);
        }
    }
    for file in &cmd.refs {
        segment.count_file(file);
        brought_rows |= file.kind() == pb::LogKind::Insert;
    }
    let is_of_milvus = state
        .node(DataNodeId(cmd.node_id))
        .is_some_and(|it| it.is_of_milvus());
    if is_of_milvus
        && state.feature_level() >= ROW_BYTES
        && (segment.rows == 0 || segment.row_bytes > 0)
    {
        let inserts = cmd
            .refs
            .iter()
            .filter(|it| it.kind() == pb::LogKind::Insert);
        segment.row_bytes = inserts
            .map(Segment::file_bytes)
            .fold(segment.row_bytes, u64::saturating_add);
    }
    if brought_rows {
        segment.insert_files = segment.insert_files.saturating_add(1);
        segment.rows = segment.rows.saturating_add(cmd.added_rows.max(0));
        if segment.is_importing {
            // The data node cuts files into segments by bytes, and asks for no rows.
            segment.max_rows = segment.max_rows.max(segment.rows);
        }
    }
    if !cmd.refs.is_empty() {
        segment.files_rev += 1;
        out.put_files(segment, &cmd.refs);
    }
}

/// Start positions are set once, checkpoints only move forward. A save may name other segments of
/// the channel, too.
fn move_positions(state: &State, segment: &mut Segment, cmd: &pb::SaveBinlogs, out: &mut Delta) {
    let starts = cmd.start_positions.iter().map(|entry| (entry, true));
    let ends = cmd.checkpoints.iter().map(|entry| (entry, false));
    for (entry, is_start) in starts.chain(ends) {
        let Some(position) = &entry.position else {
            continue;
        };
        let id = SegmentId(entry.segment_id);
        if id == segment.id {
            move_one(segment, position, is_start);
        } else if let Some(other) = state.healthy_segment(id)
            && *other.channel == *segment.channel
        {
            let mut other = other.clone();
            if move_one(&mut other, position, is_start) {
                out.put_segment(other);
            }
        }
    }
}

/// Sets the first position of a segment if it has none, or moves the last one forward. Returns whether it moved.
pub(super) fn move_one(segment: &mut Segment, position: &pb::Position, is_start: bool) -> bool {
    let ts = Ts(position.ts);
    if is_start {
        let first = segment.start.is_zero() && !ts.is_zero();
        if first {
            segment.positions.set_start(position, &segment.channel);
            segment.start = ts;
        }
        first
    } else {
        let forward = ts > segment.dml;
        if forward {
            segment.positions.set_dml(position, &segment.channel);
            segment.dml = ts;
        }
        forward
    }
}

/// The final save: `flushed` makes a segment Flushing (never the dispatch of the flush: that would
/// acknowledge data that is not durable), and an empty one Dropped.
fn end_growth(ctx: Ctx, segment: &mut Segment, cmd: &pb::SaveBinlogs, out: &mut Delta) {
    if cmd.dropped {
        *segment = dropped(segment, ctx.now);
    } else if cmd.flushed && segment.state.may_become(SegmentState::Flushing) {
        if segment.rows == 0 {
            *segment = dropped(segment, ctx.now);
        } else {
            segment.state = SegmentState::Flushing;
            if segment.sealed_at.is_zero() {
                segment.sealed_at = ctx.now;
            }
            out.events.push(StateEvent::SegmentFlushing(segment.id));
        }
    }
}
