use super::*;
use crate::pb;

fn ttl(value: &str) -> Properties {
    Properties::from_pairs([("mmap.enabled", "true"), (TTL, value)])
}

/// A collection that an earlier release has synced.
fn upgraded(value: u64) -> CollectionRow {
    let key = TTL.to_owned();
    CollectionRow {
        milvus: Some(pb::MilvusCollection::default()),
        own: Some(pb::CollectionOwn {
            properties: vec![pb::Property { key, value }],
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn altered(seconds: u64) -> CollectionRow {
    let row = upgraded(seconds);
    CollectionRow {
        milvus_properties: Some(after_broadcast(&row, &ttl(&seconds.to_string()))),
        ..row
    }
}

#[test]
fn only_a_positive_whole_number_lets_rows_expire() {
    assert_eq!(Properties::default().ttl_seconds(7), 7);
    for (value, seconds, is_valid) in [
        ("3600", 3600, true),
        ("0", 0, true),
        ("-1", 0, true),
        ("9999999999999", SECONDS_MAX, true),
        ("86400.0", 0, false),
        ("7d", 0, false),
        (" 5", 0, false),
        ("", 0, false),
    ] {
        let found = (
            ttl(value).ttl_seconds(7),
            ttl(value).ttl_problem().is_none(),
        );
        assert_eq!(found, (seconds, is_valid), "{value:?}");
    }
}

// Rule 11.11
#[test]
fn reading_root_coord_never_shortens_a_ttl_that_may_be_newer() {
    use Evidence::{Lost, Unaltered};
    let served = |stored, value| Evidence::of_served(ttl(value), &ttl(stored), &[ttl(stored)]);
    let new = CollectionRow::default;
    for (case, row, stored, evidence, expected) in [
        ("creation", new(), "10", Unaltered, 10),
        ("takeover", new(), "10", served("10", "99"), 99),
        ("takeover, lowered", new(), "99", served("99", "10"), 10),
        ("takeover after a restart", new(), "10", Lost, 0),
        ("upgrade", upgraded(10), "10", Unaltered, 10),
        (
            "upgrade, raised",
            upgraded(10),
            "10",
            served("10", "99"),
            99,
        ),
        (
            "upgrade, lowered",
            upgraded(99),
            "99",
            served("99", "10"),
            99,
        ),
        ("upgrade, set later", upgraded(0), "0", served("0", "10"), 0),
        ("upgrade after a restart", upgraded(10), "10", Lost, 0),
        ("broadcast came first", altered(99), "10", Unaltered, 99),
        ("restart, raised", altered(99), "10", Lost, 99),
        ("restart, lowered", altered(10), "99", Lost, 10),
        (
            "restart, then another property",
            altered(10),
            "99",
            served("99", "99"),
            10,
        ),
        ("missed raise", altered(10), "10", served("10", "99"), 99),
        (
            "missed raise, then another property",
            altered(10),
            "99",
            Evidence::of_served(ttl("99"), &ttl("99"), &[ttl("10"), ttl("99")]),
            99,
        ),
        ("missed removal", altered(10), "10", served("10", "0"), 0),
        (
            "missed reduction",
            altered(99),
            "99",
            served("99", "10"),
            99,
        ),
    ] {
        let properties = after_reading(&row, &ttl(stored), &evidence, 5);
        assert_eq!(effective_ttl(&row, &properties, 5), expected, "{case}");
    }
}
