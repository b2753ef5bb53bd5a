//! Channels on Milvus's data nodes: their progress and their positions.

use std::time::{Duration, SystemTime};

use prost_reflect::prost::Message;
use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::milvus::common::{MsgBase, SegmentStats, Status};
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    AddImportSegmentRequest, AddImportSegmentResponse, Binlog, ChannelWatchState, FieldBinlog,
    FlushRequest, FlushSegmentsRequest, ReportDataNodeTtMsgsRequest, SaveBinlogPathsRequest,
    SaveImportSegmentRequest, SegmentIdRequest, SegmentStartPosition,
};
use quorate_rpc::proto::milvus::msg::{DataNodeTtMsg, MsgPosition};
use quorate_rpc::proto::milvus::rootcoord::{AllocTimestampRequest, AllocTimestampResponse};
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};

use crate::milvus_mode::{COLLECTION, Milvus, alarm_named, channel_name, timestamp_at, watch_key};
use crate::milvus_move::{PARTITION, SEGMENT, key_of, record, stored, taken_over};

async fn report_tick(cluster: &Cluster, source_id: i64, tick: DataNodeTtMsg) {
    let base = Some(MsgBase {
        source_id,
        ..Default::default()
    });
    let request = ReportDataNodeTtMsgsRequest {
        base,
        msgs: vec![tick],
    };
    ask!(cluster, DataCoordClient.report_data_node_tt_msgs(request)).unwrap();
}

/// Starts a RootCoord that takes its timestamps from `clock`.
async fn start_root_coord(
    milvus: &Milvus,
    clock: impl Fn() -> u64 + Clone + Send + Sync + 'static,
) {
    let root_coord = FakeServer::new(&Memory::new(())).on_path(
        "/milvus.proto.rootcoord.RootCoord/AllocTimestamp",
        move |(), _: AllocTimestampRequest| {
            Ok(AllocTimestampResponse {
                timestamp: clock(),
                count: 1,
                ..Default::default()
            })
        },
    );
    milvus
        .start_part("rootcoord", 6, milvus.grant().await, root_coord)
        .await;
}

// Rule 5.17
#[tokio::test]
async fn a_channel_that_no_node_can_take_raises_an_alarm_and_goes_with_its_collection() {
    let statslog = FieldBinlog {
        field_id: 100,
        binlogs: vec![Binlog {
            log_id: 1,
            ..Default::default()
        }],
    };
    let mut keys = stored();
    keys.push((
        key_of("datacoord-meta/statslog", SEGMENT) + "/100",
        statslog.encode_to_vec(),
    ));
    let options = Options::new(1, 0).set("dataCoord.taskRetryBackoffMaxInterval", "100ms");
    let (cluster, milvus) = taken_over(options, &keys).await;
    milvus.start_nodes(5).await;
    let key = watch_key(5, &channel_name());
    for _ in 0..3 {
        let order = milvus.ordered(&key).await;
        milvus
            .answer_with(&key, order, ChannelWatchState::WatchFailure)
            .await;
    }
    let file = key_of("stats_log", SEGMENT) + "/100/1";
    alarm_named(&cluster, "channel-stuck", Some(&file)).await;
    assert_eq!(cluster.cli(&["status"]).await.status.code(), Some(4));
    until("there is an event", async || {
        let events = cluster.json(&["events"]).await.to_string();
        events.contains(&file).then_some(())
    })
    .await;

    milvus.store(record(COLLECTION, (1, "docs"), 2, &[])).await;
    alarm_named(&cluster, "channel-stuck", None).await;
    assert_eq!(cluster.status(0).await.unwrap().collections, 0);
}

#[tokio::test]
async fn a_channel_without_time_ticks_raises_an_alarm_that_names_the_setting() {
    let options = Options::new(1, 0).set("quorate.node.silence", "2s");
    let (cluster, milvus) = taken_over(options, &stored()).await;
    milvus.start_nodes(5).await;
    let key = watch_key(5, &channel_name());
    let order = milvus.ordered(&key).await;
    milvus.answer(&key, order).await;
    alarm_named(&cluster, "no-time-ticks", Some("dataNode.timetick.byRPC")).await;
    until("time ticks end the alarm", async || {
        let tick = DataNodeTtMsg {
            channel_name: channel_name(),
            timestamp: cluster.alloc_timestamps(1).await,
            ..Default::default()
        };
        report_tick(&cluster, 5, tick).await;
        let alarms = cluster.status(0).await?.alarms;
        (!alarms.concat().contains("no-time-ticks")).then_some(())
    })
    .await;
}

// Rules 4.2, 9.14
#[tokio::test]
async fn a_reassigned_channel_is_flushed_when_the_clock_of_root_coord_is_behind() {
    let clock = || {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(3600);
        timestamp_at(now)
    };
    let options = Options::new(1, 0).set("dataCoord.taskRetryBackoffMaxInterval", "100ms");
    let (cluster, milvus) = taken_over(options, &stored()).await;
    start_root_coord(&milvus, clock).await;
    let flushed = Memory::new(Vec::new());
    let node = FakeServer::new(&flushed).on(|flushed, request: FlushSegmentsRequest| {
        flushed.extend(request.segment_i_ds);
        Ok(Status::default())
    });
    milvus
        .start_part("datanode-5", 5, milvus.grant().await, node)
        .await;
    let key = watch_key(5, &channel_name());
    for state in [
        ChannelWatchState::WatchFailure,
        ChannelWatchState::WatchSuccess,
    ] {
        let order = milvus.ordered(&key).await;
        milvus.answer_with(&key, order, state).await;
    }
    let channel = cluster.watched(&channel_name(), Some(5)).await;
    assert!(channel.assignment_epoch > 1);

    let wanted = SegmentIdRequest {
        count: 1,
        channel_name: channel_name(),
        collection_id: COLLECTION,
        partition_id: PARTITION,
        ..Default::default()
    };
    let segment_id = cluster.assign(vec![wanted]).await[0].seg_id;
    let request = FlushRequest {
        collection_id: COLLECTION,
        ..Default::default()
    };
    let sealed = ask!(cluster, DataCoordClient.flush(request)).unwrap();
    assert_eq!(sealed.segment_i_ds, [segment_id]);
    until("the data node is asked to flush", async || {
        let tick = DataNodeTtMsg {
            channel_name: channel_name(),
            timestamp: clock(),
            segments_stats: vec![SegmentStats {
                segment_id,
                num_rows: 1,
            }],
            ..Default::default()
        };
        report_tick(&cluster, 5, tick).await;
        flushed.with(|ids| ids.contains(&segment_id).then_some(()))
    })
    .await;
}

#[tokio::test]
async fn an_imported_segment_without_a_position_gets_the_checkpoint_of_its_channel() {
    let (cluster, milvus) = taken_over(Options::new(1, 0), &stored()).await;
    let node = FakeServer::new(&Memory::new(())).on_path(
        "/milvus.proto.data.DataNode/AddImportSegment",
        |(), _: AddImportSegmentRequest| Ok(AddImportSegmentResponse::default()),
    );
    milvus
        .start_part("datanode-5", 5, milvus.grant().await, node)
        .await;
    let key = watch_key(5, &channel_name());
    let order = milvus.ordered(&key).await;
    milvus.answer(&key, order).await;
    cluster.watched(&channel_name(), Some(5)).await;

    let timestamp = cluster.alloc_timestamps(1).await;
    start_root_coord(&milvus, move || timestamp).await;
    let wanted = SegmentIdRequest {
        count: 1,
        channel_name: channel_name(),
        collection_id: COLLECTION,
        partition_id: PARTITION,
        is_import: true,
        ..Default::default()
    };
    let segment_id = cluster.assign(vec![wanted]).await[0].seg_id;
    let log = Binlog {
        entries_num: 1,
        log_size: 9,
        log_path: format!(
            "{}/100/{}",
            key_of("insert_log", segment_id),
            COLLECTION + 900
        ),
        ..Default::default()
    };
    let start = MsgPosition {
        channel_name: channel_name(),
        timestamp: 1 << 42,
        ..Default::default()
    };
    let save = SaveBinlogPathsRequest {
        segment_id,
        collection_id: COLLECTION,
        field2_binlog_paths: vec![FieldBinlog {
            field_id: 100,
            binlogs: vec![log],
        }],
        start_positions: vec![SegmentStartPosition {
            segment_id,
            start_position: Some(start),
        }],
        importing: true,
        ..Default::default()
    };
    let request = SaveImportSegmentRequest {
        segment_id,
        channel_name: channel_name(),
        collection_id: COLLECTION,
        partition_id: PARTITION,
        row_num: 1,
        save_binlog_path_req: Some(save),
        ..Default::default()
    };
    let status = ask!(cluster, DataCoordClient.save_import_segment(request)).unwrap();
    assert_eq!(status.code, 0, "{status:?}");
    let start = cluster.segment(segment_id).await.start_position.unwrap();
    assert_eq!(start.msg_id, [7; 8]);
}
