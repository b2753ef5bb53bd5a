//! Leader epochs, timestamp and id reservations, and the feature level (`docs/rules.md` §9).

use super::{Ctx, RejectReason, reject};
use crate::command::CommandOutcome;
use crate::feature::NAMED_HISTORY;
use crate::pb;
use crate::state::{Delta, State, StateChange, StateEvent};

/// Longest window of ids.
const IDS_MAX: u64 = 10_000_000;

/// A leader begins its work: every entry before this one is applied when its answer arrives.
pub(super) fn begin(
    state: &State,
    ctx: Ctx,
    cmd: &pb::BeginEpoch,
    out: &mut Delta,
) -> CommandOutcome {
    if cmd.term != ctx.pos.term {
        return reject(
            RejectReason::Fenced,
            format!(
                "term {} begins in an entry of term {}",
                cmd.term, ctx.pos.term
            ),
        );
    }
    if state.epoch() >= cmd.term {
        return CommandOutcome::already();
    }
    let mut row = state.singleton;
    row.epoch = cmd.term;
    out.changes.push(StateChange::Singleton(row));
    if state.feature_level() >= NAMED_HISTORY {
        name_epoch(state, ctx, cmd.epoch_id, out);
    }
    CommandOutcome::done()
}

fn name_epoch(state: &State, ctx: Ctx, id: u64, out: &mut Delta) {
    if id != 0 {
        let (term, index) = (ctx.pos.term, ctx.pos.index);
        let history = state.history.with(pb::EpochStart { term, index, id });
        out.changes.push(StateChange::History(history));
    }
}

/// The leader may hand out timestamps below `bound`. The bound never goes back, so the next leader,
/// which starts at it, hands out none of them again.
pub(super) fn advance_clock(
    state: &State,
    ctx: Ctx,
    cmd: &pb::AdvanceClock,
    out: &mut Delta,
) -> CommandOutcome {
    if cmd.bound <= state.singleton.clock_bound {
        return CommandOutcome::already();
    }
    let mut row = state.singleton;
    row.clock_bound = cmd.bound;
    out.changes.push(StateChange::Singleton(row));
    super::time::record_lead(state, ctx, out);
    CommandOutcome::done()
}

/// Reserves a window of ids and answers with the first. Never idempotent: a lost answer wastes the window.
pub(super) fn reserve_ids(state: &State, cmd: &pb::ReserveIds, out: &mut Delta) -> CommandOutcome {
    if cmd.count == 0 || cmd.count > IDS_MAX {
        return reject(
            RejectReason::Invalid,
            format!(
                "{} ids requested; the count must be 1 to {IDS_MAX}",
                cmd.count
            ),
        );
    }
    let first = state.id_bound();
    let Some(bound) = first.checked_add(cmd.count as i64) else {
        return reject(RejectReason::OverLimit, "the id space is exhausted");
    };
    let mut row = state.singleton;
    row.id_bound = bound;
    out.changes.push(StateChange::Singleton(row));
    CommandOutcome::Done(pb::Reply {
        id: first,
        ..Default::default()
    })
}

/// Raises the feature level, which every member supports. One above what this release supports never gets here: the
/// replica stops at it ([`crate::command::decode_entry`]).
pub(super) fn raise_feature_level(
    state: &State,
    ctx: Ctx,
    cmd: &pb::RaiseFeatureLevel,
    out: &mut Delta,
) -> CommandOutcome {
    if cmd.level <= state.feature_level() {
        return CommandOutcome::already();
    }
    let mut row = state.singleton;
    row.feature_level = cmd.level;
    out.changes.push(StateChange::Singleton(row));
    // The epoch that completes an upgrade can last for months, so it needs a name, too.
    if state.feature_level() < NAMED_HISTORY && cmd.level >= NAMED_HISTORY {
        name_epoch(state, ctx, cmd.epoch_id, out);
    }
    CommandOutcome::done()
}

/// Makes every replica hash its whole state as it is right after this entry.
pub(super) fn mark_check(cmd: &pb::MarkCheck, out: &mut Delta) -> CommandOutcome {
    out.events.push(StateEvent::CheckMarked {
        in_background: cmd.in_background,
    });
    CommandOutcome::done()
}
