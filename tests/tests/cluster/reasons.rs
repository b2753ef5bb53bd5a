//! Why something has not happened yet: each answer names the rule, the numbers and the time of the next check.

use quorate_rpc::proto::milvus::common::SegmentStats;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    Binlog, CheckPoint, FieldBinlog, ReportDataNodeTtMsgsRequest, SaveBinlogPathsRequest,
    SegmentIdRequest, SegmentLevel, UpdateChannelCheckpointRequest,
};
use quorate_rpc::proto::milvus::msg::{DataNodeTtMsg, MsgPosition};
use quorate_rpc::proto::quorate::collection::Collection;
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, FakeDataNode, Options, curl, until};
use serde_json::{Value, json};

/// A data node that does nothing by itself, and a collection whose channel it owns.
struct World {
    cluster: Cluster,
    node: FakeDataNode,
    collection: Collection,
}

impl World {
    async fn new(options: Options) -> Self {
        let options = options
            .set("quorate.node.lease", "300s")
            .set("dataCoord.segment.maxRows", 1000)
            .set("dataCoord.segment.sealProportionJitter", 0)
            .set("dataCoord.compaction.triggerInterval", "30s")
            .set("dataCoord.gc.interval", "30s");
        let cluster = Cluster::start(options).await;
        let collection = cluster.create_collection("docs", 1).await;
        let channel = &collection.channels[0];
        let why = reasons(&cluster, &["channels", "show", channel]).await;
        is_waiting(&why[0], "assigned", &["5.4"]);

        let node = FakeDataNode::start(&cluster).await;
        cluster.watched(channel, Some(node.id)).await;
        let why = reasons(&cluster, &["channels", "show", channel]).await;
        assert_eq!(why, json!([]));
        Self {
            cluster,
            node,
            collection,
        }
    }

    fn channel(&self) -> String {
        self.collection.channels[0].clone()
    }

    /// A segment with granted rows.
    async fn grow(&self) -> i64 {
        let item = SegmentIdRequest {
            count: 600,
            channel_name: self.channel(),
            collection_id: self.collection.id,
            partition_id: self.collection.partitions[0].id,
            ..SegmentIdRequest::default()
        };
        self.cluster.assign(vec![item]).await[0].seg_id
    }

    async fn why(&self, segment: i64) -> Value {
        reasons(&self.cluster, &["segments", "show", &segment.to_string()]).await
    }

    /// Reports how many rows of a segment the data node has.
    async fn tick(&self, segment: i64, rows: i64) {
        let now = self.cluster.alloc_timestamps(1).await;
        self.tick_at(now, segment, rows).await;
    }

    /// Sends time ticks until the data node is asked once more to flush the segment.
    async fn tick_until_asked(&self, segment: i64) {
        let before = self.node.flushes().len();
        until("the owner is asked to flush", async || {
            self.tick(segment, 42).await;
            self.node.flushes()[before..]
                .contains(&segment)
                .then_some(())
        })
        .await;
    }

    async fn tick_at(&self, timestamp: u64, segment: i64, rows: i64) {
        let tick = DataNodeTtMsg {
            base: self.node.base(),
            channel_name: self.channel(),
            timestamp,
            segments_stats: vec![SegmentStats {
                segment_id: segment,
                num_rows: rows,
            }],
        };
        let request = ReportDataNodeTtMsgsRequest {
            base: self.node.base(),
            msgs: vec![tick],
        };
        let told = ask!(
            self.cluster,
            DataCoordClient.report_data_node_tt_msgs(request)
        );
        assert_eq!(told.unwrap().code, 0);
    }

    async fn position(&self) -> Option<MsgPosition> {
        Some(MsgPosition {
            channel_name: self.channel(),
            msg_id: vec![1],
            timestamp: self.cluster.alloc_timestamps(1).await,
            ..MsgPosition::default()
        })
    }

    /// The last save of a segment, with one file of rows or deletes.
    async fn save(&self, segment: i64, level: SegmentLevel, log_id: i64) {
        let log = Binlog {
            log_id,
            entries_num: 100,
            log_size: 800,
            ..Binlog::default()
        };
        let logs = vec![FieldBinlog {
            field_id: if level == SegmentLevel::L0 { 0 } else { 100 },
            binlogs: vec![log],
        }];
        let (rows, deletes) = match level {
            SegmentLevel::L0 => (Vec::new(), logs),
            _ => (logs, Vec::new()),
        };
        let request = SaveBinlogPathsRequest {
            base: self.node.base(),
            segment_id: segment,
            collection_id: self.collection.id,
            partition_id: self.collection.partitions[0].id,
            channel: self.channel(),
            seg_level: level.into(),
            field2_binlog_paths: rows,
            deltalogs: deletes,
            check_points: vec![CheckPoint {
                segment_id: segment,
                position: self.position().await,
                num_of_rows: 100,
            }],
            flushed: true,
            ..SaveBinlogPathsRequest::default()
        };
        let saved = ask!(self.cluster, DataCoordClient.save_binlog_paths(request)).unwrap();
        assert_eq!(saved.code, 0, "{}", saved.reason);
        until("the segment is flushed", async || {
            let segments = self.cluster.list_segments().await;
            let is_it = |info: &quorate_rpc::proto::milvus::data::SegmentInfo| info.id == segment;
            let mut segments = segments.iter();
            let listed = segments.find(|listed| listed.info.as_ref().is_some_and(is_it))?;
            (listed.state == "Flushed").then_some(())
        })
        .await;
    }

    async fn checkpoint(&self) {
        let request = UpdateChannelCheckpointRequest {
            base: self.node.base(),
            v_channel: self.channel(),
            position: self.position().await,
            ..UpdateChannelCheckpointRequest::default()
        };
        let told = ask!(
            self.cluster,
            DataCoordClient.update_channel_checkpoint(request)
        );
        assert_eq!(told.unwrap().code, 0);
    }
}

/// The reasons that a command gives for what has not happened yet.
async fn reasons(cluster: &Cluster, command: &[&str]) -> Value {
    cluster.json(command).await["reasons"].take()
}

/// Asserts that something has not happened because of these rules, and is checked again within a minute.
#[track_caller]
fn is_waiting(why: &Value, not_yet: &str, rules: &[&str]) {
    assert_eq!(why["not_yet"], not_yet, "{why:#}");
    assert_eq!(why["rules"], json!(rules), "{why:#}");
    assert!(why["next_look_ms"].as_u64().unwrap() <= 60_000, "{why:#}");
}

/// The current value of a measure, and its limit.
#[track_caller]
fn measure(why: &Value, name: &str) -> (u64, u64) {
    let mut measures = why["measures"].as_array().unwrap().iter();
    let measure = measures.find(|measure| measure["name"] == name).unwrap();
    let number = |field: &str| measure[field].as_u64().unwrap();
    (number("value"), number("limit"))
}

// Rules 2.8, 3.8, 4.2
#[tokio::test]
async fn a_segment_waits_to_be_full_and_then_for_its_writers() {
    // Grants last for the whole test.
    let options = Options::new(3, 0).set("dataCoord.segment.assignmentExpiration", "600s");
    let world = World::new(options).await;
    let sealed = world.grow().await;
    world.tick(sealed, 42).await;
    let why = world.why(sealed).await;
    is_waiting(&why[0], "sealed", &["3.2", "3.3", "3.4"]);
    assert_eq!(measure(&why[0], "rows"), (42, 900));
    let (size_bytes, _) = measure(&why[0], "size_bytes");
    assert!(size_bytes > 0, "rows in memory count with an estimate");
    let asked = format!("GET /api/v1/reasons?segment_id={sealed}");
    let address = world.cluster.ports(1).client;
    let (code, answer) = curl(address, &asked, "").await;
    assert_eq!(code, 200, "{answer}");
    let told = &answer["reasons"][0];
    assert_eq!(told["rules"], why[0]["rules"]);
    assert!(told["measures"][0]["limit"].is_string(), "{told}");
    assert_eq!(curl(address, "GET /api/v1/reasons", "").await.0, 400);

    world.cluster.json(&["flush", "--collection", "docs"]).await;
    let why = world.why(sealed).await;
    is_waiting(&why[0], "flushed", &["4.2"]);
    let (tick, last_grant) = measure(&why[0], "time_tick_ts");
    assert!(0 < tick && tick < last_grant, "{why:#}");

    // The next leader does not know its predecessor's grants.
    let inherited = world.grow().await;
    assert_eq!(world.why(inherited).await[1], Value::Null);
    world.cluster.json(&["leader", "transfer"]).await;
    let why = world.why(inherited).await;
    is_waiting(&why[0], "sealed", &["3.2", "3.3", "3.4"]);
    is_waiting(&why[1], "given rows", &["2.8"]);
    world.tick(inherited, 7).await;
    let why = world.why(inherited).await;
    let (tick, floor) = measure(&why[1], "time_tick_ts");
    assert!(0 < tick && tick < floor, "{why:#}");
    is_waiting(&world.why(sealed).await[0], "flushed", &["4.2"]);
}

// Rule 4.2
#[tokio::test]
async fn a_new_owner_is_asked_to_flush_only_after_its_own_time_tick() {
    let options = Options::new(1, 0).set("dataCoord.segmentFlushInterval", "10ms");
    let mut world = World::new(options).await;
    let segment = world.grow().await;
    world.cluster.json(&["flush", "--collection", "docs"]).await;
    world.tick_until_asked(segment).await;

    let next = FakeDataNode::start(&world.cluster).await;
    let previous = std::mem::replace(&mut world.node, next);
    let cluster = &world.cluster;
    cluster
        .json(&["nodes", "drain", &previous.id.to_string()])
        .await;
    cluster.watched(&world.channel(), Some(world.node.id)).await;
    let why = world.why(segment).await;
    is_waiting(&why[0], "flushed", &["4.2"]);
    assert_eq!(measure(&why[0], "time_tick_ts").0, 0);
    assert_eq!(world.node.flushes(), [0; 0]);
    world.tick_until_asked(segment).await;
}

// Rules 4.2, 5.8
#[tokio::test]
async fn a_delayed_time_tick_does_not_count_after_a_channel_returns_to_its_node() {
    let options = Options::new(1, 0)
        .set("dataCoord.segmentFlushInterval", "10ms")
        .set("quorate.node.flushTimeout", "2s");
    let world = World::new(options).await;
    let (cluster, channel) = (&world.cluster, world.channel());
    let segment = world.grow().await;
    cluster.json(&["flush", "--collection", "docs"]).await;
    world.tick_until_asked(segment).await;
    let delayed = cluster.alloc_timestamps(1).await;

    // The node saves nothing, so it loses the channel, and no other node can take it.
    let epoch = async || cluster.watched(&channel, None).await.assignment_epoch;
    let first = epoch().await;
    let why = until("a later assignment gets the delayed tick", async || {
        let later = Some(epoch().await).filter(|epoch| *epoch > first)?;
        world.tick_at(delayed, segment, 42).await;
        let why = world.why(segment).await;
        (epoch().await == later).then_some(why)
    })
    .await;
    assert_eq!(measure(&why[0], "time_tick_ts").0, 0);
    world.tick_until_asked(segment).await;
}

// Rules 4.2, 5.11
#[tokio::test]
async fn a_delayed_time_tick_does_not_count_after_a_channel_returns_from_another_node() {
    let options = Options::new(1, 0).set("dataCoord.segmentFlushInterval", "10ms");
    let world = World::new(options).await;
    let (cluster, channel) = (&world.cluster, world.channel());
    let segment = world.grow().await;
    cluster.json(&["flush", "--collection", "docs"]).await;
    world.tick_until_asked(segment).await;
    let delayed = cluster.alloc_timestamps(1).await;

    let other = FakeDataNode::start(cluster).await;
    for (from, to) in [(world.node.id, other.id), (other.id, world.node.id)] {
        let from = from.to_string();
        cluster.json(&["nodes", "drain", &from]).await;
        cluster.watched(&channel, Some(to)).await;
        cluster.json(&["nodes", "undrain", &from]).await;
    }
    world.tick_at(delayed, segment, 42).await;
    let why = world.why(segment).await;
    is_waiting(&why[0], "flushed", &["4.2"]);
    assert_eq!(measure(&why[0], "time_tick_ts").0, 0);
    world.tick_until_asked(segment).await;
}

#[tokio::test]
async fn a_flushed_segment_waits_for_deletes_and_a_dropped_one_for_its_time() {
    let setting = "dataCoord.compaction.levelzero.forceTrigger.deltalogMinNum";
    let world = World::new(Options::new(1, 0).set(setting, 1)).await;
    let segment = world.grow().await;
    world.save(segment, SegmentLevel::L1, 1).await;
    let why = world.why(segment).await;
    is_waiting(&why[0], "compacted", &["7.9"]);
    assert_eq!(measure(&why[0], "small_segments"), (1, 4));

    // A data node that cannot be called gets no work.
    world.node.set_silent(true);
    until("the leader knows", async || {
        let nodes = world.cluster.list_nodes().await;
        nodes
            .iter()
            .all(|node| !node.problem.is_empty())
            .then_some(())
    })
    .await;
    let deletes = world.cluster.alloc_ids(1).await;
    world.save(deletes, SegmentLevel::L0, 2).await;
    let why = world.why(deletes).await;
    is_waiting(&why[0], "compacted", &["7.4"]);
    world.checkpoint().await;
    let why = world.why(segment).await;
    is_waiting(&why[0], "compacted", &["7.3", "7.6"]);
    assert_eq!(measure(&why[0], "delete_files"), (1, 1));
    for why in [&why[1], &world.why(deletes).await[0]] {
        is_waiting(why, "compacted", &["7.1"]);
    }

    let index = ["index", "create", "--collection", "docs", "--field", "v"];
    world.cluster.json(&index).await;
    let show = ["index", "show", "v", "--collection", "docs"];
    let why = until("the build is opened", async || {
        let why = reasons(&world.cluster, &show).await;
        (why[0]["rules"] != json!(["8.2"])).then_some(why)
    })
    .await;
    is_waiting(&why[0], "indexed", &["8.4"]);
    assert_eq!(why[0]["of"], format!("segment {segment}"));
    let of_segment = world.why(segment).await;
    assert_eq!(of_segment[2]["of"], "index v", "{of_segment:#}");

    world.cluster.json(&["collections", "drop", "docs"]).await;
    let why = world.why(segment).await;
    is_waiting(&why[0], "collected", &["10.2"]);
    let (dropped_for_ms, tolerance_ms) = measure(&why[0], "dropped_for_ms");
    assert!(dropped_for_ms < 60_000, "{why:#}");
    assert_eq!(tolerance_ms, 86_400_000);
}
