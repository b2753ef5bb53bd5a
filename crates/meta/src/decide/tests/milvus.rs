//! Compactions and deletes of a Milvus's data nodes.

use pb::CompactionKind::Merge;

use super::*;
use crate::feature::{KEPT_STARTS, MILVUS_NODES, ROW_BYTES};
use crate::model::compaction::MILVUS_IDS;
use crate::plan::gc::{ObjectRef, ObjectStatus, object_status};

const A: i64 = FIRST_ID + 5;
const B: i64 = FIRST_ID + 6;
/// A segment that gets rows.
const NEW: i64 = FIRST_ID + 7;
const PLAN: i64 = FIRST_ID + 100;
const NODE: i64 = 5;
/// Ids that the data node has taken from RootCoord.
const OUT: i64 = MILVUS_IDS.begin + 7;
const DELETES: i64 = MILVUS_IDS.begin + 8;

/// Two flushed segments on a channel that a Milvus's data node has.
fn two_flushed() -> Store {
    let mut store = Store::with_watched_channel();
    store.flushed(A, 10, 1);
    store.flushed(B, 20, 2);
    store.done(raise(MILVUS_NODES));
    store.done(Command::RegisterNode(pb::RegisterNode {
        address: "m:1".into(),
        session: "datanode-5".into(),
        role: pb::NodeRole::MilvusData.into(),
        node_id: NODE,
        ..Default::default()
    }));
    store.done(expire(1, "s1"));
    store.assign("ch", NODE, 9);
    store.done(step("ch", 9, true));
    store.done(step("ch", 9, true));
    store
}

fn expire(node_id: i64, session: &str) -> Command {
    Command::ExpireNode(pb::ExpireNode {
        node_id,
        session: session.into(),
    })
}

fn assign(node_id: i64, ids: pb::IdRange) -> Command {
    Command::AssignCompaction(pb::AssignCompaction {
        plan_id: PLAN,
        node_id,
        attempt: 0,
        segment_ids: Some(ids),
        log_ids: Some(ids),
    })
}

/// The data node begins to compact these segments.
fn begin(store: &mut Store, inputs: &[i64]) {
    let plan = store.plan(PLAN, Merge, inputs);
    store.done(Command::StartCompaction(plan));
    store.done(assign(NODE, MILVUS_IDS));
}

/// Deletes that the data node saves for a segment.
fn deletes(store: &Store, segment: i64) -> pb::SaveBinlogs {
    let rev = store.state.segment(SegmentId(segment));
    let rev = rev.map_or(0, |segment| segment.files_rev.into());
    let mut file = delta(DELETES, 3);
    let (collection, partition) = (FIRST_ID, FIRST_ID + 1);
    file.path = format!("files/delta_log/{collection}/{partition}/{segment}/{DELETES}");
    pb::SaveBinlogs {
        refs: vec![file],
        row_ranges: Vec::new(),
        level: 0,
        ..save(segment, NODE, DELETES, rev, 0..0)
    }
}

// Rule 7.29
#[test]
fn an_output_keeps_the_id_that_its_data_node_has_taken_elsewhere() {
    let mut store = two_flushed();
    let own = store.done(register("n:2", "s2")).id;
    let plan = store.plan(PLAN, Merge, &[A, B]);
    store.done(Command::StartCompaction(plan));
    let ours = pb::IdRange {
        begin: PLAN + 1,
        end: PLAN + 50,
    };
    for (node, ids) in [(NODE, ours), (own, MILVUS_IDS)] {
        assert_eq!(store.refused(assign(node, ids)), RejectReason::Invalid);
    }
    store.done(assign(NODE, MILVUS_IDS));
    let file = ObjectRef::Log {
        segment: SegmentId(OUT),
        log_id: OUT,
    };
    assert_eq!(object_status(&store.state, &file), ObjectStatus::Foreign);
    let result = store.result(PLAN, &[A, B], &[(OUT, 30)]);
    store.done(Command::FinishCompaction(result));
    let parents = store.state.parents_of(SegmentId(OUT));
    assert_eq!(parents, [SegmentId(A), SegmentId(B)]);
    assert_eq!(object_status(&store.state, &file), ObjectStatus::AskSegment);
    assert_eq!(violations(&store.state), Vec::<String>::new());
    assert_eq!(store.reloaded(), store.state);
}

#[test]
fn no_other_data_node_gets_the_id_of_one_of_a_milvus() {
    let mut store = two_flushed();
    store.done(expire(NODE, "datanode-5"));
    for (address, id) in [("n:2", NODE + 1), ("n:3", NODE + 2)] {
        assert_eq!(store.done(register(address, "s2")).id, id);
    }
}

#[test]
fn a_data_node_that_does_not_count_deleted_rows_may_leave_none() {
    let mut store = two_flushed();
    let few = deletes(&store, A);
    store.done(Command::SaveBinlogs(few));
    begin(&mut store, &[A]);
    let empty = store.result(PLAN, &[A], &[]);
    store.done(Command::FinishCompaction(empty));
    assert_eq!(store.state_of(A), SegmentState::Dropped);
}

#[test]
fn the_result_of_a_data_node_without_the_channel_does_not_count() {
    let mut store = two_flushed();
    begin(&mut store, &[A, B]);
    let result = store.result(PLAN, &[A, B], &[(OUT, 30)]);
    store.done(expire(NODE, "datanode-5"));
    let refused = store.refused(Command::FinishCompaction(result));
    assert_eq!(refused, RejectReason::IllegalState);
}

// Rule 4.11
#[test]
fn deletes_for_an_output_that_is_not_known_yet_reach_it() {
    let mut store = two_flushed();
    begin(&mut store, &[A, B]);
    let early = deletes(&store, OUT);
    let file = early.refs[0].clone();
    store.done(Command::SaveBinlogs(early.clone()));
    let again = store.run(Command::SaveBinlogs(early));
    assert_eq!(again, CommandOutcome::already());
    for input in [A, B] {
        assert!(store.files(input).contains(&file), "{input}");
    }
    let mut result = store.result(PLAN, &[A, B], &[(OUT, 30)]);
    result.carried = vec![pb::CompactionDeltas {
        segment_id: A,
        refs: vec![file.clone()],
    }];
    store.done(Command::FinishCompaction(result));
    assert!(store.files(OUT).contains(&file));
    assert_eq!(store.state.segment(SegmentId(OUT)).unwrap().delta_rows, 3);
    assert_eq!(violations(&store.state), Vec::<String>::new());
    assert_eq!(store.reloaded(), store.state);
}

#[test]
fn first_positions_that_come_with_such_deletes_are_kept() {
    let mut store = two_flushed();
    begin(&mut store, &[A, B]);
    store.done(open(NEW));
    let mut early = deletes(&store, OUT);
    early.start_positions = vec![pb::SegmentPosition {
        segment_id: NEW,
        position: Some(pb::Position {
            channel: "ch".into(),
            msg_id: Bytes::from_static(&[1]),
            ts: Ts::from_ms(600).0,
            ..Default::default()
        }),
    }];
    store.done(Command::SaveBinlogs(early));
    let new = store.state.segment(SegmentId(NEW)).unwrap();
    assert_eq!(new.start, Ts::from_ms(600));
}

// Rule 4.11
#[test]
fn deletes_for_a_compacted_segment_reach_its_output() {
    let mut store = two_flushed();
    begin(&mut store, &[A, B]);
    let result = store.result(PLAN, &[A, B], &[(OUT, 30)]);
    store.done(Command::FinishCompaction(result));
    let late = deletes(&store, A);
    store.done(Command::SaveBinlogs(late.clone()));
    assert_eq!(store.state.carried(DELETES).unwrap().holders, [OUT]);
    assert_eq!(store.files(OUT).last(), late.refs.first());
    assert_eq!(violations(&store.state), Vec::<String>::new());

    let mut elsewhere = late;
    elsewhere.refs[0].path = "files/delta_log/1/2/3/4".into();
    let refused = store.refused(Command::SaveBinlogs(elsewhere));
    assert_eq!(refused, RejectReason::Invalid);
}

// Rule 4.6
#[test]
fn a_save_to_a_dropped_segment_keeps_the_start_of_another() {
    let mut store = two_flushed();
    store.done(open(NEW));
    let mut drop = pb::SaveBinlogs {
        refs: Vec::new(),
        dropped: true,
        ..deletes(&store, A)
    };
    store.done(Command::SaveBinlogs(drop.clone()));
    let start = Ts::from_ms(600);
    let position = Some(pb::Position {
        ts: start.0,
        ..Default::default()
    });
    drop.start_positions = vec![pb::SegmentPosition {
        segment_id: NEW,
        position,
    }];
    assert_eq!(
        store.run(Command::SaveBinlogs(drop.clone())),
        CommandOutcome::already()
    );
    store.done(raise(KEPT_STARTS));
    store.done(Command::SaveBinlogs(drop));
    assert_eq!(store.state.segment(SegmentId(NEW)).unwrap().start, start);
}

// Rule 7.49
#[test]
fn compression_does_not_make_an_output_smaller_than_its_share_of_the_inputs() {
    let mut store = two_flushed();
    store.done(raise(ROW_BYTES));
    store.done(Command::SaveBinlogs(deletes(&store, A)));
    begin(&mut store, &[A, B]);
    let mut result = store.result(PLAN, &[A, B], &[(OUT, 15)]);
    for file in &mut result.outputs[0].refs {
        (file.log_size_bytes, file.memory_size_bytes) = (1, 0);
    }
    store.done(Command::FinishCompaction(result));
    let [a, b, out] =
        [A, B, OUT].map(|id| store.state.segment(SegmentId(id)).unwrap().merge_bytes());
    assert_eq!(out, (a + b) / 2);
    assert_eq!(store.reloaded(), store.state);
}
