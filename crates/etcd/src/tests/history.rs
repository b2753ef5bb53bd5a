//! Watch events and MVCC compaction.

use super::*;
use crate::testing::MemoryRows;
use crate::{CompactedError, HistoryRetention, KeysHash, events_after, is_trimmed, outdated};

#[test]
fn events_come_in_whole_revisions() {
    let mut store = Store::default();
    store.put("a", "1");
    store
        .txn(all([
            Request::RequestPut(put("a", "2")),
            Request::RequestPut(put("b", "2")),
        ]))
        .unwrap();
    store.put("c", "3");
    let after = |revision, bytes_max| {
        let (events, complete) = events_after(&store.rows, revision, bytes_max)
            .unwrap()
            .unwrap();
        (events.len(), complete)
    };
    assert_eq!(after(0, 0), (1, 2));
    assert_eq!(after(2, 0), (2, 3));
    assert_eq!(after(2, 1), (2, 3));
    assert_eq!(after(2, 7), (3, 4));
    assert_eq!(after(3, 0), (1, 4));
    assert_eq!(after(4, 0), (0, 4));
    // A watcher may wait for a future revision.
    assert_eq!(after(9, 0), (0, 9));
    assert_eq!(after(i64::MAX, 0), (0, i64::MAX));
    assert_eq!(
        told(&store.events_after(1)),
        [
            "2: a=1, was nothing",
            "3: a=2, was 1 of 2",
            "3: b=2, was nothing",
            "4: c=3, was nothing",
        ]
    );
}

#[test]
fn a_large_revision_has_all_its_events() {
    let mut store = Store::default();
    for n in 0..1030 {
        store
            .rows
            .run(
                0,
                FeatureRules::default(),
                &command(Command::Put(put(&format!("{n:04}"), ""))),
            )
            .unwrap();
    }
    assert_eq!(store.delete("0", "\0"), 1030);
    assert_eq!(store.events.len(), 1030);
    assert_eq!(store.events_after(store.revision() - 1), store.events);
    store.compact(store.revision()).unwrap();
    store.put("a", "");
    store.compact(store.revision()).unwrap();
    while !is_trimmed(&store.head()) {
        store.trim(1000);
    }
    assert_eq!(store.head().past_bytes, 1);
}

fn command(command: Command) -> log::Command {
    log::Command {
        command: Some(command),
    }
}

#[test]
fn the_compacted_revision_keeps_its_own_events() {
    let mut store = Store::default();
    store.put("a", "1");
    store.put("a", "2");
    store.put("a", "3");
    assert_eq!(store.compact(5), Err(EtcdRefusal::FutureRevision));
    store.compact(3).unwrap();
    assert_eq!(store.compact(3), Err(EtcdRefusal::Compacted));
    assert_eq!(store.compact(-1), Err(EtcdRefusal::Compacted));
    for _ in 0..2 {
        let lost = events_after(&store.rows, 1, 0).unwrap();
        assert_eq!(lost, Err(CompactedError(3)));
        assert_eq!(
            told(&store.events_after(2)),
            ["3: a=2, was nothing", "4: a=3, was 2 of 3"]
        );
        assert_eq!(told(&store.events_after(3)), ["4: a=3, was 2 of 3"]);
        store.trim(10);
    }
    assert_eq!(store.revision(), 4);
}

#[test]
fn trim_goes_on_where_it_ended() {
    let mut store = Store::default();
    for _ in 0..10 {
        store.put("a", "value");
    }
    // Nothing is compacted, so nothing is deleted.
    let before = store.rows.clone();
    store.trim(100);
    assert_eq!(store.rows, before);
    store.compact(11).unwrap();
    let mut slices = 0;
    while !is_trimmed(&store.head()) {
        store.trim(4);
        slices += 1;
    }
    assert_eq!(slices, 3);
    // The last revision, and the version that it replaced.
    assert_eq!(store.head().past_bytes, 1 + 6);
}

#[test]
fn history_is_outdated_by_age_and_by_size() {
    let mut store = Store::default();
    for n in 1..=9 {
        store.now = n * 100;
        store.put("a", "value");
    }
    let by = |store: &Store, oldest_ms, bytes_max| {
        let keep = HistoryRetention {
            oldest_ms,
            bytes_max,
            oldest_revision: 0,
        };
        outdated(&store.rows, &keep).unwrap()
    };
    let from_revision = HistoryRetention {
        oldest_ms: 0,
        bytes_max: u64::MAX,
        oldest_revision: 7,
    };
    assert_eq!(outdated(&store.rows, &from_revision).unwrap(), Some(7));
    assert_eq!(by(&store, 0, u64::MAX), None);
    assert_eq!(by(&store, 100, u64::MAX), None);
    // Revision 2 was made at 100 ms, revision 5 at 400 ms.
    assert_eq!(by(&store, 401, u64::MAX), Some(6));
    assert_eq!(by(&store, 5000, u64::MAX), Some(10));
    // Each but the first counts a key twice and a value.
    assert_eq!(store.head().past_bytes, 1 + 8 * 7);
    assert_eq!(by(&store, 0, 57), None);
    assert_eq!(by(&store, 0, 56), Some(3));
    assert_eq!(by(&store, 0, 21), Some(8));
    store.compact(7).unwrap();
    assert_eq!(by(&store, 5000, 0), None);
    store.trim(100);
    assert_eq!(store.head().past_bytes, 4 * 7);
    assert_eq!(by(&store, 5000, 0), Some(10));
    store.compact(10).unwrap();
    store.trim(100);
    assert_eq!(by(&store, 5000, 0), None);
}

#[test]
fn skipped_revisions_count_as_compacted() {
    let mut store = Store::default();
    store.put("a", "1");
    store
        .run(Command::Skip(log::Skip { revisions: 1000 }))
        .unwrap();
    assert_eq!(store.revision(), 1002);
    let lost = events_after(&store.rows, 5, 0).unwrap();
    assert_eq!(lost, Err(CompactedError(1002)));
    assert_eq!(store.events_after(1002), []);
    assert_eq!(store.put("a", "2"), 1003);
    assert_eq!(told(&store.events_after(1002)), ["1003: a=2, was 1 of 2"]);
    let skip = log::Skip {
        revisions: u64::MAX,
    };
    store.run(Command::Skip(skip)).unwrap();
    store.put("a", "3");
}

#[test]
fn a_hash_tells_stores_apart_but_not_how_they_are_trimmed() {
    let hash = |store: &Store, revision| crate::hash(&store.rows, revision).unwrap();
    let of = |hash, revision, compacted| -> Result<KeysHash, EtcdRefusal> {
        Ok(KeysHash {
            hash,
            revision,
            compacted,
        })
    };
    let empty = crate::hash(&MemoryRows::default(), 0).unwrap();
    assert_eq!(empty, of(0, 1, -1));
    let mut store = Store::default();
    store.put("a", "1");
    let first = hash(&store, 0).unwrap().hash;
    store.put("a", "2");
    store.delete("a", "");
    assert_eq!(hash(&store, 2), of(first, 2, -1));
    let second = hash(&store, 3).unwrap().hash;
    assert_ne!(second, first);
    assert_eq!(hash(&store, 0), of(0, 4, -1));
    assert_eq!(hash(&store, 5), Err(EtcdRefusal::FutureRevision));
    store.compact(3).unwrap();
    assert_eq!(hash(&store, 2), Err(EtcdRefusal::Compacted));
    assert_eq!(hash(&store, 3), of(second, 3, 3));
    store.trim(10);
    assert_eq!(hash(&store, 3), of(second, 3, 3));
}
