//! Index builds on Milvus's index nodes.

use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::milvus::common::{IndexState, Status};
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::index::{
    CreateIndexRequest, CreateJobRequest, DropIndexRequest, DropJobsRequest, GetIndexInfoRequest,
    GetIndexStateRequest, GetJobStatsRequest, GetJobStatsResponse, IndexTaskInfo, QueryJobsRequest,
    QueryJobsResponse,
};
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::json;

use crate::milvus_mode::{COLLECTION, Milvus, alarm_named};
use crate::milvus_move::{
    SEGMENT, index_type, move_all, stored, stored_build, stored_copy, stored_index, taken_over,
};

/// A segment that is large enough for an index node.
const LARGE: i64 = SEGMENT + 100;

/// What an index node knows: its builds, and the state that it reports for all of them.
struct Builder {
    jobs: Vec<CreateJobRequest>,
    state: IndexState,
    slots: i64,
    has_disk: bool,
}

fn builder(state: IndexState) -> (Memory<Builder>, FakeServer<Builder>) {
    let node = Memory::new(Builder {
        jobs: Vec::new(),
        state,
        slots: 1,
        has_disk: false,
    });
    let server = FakeServer::new(&node)
        .on_path(
            "/milvus.proto.index.IndexNode/GetJobStats",
            |node, _: GetJobStatsRequest| {
                Ok(GetJobStatsResponse {
                    task_slots: node.slots,
                    enable_disk: node.has_disk,
                    ..Default::default()
                })
            },
        )
        .on(|_, _: DropJobsRequest| Ok(Status::default()))
        .on(|node, job: CreateJobRequest| {
            node.jobs.push(job);
            Ok(Status::default())
        })
        .on(|node, _: QueryJobsRequest| {
            let infos = node.jobs.iter().map(|job| IndexTaskInfo {
                build_id: job.build_id,
                state: node.state.into(),
                index_file_keys: vec!["IVF".into()],
                fail_reason: "out of memory".into(),
                current_index_version: job.current_index_version,
                ..Default::default()
            });
            Ok(QueryJobsResponse {
                index_infos: infos.collect(),
                ..Default::default()
            })
        });
    (node, server)
}

async fn start_builder(milvus: &Milvus, state: IndexState) -> Memory<Builder> {
    let (node, server) = builder(state);
    milvus
        .start_part("indexnode-5", 5, milvus.grant().await, server)
        .await;
    node
}

/// The engine version that query nodes get, once the segment's index is built.
async fn engine_version(cluster: &Cluster, segment: i64) -> i32 {
    until("the index is built", async || {
        let request = GetIndexInfoRequest {
            collection_id: COLLECTION,
            segment_i_ds: vec![segment],
            ..Default::default()
        };
        let response = ask!(cluster, DataCoordClient.get_index_infos(request)).ok()?;
        let built = response.segment_info[&segment].index_infos.first()?;
        Some(built.current_index_version)
    })
    .await
}

// Rule 8.8
#[tokio::test]
async fn an_index_keeps_its_engine_version_through_a_takeover_and_back() {
    let newer = SEGMENT + 10;
    let builds = [stored_build(SEGMENT, 0), stored_build(newer, 1)];
    let keys = [
        stored(),
        stored_copy(newer, 10),
        vec![stored_index()],
        builds.to_vec(),
    ]
    .concat();
    let (mut cluster, milvus) = taken_over(Options::new(1, 0), &keys).await;
    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    assert_eq!(engine_version(&cluster, SEGMENT).await, 0);
    assert_eq!(engine_version(&cluster, newer).await, 1);
    move_all(&cluster, true).await;
    let keys = until("the replica responds", async || milvus.keys().await).await;
    for (name, value) in builds {
        assert_eq!(keys[&name].value, value, "{name}");
    }
}

#[tokio::test]
async fn a_new_build_gets_the_lowest_engine_version_of_the_query_nodes() {
    for (versions, lowest) in [([1, 1], 1), ([1, 0], 0)] {
        let keys = [stored(), stored_copy(LARGE, 5000), vec![stored_index()]].concat();
        let (cluster, milvus) = taken_over(Options::new(1, 0), &keys).await;
        for (id, version) in (6..).zip(versions) {
            let session = json!({
                "ServerID": id, "Address": "127.0.0.1:1", "Version": "2.3.5",
                "IndexEngineVersion": { "CurrentIndexVersion": version },
            });
            milvus
                .put(&format!("session/querynode-{id}"), session.to_string(), 0)
                .await;
        }
        let node = start_builder(&milvus, IndexState::Finished).await;
        assert_eq!(engine_version(&cluster, LARGE).await, lowest);
        assert_eq!(node.with(|node| node.jobs[0].current_index_version), lowest);
    }
}

async fn create_index(cluster: &Cluster, field_id: i64, kind: &str) -> Status {
    let request = CreateIndexRequest {
        collection_id: COLLECTION,
        field_id,
        index_params: index_type(kind),
        ..Default::default()
    };
    ask!(cluster, DataCoordClient.create_index(request)).unwrap()
}

#[tokio::test]
async fn a_disk_index_needs_an_index_node_with_a_disk() {
    let (cluster, milvus) = taken_over(Options::new(1, 0), &stored()).await;
    let node = start_builder(&milvus, IndexState::Finished).await;
    until("the node is known", async || {
        cluster.list_nodes().await.pop()
    })
    .await;
    let rejected = create_index(&cluster, 101, "DISKANN").await;
    assert_eq!(
        (rejected.code, &*rejected.reason),
        (701, "index type not supported[indexType=DISKANN]")
    );
    node.with(|node| node.has_disk = true);
    assert_eq!(create_index(&cluster, 101, "DISKANN").await.code, 0);
}

// Rule 8.9
#[tokio::test]
async fn an_index_node_gets_as_many_builds_as_it_has_slots() {
    for slots in [1, 3] {
        let large = (0..4).flat_map(|at| stored_copy(LARGE + 10 * at, 5000));
        let small = LARGE + 100;
        let keys = [
            stored(),
            large.collect(),
            stored_copy(small, 10),
            vec![stored_index()],
        ]
        .concat();
        let options = Options::new(1, 0).set("dataCoord.enableCompaction", false);
        let (cluster, milvus) = taken_over(options, &keys).await;
        let (node, server) = builder(IndexState::InProgress);
        node.with(|node| node.slots = slots);
        milvus
            .start_part("indexnode-5", 5, milvus.grant().await, server)
            .await;
        let builds = || node.with(|node| node.jobs.len() as i64);
        until("its slots are in use", async || {
            (builds() >= slots).then_some(())
        })
        .await;
        // A segment that needs no files does not wait for one.
        engine_version(&cluster, small).await;
        until("one more segment waits for a slot", async || {
            let id = (LARGE + 10 * slots).to_string();
            let shown = cluster.json(&["segments", "show", &id]).await.to_string();
            shown.contains("free slot").then_some(())
        })
        .await;
        assert_eq!(builds(), slots);
    }
}

#[tokio::test]
async fn a_failed_scalar_index_fails_and_raises_an_alarm_until_it_is_dropped() {
    let keys = [stored(), stored_copy(LARGE, 5000)].concat();
    let (cluster, milvus) = taken_over(Options::new(1, 0), &keys).await;
    let node = start_builder(&milvus, IndexState::Failed).await;
    assert_eq!(create_index(&cluster, 100, "STL_SORT").await.code, 0);
    alarm_named(&cluster, "index-stuck", Some("out of memory")).await;
    let request = GetIndexStateRequest {
        collection_id: COLLECTION,
        ..Default::default()
    };
    let state = ask!(cluster, DataCoordClient.get_index_state(request)).unwrap();
    assert_eq!(state.state(), IndexState::Failed);
    assert_eq!(node.with(|node| node.jobs.len()), 1);
    let request = DropIndexRequest {
        collection_id: COLLECTION,
        ..Default::default()
    };
    ask!(cluster, DataCoordClient.drop_index(request)).unwrap();
    alarm_named(&cluster, "index-stuck", None).await;
}

#[tokio::test]
async fn an_index_that_is_never_built_raises_an_alarm_with_the_cause() {
    let keys = [stored(), stored_copy(LARGE, 5000), vec![stored_index()]].concat();
    let options = Options::new(1, 0)
        .set("quorate.node.silence", "1s")
        .set("dataCoord.taskRetryBackoffMaxInterval", "100ms");
    let (cluster, milvus) = taken_over(options, &keys).await;
    milvus.start("proxy-5", 5, milvus.grant().await).await;
    alarm_named(&cluster, "index-stuck", Some("no index node")).await;
    let node = start_builder(&milvus, IndexState::Retry).await;
    alarm_named(&cluster, "index-stuck", Some("out of memory")).await;
    node.with(|node| node.state = IndexState::Finished);
    alarm_named(&cluster, "index-stuck", None).await;
}
