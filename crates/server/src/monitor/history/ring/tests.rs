#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::*;

/// A sample in which every figure is `value`.
fn sample(at_ms: u64, value: f64) -> Sample {
    Sample {
        at_ms,
        figures: Figures {
            writes_per_second: value,
            write_seconds: value,
            rows_per_second: value,
            segments: [value; STATES.len()],
            stored_bytes: value,
            compaction_debt_bytes: value,
            garbage_bytes: value,
            disk_free_bytes: value,
            memory_bytes: value,
            data_nodes: value,
            buffered_bytes: value,
            insert_seconds: value,
            store_write_seconds: value,
        },
        calls: None,
    }
}

/// A ring of these values, taken at the times 1, 2, 3 and so on.
fn ring(values: &[f64]) -> Ring {
    let mut ring = Ring::default();
    for (at_ms, value) in (1..).zip(values) {
        ring.push(sample(at_ms, *value));
    }
    ring
}

fn values<'a>(told: &'a GetHistoryResponse, name: &str, label: &str) -> &'a [f64] {
    let mut series = told.series.iter();
    let found = series.find(|series| series.name == name && series.label == label);
    &found.unwrap().values
}

#[test]
fn samples_are_told_as_they_are_where_there_is_room() {
    let told = ring(&[1.0, 2.0, 4.0]).query(1, 2);
    assert_eq!((told.began_ms, told.step_ms), (1, 10_000));
    assert_eq!(told.time_ms, [2, 3]);
    assert_eq!(values(&told, "writes_per_second", ""), [2.0, 4.0]);
    assert_eq!(values(&told, "segments", "Flushed"), [2.0, 4.0]);
    let nothing = ring(&[1.0]).query(1, 2);
    assert!(nothing.time_ms.is_empty() && nothing.began_ms == 1);
    assert_eq!(Ring::default().query(0, 2).began_ms, 0);
}

#[test]
fn many_samples_are_averaged_without_those_that_are_not_known() {
    let told = ring(&[1.0, 3.0, f64::NAN, 5.0, f64::NAN, f64::NAN]).query(0, 3);
    assert_eq!((told.step_ms, &told.time_ms[..]), (20_000, &[2, 4, 6][..]));
    let means = values(&told, "stored_bytes", "");
    assert_eq!(means[..2], [2.0, 5.0]);
    assert!(means[2].is_nan());
}

#[test]
fn a_day_is_kept_and_the_beginning_remembered() {
    let mut ring = Ring::default();
    for at_ms in 1..=SAMPLES_MAX as u64 + 1 {
        ring.push(sample(at_ms, 0.0));
    }
    let told = ring.query(0, usize::MAX);
    assert_eq!(told.time_ms.len(), SAMPLES_MAX);
    assert_eq!((told.began_ms, told.time_ms[0]), (1, 2));
}

#[test]
fn the_busiest_methods_have_a_series_each() {
    let method = |name: &str| MethodId::named(name).unwrap();
    let [put, range] = ["KV/Put", "KV/Range"].map(method);
    let mut ring = ring(&[0.0]);
    for (at_ms, puts, ranges) in [(2, 5.0, 0.0), (3, 0.0, 9.0)] {
        let calls = Calls::of(
            Rates::from([(put, puts), (range, ranges)]),
            Rates::from([(put, puts)]),
        );
        ring.push(Sample {
            calls: Some(calls),
            ..sample(at_ms, 0.0)
        });
    }
    let told = ring.query(0, 9);
    let puts = values(&told, "calls_per_second", "KV/Put");
    assert!(puts[0].is_nan());
    assert_eq!(puts[1..], [5.0, 0.0]);
    assert_eq!(
        values(&told, "calls_per_second", "KV/Range")[1..],
        [0.0, 9.0]
    );
    let failed = |series: &&Series| series.name == "errors_per_second";
    let failed: Vec<_> = told.series.iter().filter(failed).collect();
    assert!(matches!(&failed[..], [series] if series.label == "KV/Put"));
}

proptest! {
    #[test]
    fn groups_have_all_samples_and_stay_as_they_are(
        first in 0..10_000_u64, count in 0..500_usize, points in 0..60_usize,
    ) {
        let (size, all) = groups(first, count, points);
        prop_assert!(all.len() <= points.max(1));
        prop_assert_eq!(all.iter().flat_map(Clone::clone).collect::<Vec<_>>(), (0..count).collect::<Vec<_>>());
        // Inner boundaries do not depend on where the range begins.
        for group in all.iter().skip(1) {
            prop_assert_eq!((first + group.start as u64) % size as u64, 0);
        }
    }
}
