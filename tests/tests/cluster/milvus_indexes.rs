//! Index builds on Milvus's index nodes.

use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::milvus::common::{IndexState, Status};
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::index::{
    CreateJobRequest, DropJobsRequest, GetIndexInfoRequest, IndexTaskInfo, QueryJobsRequest,
    QueryJobsResponse,
};
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::json;

use crate::milvus_mode::{COLLECTION, Milvus};
use crate::milvus_move::{
    SEGMENT, move_all, stored, stored_build, stored_copy, stored_index, taken_over,
};

/// A segment that is large enough for an index node.
const LARGE: i64 = SEGMENT + 100;

/// What an index node knows: its builds, and the state that it reports for all of them.
struct Builder {
    jobs: Vec<CreateJobRequest>,
    state: IndexState,
}

fn builder(state: IndexState) -> (Memory<Builder>, FakeServer<Builder>) {
    let node = Memory::new(Builder {
        jobs: Vec::new(),
        state,
    });
    let server = FakeServer::new(&node)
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
