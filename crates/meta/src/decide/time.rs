//! Commands that adjust agreed time (`docs/rules.md` §9).

use super::{Ctx, RejectReason, reject};
use crate::agreed_time::SHORT_MS;
use crate::command::CommandOutcome;
use crate::feature::{AGREED_TIME, HELD_JUMPS, STORED_TIMES};
use crate::pb;
use crate::state::{Delta, State, StateChange, StateEvent};
use crate::time::Ts;

/// Older replicas do not know these commands, and would stop at them.
fn refuse_early(state: &State) -> Option<CommandOutcome> {
    (state.feature_level() < AGREED_TIME).then(|| {
        let problem =
            "clock jump handling is not available until every replica supports it; upgrade the older \
             replicas (see `quorate status -o json`)";
        reject(RejectReason::IllegalState, problem)
    })
}

fn put(time: pb::TimeRow, out: &mut Delta) -> CommandOutcome {
    out.changes.push(StateChange::Time(time));
    // Access tokens and the grace of garbage end by agreed time, too.
    out.events
        .extend([StateEvent::AccessTokens, StateEvent::Gc]);
    CommandOutcome::done()
}

/// Records that the clocks are ahead. The cluster's timestamps follow them up to that of the command.
pub(super) fn jump(state: &State, ctx: Ctx, cmd: &pb::JumpTime, out: &mut Delta) -> CommandOutcome {
    if let Some(refusal) = refuse_early(state) {
        return refusal;
    }
    let [from, since] = [cmd.from, cmd.since].map(|at| Ts(at).ms());
    if cmd.ahead_ms == 0 || since > from || from > ctx.now.ms() {
        return reject(RejectReason::Invalid, "the reported clock jump is invalid");
    }
    let mut time = state.time.clone();
    // Timestamps given out meanwhile stay before the jump.
    let from = from.max(state.now().ms());
    time.record_jump((from, ctx.now.ms()), since, cmd.ahead_ms);
    put(time, out)
}

/// Counts the time that the clocks jumped over as passed, all or part of it.
pub(super) fn count(state: &State, cmd: &pb::CountTime, out: &mut Delta) -> CommandOutcome {
    if let Some(refusal) = refuse_early(state) {
        return refusal;
    }
    let mut time = state.time.clone();
    if time.ahead_ms == 0 {
        return CommandOutcome::already();
    }
    let earlier = (time.counted_ms, time.counted_since_ms);
    time.count(cmd.passed_ms);
    // Every election in an idle cluster causes a short jump, which must not take the place of the one to undo.
    if state.feature_level() >= HELD_JUMPS && cmd.passed_ms <= SHORT_MS && earlier.0 > SHORT_MS {
        (time.counted_ms, time.counted_since_ms) = earlier;
    }
    put(time, out)
}

/// Keeps the leader from counting the pending jump.
pub(super) fn hold(state: &State, out: &mut Delta) -> CommandOutcome {
    let mut time = state.time.clone();
    let problem = if state.feature_level() < HELD_JUMPS {
        "a clock jump cannot be held until every replica supports it; raise quorate.clock.confirmTime, or run \
         `quorate clock take-back`"
    } else if time.is_held {
        return CommandOutcome::already();
    } else if time.ahead_ms > 0 {
        time.is_held = true;
        return put(time, out);
    } else if time.counted_ms > 0 {
        "the last clock jump is already counted; `quorate clock take-back` undoes it"
    } else {
        "no clock jump is waiting to be counted"
    };
    reject(RejectReason::IllegalState, problem)
}

/// Records how far timestamps are ahead of the clocks, if that has changed.
pub(super) fn record_lead(state: &State, ctx: Ctx, out: &mut Delta) {
    if state.feature_level() >= STORED_TIMES && ctx.pos.wall_ms > 0 {
        let time = state.time.with_lead(ctx.now.ms(), ctx.pos.wall_ms);
        out.changes.extend(time.map(StateChange::Time));
    }
}

/// Sets agreed time back, because less time has passed than was counted.
pub(super) fn take_back(
    state: &State,
    ctx: Ctx,
    cmd: &pb::TakeTimeBack,
    out: &mut Delta,
) -> CommandOutcome {
    if let Some(refusal) = refuse_early(state) {
        return refusal;
    }
    let mut time = state.time.clone();
    if cmd.behind_ms > 0 {
        time.take_back(ctx.now.ms(), cmd.behind_ms);
    } else if !time.undo_jump() {
        if time.skipped_ms > 0 {
            return CommandOutcome::already();
        }
        let problem = "there is no accepted clock jump to undo";
        return reject(RejectReason::IllegalState, problem);
    }
    put(time, out)
}
