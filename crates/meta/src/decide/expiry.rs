//! Row expiry (`docs/rules.md` §11): which rows may be removed, and how they are counted.

use super::collection::no_collection;
use super::segment::dropped;
use super::{Ctx, RejectReason, changed, compaction, reject};
use crate::command::CommandOutcome;
use crate::feature::{COLLECTION_SETTINGS, MILVUS_PROPERTIES};
use crate::id::{CollectionId, SegmentId};
use crate::model::channel::belongs_to_served_milvus;
use crate::model::{Level, Segment, SegmentState};
use crate::pb;
use crate::plan::expiry::{expiry_cutoff, has_ended, ttl_ms};
use crate::plan::milvus_properties::is_shorter;
use crate::state::{Delta, State, StateChange, StateEvent};
use crate::time::Ts;

fn living(before: u64) -> CommandOutcome {
    reject(
        RejectReason::IllegalState,
        format!("rows of the collection with timestamps below {before} have not all expired"),
    )
}

/// Refuses a compaction that would remove rows which have not expired.
pub(super) fn refuse_living(
    state: &State,
    ctx: Ctx,
    plan: &pb::StartCompaction,
) -> Option<CommandOutcome> {
    let collection = state.live_collection(CollectionId(plan.collection_id))?;
    let is_early = state.feature_level() < COLLECTION_SETTINGS;
    let (before, ttl_ms) = (plan.expired_before, plan.ttl_ms);
    let allowed = match is_early {
        true => before == 0 && ttl_ms == 0,
        false => before <= expiry_cutoff(state, collection, ctx.now).0,
    };
    let is_outdated =
        ctx.checks_since(state, MILVUS_PROPERTIES) && has_outdated_ttl(plan, collection);
    (!allowed || is_outdated).then(|| living(before))
}

/// Milvus's data nodes ignore a plan's cutoff, and subtract its TTL from the time at which they execute it.
fn has_outdated_ttl(plan: &pb::StartCompaction, row: &pb::CollectionRow) -> bool {
    belongs_to_served_milvus(row) && is_shorter(plan.ttl_ms, ttl_ms(row).unwrap_or(0))
}

/// Cancels compactions that would remove rows which have not expired by the new `row` of their collection.
pub(super) fn spare(state: &State, ctx: Ctx, row: &pb::CollectionRow, out: &mut Delta) {
    let limit = expiry_cutoff(state, row, ctx.now);
    let reason = "the rows of its collection live longer now";
    compaction::cancel(state, ctx, out, reason, |plan| {
        let is_outdated =
            || state.feature_level() >= MILVUS_PROPERTIES && has_outdated_ttl(plan, row);
        plan.collection_id == row.id && (plan.expired_before > limit.0 || is_outdated())
    });
}

/// Expired rows as a data node counted them; 0 when it did not.
pub(super) fn reported_expired_rows(
    plan: &pb::StartCompaction,
    cmd: &pb::FinishCompaction,
    inputs: &[&Segment],
) -> Result<i128, &'static str> {
    let expired = cmd.expired_rows.map_or(0, i128::from);
    let before = Ts(plan.expired_before);
    if expired != 0 && !inputs.iter().any(|input| input.oldest_row() < before) {
        return Err("it reports expired rows, but none can have expired");
    }
    Ok(expired)
}

/// How many rows a compaction removed because they had expired. Without a count, these are all missing rows that are
/// not known to be deleted.
pub(super) fn removed(
    plan: &pb::StartCompaction,
    cmd: &pb::FinishCompaction,
    inputs: &[&Segment],
    outputs: &[Segment],
) -> u64 {
    if plan.expired_before == 0 {
        return 0;
    }
    let sum = |rows: &mut dyn Iterator<Item = i64>| rows.fold(0, i64::saturating_add);
    let missing = || {
        let before = sum(&mut inputs.iter().map(|input| input.rows));
        before.saturating_sub(sum(&mut outputs.iter().map(|output| output.rows)))
    };
    let deleted = cmd.deleted_rows.unwrap_or(0);
    let expired = cmd.expired_rows;
    u64::try_from(expired.unwrap_or_else(|| missing().saturating_sub(deleted))).unwrap_or(0)
}

/// Adds removed rows to their collection's count, which explains to users why they are gone.
pub(super) fn count(state: &State, collection: i64, removed: u64, out: &mut Delta) {
    let row = state.live_collection(CollectionId(collection));
    if let Some(row) = row.filter(|_| removed > 0) {
        let mut row = pb::CollectionRow::clone(row);
        let own = row.own.get_or_insert_default();
        own.expired_rows = own.expired_rows.saturating_add(removed);
        out.changes.push(StateChange::Collection(row));
    }
}

/// Drops segments whose rows have all expired. One that has changed since the proposer read it is skipped.
pub(super) fn drop_expired(
    state: &State,
    ctx: Ctx,
    cmd: &pb::DropExpired,
    out: &mut Delta,
) -> CommandOutcome {
    let id = CollectionId(cmd.collection_id);
    let Some(collection) = state.live_collection(id) else {
        return no_collection(id.0);
    };
    if cmd.before > expiry_cutoff(state, collection, ctx.now).0 {
        return living(cmd.before);
    }
    let mut removed: u64 = 0;
    let mut seen = std::collections::BTreeSet::new();
    for &segment in &cmd.segment_ids {
        let segment = state.healthy_segment(SegmentId(segment)).filter(|segment| {
            segment.collection == id
                && segment.state == SegmentState::Flushed
                && segment.level != Level::L0
                && state.compaction_holding(segment.id).is_none()
                && has_ended(segment, Ts(cmd.before))
        });
        let Some(segment) = segment.filter(|segment| seen.insert(segment.id)) else {
            continue;
        };
        removed = removed.saturating_add(u64::try_from(segment.rows).unwrap_or(0));
        let mut gone = dropped(segment, ctx.now);
        // It counts as the input of a compaction without outputs.
        gone.compacted = true;
        out.put_segment(gone);
    }
    if removed > 0 {
        out.events.push(StateEvent::Gc);
        count(state, id.0, removed, out);
    }
    changed(out)
}
