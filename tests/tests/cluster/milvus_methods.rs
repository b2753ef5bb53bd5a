//! What Milvus's components and tools ask DataCoord beside the write path: the answers agree with what is stored, and
//! errors are those of the real one.

use std::collections::BTreeSet;

use quorate_rpc::proto::milvus::common::{KeyValuePair, SegmentState, Status};
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    AlterCollectionRequest, GetCollectionStatisticsRequest, GetFlushedSegmentsRequest,
    GetInsertBinlogPathsRequest, GetPartitionStatisticsRequest, GetRecoveryInfoRequest,
    GetSegmentInfoChannelRequest, GetSegmentsByStatesRequest, ImportTaskRequest,
    MarkSegmentsDroppedRequest, SegmentIdRequest, SetSegmentStateRequest,
};
use quorate_rpc::proto::milvus::internal::{
    GetStatisticsChannelRequest, GetTimeTickChannelRequest, ShowConfigurationsRequest,
};
use quorate_rpc::proto::milvus::milvus::{
    CheckHealthRequest, GetFlushAllStateRequest, GetMetricsRequest, GetMetricsResponse,
};
use quorate_rpc::proto::quorate::collection::collections_client::CollectionsClient;
use quorate_rpc::proto::quorate::collection::{Collection, DescribeCollectionRequest};
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::{Value, json};
use tonic::Code;

/// Nothing has this id.
const UNKNOWN: i64 = 400_000_000_191_459_445;
const FILE: &str = "data/sample.parquet";
const ROWS: i64 = 3000;
const TTL: &str = "collection.ttl.seconds";

/// The two numbers of a Milvus status.
fn codes(status: Option<Status>) -> (i32, i32) {
    let status = status.unwrap_or_default();
    (status.code, status.error_code)
}

async fn describe(cluster: &Cluster, name: &str) -> Collection {
    let request = DescribeCollectionRequest {
        name: name.to_owned(),
        ..DescribeCollectionRequest::default()
    };
    let answer = ask!(cluster, CollectionsClient.describe_collection(request)).unwrap();
    answer.collection.unwrap()
}

/// Asks for rows in the first channel and partition of a collection.
fn rows_for(collection: &Collection) -> SegmentIdRequest {
    SegmentIdRequest {
        count: 10,
        channel_name: collection.channels[0].clone(),
        collection_id: collection.id,
        partition_id: collection.partitions[0].id,
        ..SegmentIdRequest::default()
    }
}

/// Opens a segment that takes rows.
async fn grow(cluster: &Cluster, collection: &Collection) -> i64 {
    cluster.assign(vec![rows_for(collection)]).await[0].seg_id
}

fn rows_in(stats: &[KeyValuePair]) -> i64 {
    assert_eq!(stats.len(), 1);
    assert_eq!(stats[0].key, "row_count");
    stats[0].value.parse().unwrap()
}

async fn rows_of(cluster: &Cluster, collection: i64) -> i64 {
    let request = GetCollectionStatisticsRequest {
        collection_id: collection,
        ..GetCollectionStatisticsRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.get_collection_statistics(request)).unwrap();
    assert_eq!(codes(answer.status), (0, 0));
    rows_in(&answer.stats)
}

async fn rows_of_partitions(cluster: &Cluster, collection: i64, partitions: Vec<i64>) -> i64 {
    let request = GetPartitionStatisticsRequest {
        collection_id: collection,
        partition_i_ds: partitions,
        ..GetPartitionStatisticsRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.get_partition_statistics(request)).unwrap();
    assert_eq!(codes(answer.status), (0, 0));
    rows_in(&answer.stats)
}

async fn in_states(cluster: &Cluster, collection: i64, states: &[SegmentState]) -> Vec<i64> {
    let request = GetSegmentsByStatesRequest {
        collection_id: collection,
        partition_id: -1,
        states: states.iter().map(|state| (*state).into()).collect(),
        ..GetSegmentsByStatesRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.get_segments_by_states(request)).unwrap();
    assert_eq!(codes(answer.status), (0, 0));
    answer.segments
}

async fn flushed(cluster: &Cluster, collection: i64, include_unhealthy: bool) -> Vec<i64> {
    let request = GetFlushedSegmentsRequest {
        collection_id: collection,
        partition_id: -1,
        include_unhealthy,
        ..GetFlushedSegmentsRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.get_flushed_segments(request)).unwrap();
    assert_eq!(codes(answer.status), (0, 0));
    answer.segments
}

async fn metrics(cluster: &Cluster, request: &str) -> GetMetricsResponse {
    let request = GetMetricsRequest {
        request: request.to_owned(),
        ..GetMetricsRequest::default()
    };
    ask!(cluster, DataCoordClient.get_metrics(request)).unwrap()
}

async fn mark_dropped(cluster: &Cluster, segment_ids: Vec<i64>) {
    let request = MarkSegmentsDroppedRequest {
        segment_ids,
        ..MarkSegmentsDroppedRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.mark_segments_dropped(request));
    assert_eq!(codes(Some(answer.unwrap())), (0, 0));
}

async fn is_flushed_up_to(cluster: &Cluster, flush_all_ts: u64) -> bool {
    let request = GetFlushAllStateRequest {
        flush_all_ts,
        ..GetFlushAllStateRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.get_flush_all_state(request)).unwrap();
    assert_eq!(codes(answer.status), (0, 0));
    answer.flushed
}

#[tokio::test]
async fn flushed_growing_and_deleted_rows_are_told_alike_by_every_call() {
    let options = Options::new(1, 1)
        .set("dataCoord.segment.maxRows", 1000)
        .set("dataCoord.compaction.enableAutoCompaction", false);
    let cluster = Cluster::start(options).await;
    let to_docs = ["--collection", "docs"];
    let ingest = [&["ingest", FILE, "--create"], &to_docs[..]].concat();
    cluster.json(&ingest).await;
    let deleted: Vec<String> = (100..200).map(|id: i64| id.to_string()).collect();
    let deleted = deleted.join(",");
    let delete = [&["delete", "--ids", &deleted], &to_docs[..]].concat();
    cluster.json(&delete).await;
    let before_flush = cluster.alloc_timestamps(1).await;
    let flush = [&["flush", "--wait"], &to_docs[..]].concat();
    cluster.json(&flush).await;
    let docs = describe(&cluster, "docs").await;
    let growing = grow(&cluster, &docs).await;

    // Deleted rows count until they are compacted away.
    assert_eq!(rows_of(&cluster, docs.id).await, ROWS);
    let partition = docs.partitions[0].id;
    for (partitions, rows) in [
        (vec![], ROWS),
        (vec![partition, UNKNOWN], ROWS),
        (vec![UNKNOWN], 0),
    ] {
        let told = rows_of_partitions(&cluster, docs.id, partitions).await;
        assert_eq!(told, rows);
    }

    let listed = cluster.list_segments().await;
    let ids_in = |states: &[SegmentState]| -> Vec<i64> {
        let infos = listed.iter().filter_map(|segment| segment.info.as_ref());
        let wanted = infos.filter(|info| states.contains(&info.state()));
        wanted.map(|info| info.id).collect()
    };
    let stored = [SegmentState::Flushing, SegmentState::Flushed];
    assert_eq!(
        in_states(&cluster, docs.id, &[SegmentState::Growing]).await,
        [growing]
    );
    assert_eq!(in_states(&cluster, docs.id, &stored).await, ids_in(&stored));
    assert!(
        in_states(&cluster, docs.id, &[SegmentState::Dropped])
            .await
            .is_empty()
    );
    assert_eq!(flushed(&cluster, docs.id, false).await, ids_in(&stored));
    let ever_stored = [&stored[..], &[SegmentState::Dropped]].concat();
    assert_eq!(flushed(&cluster, docs.id, true).await, ids_in(&ever_stored));

    let request = GetRecoveryInfoRequest {
        collection_id: docs.id,
        partition_id: partition,
        ..GetRecoveryInfoRequest::default()
    };
    let recovery = ask!(cluster, DataCoordClient.get_recovery_info(request)).unwrap();
    assert_eq!(codes(recovery.status), (0, 0));
    assert_eq!(recovery.channels.len(), docs.channels.len());
    let channels = recovery.channels.iter();
    let to_load: BTreeSet<i64> = channels
        .flat_map(|channel| channel.flushed_segment_ids.clone())
        .collect();
    let loaded: BTreeSet<i64> = recovery
        .binlogs
        .iter()
        .map(|logs| logs.segment_id)
        .collect();
    assert_eq!(loaded, to_load);
    let rows: i64 = recovery.binlogs.iter().map(|logs| logs.num_of_rows).sum();
    assert_eq!(rows, ROWS);

    let logs = &recovery.binlogs[0];
    let request = GetInsertBinlogPathsRequest {
        segment_id: logs.segment_id,
        ..GetInsertBinlogPathsRequest::default()
    };
    let paths = ask!(cluster, DataCoordClient.get_insert_binlog_paths(request)).unwrap();
    let told = paths.field_i_ds.into_iter().zip(paths.paths);
    let told: Vec<(i64, Vec<String>)> = told.map(|(field, list)| (field, list.values)).collect();
    let fields = logs.field_binlogs.iter().map(|field| {
        let paths = field.binlogs.iter().map(|log| log.log_path.clone());
        (field.field_id, paths.collect::<Vec<String>>())
    });
    assert_eq!(told, fields.collect::<Vec<_>>());

    let answer = metrics(&cluster, r#"{"metric_type":"system_info"}"#).await;
    assert_eq!(codes(answer.status), (0, 0));
    let topology: Value = serde_json::from_str(&answer.response).unwrap();
    let own = &topology["cluster"]["self"];
    assert_eq!(own["name"], answer.component_name);
    let healthy = listed.iter().filter(|segment| segment.state != "Dropped");
    let bytes: u64 = healthy.map(|segment| segment.size_bytes).sum();
    let expected = json!({
        "TotalBinlogSize": bytes,
        "CollectionBinlogSize": { docs.id.to_string(): bytes },
    });
    assert_eq!(own["quota_metrics"], expected, "{topology:#}");
    let node = cluster.list_nodes().await.remove(0);
    let told = &topology["cluster"]["connected_data_nodes"][0];
    assert_eq!(told["id"], node.id);
    assert_eq!(told["hardware_infos"]["ip"], node.address);
    assert_eq!(told["has_error"], false);

    assert!(is_flushed_up_to(&cluster, before_flush).await);
    assert!(!is_flushed_up_to(&cluster, 1 << 62).await);
    let health = ask!(cluster, DataCoordClient.check_health(CheckHealthRequest {})).unwrap();
    assert!(health.is_healthy && health.reasons.is_empty());

    // Its channel belongs to a data node.
    mark_dropped(&cluster, vec![growing]).await;
    let growing = in_states(&cluster, docs.id, &[SegmentState::Growing]);
    assert!(growing.await.is_empty());
    until("the deleted rows are compacted away", async || {
        let compact = [&["compact", "--wait"], &to_docs[..]].concat();
        cluster.json(&compact).await;
        (rows_of(&cluster, docs.id).await == ROWS - 100).then_some(())
    })
    .await;
    cluster.is_equal_everywhere().await;
}

#[tokio::test]
async fn what_is_not_there_is_answered_as_by_the_real_datacoord() {
    let cluster = Cluster::start(Options::new(1, 0)).await;
    assert_eq!(rows_of(&cluster, UNKNOWN).await, 0);
    let states = [SegmentState::Growing, SegmentState::Flushed];
    assert!(in_states(&cluster, UNKNOWN, &states).await.is_empty());
    assert!(flushed(&cluster, UNKNOWN, true).await.is_empty());
    // There is no channel to wait for.
    assert!(is_flushed_up_to(&cluster, 1 << 62).await);

    let request = GetRecoveryInfoRequest {
        collection_id: UNKNOWN,
        partition_id: 1,
        ..GetRecoveryInfoRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.get_recovery_info(request)).unwrap();
    assert_eq!(codes(answer.status), (100, 4));
    let request = GetInsertBinlogPathsRequest {
        segment_id: UNKNOWN,
        ..GetInsertBinlogPathsRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.get_insert_binlog_paths(request)).unwrap();
    assert_eq!(codes(answer.status), (600, 47));

    for (request, expected, reason) in [
        (
            "{",
            (65535, 1),
            "failed to decode the request: unexpected end of JSON input",
        ),
        (
            r#"{"metric_type":"zzz"}"#,
            (1200, 1),
            "metric not found[metric=zzz]",
        ),
    ] {
        let answer = metrics(&cluster, request).await;
        let status = answer.status.unwrap();
        assert_eq!(status.reason, reason);
        assert_eq!(codes(Some(status)), expected);
        assert!(answer.component_name.starts_with("datacoord"));
    }

    let request = GetTimeTickChannelRequest {};
    let answer = ask!(cluster, DataCoordClient.get_time_tick_channel(request)).unwrap();
    assert_eq!(answer.value, "by-dev-datacoord-timetick-channel");
    let request = GetSegmentInfoChannelRequest {};
    let answer = ask!(cluster, DataCoordClient.get_segment_info_channel(request)).unwrap();
    assert_eq!(answer.value, "by-dev-segment-info-channel");
    let request = GetStatisticsChannelRequest {};
    let answer = ask!(cluster, DataCoordClient.get_statistics_channel(request)).unwrap();
    assert_eq!(codes(answer.status), (500, 1));
    let request = ShowConfigurationsRequest {
        pattern: "datacoord.segment.maxrows".to_owned(),
        ..ShowConfigurationsRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.show_configurations(request)).unwrap();
    assert_eq!(answer.configuations.len(), 1);
}

#[tokio::test]
async fn segments_are_dropped_by_hand_and_set_to_no_other_state() {
    let cluster = Cluster::start(Options::new(1, 0)).await;
    let docs = cluster.create_collection("docs", 1).await;
    let segment = grow(&cluster, &docs).await;
    for (segment_id, new_state, expected) in [
        (UNKNOWN, SegmentState::Flushed, (65535, 1)),
        (UNKNOWN, SegmentState::Dropped, (0, 0)),
        (segment, SegmentState::Growing, (0, 0)),
        (segment, SegmentState::Flushed, (65535, 1)),
        (segment, SegmentState::Dropped, (0, 0)),
        (segment, SegmentState::Dropped, (0, 0)),
    ] {
        let request = SetSegmentStateRequest {
            segment_id,
            new_state: new_state.into(),
            ..SetSegmentStateRequest::default()
        };
        let answer = ask!(cluster, DataCoordClient.set_segment_state(request)).unwrap();
        assert_eq!(codes(answer.status), expected, "{segment_id} {new_state:?}");
    }
    assert_eq!(
        cluster.segment(segment).await.state(),
        SegmentState::Dropped
    );

    let other = grow(&cluster, &docs).await;
    mark_dropped(&cluster, vec![segment, other, UNKNOWN]).await;
    assert_eq!(cluster.segment(other).await.state(), SegmentState::Dropped);
    cluster.is_equal_everywhere().await;
}

#[tokio::test]
async fn bulk_inserts_are_for_a_milvus_that_is_served() {
    let cluster = Cluster::start(Options::new(1, 0)).await;
    let docs = cluster.create_collection("docs", 1).await;
    let mut client = DataCoordClient::new(cluster.plain(0).await);
    let answer = client.import(ImportTaskRequest::default()).await;
    let refusal = answer.unwrap_err();
    assert_eq!(refusal.code(), Code::Unimplemented);
    assert!(refusal.message().contains("quorate ingest"), "{refusal:?}");

    let item = SegmentIdRequest {
        is_import: true,
        ..rows_for(&docs)
    };
    let segment = cluster.assign(vec![item]).await[0].seg_id;
    let shown = cluster.segment(segment).await;
    assert_eq!(shown.state(), SegmentState::Growing);
}

#[tokio::test]
async fn rootcoord_tells_how_long_rows_live() {
    let cluster = Cluster::start(Options::new(1, 0)).await;
    let docs = cluster.create_collection("docs", 1).await;
    let pair = |key: &str, value: &str| KeyValuePair {
        key: key.to_owned(),
        value: value.to_owned(),
    };
    for (collection_id, told, expected) in [
        (UNKNOWN, vec![pair(TTL, "60")], vec![]),
        (
            docs.id,
            vec![pair("mmap.enabled", "true"), pair(TTL, "60")],
            vec![pair(TTL, "60")],
        ),
        (
            docs.id,
            vec![pair("mmap.enabled", "true")],
            vec![pair(TTL, "60")],
        ),
        (docs.id, vec![pair(TTL, "0")], vec![]),
    ] {
        let request = AlterCollectionRequest {
            collection_id,
            properties: told,
            ..AlterCollectionRequest::default()
        };
        let answer = ask!(
            cluster,
            DataCoordClient.broadcast_altered_collection(request)
        );
        assert_eq!(codes(Some(answer.unwrap())), (0, 0));
        assert_eq!(describe(&cluster, "docs").await.properties, expected);
    }
}
