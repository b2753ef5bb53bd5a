#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use super::rows::{Channel, Holds, Segment, Snapshot, all_stored, snapshot};
use super::view::{self, Seen};
use crate::ledger::{Deleted, Dropped, Offer, Promises, Saved};

fn saved(segment: i64, log_id: i64, last: bool) -> Saved {
    Saved {
        channel: "c".into(),
        segment,
        partition: 1,
        log_id: Some(log_id),
        last,
        has_rows: true,
        at: 10,
        index: 5,
    }
}

fn segment(state: &str, rows: i64, log_ids: &[i64]) -> Segment {
    Segment {
        channel: "c".into(),
        state: state.into(),
        rows,
        max_rows: 100,
        log_ids: log_ids.iter().copied().collect(),
    }
}

fn offer(log_id: i64, from: u64, to: u64) -> ((String, i64), Offer) {
    let offer = Offer {
        segment: 7,
        partition: 1,
        ordinals: vec![(from, to)],
    };
    (("c".to_owned(), log_id), offer)
}

fn promises() -> Promises {
    Promises {
        offered: BTreeMap::from([offer(1, 0, 10), offer(2, 10, 15), offer(3, 15, 20)]),
        saved: vec![saved(7, 1, false), saved(7, 2, true)],
        ..Promises::default()
    }
}

fn shown(segment: Option<Segment>, asked_at: u64) -> Vec<String> {
    shown_of(segment, Holds::Before(asked_at))
}

fn shown_of(segment: Option<Segment>, holds: Holds) -> Vec<String> {
    let shown = Snapshot {
        holds,
        segments: segment.into_iter().map(|segment| (7, segment)).collect(),
    };
    snapshot(&shown, &promises())
}

#[test]
fn a_lost_flush_is_found() {
    assert!(shown(Some(segment("Flushed", 15, &[1, 2])), 20).is_empty());
    assert!(shown(Some(segment("Indexed", 15, &[1, 2])), 20).is_empty());
    assert_eq!(shown(Some(segment("Growing", 15, &[1, 2])), 20).len(), 1);
    assert_eq!(shown(Some(segment("Flushed", 10, &[1])), 20).len(), 1);
    // The read began before the save was acknowledged, so it may show the state before.
    assert!(shown(Some(segment("Growing", 10, &[1])), 5).is_empty());
}

#[test]
fn a_stale_answer_must_hold_what_its_mark_says() {
    let growing = || Some(segment("Growing", 15, &[1, 2]));
    assert!(shown_of(growing(), Holds::UpTo(4)).is_empty());
    assert_eq!(shown_of(growing(), Holds::UpTo(5)).len(), 1);
}

#[test]
fn a_segment_over_its_capacity_is_found() {
    assert_eq!(shown(Some(segment("Flushed", 101, &[1, 2])), 20).len(), 1);
}

#[test]
fn rows_that_were_never_stored_are_found() {
    let stored = |stored: &[(u64, u64)]| {
        let channel = Channel {
            stored: stored.to_vec(),
            made: 20,
        };
        all_stored(&BTreeMap::from([("c".to_owned(), channel)]))
    };
    assert!(stored(&[(0, 20)]).is_empty());
    assert_eq!(stored(&[(0, 15)]).len(), 1);
}

fn seen(promises: &Promises, ordinals: impl IntoIterator<Item = u64>) -> Vec<String> {
    let seen = Seen {
        channel: "c".into(),
        asked_at: 20,
        answered_at: 30,
        ordinals: ordinals.into_iter().collect(),
    };
    view::judge(&seen, promises)
}

#[test]
fn rows_a_reader_misses_or_sees_twice_are_found() {
    let promises = promises();
    assert!(seen(&promises, 0..15).is_empty());
    // Rows whose save got no answer may be there or not.
    assert!(seen(&promises, 0..20).is_empty());
    assert_eq!(seen(&promises, 0..14).len(), 1);
    assert_eq!(seen(&promises, (0..15).chain(14..15)).len(), 1);
    assert_eq!(seen(&promises, 0..21).len(), 1);
}

#[test]
fn deleted_rows_a_reader_sees_are_found() {
    let deleted = |begun, done| Promises {
        deleted: vec![Deleted {
            channel: "c".into(),
            ordinals: vec![3],
            begun,
            done,
        }],
        ..promises()
    };
    let without = || (0..15).filter(|ordinal| *ordinal != 3);
    assert!(seen(&deleted(15, Some(18)), without()).is_empty());
    assert_eq!(seen(&deleted(15, Some(18)), 0..15).len(), 1);
    // A delete that was not answered before the read began may show or not, but not before it was tried.
    assert!(seen(&deleted(15, Some(25)), 0..15).is_empty());
    assert!(seen(&deleted(15, None), without()).is_empty());
    assert_eq!(seen(&deleted(35, None), without()).len(), 1);
}

#[test]
fn rows_of_a_dropped_partition_that_a_reader_sees_are_found() {
    let with = |drop: Dropped| Promises {
        dropped: BTreeMap::from([(1, vec![drop])]),
        ..promises()
    };
    let dropped = |begun, done| {
        with(Dropped {
            begun,
            done,
            ..Dropped::default()
        })
    };
    assert!(seen(&dropped(12, Some(15)), []).is_empty());
    assert_eq!(seen(&dropped(12, Some(15)), 0..15).len(), 1);
    assert!(seen(&dropped(25, None), []).is_empty());
    assert!(seen(&dropped(25, None), 0..15).is_empty());
    assert_eq!(seen(&dropped(35, None), []).len(), 1);

    let restored = |restore_begun, restored| {
        with(Dropped {
            begun: 12,
            done: Some(13),
            restore_begun: Some(restore_begun),
            restored,
        })
    };
    assert_eq!(seen(&restored(14, Some(15)), []).len(), 1);
    assert!(seen(&restored(14, Some(15)), 0..15).is_empty());
    assert!(seen(&restored(14, None), []).is_empty());
    assert!(seen(&restored(14, None), 0..15).is_empty());
    assert_eq!(seen(&restored(35, None), 0..15).len(), 1);
}
