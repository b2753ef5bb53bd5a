//! Restrictions on the keys that a client may access.

use super::*;
use crate::api::Compare;
use crate::{KeyBounds, NamesKeys};

fn bounds(prefixes: &[&str]) -> KeyBounds {
    KeyBounds::new(prefixes.iter().map(|prefix| (*prefix).to_owned()))
}

#[test]
fn a_range_is_held_when_one_prefix_has_all_of_it() {
    let two = bounds(&["by-dev/", "lock"]);
    for (key, range_end, is_held) in [
        ("by-dev/", "", true),
        ("by-dev/meta/1", "", true),
        ("by-dev", "", false),
        ("by-dew", "", false),
        ("", "", false),
        ("by-dev/", "by-dev0", true),
        ("by-dev/a", "by-dev/b", true),
        ("by-dev/a", "by-dev0\0", false),
        ("by-dev/a", "lock", false),
        ("by-dev/a", "\0", false),
        ("\0", "\0", false),
        ("a", "by-dev/b", false),
        // It has no key, wherever it ends.
        ("by-dev/b", "a", true),
        ("lock", "locl", true),
    ] {
        let found = two.hold(key.as_bytes(), range_end.as_bytes());
        assert_eq!(found, is_held, "{key:?} to {range_end:?}");
    }
    for all in [KeyBounds::all(), bounds(&[])] {
        assert!(all.is_all() && all.hold(b"\0", b"\0"));
    }
    assert_eq!(two.prefixes(), ["by-dev/", "lock"]);
}

/// A range without an end is only within a prefix behind which there is nothing.
#[test]
fn the_last_prefix_has_ranges_without_an_end() {
    let from = crate::KeyRange::new(b"\xff\xff1", b"\0");
    assert!(from.is_within(b"\xff\xff") && !from.is_within(b"\xff\xff1"));
    let until = crate::KeyRange::new(b"a\xff1", b"b");
    assert!(until.is_within(b"a\xff") && until.is_within(b"a"));
}

#[test]
fn a_transaction_is_held_with_its_compares_and_those_nested_in_it() {
    let own = bounds(&["own/"]);
    let compared = |key: &str, range_end: &str| TxnRequest {
        compare: vec![Compare {
            key: bytes(key),
            range_end: bytes(range_end),
            ..Compare::default()
        }],
        ..TxnRequest::default()
    };
    let failing = |request| TxnRequest {
        failure: operations([request]),
        ..TxnRequest::default()
    };
    let get = |key| Request::RequestRange(range(key, ""));
    for held in [
        TxnRequest::default(),
        compared("own/a", "own/b"),
        all([get("own/a"), Request::RequestPut(put("own/a", "1"))]),
        failing(Request::RequestTxn(all([get("own/a")]))),
    ] {
        assert!(held.keeps_to(&own), "{held:?}");
        assert!(held.keeps_to(&KeyBounds::all()));
    }
    for strange in [
        compared("other", ""),
        compared("own/a", "\0"),
        all([get("own/a"), get("other")]),
        all([Request::RequestPut(put("other", "1"))]),
        failing(Request::RequestDeleteRange(delete("own/", "own0\0"))),
        failing(Request::RequestTxn(compared("other", ""))),
        all([Request::RequestTxn(failing(Request::RequestTxn(all([
            get("other"),
        ]))))]),
    ] {
        assert!(!strange.keeps_to(&own), "{strange:?}");
        assert!(strange.keeps_to(&KeyBounds::all()));
    }
}

#[test]
fn a_transaction_names_the_leases_of_all_its_puts() {
    let with = |lease| {
        Request::RequestPut(PutRequest {
            lease,
            ..put("k", "v")
        })
    };
    let nested = TxnRequest {
        failure: operations([with(9), with(0)]),
        ..all([with(7), with(9)])
    };
    let request = all([with(8), Request::RequestTxn(nested)]);
    assert_eq!(request.leases(), [7, 8, 9]);
}

#[test]
fn a_lease_is_held_when_all_its_keys_are() {
    let mut store = Store::default();
    let is_held = |store: &Store, lease: i64, prefixes: &[&str]| {
        let rows = Counting::new(&store.rows);
        let found = crate::lease_keeps_to(&rows, lease, &bounds(prefixes), crate::KeyAccess::Write)
            .unwrap();
        assert!(rows.read.get() <= prefixes.len() + 1);
        found
    };
    for id in [6, 7, 8] {
        store.grant(id, 60).unwrap();
    }
    assert!(is_held(&store, 7, &["a/"]) && is_held(&store, 70, &["a/"]));
    let put_with = |store: &mut Store, key: &str, lease| {
        let request = PutRequest {
            lease,
            ..put(key, "v")
        };
        store.run(Command::Put(request)).unwrap();
    };
    for key in 0..20 {
        put_with(&mut store, &format!("a/{key}"), 7);
        put_with(&mut store, &format!("c/{key}"), 7);
    }
    put_with(&mut store, "b", 6);
    put_with(&mut store, "b", 8);
    assert!(is_held(&store, 7, &["c/", "a/"]) && is_held(&store, 7, &[]));
    assert!(!is_held(&store, 7, &["a/"]) && !is_held(&store, 7, &["c/"]));
    put_with(&mut store, "b", 7);
    assert!(!is_held(&store, 7, &["a/", "c/"]));
}
