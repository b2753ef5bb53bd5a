//! Access tokens and the audit trail.

use super::*;
use crate::decide::limits::{
    ACCESS_TOKENS_MAX, ACTIONS_MAX, KEY_PREFIX_BYTES_MAX, KEY_PREFIXES_MAX,
};
use crate::feature::{ACCESS, BOUND_TOKENS};

fn token(id: i64, name: &str, until_ms: u64) -> pb::CreateAccessToken {
    let mut hash = vec![0; 24];
    hash.extend(id.to_be_bytes());
    pb::CreateAccessToken {
        id,
        name: name.into(),
        role: pb::AccessRole::Writer.into(),
        hash: hash.into(),
        created_by: "ops".into(),
        expires_at: Ts::from_ms(until_ms).0,
        key_prefixes: Vec::new(),
    }
}

fn create(id: i64, name: &str, until_ms: u64) -> Command {
    Command::CreateAccessToken(token(id, name, until_ms))
}

fn record(what: &str) -> Command {
    Command::RecordAction(pb::RecordAction {
        by_program: false,
        who: "ops".into(),
        what: what.into(),
    })
}

impl Store {
    fn with_access() -> Self {
        let mut store = Self::new();
        store.done(raise(ACCESS));
        store
    }

    fn names(&self) -> Vec<&str> {
        let tokens = self.state.access_tokens();
        tokens.map(|row| row.name.as_str()).collect()
    }
}

#[test]
fn nothing_is_stored_before_every_replica_knows_it() {
    let mut store = Store::new();
    store.done(raise(ACCESS - 1));
    assert_eq!(
        store.refused(create(1, "a", 1 << 30)),
        RejectReason::IllegalState
    );
    assert_eq!(store.refused(record("drop")), RejectReason::IllegalState);
    store.done(raise(ACCESS));
    store.done(create(1, "a", 1 << 30));
    store.done(record("drop"));
}

#[test]
fn a_name_is_free_again_once_its_token_is_revoked_or_over() {
    let mut store = Store::with_access();
    store.done(create(1, "a", 2000));
    assert_eq!(store.run(create(1, "a", 2000)), CommandOutcome::already());
    assert_eq!(store.refused(create(2, "a", 1 << 30)), RejectReason::Exists);
    store.done(Command::RevokeAccessToken(pb::RevokeAccessToken { id: 1 }));
    store.done(create(2, "a", 2000));
    store.later(2000, create(3, "a", 1 << 30));
    assert_eq!(store.names(), ["a"]);
    assert!(store.state.access_token(3).is_some());
    assert_eq!(store.reloaded(), store.state);
}

#[test]
fn only_readers_and_writers_are_bound_to_keys_once_every_replica_knows_bounds() {
    let bound = |id: i64, role: pb::AccessRole, prefixes: &[&str]| {
        Command::CreateAccessToken(pb::CreateAccessToken {
            role: role.into(),
            key_prefixes: prefixes.iter().map(|&prefix| prefix.into()).collect(),
            ..token(id, &format!("t{id}"), 1 << 30)
        })
    };
    let writer = |id, prefixes: &[&str]| bound(id, pb::AccessRole::Writer, prefixes);
    let mut store = Store::with_access();
    store.done(raise(BOUND_TOKENS - 1));
    assert_eq!(
        store.refused(writer(1, &["a/"])),
        RejectReason::IllegalState
    );
    store.done(writer(1, &[]));
    store.done(raise(BOUND_TOKENS));
    let long = "k".repeat(KEY_PREFIX_BYTES_MAX + 1);
    for wrong in [
        bound(2, pb::AccessRole::Operator, &["a/"]),
        bound(2, pb::AccessRole::Node, &["a/"]),
        writer(2, &["a/", ""]),
        writer(2, &[long.as_str()]),
        writer(2, &["a/"; KEY_PREFIXES_MAX + 1]),
    ] {
        assert_eq!(store.refused(wrong), RejectReason::Invalid);
    }
    store.done(writer(2, &["a/", "b"]));
    store.done(bound(3, pb::AccessRole::Reader, &["a/"]));
    let row = store.state.access_token(2).unwrap();
    assert_eq!(row.key_prefixes, ["a/", "b"]);
    assert!(store.state.access_token(1).unwrap().key_prefixes.is_empty());
    assert_eq!(store.reloaded(), store.state);
}

#[test]
fn tokens_that_are_over_make_way_when_there_are_too_many() {
    let mut store = Store::with_access();
    for id in 1..=ACCESS_TOKENS_MAX as i64 {
        let until = if id <= 10 { 10_000 } else { 1 << 30 };
        store.done(create(id, &format!("t{id}"), until));
    }
    assert_eq!(
        store.refused(create(5000, "more", 1 << 30)),
        RejectReason::OverLimit
    );
    store.later(10_000, create(5000, "more", 1 << 30));
    assert_eq!(store.names().len(), ACCESS_TOKENS_MAX - 10 + 1);
    assert_eq!(violations(&store.state), Vec::<String>::new());
}

#[test]
fn the_trail_forgets_its_oldest_entries_with_their_ends() {
    let mut store = Store::with_access();
    let end = |number| {
        Command::EndAction(pb::EndAction {
            number,
            outcome: "done".into(),
        })
    };
    for number in 0..ACTIONS_MAX {
        assert_eq!(store.done(record("drop")).id as u64, number);
    }
    store.done(end(0));
    let rows = |store: &Store| {
        let trail = [key::table::ACTION]..[key::table::ACTION + 1];
        let (from, to) = (trail.start.to_vec(), trail.end.to_vec());
        store.rows.range(from..to).count() as u64
    };
    assert_eq!(rows(&store), ACTIONS_MAX + 1);
    store.done(record("drop"));
    assert_eq!(rows(&store), ACTIONS_MAX);
    assert_eq!(store.state.actions(), Vec::from_iter(1..=ACTIONS_MAX));
    assert_eq!(store.run(end(0)), CommandOutcome::already());
    assert_eq!(store.refused(end(ACTIONS_MAX + 1)), RejectReason::Invalid);
    assert_eq!(rows(&store), ACTIONS_MAX);
}

#[test]
fn other_roles_evict_no_record_or_event_of_an_operator() {
    let mut store = Store::new();
    store.run(Command::RaiseFeatureLevel(pb::RaiseFeatureLevel {
        level: crate::feature::SPLIT_AUDIT,
        epoch_id: 0,
    }));
    store.done(record("drop"));
    let events = store.state.next_event();
    for _ in 0..ACTIONS_MAX + 2 {
        store.done(Command::RecordAction(pb::RecordAction {
            by_program: true,
            ..Default::default()
        }));
    }
    assert_eq!(store.state.actions()[..2], [0, 3]);
    assert_eq!(store.state.next_event(), events);
}
