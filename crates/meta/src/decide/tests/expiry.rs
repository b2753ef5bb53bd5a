//! Settings of one collection, and rows that expire.

use pb::CompactionKind::Mix;
use pb::CompactionState;

use super::*;
use crate::feature::{COLLECTION_SETTINGS, EXPIRY_EVENTS, MILVUS_PROPERTIES};
use crate::model::EventKind;
use crate::plan::expiry::TTL;

const A: i64 = FIRST_ID + 5;
const B: i64 = FIRST_ID + 6;
const PLAN: i64 = FIRST_ID + 100;
const OUT: i64 = PLAN + 1;

fn properties(of: &[(&str, u64)]) -> Vec<pb::Property> {
    let property = |&(key, value): &(&str, u64)| pb::Property {
        key: key.to_owned(),
        value,
    };
    of.iter().map(property).collect()
}

fn alter(set: &[(&str, u64)], unset: &[&str]) -> Command {
    Command::AlterCollection(pb::AlterCollection {
        id: FIRST_ID,
        set: properties(set),
        unset: unset.iter().map(|key| (*key).to_owned()).collect(),
    })
}

fn drop_expired(segments: &[i64], before_ms: u64) -> Command {
    Command::DropExpired(pb::DropExpired {
        collection_id: FIRST_ID,
        segment_ids: segments.to_vec(),
        before: Ts::from_ms(before_ms).0,
    })
}

impl Store {
    fn own(&self) -> pb::CollectionOwn {
        let row = self.state.collection(CollectionId(FIRST_ID)).unwrap();
        row.own.clone().unwrap_or_default()
    }

    /// A segment of 10 rows, written before second 1, in a collection whose rows live for a minute. The time is one
    /// minute and two seconds.
    fn aged() -> Self {
        let mut store = Self::with_watched_channel();
        store.done(raise(COLLECTION_SETTINGS));
        store.flushed(A, 10, 1);
        store.done(alter(&[(TTL, 60)], &[]));
        store.later(62_000, alter(&[], &[]));
        store
    }

    /// Rewrites the segment without rows older than `before_ms`.
    fn rewrite(&self, before_ms: u64) -> pb::StartCompaction {
        pb::StartCompaction {
            expired_before: Ts::from_ms(before_ms).0,
            ..self.plan(PLAN, Mix, &[A])
        }
    }
}

// Rule 11.2
#[test]
fn a_collection_is_given_settings_and_gives_them_back() {
    let mut store = Store::with_watched_channel();
    let size = ("dataCoord.segment.maxSize", 1 << 20);
    assert_eq!(
        store.refused(alter(&[size], &[])),
        RejectReason::IllegalState
    );
    store.done(raise(COLLECTION_SETTINGS));
    for nonsense in [("dataCoord.port", 1), ("dataCoord.segment.maxSize", 0)] {
        assert_eq!(
            store.refused(alter(&[nonsense], &[])),
            RejectReason::Invalid
        );
    }
    store.done(alter(&[(TTL, 5), size, (TTL, 7)], &[]));
    assert_eq!(store.own().properties, properties(&[(TTL, 7), size]));
    assert!(matches!(
        store.run(alter(&[size], &[])),
        CommandOutcome::Already(_)
    ));
    store.done(alter(&[], &[TTL, size.0]));
    let row = store.state.collection(CollectionId(FIRST_ID)).unwrap();
    assert_eq!(row.own, None);
    assert_eq!(store.reloaded(), store.state);
}

#[test]
fn a_collection_is_made_with_its_settings() {
    let mut store = Store::new();
    let create = |ttl| {
        let Command::CreateCollection(plain) = create(FIRST_ID, "c", &["ch"]) else {
            panic!("it creates something else");
        };
        Command::CreateCollection(pb::CreateCollection {
            properties: properties(&[(TTL, ttl)]),
            ..plain
        })
    };
    assert_eq!(store.refused(create(5)), RejectReason::IllegalState);
    store.done(raise(COLLECTION_SETTINGS));
    store.done(create(5));
    assert_eq!(store.own().properties, properties(&[(TTL, 5)]));
    assert!(matches!(store.run(create(5)), CommandOutcome::Already(_)));
    assert_eq!(store.refused(create(6)), RejectReason::Exists);
}

// Rule 11.4
#[test]
fn a_rewrite_leaves_out_what_has_expired_and_nothing_else() {
    let mut store = Store::aged();
    let living = store.rewrite(10_000);
    assert_eq!(
        store.refused(Command::StartCompaction(living)),
        RejectReason::IllegalState
    );
    store.executing(store.rewrite(2000));
    let result = |store: &Store, rows, deleted, expired| {
        Command::FinishCompaction(pb::FinishCompaction {
            deleted_rows: Some(deleted),
            expired_rows: Some(expired),
            ..store.result(PLAN, &[A], &[(OUT, rows)])
        })
    };
    let lost = result(&store, 3, 0, 6);
    assert_eq!(store.refused(lost), RejectReason::Invalid);
    store.done(result(&store, 4, 0, 6));
    assert_eq!(store.own().expired_rows, 6);
    assert_eq!(violations(&store.state), Vec::<String>::new());
}

#[test]
fn without_a_limit_on_the_log_no_row_expires() {
    let mut store = Store::aged();
    store.executing(store.plan(PLAN, Mix, &[A]));
    let told = pb::FinishCompaction {
        deleted_rows: Some(0),
        expired_rows: Some(6),
        ..store.result(PLAN, &[A], &[(OUT, 4)])
    };
    assert_eq!(
        store.refused(Command::FinishCompaction(told)),
        RejectReason::Invalid
    );
}

// Rule 11.8
#[test]
fn what_nobody_counted_counts_as_expired() {
    let mut store = Store::aged();
    store.executing(store.rewrite(2000));
    let uncounted = store.result(PLAN, &[A], &[]);
    store.done(Command::FinishCompaction(uncounted));
    assert_eq!(store.own().expired_rows, 10);
}

// Rule 11.7
#[test]
fn rows_that_live_longer_are_spared() {
    for change in [alter(&[(TTL, 3600)], &[]), alter(&[], &[TTL])] {
        let mut store = Store::aged();
        store.executing(store.rewrite(2000));
        store.done(change);
        let task = store.state.compaction(PLAN).unwrap();
        assert_eq!(task.state(), CompactionState::Failed);
        assert_eq!(
            store.refused(drop_expired(&[A], 2000)),
            RejectReason::IllegalState
        );
        assert_eq!(violations(&store.state), Vec::<String>::new());
    }
    let mut store = Store::aged();
    store.executing(store.rewrite(2000));
    store.done(alter(&[(TTL, 59)], &[]));
    let task = store.state.compaction(PLAN).unwrap();
    assert_eq!(task.state(), CompactionState::Executing);
}

// Rule 11.6
#[test]
fn a_segment_goes_as_a_whole_once_its_last_row_has_expired() {
    let mut store = Store::aged();
    store.flushed(B, 20, 30_000);
    assert_eq!(
        store.refused(drop_expired(&[A], 10_000)),
        RejectReason::IllegalState
    );
    store.done(drop_expired(&[A, B, A], 2000));
    assert_eq!(store.state_of(A), SegmentState::Dropped);
    assert_eq!(store.state_of(B), SegmentState::Flushed);
    assert_eq!(store.own().expired_rows, 10);
    assert!(matches!(
        store.run(drop_expired(&[A, B], 2000)),
        CommandOutcome::Already(_)
    ));
    assert_eq!(violations(&store.state), Vec::<String>::new());
    assert_eq!(store.reloaded(), store.state);
}

// Rule 11.13
#[test]
fn ttl_changes_and_removed_rows_are_aggregated_events() {
    let mut store = Store::aged();
    store.flushed(B, 20, 2);
    store.done(raise(EXPIRY_EVENTS));
    for segment in [A, B] {
        store.done(drop_expired(&[segment], 2000));
    }
    for seconds in 100..200 {
        store.done(alter(&[(TTL, seconds)], &[]));
    }
    let events = |kind| -> Vec<_> {
        store
            .state
            .events_of(kind)
            .map(|(_, it)| (it.of, it.count))
            .collect()
    };
    assert_eq!(events(EventKind::Expiry), [(60, 30)]);
    let changes = events(EventKind::Ttl);
    assert_eq!(
        (changes.len(), changes[0], changes[9]),
        (10, (60, 100), (108, 199))
    );
    assert_eq!(store.reloaded(), store.state);
}

// Rule 11.7
#[test]
fn any_raise_of_the_ttl_cancels_a_task_of_milvus() {
    let mut store = Store::aged();
    store.done(raise(MILVUS_PROPERTIES));
    let mut row = pb::CollectionRow::clone(store.state.collection(CollectionId(FIRST_ID)).unwrap());
    row.of_root_coord = true;
    store.state.merge(&Delta {
        changes: vec![StateChange::Collection(row)],
        events: Vec::new(),
    });
    let plan = pb::StartCompaction {
        ttl_ms: 60_000,
        ..store.rewrite(2000)
    };
    store.done(Command::StartCompaction(plan.clone()));
    // The task has waited for so long that its cutoff is valid under the new TTL too.
    store.later(600_000, alter(&[(TTL, 120)], &[]));
    assert_eq!(
        store.state.compaction(PLAN).unwrap().state(),
        CompactionState::Failed
    );
    let late = pb::StartCompaction {
        plan_id: PLAN + 1,
        ..plan
    };
    assert_eq!(
        store.refused(Command::StartCompaction(late)),
        RejectReason::IllegalState
    );
}
