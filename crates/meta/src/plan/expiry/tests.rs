use std::sync::Arc;

use super::*;
use crate::id::{CollectionId, DataNodeId, PartitionId, SegmentId};
use crate::model::{Channel, Compaction, CompactionStage, Holder, Level, SegmentState};
use crate::plan::compact::plan_group;
use crate::state::{Delta, StateChange};

fn file(field_id: i64, rows: i64, ts_to: u64) -> pb::BinlogRef {
    pb::BinlogRef {
        kind: LogKind::Insert.into(),
        field_id,
        rows,
        ts_to,
        log_size_bytes: 100,
        ..Default::default()
    }
}

/// A Flushed segment of 100 rows from 10 to 20 that fills half of its capacity.
fn segment(id: i64) -> Segment {
    Segment {
        state: SegmentState::Flushed,
        rows: 100,
        max_rows: 200,
        size_bytes: 500,
        files: 1,
        start: Ts(10),
        dml: Ts(20),
        ..Segment::new(
            SegmentId(id),
            CollectionId(1),
            PartitionId(2),
            Arc::from("c"),
            Ts(10),
        )
    }
}

fn policy() -> PlanPolicy {
    let mut policy = PlanPolicy::default();
    policy.segment.size_bytes_max = 1000;
    policy.expiry.bytes_max = 1000;
    policy.compact.level0_files_min = 1;
    policy
}

// Rule 11.3
#[test]
fn a_row_lives_for_its_whole_time() {
    let mut row = pb::CollectionRow::default();
    assert_eq!(
        expiry_cutoff(&State::new(), &row, Ts::from_ms(9000)),
        Ts::ZERO
    );
    row.own = Some(pb::CollectionOwn {
        properties: vec![pb::Property {
            key: TTL.into(),
            value: 5,
        }],
        ..Default::default()
    });
    // A row written 5 s ago lives for one more millisecond.
    assert_eq!(
        expiry_cutoff(&State::new(), &row, Ts::from_ms(9000)),
        Ts::from_ms(4000)
    );
    assert_eq!(
        expiry_cutoff(&State::new(), &row, Ts::from_ms(10)),
        Ts::ZERO
    );
}

#[test]
fn files_tell_how_much_has_surely_expired() {
    let mut deletes = file(0, 7, 5);
    deletes.kind = LogKind::Delta.into();
    let files = [
        file(100, 30, 14),
        file(101, 30, 14),
        // Each of these ends with a living row, or has no last timestamp.
        file(100, 20, 15),
        file(101, 20, 0),
        deletes,
    ];
    let expired = ExpiredPart::of(&files, Ts(15));
    assert_eq!((expired.rows, expired.bytes), (30, 200));
    assert_eq!(ExpiredPart::of(&files, Ts(14)), ExpiredPart::default());
}

// Rule 11.5
#[test]
fn a_segment_is_rewritten_for_a_fifth_or_many_bytes_and_dropped_when_all_is_over() {
    let decide = |rows, bytes, before, forced| {
        let expired = ExpiredPart { rows, bytes };
        expiry_action(&segment(1), expired, Ts(before), &policy(), forced)
    };
    let lasting = BelowExpiryThreshold {
        expired_permille: 190,
        ratio_permille: 200,
        bytes: 1000,
        bytes_max: 1000,
    };
    assert_eq!(decide(19, 1000, 15, false), Err(lasting));
    assert_eq!(
        lasting.to_string(),
        "at least 19 % of its rows (1000 B) have expired; it is rewritten at 20 % or 1000 B, and dropped when all \
         rows have expired"
    );
    assert_eq!(decide(20, 0, 15, false), Ok(ExpiryAction::Rewritten));
    assert_eq!(decide(1, 1001, 15, false), Ok(ExpiryAction::Rewritten));
    assert_eq!(decide(1, 0, 15, true), Ok(ExpiryAction::Rewritten));
    assert!(decide(0, 0, 15, true).is_err());
    // By its last position, its last row has not expired yet.
    assert_eq!(decide(100, 500, 20, false), Ok(ExpiryAction::Rewritten));
    assert_eq!(decide(100, 500, 21, false), Ok(ExpiryAction::Dropped));
}

#[test]
fn only_what_compaction_leaves_alone_is_looked_at() {
    let level0 = Segment {
        level: Level::L0,
        ..segment(9)
    };
    let young = Segment {
        start: Ts(16),
        opened_at: Ts(16),
        ..segment(3)
    };
    let deleted = Segment {
        delta_rows: 90,
        ..segment(2)
    };
    let group = CompactionGroup::of(&segment(1));
    let found = |segments: Vec<Segment>| {
        let mut changes = vec![
            StateChange::Collection(pb::CollectionRow {
                id: 1,
                ..Default::default()
            }),
            StateChange::Channel(Channel {
                checkpoint: Some(pb::Position {
                    ts: 1000,
                    ..Default::default()
                }),
                ..Channel::new("c".into(), CollectionId(1))
            }),
        ];
        changes.extend(segments.into_iter().map(StateChange::Segment));
        let mut state = State::new();
        state.merge(&Delta {
            changes,
            events: vec![],
        });
        let plan = plan_group(&state, &group, Ts(30), &policy(), false);
        let aging = expiring_segments(&state, &group, &plan, Ts(15));
        aging.iter().map(|segment| segment.id.0).collect::<Vec<_>>()
    };
    assert_eq!(found(vec![segment(1), deleted, young]), [1]);
    // Deletes that are due go first.
    assert_eq!(found(vec![segment(1), level0]), Vec::<i64>::new());
}

// Rule 11.9
#[test]
fn what_a_data_node_left_in_is_not_rewritten_over_and_over() {
    let (output, files) = (segment(1), [file(100, 30, 14)]);
    let is_delayed = |packing, expired_before: u64, before: u64, outputs: Vec<i64>| {
        let plan = pb::StartCompaction {
            plan_id: 9,
            collection_id: 1,
            partition_id: 2,
            channel: "c".into(),
            expired_before,
            ..Default::default()
        };
        let mut state = State::new();
        state.merge(&Delta {
            changes: vec![StateChange::Compaction(Arc::new(Compaction {
                stage: CompactionStage::Completed {
                    holder: Holder {
                        node: DataNodeId(1),
                        since: Ts(1),
                    },
                    ended_at: Ts(2),
                    outputs: outputs.into_iter().map(SegmentId).collect(),
                },
                ..Compaction::new(plan, Ts(1))
            }))],
            events: vec![],
        });
        let mut policy = policy();
        policy.compact.packing = packing;
        KeptExpiredRows::of(&state, &output, &files, Ts(before), &policy).is_some()
    };
    assert!(is_delayed(Packing::Quorate, 15, 1000, vec![1]));
    for packing in [Packing::Quorate, Packing::Milvus] {
        assert!(
            !is_delayed(packing, 14, 15, vec![1]),
            "they have expired since"
        );
        assert!(!is_delayed(packing, 0, 15, vec![1]));
        assert!(!is_delayed(packing, 15, 15, vec![2]));
    }
    // With Milvus, the delay is as long as the rows had been expired.
    assert!(is_delayed(Packing::Milvus, 24, 33, vec![1]));
    assert!(!is_delayed(Packing::Milvus, 24, 34, vec![1]));
}
