//! What happened, as the state keeps it.

use super::*;
use crate::decide::limits::{EVENT_AGE_MS_MAX, EVENTS_MAX};
use crate::feature::EVENTS;
use crate::model::EventKind;

/// A replica as the leader sees it, with one alarm or none.
pub(super) fn note(node_id: u64, address: &str, voter: bool, alarm: &str) -> Command {
    let alarm = pb::AlarmNote {
        name: alarm.into(),
        text: "why".into(),
    };
    let alarms = Some(alarm).filter(|alarm| !alarm.name.is_empty());
    Command::NoteReplicas(pb::NoteReplicas {
        outage: None,
        replicas: vec![pb::ReplicaNote {
            node_id,
            address: address.into(),
            voter,
            release: "1".into(),
            alarms: alarms.into_iter().collect(),
            silent: false,
        }],
    })
}

fn expire(node_id: i64, session: &str) -> Command {
    let session = session.to_owned();
    Command::ExpireNode(pb::ExpireNode { node_id, session })
}

fn begin(term: u64, node_id: u64, handed_over: &str) -> Command {
    Command::BeginEpoch(pb::BeginEpoch {
        term,
        node_id,
        wall_ms: 5000,
        handed_over: handed_over.into(),
        epoch_id: 0,
    })
}

impl Store {
    fn with_events() -> Self {
        let mut store = Self::new();
        store.done(raise(EVENTS));
        store
    }

    /// All events as scripts see them, the oldest first.
    fn told(&self) -> Vec<String> {
        assert_eq!(self.reloaded(), self.state);
        let kinds = EventKind::ALL.into_iter();
        let mut rows: Vec<_> = kinds.flat_map(|kind| self.state.events_of(kind)).collect();
        rows.sort_by_key(|(number, _)| *number);
        rows.into_iter().map(|(_, row)| row.event_name()).collect()
    }

    fn last(&self, kind: EventKind) -> String {
        let last = self.state.events_of(kind).next_back();
        last.unwrap().1.sentence()
    }
}

#[test]
fn what_happens_is_told_once_and_in_order() {
    let mut store = Store::with_events();
    store.done(begin(1, 1, ""));
    store.done(create(FIRST_ID, "docs", &["ch"]));
    store.done(register("n:1", "s1"));
    store.done(register("n:2", "s2"));
    store.done(Command::CreateIndex(create_index(
        FIRST_ID + 5,
        100,
        "fast",
    )));
    for _ in 0..2 {
        store.run(expire(1, "s1"));
        store.run(Command::DropIndex(pb::DropIndex {
            collection_id: FIRST_ID,
            name: "fast".into(),
            all: false,
        }));
        store.run(Command::DropCollection(pb::DropCollection { id: FIRST_ID }));
        store.run(raise(EVENTS));
    }
    let told = [
        "leader-began",
        "node-came",
        "node-came",
        "node-lost",
        "index-dropped",
        "collection-dropped",
    ];
    assert_eq!(store.told(), told);
    assert_eq!(
        store.last(EventKind::Drop),
        format!("collection docs ({FIRST_ID}) was dropped")
    );
    // The restarted process of a data node takes the place of the one before.
    store.done(register("n:2", "s3"));
    let restarted = "data node 3 at n:2 joined; it was data node 2 before its restart";
    assert_eq!(store.last(EventKind::DataNode), restarted);
}

#[test]
fn a_drop_and_what_takes_it_back_are_told_once_each() {
    let mut store = Store::with_events();
    store.done(create(FIRST_ID, "docs", &["ch"]));
    let index_id = FIRST_ID + 5;
    store.done(Command::CreateIndex(create_index(index_id, 100, "fast")));
    for command in [
        Command::DropIndex(pb::DropIndex {
            collection_id: FIRST_ID,
            name: "fast".into(),
            all: false,
        }),
        Command::RestoreIndex(pb::RestoreIndex {
            index_id,
            name: String::new(),
        }),
        Command::DropCollection(pb::DropCollection { id: FIRST_ID }),
        Command::RestoreCollection(pb::RestoreCollection {
            id: FIRST_ID,
            ..Default::default()
        }),
    ] {
        store.done(command.clone());
        let again = store.run(command);
        assert!(matches!(again, CommandOutcome::Already(_)), "{again:?}");
    }
    let told = [
        "index-dropped",
        "index-restored",
        "collection-dropped",
        "collection-restored",
    ];
    assert_eq!(store.told(), told);
}

#[test]
fn below_the_level_nothing_is_told() {
    let mut store = Store::new();
    store.done(raise(EVENTS - 1));
    store.done(begin(1, 1, ""));
    store.done(register("n:1", "s1"));
    let refused = store.refused(note(1, "a", true, "clock"));
    assert_eq!(refused, RejectReason::IllegalState);
    assert_eq!(
        store
            .state
            .record_key_deletion(store.pos(), (5000, 0), b"", ""),
        Delta::default()
    );
    assert!(store.told().is_empty());
    // From here on every replica knows events.
    store.done(raise(EVENTS));
    assert_eq!(store.told(), ["level-raised"]);
}

#[test]
fn the_next_leader_is_told_with_the_reason() {
    let mut store = Store::with_events();
    store.done(begin(1, 1, ""));
    assert_eq!(
        store.last(EventKind::Leader),
        "replica 1 became leader in term 1"
    );
    store.term = 2;
    store.done(begin(2, 3, "it was told to stop"));
    let handed = "replica 3 became leader in term 2, because replica 1 transferred leadership: it was told to stop";
    assert_eq!(store.last(EventKind::Leader), handed);
    store.term = 4;
    store.done(begin(4, 1, ""));
    let silent = "replica 1 became leader in term 4, because replica 3 stopped responding";
    assert_eq!(store.last(EventKind::Leader), silent);
    let (_, row) = store.state.events_of(EventKind::Leader).next().unwrap();
    assert_eq!(Ts(row.at).ms(), 5000, "the command has no time of its own");
}

#[test]
fn many_events_of_a_kind_push_out_no_others() {
    let mut store = Store::with_events();
    store.done(begin(1, 1, ""));
    for session in 0..EVENTS_MAX + 5 {
        store.done(register("n:1", &session.to_string()));
    }
    let count = |store: &Store, kind| store.state.events_of(kind).count();
    assert_eq!(count(&store, EventKind::DataNode), EVENTS_MAX);
    assert_eq!(count(&store, EventKind::Leader), 1);
    let (oldest, _) = store.state.events_of(EventKind::DataNode).next().unwrap();
    assert_eq!(oldest, 6);
    // Old ones go with the next event, whatever it is.
    store.later(EVENT_AGE_MS_MAX + 60_000, register("n:2", "s"));
    assert_eq!(store.told(), ["node-came"]);
}

#[test]
fn an_alarm_that_comes_and_goes_is_told_once_a_minute() {
    let mut store = Store::with_events();
    let on = || note(2, "a", true, "clock");
    let off = || note(2, "a", true, "");
    store.done(on());
    assert_eq!(store.last(EventKind::Alarm), "clock at replica 2: why");
    for _ in 0..5 {
        assert_eq!(store.later(1000, off()), CommandOutcome::already());
        assert_eq!(store.later(1000, on()), CommandOutcome::already());
    }
    assert_eq!(store.later(60_000, off()), CommandOutcome::done());
    assert_eq!(store.last(EventKind::Alarm), "clock at replica 2 cleared");
    assert_eq!(store.told(), ["alarm-raised", "alarm-withdrawn"]);
}

#[test]
fn a_silent_replica_is_told_and_its_return_at_once() {
    let mut store = Store::with_events();
    let seen = |silent| {
        let Command::NoteReplicas(mut told) = note(2, "a", true, "") else {
            panic!("a note");
        };
        told.replicas[0].silent = silent;
        Command::NoteReplicas(told)
    };
    store.done(seen(false));
    store.done(seen(true));
    let silent = "replica 2 at a is not responding";
    assert_eq!(store.last(EventKind::Replica), silent);
    assert_eq!(store.later(5000, seen(false)), CommandOutcome::done());
    assert_eq!(store.told(), ["replica-silent", "replica-returned"]);
    // It comes and goes.
    assert_eq!(store.later(1000, seen(true)), CommandOutcome::already());
    assert_eq!(store.later(60_000, seen(true)), CommandOutcome::done());
    assert_eq!(store.last(EventKind::Replica), silent);
}

#[test]
fn members_are_told_when_they_change() {
    let mut store = Store::with_events();
    store.done(note(1, "a", false, ""));
    assert!(store.told().is_empty(), "it was there before");
    store.done(note(1, "a", true, ""));
    store.done(note(1, "b", true, ""));
    assert_eq!(
        store.last(EventKind::Replica),
        "replica 1 moved from a to b"
    );
    store.done(note(2, "c", true, ""));
    let told = [
        "replica-votes",
        "replica-moved",
        "replica-joined",
        "replica-removed",
    ];
    assert_eq!(store.told(), told);
}

#[test]
fn only_a_large_deletion_of_keys_is_told() {
    let store = Store::with_events();
    let told = |keys| {
        let mut state = store.state.clone();
        state.merge(&state.record_key_deletion(Store::new().pos(), keys, b"by-dev/", "ops"));
        let event = state.events_of(EventKind::Keys).next();
        event.map(|(_, row)| (row.sentence(), row.who.clone()))
    };
    let text = "1000 keys were deleted through the etcd API, starting at by-dev/";
    assert_eq!(told((3000, 2000)), Some((text.into(), "ops".into())));
    assert!(told((10, 0)).is_some(), "all that there was");
    assert_eq!(told((3000, 2001)), None);
    assert_eq!(told((9, 0)), None);
}

#[test]
fn a_job_that_was_cancelled_has_not_failed() {
    let mut store = Store::with_watched_channel();
    store.done(raise(EVENTS));
    store.flushed(FIRST_ID + 10, 5, 1);
    store.flushed(FIRST_ID + 11, 5, 2);
    let fail = |plan_id| {
        Command::FailCompaction(pb::FailCompaction {
            plan_id,
            reason: "disk full".into(),
        })
    };
    let inputs = [FIRST_ID + 10, FIRST_ID + 11];
    let plan = store.plan(FIRST_ID + 20, pb::CompactionKind::Merge, &inputs);
    store.done(Command::StartCompaction(plan));
    store.done(fail(FIRST_ID + 20));
    assert!(store.last(EventKind::Job).ends_with("failed: disk full"));
    let plan = store.plan(FIRST_ID + 21, pb::CompactionKind::Merge, &inputs);
    store.done(Command::StartCompaction(plan));
    store.done(Command::DropCollection(pb::DropCollection { id: FIRST_ID }));
    assert_eq!(store.state.events_of(EventKind::Job).count(), 1);
}
