//! Agreed time, by which ages are judged.

use super::*;
use crate::feature::{AGREED_TIME, HELD_JUMPS, STORED_TIMES};
use crate::model::EventKind;

const HOUR: u64 = 3_600_000;
const YEAR: u64 = 365 * 24 * HOUR;

fn jump(from_ms: u64, ahead_ms: u64) -> Command {
    Command::JumpTime(pb::JumpTime {
        from: Ts::from_ms(from_ms).0,
        since: Ts::from_ms(from_ms).0,
        ahead_ms,
    })
}

fn count(passed_ms: u64) -> Command {
    Command::CountTime(pb::CountTime { passed_ms })
}

fn take_back(behind_ms: u64) -> Command {
    Command::TakeTimeBack(pb::TakeTimeBack { behind_ms })
}

fn hold() -> Command {
    Command::HoldTime(pb::HoldTime {})
}

impl Store {
    fn at(&mut self, ms: u64, command: Command) -> CommandOutcome {
        self.apply(&unfenced(Ts::from_ms(ms), command))
    }
}

#[test]
fn an_older_replica_gets_to_see_none_of_it() {
    let mut store = Store::new();
    for command in [jump(1000, YEAR), count(YEAR), take_back(YEAR), hold()] {
        assert_eq!(store.refused(command), RejectReason::IllegalState);
    }
}

#[test]
fn a_jump_is_in_the_state_and_ages_wait_for_it() {
    let mut store = Store::new();
    store.done(raise(AGREED_TIME));
    let pause = Command::PauseGc(pb::PauseGc {
        ticket: "backup".into(),
        collection_id: 0,
        until: Ts::from_ms(HOUR).0,
    });
    store.done(pause);
    assert_eq!(store.at(YEAR, jump(2000, YEAR)), CommandOutcome::done());
    let state = store.reloaded();
    assert_eq!(state.time(), store.state.time());
    let now = state.now();
    assert_eq!(now, Ts::from_ms(YEAR));
    assert_eq!(state.age_ms(Ts::from_ms(2000), now), 0);
    let paused = |state: &State| state.gc_pause(CollectionId(1), now).is_some();
    assert!(paused(&state), "an hour has not passed");

    store.done(count(YEAR));
    assert!(!paused(&store.state));
    assert_eq!(store.run(count(YEAR)), CommandOutcome::already());
    store.done(take_back(0));
    assert!(paused(&store.state));
    assert_eq!(store.run(take_back(0)), CommandOutcome::already());
}

#[test]
fn what_cannot_be_taken_back_is_refused() {
    let mut store = Store::new();
    store.done(raise(AGREED_TIME));
    assert_eq!(store.refused(take_back(0)), RejectReason::IllegalState);
    assert_eq!(store.refused(jump(YEAR, HOUR)), RejectReason::Invalid);
    assert_eq!(store.refused(jump(10, 0)), RejectReason::Invalid);
}

// Rule 9.12
#[test]
fn a_pending_jump_can_be_held_and_a_counted_one_undone_after_an_election() {
    let mut store = Store::new();
    store.done(raise(HELD_JUMPS));
    assert_eq!(store.refused(hold()), RejectReason::IllegalState);
    store.at(YEAR, jump(2000, YEAR));
    store.done(hold());
    assert!(store.reloaded().time().is_held);
    store.done(count(YEAR));
    assert!(!store.state.time().is_held);
    assert_eq!(store.refused(hold()), RejectReason::IllegalState);

    store.at(YEAR + 30_000, jump(YEAR + 10_000, 20_000));
    store.done(count(20_000));
    store.done(take_back(0));
    assert_eq!(store.state.time().skipped_ms, YEAR);
    assert!(store.state.age_ms(Ts::from_ms(1000), store.state.now()) < HOUR);
}

// Rule 9.15
#[test]
fn an_event_stores_the_time_of_its_entry_once_every_replica_does() {
    let mut store = Store::new();
    let record = |store: &mut Store, wall_ms| {
        store.wall_ms = wall_ms;
        store.at(YEAR, Command::RecordAction(pb::RecordAction::default()));
        let state = store.reloaded();
        let (_, row) = state.events_of(EventKind::Action).next_back().unwrap();
        row.time().ms()
    };
    store.done(raise(STORED_TIMES - 1));
    assert_eq!(record(&mut store, HOUR), YEAR);
    store.done(raise(STORED_TIMES));
    assert_eq!(record(&mut store, 2 * HOUR), 2 * HOUR);
    assert_eq!(record(&mut store, 2 * HOUR - 300), 2 * HOUR, "clock skew");
    assert_eq!(record(&mut store, HOUR), HOUR, "the clocks were set back");
}

// Rule 9.15
#[test]
fn only_later_timestamps_are_shown_earlier_after_the_clocks_are_set_back() {
    let mut store = Store::new();
    store.done(raise(STORED_TIMES));
    for (at_ms, wall_ms) in [(YEAR, YEAR), (YEAR + HOUR, HOUR)] {
        store.wall_ms = wall_ms;
        let bound = Ts::from_ms(at_ms + 1000).0;
        store.at(at_ms, Command::AdvanceClock(pb::AdvanceClock { bound }));
    }
    let state = store.reloaded();
    let shown = |ms| state.wall_time(Ts::from_ms(ms)).ms();
    assert_eq!(
        [0, YEAR + HOUR, YEAR + 2 * HOUR].map(shown),
        [0, YEAR + HOUR, 2 * HOUR]
    );
}
