//! Helpers shared by unit tests.

use quorate_meta::command::{Command, unfenced};
use quorate_meta::{LogPos, State, Ts};

/// Has a state carry out a command, at second 1.
pub(crate) fn run(state: &mut State, command: Command) {
    let pos = LogPos {
        term: 1,
        index: 1,
        ordinal: 0,
        wall_ms: 0,
    };
    let (_, delta) = state.decide(pos, &unfenced(Ts::from_ms(1000), command));
    state.merge(&delta);
}
