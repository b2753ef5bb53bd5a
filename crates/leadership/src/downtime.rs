//! A new leader moves timestamps over the time without a leader before it serves, however long that was. Only ages wait
//! for the jump to be counted (`docs/rules.md` §9).

use std::time::Duration;

use quorate_meta::agreed_time::{APART_MS, SHORT_MS};
use quorate_meta::command::Command;
use quorate_meta::feature::AGREED_TIME;
use quorate_meta::{State, Ts, pb};
use quorate_replica::clock::WallClocks;
use tokio::time::Instant;

use crate::clock_gap::{ClockGap, jump};
use crate::node::Node;

/// How long a new leader waits for the other replicas' clocks after a long downtime, and after a restore.
const WAIT_MAX: Duration = Duration::from_secs(2);
const RESTORED_WAIT_MAX: Duration = Duration::from_secs(10);

/// Waits for the clocks of a majority where one clock is not enough: an election can finish before the replicas have
/// exchanged their clocks. The leader was elected at `elected`.
pub(crate) async fn wait_for_member_clocks(node: &Node, elected: Instant) {
    loop {
        let wait = time_to_wait(&node.state(), node.clocks().wall_clocks());
        if elected.elapsed() >= wait {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn time_to_wait(state: &State, readings: WallClocks) -> Duration {
    if readings.reached_ms.is_some() || state.now().is_zero() {
        return Duration::ZERO;
    }
    // Without a majority's time, timestamps and IDs could repeat those that the original cluster allocated later.
    if state.pending_restore().is_some() {
        return RESTORED_WAIT_MAX;
    }
    let own = WallClocks::of(readings.own_ms, [], 1);
    match ClockGap::of(state.time(), state.now(), own) {
        ClockGap::Ahead(ms) if ms.abs_diff(state.time().ahead_ms) > SHORT_MS => WAIT_MAX,
        ClockGap::Behind(ms) if ms > SHORT_MS => WAIT_MAX,
        _ => Duration::ZERO,
    }
}

/// The command that moves timestamps to the clocks, and its timestamp.
pub(crate) fn catch_up(state: &State, mut readings: WallClocks) -> Option<(Ts, Command)> {
    let from = state.clock_bound().max(state.now());
    // The original of a restored cluster kept allocating timestamps, so even one clock is better than none.
    let is_restored = state.restore_ticket().is_some();
    if is_restored {
        readings.reached_ms = Some(readings.best_ms());
    }
    if state.feature_level() >= AGREED_TIME && !from.is_zero() {
        return jump(state.time(), from, from, readings);
    }
    let to = Ts::from_ms(readings.best_ms());
    let command = Command::AdvanceClock(pb::AdvanceClock { bound: to.0 });
    (is_restored && to.ms_since(from) > APART_MS).then_some((to, command))
}
