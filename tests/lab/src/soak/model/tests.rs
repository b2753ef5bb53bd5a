use std::collections::HashSet;

use super::*;

const C: &str = "c";

fn row(id: i64) -> (i64, RowPrint) {
    let print = RowPrint {
        key: id as u128,
        values: 1000 + id as u128,
        place: 0,
    };
    (id, print)
}

fn prints(ids: &[i64]) -> Vec<RowPrint> {
    ids.iter().map(|id| row(*id).1).collect()
}

/// A model with rows 1 and 2 stored, 1 by default, 2 in partition `p`.
fn stored() -> Model {
    let mut model = Model::default();
    model.add_collection(C);
    for (id, partition) in [(1, DEFAULT_PARTITION), (2, "p")] {
        let batch = model.order_ingest(C, partition, &[row(id)]);
        model.acknowledge_ingest(C, batch);
    }
    model
}

/// Looks now, so that everything before is before the look and nothing happens during it.
fn look(model: &mut Model, ids: &[i64]) -> Vec<String> {
    let span = (model.moment(), model.moment());
    model.judge(C, span, &prints(ids))
}

#[test]
fn what_is_acknowledged_must_be_there_once_and_as_it_was() {
    let mut model = stored();
    assert!(look(&mut model, &[1, 2]).is_empty());
    let missing = look(&mut model, &[1]);
    assert_eq!(missing, ["row 2 of batch 1 in p is missing"]);
    let twice = look(&mut model, &[1, 2, 2, 2]);
    assert_eq!(twice, ["row 2 of batch 1 in p is there twice"]);
    assert!(look(&mut model, &[1, 2, 3])[0].contains("never ingested"));

    let mut other = prints(&[1, 2]);
    other[0].values += 1;
    let span = (model.moment(), model.moment());
    assert!(model.judge(C, span, &other)[0].contains("other values"));
}

#[test]
fn what_is_in_doubt_may_be_there_or_not() {
    let mut model = stored();
    model.order_ingest(C, DEFAULT_PARTITION, &[row(3)]);
    model.order_delete(C, &vec![(1, 1)]);
    model.order_partition_drop(C, "p");
    for ids in [&[][..], &[1], &[2], &[3], &[1, 2, 3]] {
        assert!(look(&mut model, ids).is_empty(), "{ids:?}");
    }
}

#[test]
fn what_is_acknowledged_as_gone_must_be_gone() {
    let mut model = stored();
    let keys = vec![(1, 1)];
    model.order_delete(C, &keys);
    model.acknowledge_delete(C, &keys);
    assert!(look(&mut model, &[1, 2])[0].contains("its delete was acknowledged"));
    assert!(look(&mut model, &[2]).is_empty());
    model.order_partition_drop(C, "p");
    model.acknowledge_partition_drop(C, "p");
    assert!(look(&mut model, &[2])[0].contains("was dropped"));
    assert!(look(&mut model, &[]).is_empty());
    assert_eq!(model.alive(C), 0);
}

#[test]
fn what_is_restored_is_there_again_unless_it_was_too_late() {
    for is_back in [true, false] {
        let mut model = stored();
        model.order_partition_drop(C, "p");
        model.acknowledge_partition_drop(C, "p");
        let during = (model.moment(), model.moment());
        model.order_restore(C, "p");
        for ids in [&[1][..], &[1, 2]] {
            assert!(look(&mut model, ids).is_empty(), "{ids:?}");
        }
        model.end_restore(C, "p", is_back.then_some("q"));
        assert!(model.judge(C, during, &prints(&[1])).is_empty());
        assert_eq!(look(&mut model, &[1, 2]).is_empty(), is_back);
        assert_eq!(look(&mut model, &[1]).is_empty(), !is_back);
        let there: &[&str] = if is_back { &["q"] } else { &[] };
        assert_eq!(model.partitions(C), there);
    }
}

#[test]
fn what_happens_during_a_look_may_be_seen_or_not() {
    let mut model = stored();
    let from = model.moment();
    let batch = model.order_ingest(C, DEFAULT_PARTITION, &[row(3)]);
    model.acknowledge_ingest(C, batch);
    let keys = vec![(1, 1)];
    model.order_delete(C, &keys);
    model.acknowledge_delete(C, &keys);
    let to = model.moment();
    for ids in [&[1, 2][..], &[2, 3], &[1, 2, 3], &[2]] {
        assert!(
            model.judge(C, (from, to), &prints(ids)).is_empty(),
            "{ids:?}"
        );
    }
    assert!(look(&mut model, &[1, 2])[0].contains("its delete"));
    // A look that was over before an ingest began cannot have seen its rows.
    let span = (from, from);
    assert!(model.judge(C, span, &prints(&[1, 2, 3]))[0].contains("not begun"));
}

#[test]
fn a_collection_is_looked_at_once_its_first_rows_are_stored() {
    let mut model = Model::default();
    model.add_collection(C);
    let batch = model.order_ingest(C, DEFAULT_PARTITION, &[row(1)]);
    assert!(model.collections().is_empty());
    model.acknowledge_ingest(C, batch);
    assert_eq!(model.collections(), [C]);
}

#[test]
fn a_dropped_collection_is_not_looked_at_and_its_rows_are_gone() {
    let mut model = stored();
    let before = model.moment();
    model.order_collection_drop(C);
    assert_eq!(model.collections(), [C]);
    assert!(!model.may_be_dropped(C, before));
    let now = model.moment();
    assert!(model.may_be_dropped(C, now));
    model.acknowledge_collection_drop(C);
    assert!(model.collections().is_empty());
    assert!(look(&mut model, &[1])[0].contains("was dropped"));
}

#[test]
fn only_stored_rows_that_nobody_deletes_are_deletable() {
    let mut model = stored();
    model.order_ingest(C, DEFAULT_PARTITION, &[row(3)]);
    assert_eq!(model.deletable(C), [vec![(1, 1)], vec![(2, 2)]]);
    model.order_delete(C, &vec![(1, 1)]);
    model.order_partition_drop(C, "p");
    assert!(model.deletable(C).is_empty());
    assert!(model.partitions(C).is_empty());
}

#[test]
fn a_search_must_find_the_rows_that_match_and_no_others() {
    let mut model = stored();
    let mut search = |found: &[i64]| {
        let span = (model.moment(), model.moment());
        model.judge_matching(C, span, &(2..9), found)
    };
    assert!(search(&[2]).is_empty());
    assert!(search(&[])[0].contains("matches and is not found"));
    assert!(search(&[2, 2])[0].contains("is found twice"));
    assert_eq!(search(&[1, 2]), ["row 1 is found and does not match"]);

    let keys = vec![(2, 2)];
    model.order_delete(C, &keys);
    let in_doubt = (model.moment(), model.moment());
    model.acknowledge_delete(C, &keys);
    let after = (model.moment(), model.moment());
    for found in [&[][..], &[2]] {
        let wrong = model.judge_matching(C, in_doubt, &(2..9), found);
        assert!(wrong.is_empty(), "{wrong:?}");
    }
    let wrong = model.judge_matching(C, after, &(2..9), &[2]);
    assert!(wrong[0].contains("its delete was acknowledged"));
    assert!((0..9).all(|random| model.id_of_any(C, random).is_some()));
    assert_eq!(Model::default().id_of_any(C, 1), None);
}

#[test]
fn a_row_changes_hands_in_one_step() {
    let mut model = stored();
    let before = HashSet::from([1, 2]);
    let span = (model.moment(), model.moment());
    let judge = |model: &Model, span, keys: &[u128]| model.judge_handed(C, span, keys, &before);
    assert!(judge(&model, span, &[1, 2]).is_empty());
    assert!(judge(&model, span, &[1, 2, 2])[0].contains("is in two segments"));
    assert!(judge(&model, span, &[2])[0].contains("is in no segment any more"));

    // A row that the reader did not hold before may still be in a growing segment.
    let batch = model.order_ingest(C, DEFAULT_PARTITION, &[row(3)]);
    model.acknowledge_ingest(C, batch);
    model.order_delete(C, &vec![(1, 1)]);
    let span = (model.moment(), model.moment());
    assert!(judge(&model, span, &[2]).is_empty());
}
