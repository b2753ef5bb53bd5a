//! Compactions on Milvus's data nodes, and the files that they leave.

use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::milvus::common::{CompactionState, MsgBase, SegmentState, Status};
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    Binlog, CompactionPlan, CompactionPlanResult, CompactionSegment, CompactionStateRequest,
    CompactionStateResponse, FieldBinlog, SaveBinlogPathsRequest,
};
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};

use crate::milvus_mode::{COLLECTION, Milvus, channel_name, watch_key};
use crate::milvus_move::{PARTITION, SEGMENT, key_of, stored, taken_over};

const NODE: i64 = 5;
/// Ids that the data node takes from RootCoord.
const OUTPUT: i64 = COLLECTION + 1000;
const DELTALOG: i64 = COLLECTION + 2000;

/// What a data node knows: its plans, and the rows that they leave once they are complete.
#[derive(Default)]
struct Compactor {
    plans: Vec<CompactionPlan>,
    rows: Option<i64>,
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

fn result_of(plan: &CompactionPlan, rows: Option<i64>) -> CompactionPlanResult {
    let output = rows.map(|rows| CompactionSegment {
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
            let results = node.plans.iter().map(|plan| result_of(plan, node.rows));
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
    Options::new(1, 0)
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
