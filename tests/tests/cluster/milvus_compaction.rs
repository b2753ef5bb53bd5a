//! Compactions on Milvus's data nodes, and the files that they leave.

use std::time::{Duration, SystemTime};

use prost::Message;
use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::milvus::common::{CompactionState, MsgBase, SegmentState, Status};
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    Binlog, CompactionPlan, CompactionPlanResult, CompactionSegment, CompactionStateRequest,
    CompactionStateResponse, FieldBinlog, SaveBinlogPathsRequest,
};
use quorate_rpc::proto::milvus::milvus::{GetCompactionPlansRequest, ManualCompactionRequest};
use quorate_rpc::proto::milvus::msg::MsgPosition;
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};

use crate::milvus_mode::{COLLECTION, Milvus, channel_name, timestamp_at, watch_key};
use crate::milvus_move::{
    PARTITION, SEGMENT, key_of, record, stored, stored_build, stored_copy, stored_index, taken_over,
};
use crate::milvus_properties::{TTL, broadcast};

const NODE: i64 = 5;
/// Ids that the data node takes from RootCoord.
const OUTPUT: i64 = COLLECTION + 1000;
const DELTALOG: i64 = COLLECTION + 2000;

/// What a data node knows: its plans, and the rows that they leave once they are complete.
#[derive(Default)]
struct Compactor {
    plans: Vec<CompactionPlan>,
    rows: Option<i64>,
    /// The timestamp of the last of those rows.
    last_row: u64,
}

fn one_log(field_id: i64, log_path: String, entries_num: i64) -> Vec<FieldBinlog> {
    let log = Binlog {
        entries_num,
        log_path,
        log_size: 9,
        ..Default::default()
    };
    vec![FieldBinlog {
        field_id,
        binlogs: vec![log],
    }]
}

fn result_of(plan: &CompactionPlan, node: &Compactor) -> CompactionPlanResult {
    let rows = node.rows;
    let mut output = rows.map(|rows| CompactionSegment {
        segment_id: OUTPUT,
        num_of_rows: rows,
        insert_logs: match rows {
            0 => Vec::new(),
            _ => one_log(
                100,
                format!("{}/100/{OUTPUT}", key_of("insert_log", OUTPUT)),
                rows,
            ),
        },
        ..Default::default()
    });
    for field in output.iter_mut().flat_map(|it| &mut it.insert_logs) {
        field.binlogs[0].timestamp_to = node.last_row;
    }
    let state = rows.map_or(CompactionState::Executing, |_| CompactionState::Completed);
    CompactionPlanResult {
        plan_id: plan.plan_id,
        state: state.into(),
        segments: output.into_iter().collect(),
        ..Default::default()
    }
}

/// Starts a data node, and lets it take the channel.
async fn start_compactor(cluster: &Cluster, milvus: &Milvus) -> Memory<Compactor> {
    let node = Memory::new(Compactor::default());
    let server = FakeServer::new(&node)
        .on_path(
            "/milvus.proto.data.DataNode/Compaction",
            |node, plan: CompactionPlan| {
                node.plans.push(plan);
                Ok(Status::default())
            },
        )
        .on(|node, _: CompactionStateRequest| {
            let results = node.plans.iter().map(|plan| result_of(plan, node));
            Ok(CompactionStateResponse {
                results: results.collect(),
                ..Default::default()
            })
        });
    let lease = milvus.grant().await;
    milvus.start_part("datanode-5", NODE, lease, server).await;
    let key = watch_key(NODE, &channel_name());
    let order = milvus.ordered(&key).await;
    milvus.answer(&key, order).await;
    cluster.watched(&channel_name(), Some(NODE)).await;
    node
}

fn deltalog(segment: i64, log_id: i64) -> String {
    format!("{}/{log_id}", key_of("delta_log", segment))
}

/// Writes and saves a deltalog, as a data node does.
async fn save_deletes(cluster: &Cluster, segment: i64, log_id: i64) {
    let path = cluster.object_store().join(deltalog(segment, log_id));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, log_id.to_string()).unwrap();
    let request = SaveBinlogPathsRequest {
        base: Some(MsgBase {
            source_id: NODE,
            ..Default::default()
        }),
        segment_id: segment,
        collection_id: COLLECTION,
        partition_id: PARTITION,
        channel: channel_name(),
        deltalogs: one_log(0, path.display().to_string(), 1),
        ..Default::default()
    };
    let status = ask!(cluster, DataCoordClient.save_binlog_paths(request)).unwrap();
    assert_eq!(status.code, 0, "{status:?}");
}

fn has_deltalog(cluster: &Cluster, segment: i64, log_id: i64) -> bool {
    let path = cluster.object_store().join(deltalog(segment, log_id));
    std::fs::read_to_string(path).is_ok_and(|text| text == log_id.to_string())
}

async fn has_segments(cluster: &Cluster, wanted: &[i64]) {
    until("these are the live segments", async || {
        let listed = cluster.list_segments().await;
        let infos = listed.iter().flat_map(|it| &it.info);
        let ids = infos
            .filter(|it| it.state() != SegmentState::Dropped)
            .map(|it| it.id);
        ids.eq(wanted.iter().copied()).then_some(())
    })
    .await;
}

/// Segments are compacted without an index.
fn eager() -> Options {
    Options::new(1, 0).set("dataCoord.compaction.indexBasedCompaction", false)
}

// Rule 4.12
#[tokio::test]
async fn deletes_saved_during_a_compaction_are_in_the_directory_of_its_output() {
    let (mut cluster, milvus) = taken_over(eager(), &stored()).await;
    let node = start_compactor(&cluster, &milvus).await;
    save_deletes(&cluster, SEGMENT, DELTALOG).await;
    cluster.json(&["compact", "--collection", "docs"]).await;
    until("the data node has the plan", async || {
        node.with(|node| node.plans.first().cloned())
    })
    .await;

    let [during, after] = [DELTALOG + 1, DELTALOG + 2];
    save_deletes(&cluster, SEGMENT, during).await;
    node.with(|node| node.rows = Some(9));
    has_segments(&cluster, &[OUTPUT]).await;
    assert!(has_deltalog(&cluster, OUTPUT, during));
    assert!(!has_deltalog(&cluster, OUTPUT, DELTALOG), "it was applied");

    save_deletes(&cluster, SEGMENT, after).await;
    assert!(has_deltalog(&cluster, OUTPUT, after));

    // As if the leader had died before the copy, or was of an earlier release.
    cluster.kill_replica(0).await;
    std::fs::remove_file(cluster.object_store().join(deltalog(OUTPUT, after))).unwrap();
    cluster.start_replica(0);
    until("the next leader copies it", async || {
        has_deltalog(&cluster, OUTPUT, after).then_some(())
    })
    .await;
}

// Rule 7.19
#[tokio::test]
async fn an_output_does_not_end_after_deletes_that_the_data_node_may_still_buffer() {
    let checkpoint = MsgPosition {
        channel_name: channel_name(),
        msg_id: vec![6; 8],
        timestamp: (1 << 41) - 1,
        ..Default::default()
    };
    let mut keys = stored();
    let stored = keys.iter_mut().find(|(key, _)| key.contains("channel-cp"));
    stored.unwrap().1 = checkpoint.encode_to_vec();
    let (cluster, milvus) = taken_over(eager(), &keys).await;
    let node = start_compactor(&cluster, &milvus).await;
    let end_of = async |id| cluster.segment(id).await.dml_position.unwrap().timestamp;
    assert_eq!(end_of(SEGMENT).await, 1 << 41);
    node.with(|node| node.rows = Some(10));
    compact(&cluster).await;
    has_segments(&cluster, &[OUTPUT]).await;
    assert_eq!(end_of(OUTPUT).await, checkpoint.timestamp);
}

async fn compact(cluster: &Cluster) -> i64 {
    let request = ManualCompactionRequest {
        collection_id: COLLECTION,
        ..Default::default()
    };
    ask!(cluster, DataCoordClient.manual_compaction(request))
        .unwrap()
        .compaction_id
}

/// The inputs of the data node's first plan.
async fn planned(node: &Memory<Compactor>) -> Vec<i64> {
    let plan = until("the data node has a plan", async || {
        node.with(|node| node.plans.first().cloned())
    })
    .await;
    plan.segment_binlogs
        .iter()
        .map(|it| it.segment_id)
        .collect()
}

async fn why_not(cluster: &Cluster) -> String {
    cluster
        .json(&["segments", "show", &SEGMENT.to_string()])
        .await
        .to_string()
}

/// Three small segments, of which these have an index.
fn three_small(indexed: &[i64]) -> Vec<(String, Vec<u8>)> {
    let mut keys = [
        stored(),
        stored_copy(SEGMENT + 10, 10),
        stored_copy(SEGMENT + 20, 10),
        vec![stored_index()],
    ]
    .concat();
    keys.extend(indexed.iter().map(|id| stored_build(*id, 1)));
    keys
}

const THREE: [i64; 3] = [SEGMENT, SEGMENT + 10, SEGMENT + 20];

// Rule 7.47
#[tokio::test]
async fn three_small_indexed_segments_are_merged() {
    let (cluster, milvus) = taken_over(Options::new(1, 0), &three_small(&THREE)).await;
    let node = start_compactor(&cluster, &milvus).await;
    assert_eq!(planned(&node).await, THREE);
}

// Rule 7.48
#[tokio::test]
async fn a_manual_compaction_rewrites_every_indexed_segment_and_no_other() {
    let (cluster, milvus) = taken_over(Options::new(1, 0), &three_small(&THREE[1..2])).await;
    let node = start_compactor(&cluster, &milvus).await;
    assert!(
        why_not(&cluster)
            .await
            .contains("its vector index is not built")
    );
    assert!(compact(&cluster).await > 0);
    assert_eq!(planned(&node).await, THREE[1..2]);
}

#[tokio::test]
async fn a_collection_can_disable_automatic_compaction_also_before_a_takeover() {
    let disabled = [("collection.autocompaction.enabled", "false")];
    let keys = [
        three_small(&THREE),
        vec![record(COLLECTION, (1, "docs"), 0, &disabled)],
    ]
    .concat();
    let (cluster, milvus) = taken_over(Options::new(1, 0), &keys).await;
    let node = start_compactor(&cluster, &milvus).await;
    let why = why_not(&cluster).await;
    assert!(why.contains("collection.autocompaction.enabled"), "{why}");
    assert!(node.with(|node| node.plans.is_empty()));
    broadcast(&cluster, disabled[0].0, "true").await;
    assert_eq!(planned(&node).await, THREE);
}

#[tokio::test]
async fn a_compaction_that_leaves_no_rows_has_a_positive_target() {
    let (cluster, milvus) = taken_over(eager(), &stored()).await;
    let node = start_compactor(&cluster, &milvus).await;
    save_deletes(&cluster, SEGMENT, DELTALOG).await;
    node.with(|node| node.rows = Some(0));
    let compaction_id = compact(&cluster).await;
    has_segments(&cluster, &[]).await;
    let request = GetCompactionPlansRequest { compaction_id };
    let plans = ask!(
        cluster,
        DataCoordClient.get_compaction_state_with_plans(request)
    )
    .unwrap();
    assert!(plans.merge_infos[0].target > 0, "{plans:?}");
}

/// A segment whose rows were written in 1970.
fn ancient() -> Vec<(String, Vec<u8>)> {
    let mut keys = stored();
    let (_, value) = keys
        .iter_mut()
        .find(|(key, _)| key.contains("/binlog/"))
        .unwrap();
    let mut logs = FieldBinlog::decode(&value[..]).unwrap();
    logs.binlogs[0].timestamp_to = 1 << 41;
    *value = logs.encode_to_vec();
    keys
}

// Rule 11.6
#[tokio::test]
async fn an_expired_segment_is_removed_by_its_data_node_and_leaves_an_event() {
    let (cluster, milvus) = taken_over(eager(), &ancient()).await;
    let node = start_compactor(&cluster, &milvus).await;
    save_deletes(&cluster, SEGMENT, DELTALOG).await;
    broadcast(&cluster, TTL, "60").await;
    assert_eq!(planned(&node).await, [SEGMENT]);
    node.with(|node| node.rows = Some(0));
    has_segments(&cluster, &[]).await;
    let events = cluster
        .json(&["events", "--kind", "expiry"])
        .await
        .to_string();
    assert!(
        events.contains("10 expired rows of collection docs") && events.contains("TTL: 60 s"),
        "{events}"
    );
}

// Rule 11.9
#[tokio::test]
async fn a_compaction_is_repeated_if_the_data_node_kept_rows_that_had_just_expired() {
    let options = eager().set("dataCoord.compaction.global.interval", 1);
    let (cluster, milvus) = taken_over(options, &ancient()).await;
    let node = start_compactor(&cluster, &milvus).await;
    let written = SystemTime::UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(61);
    node.with(|node| {
        node.rows = Some(10);
        node.last_row = timestamp_at(written);
    });
    broadcast(&cluster, TTL, "60").await;
    let plan = until("the data node has a second plan", async || {
        node.with(|node| node.plans.get(1).cloned())
    })
    .await;
    assert_eq!(plan.segment_binlogs[0].segment_id, OUTPUT);
}

// Rule 11.9
#[tokio::test]
async fn a_segment_says_that_its_compaction_kept_expired_rows() {
    let (cluster, milvus) = taken_over(eager(), &ancient()).await;
    let node = start_compactor(&cluster, &milvus).await;
    node.with(|node| (node.rows, node.last_row) = (Some(10), 1 << 41));
    broadcast(&cluster, TTL, "60").await;
    has_segments(&cluster, &[OUTPUT]).await;
    let shown = cluster
        .json(&["segments", "show", &OUTPUT.to_string()])
        .await
        .to_string();
    assert!(shown.contains("kept expired rows"), "{shown}");
    assert_eq!(node.with(|node| node.plans.len()), 1);
}

#[tokio::test]
async fn a_compaction_names_the_alarm_about_its_input() {
    let (cluster, milvus) = taken_over(eager(), &stored()).await;
    let node = start_compactor(&cluster, &milvus).await;
    compact(&cluster).await;
    planned(&node).await;
    assert!(!cluster.cli(&["check", "--objects"]).await.status.success());
    let listed = cluster.json(&["compactions", "list"]).await.to_string();
    for text in [listed, why_not(&cluster).await] {
        assert!(
            text.contains(&format!("alarm files-missing: segment {SEGMENT}")),
            "{text}"
        );
    }
}

// Rule 10.10
#[tokio::test]
async fn a_dropped_collection_leaves_no_unrecorded_file() {
    let options = Options::new(1, 0)
        .set("dataCoord.gc.dropTolerance", 1)
        .set("quorate.gc.condemnGrace", 1);
    let (cluster, milvus) = taken_over(options, &stored()).await;
    let [own, other] = [COLLECTION, OUTPUT].map(|collection| {
        let directory = cluster
            .object_store()
            .join(format!("delta_log/{collection}/{PARTITION}/{OUTPUT}"));
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("7"), "deletes").unwrap();
        directory.join("7")
    });
    cluster.json(&["gc", "adopt"]).await;
    let (key, _) = record(COLLECTION, (1, "docs"), 0, &[]);
    milvus.put(&key, "\u{26fc}", 0).await;
    cluster
        .json(&["collections", "drop", "docs", "--force-unknown"])
        .await;
    until("the file is deleted", async || {
        cluster.json(&["gc", "run"]).await;
        (!own.exists()).then_some(())
    })
    .await;
    assert!(other.exists());
}

// Rule 10.6
#[tokio::test]
async fn old_files_of_an_aborted_compaction_are_orphans() {
    let (cluster, _) = taken_over(Options::new(1, 0), &stored()).await;
    let write = |path: String, hours: u64| {
        let path = cluster.object_store().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let modified = SystemTime::now() - Duration::from_secs(hours * 3600);
        std::fs::File::create(&path)
            .unwrap()
            .set_modified(modified)
            .unwrap();
        path
    };
    let output = key_of("insert_log", OUTPUT);
    let old = write(format!("{output}/100/{DELTALOG}"), 48);
    let young = write(format!("{output}/101/{DELTALOG}"), 1);
    let live = write(
        format!("{}/100/{}", key_of("insert_log", SEGMENT), SEGMENT + 1),
        0,
    );
    // A truncated live binlog would stop the deletion of orphans.
    std::fs::write(live, "PAR1 rows PAR1").unwrap();
    let of_another_milvus = write(
        format!("insert_log/{OUTPUT}/{OUTPUT}/{OUTPUT}/100/{DELTALOG}"),
        48,
    );
    cluster.json(&["gc", "adopt"]).await;
    cluster.json(&["gc", "run", "--orphans"]).await;
    assert_eq!(
        [old.exists(), young.exists(), of_another_milvus.exists()],
        [false, true, true]
    );
}
