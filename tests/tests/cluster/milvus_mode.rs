//! The leader as the DataCoord of the Milvus whose metadata is in the replicas. The tests act for that Milvus: they write
//! the keys of its nodes, and answer the orders that these get.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost_reflect::prost::Message;
use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::milvus::common::StateCode;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    ChannelWatchInfo, ChannelWatchState, GetRecoveryInfoRequestV2, ReportDataNodeTtMsgsRequest,
    WatchChannelsRequest,
};
use quorate_rpc::proto::milvus::milvus::{
    CheckHealthRequest, ComponentInfo, ComponentStates, GetComponentStatesRequest,
    GetMetricsRequest, GetMetricsResponse,
};
use quorate_rpc::proto::quorate::admin::ListNodesRequest;
use quorate_rpc::proto::quorate::admin::admin_client::AdminClient;
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, PATIENCE, Signal, small_schema, until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding;
use tonic::transport::{Channel, Endpoint};

use crate::own_reads::is_of_leader;
use api::compare::{CompareResult, CompareTarget, TargetUnion};
use api::kv_client::KvClient;
use api::lease_client::LeaseClient;
use api::mvccpb::KeyValue;
use api::request_op::Request;

/// The setting with the root path of the Milvus.
const SETTING: &str = "quorate.milvus.rootPath";
pub(super) const ROOT_PATH: &str = "by-dev";
/// What all keys of the Milvus begin with, and the end of their range.
const KEYS: &str = "by-dev/meta/";
const KEYS_END: &str = "by-dev/meta0";
/// A collection that RootCoord has numbered.
pub(super) const COLLECTION: i64 = 446_000_000_000_000_001;

/// A Milvus that keeps its metadata in a replica.
pub(super) struct Milvus(Channel);

/// A data node and an index node in one process, as in a standalone Milvus.
pub(super) struct Nodes {
    /// Their sessions' keys end with it.
    pub(super) lease: i64,
    /// Their addresses, by the names of their sessions.
    addresses: BTreeMap<String, String>,
}

impl Milvus {
    pub(super) fn at(cluster: &Cluster, replica: usize) -> Self {
        let address = format!("http://{}", cluster.etcd_endpoints()[replica]);
        Self(Endpoint::from_shared(address).unwrap().connect_lazy())
    }

    /// Its keys without their common beginning; none when the replica does not answer.
    pub(super) async fn keys(&self) -> Option<BTreeMap<String, KeyValue>> {
        let range = api::RangeRequest {
            key: KEYS.into(),
            range_end: KEYS_END.into(),
            ..Default::default()
        };
        let found = KvClient::new(self.0.clone()).range(range).await.ok()?;
        let name = |kv: &KeyValue| String::from_utf8(kv.key[KEYS.len()..].to_vec()).unwrap();
        let found = found.into_inner().kvs.into_iter();
        Some(found.map(|kv| (name(&kv), kv)).collect())
    }

    pub(super) async fn put(&self, name: &str, value: impl Into<Bytes>, lease: i64) {
        let put = api::PutRequest {
            key: format!("{KEYS}{name}").into(),
            value: value.into(),
            lease,
            ..Default::default()
        };
        KvClient::new(self.0.clone()).put(put).await.unwrap();
    }

    pub(super) async fn store(&self, (name, value): (String, Vec<u8>)) {
        self.put(&name, value, 0).await;
    }

    pub(super) async fn grant(&self) -> i64 {
        let grant = api::LeaseGrantRequest { ttl: 600, id: 0 };
        let granted = LeaseClient::new(self.0.clone()).lease_grant(grant).await;
        granted.unwrap().into_inner().id
    }

    pub(super) async fn revoke(&self, id: i64) {
        let revoke = api::LeaseRevokeRequest { id };
        let revoked = LeaseClient::new(self.0.clone()).lease_revoke(revoke).await;
        revoked.unwrap();
    }

    /// Starts a part that refuses every call. Returns its address.
    pub(super) async fn start(&self, name: &str, server_id: i64, lease: i64) -> String {
        let refuses = FakeServer::new(&Memory::new(()));
        self.start_part(name, server_id, lease, refuses).await
    }

    /// Starts a part with these answers, and writes its session. Returns its address.
    pub(super) async fn start_part<S: Send + 'static>(
        &self,
        name: &str,
        server_id: i64,
        lease: i64,
        answers: FakeServer<S>,
    ) -> String {
        let address = answers.start().await.to_string();
        let session = json!({
            "ServerID": server_id, "Address": address, "Version": "2.3.5", "LeaseID": lease,
        });
        self.put(&format!("session/{name}"), session.to_string(), lease)
            .await;
        address
    }

    pub(super) async fn start_nodes(&self, server_id: i64) -> Nodes {
        let lease = self.grant().await;
        let mut addresses = BTreeMap::new();
        for role in ["datanode", "indexnode"] {
            let name = format!("{role}-{server_id}");
            let address = self.start(&name, server_id, lease).await;
            addresses.insert(name, address);
        }
        Nodes { lease, addresses }
    }

    /// Waits until this key orders a data node to watch a channel.
    pub(super) async fn ordered(&self, key: &str) -> ChannelWatchInfo {
        until("the data node is told to watch the channel", async || {
            let kv = self.keys().await?.remove(key)?;
            let order = ChannelWatchInfo::decode(kv.value).unwrap();
            (order.state() == ChannelWatchState::ToWatch).then_some(order)
        })
        .await
    }

    /// Answers an order as data nodes do: only if the key was written once.
    pub(super) async fn answer(&self, key: &str, order: ChannelWatchInfo) {
        self.answer_with(key, order, ChannelWatchState::WatchSuccess)
            .await;
    }

    pub(super) async fn answer_with(
        &self,
        key: &str,
        order: ChannelWatchInfo,
        state: ChannelWatchState,
    ) {
        let key = Bytes::from(format!("{KEYS}{key}"));
        let unchanged = api::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::Version(1)),
            ..Default::default()
        };
        let watched = ChannelWatchInfo {
            state: state.into(),
            ..order
        };
        let put = Request::RequestPut(api::PutRequest {
            key,
            value: watched.encode_to_vec().into(),
            ..Default::default()
        });
        let txn = api::TxnRequest {
            compare: vec![unchanged],
            success: vec![api::RequestOp { request: Some(put) }],
            ..Default::default()
        };
        let answered = KvClient::new(self.0.clone()).txn(txn).await.unwrap();
        let is_written = answered.into_inner().succeeded;
        assert!(is_written, "the data node finds its order changed");
    }
}

/// The timestamp of a time since 1970.
pub(super) fn timestamp_at(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap() << 18
}

/// The channel of the collection that RootCoord announces.
pub(super) fn channel_name() -> String {
    format!("by-dev-rootcoord-dml_0_{COLLECTION}v0")
}

pub(super) fn watch_key(server_id: i64, channel: &str) -> String {
    format!("channelwatch/{server_id}/{channel}")
}

/// A cluster that is the DataCoord of a Milvus.
pub(super) async fn serving(replicas: usize) -> Cluster {
    let options = Options::new(replicas, 0).patient().set(SETTING, ROOT_PATH);
    Cluster::start(options).await
}

/// Starts the only replica again, with another root path; empty: it serves no Milvus.
pub(super) async fn restart_with(cluster: &mut Cluster, root_path: &str) {
    cluster.set(SETTING, root_path);
    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    cluster.serves().await;
}

/// Waits until both coordinators are found at the leader's address, and returns their ServerID.
pub(super) async fn found_at_leader(cluster: &Cluster) -> i64 {
    until("the Milvus finds the leader", async || {
        let leader = cluster.leader().await;
        let keys = Milvus::at(cluster, leader).keys().await?;
        let address = cluster.ports(leader).client.to_string();
        let server_id = |name: &str| {
            let session: Value = serde_json::from_slice(&keys.get(name)?.value).unwrap();
            let id = session["ServerID"].as_i64()?;
            (session["Address"] == address).then_some(id)
        };
        let id = server_id("session/datacoord")?;
        (server_id("session/indexcoord")? == id).then_some(id)
    })
    .await
}

/// Waits until the cluster has these data nodes and no others.
pub(super) async fn has_nodes(cluster: &Cluster, nodes: &[&Nodes]) {
    let sessions = nodes.iter().flat_map(|nodes| nodes.addresses.clone());
    let wanted: BTreeMap<String, String> = sessions.collect();
    until("the data nodes are those of the Milvus", async || {
        let listed = ask!(cluster, AdminClient.list_nodes(ListNodesRequest::default()));
        let listed = listed.ok()?.nodes.into_iter();
        let listed = listed.map(|node| {
            let named = format!("{}node-{}", node.role, node.server_id);
            assert_eq!(node.session, named, "its role and its ServerID");
            (node.session, node.address)
        });
        let listed: BTreeMap<String, String> = listed.collect();
        (listed == wanted).then_some(())
    })
    .await;
}

/// Waits until the alarm about the Milvus has this text; with `None`, until there is no such alarm.
pub(super) async fn alarm(cluster: &Cluster, says: Option<&str>) {
    alarm_named(cluster, "milvus", says).await;
}

/// Waits until an alarm has this text; with `None`, until it is off.
pub(super) async fn alarm_named(cluster: &Cluster, name: &str, says: Option<&str>) {
    until("the alarm comes or goes", async || {
        let alarms = cluster.status(0).await?.alarms;
        let alarm = alarms
            .iter()
            .find(|alarm| alarm.starts_with(&format!("{name}:")));
        let fits = match (alarm, says) {
            (Some(alarm), Some(says)) => alarm.contains(says),
            (alarm, says) => alarm.is_none() && says.is_none(),
        };
        fits.then_some(())
    })
    .await;
}

/// Announces the channel of a new collection, as RootCoord does.
pub(super) async fn announce(cluster: &Cluster) -> String {
    let channel = channel_name();
    let request = WatchChannelsRequest {
        collection_id: COLLECTION,
        channel_names: vec![channel.clone()],
        schema: Some(small_schema()),
        ..WatchChannelsRequest::default()
    };
    let answer = ask!(cluster, DataCoordClient.watch_channels(request)).unwrap();
    assert_eq!(answer.status.map(|status| status.code), Some(0));
    channel
}

#[tokio::test]
async fn the_milvus_finds_the_next_leader_under_the_same_id() {
    let mut cluster = serving(3).await;
    let server_id = found_at_leader(&cluster).await;
    let leader = cluster.leader().await;
    cluster.kill_replica(leader).await;
    assert_eq!(found_at_leader(&cluster).await, server_id);
}

#[tokio::test]
async fn the_connections_to_a_frozen_datacoord_are_closed() {
    let mut cluster = serving(1).await;
    let mut caller = TcpStream::connect(cluster.ports(0).client).await.unwrap();
    // An answer shows that the replica has the connection, which HTTP/1.1 leaves open.
    let request = b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";
    caller.write_all(request).await.unwrap();
    caller.read_u8().await.unwrap();
    cluster.replica(0).signal(Signal::SIGSTOP).unwrap();
    let mut rest = Vec::new();
    let closed = tokio::time::timeout(PATIENCE, caller.read_to_end(&mut rest)).await;
    cluster.replica(0).signal(Signal::SIGCONT).unwrap();
    closed.expect("the connection is closed").unwrap();
}

#[tokio::test]
async fn a_data_node_gets_a_channel_by_a_key_that_is_left_to_it() {
    let cluster = serving(1).await;
    let milvus = Milvus::at(&cluster, 0);
    let nodes = milvus.start_nodes(5).await;
    has_nodes(&cluster, &[&nodes]).await;

    let channel = announce(&cluster).await;
    let key = watch_key(5, &channel);
    let order = milvus.ordered(&key).await;
    let vchannel = order.vchan.clone().unwrap();
    assert_eq!(vchannel.channel_name, channel);
    until("the leader asks for its progress", async || {
        let state = cluster.channel(&channel).await?.state;
        (state == "Watching").then_some(())
    })
    .await;
    // The leader reads all keys again meanwhile.
    let others = milvus.start_nodes(6).await;
    has_nodes(&cluster, &[&nodes, &others]).await;
    milvus.answer(&key, order).await;
    cluster.watched(&channel, Some(5)).await;
    let keys = milvus.keys().await.unwrap();
    assert_eq!(keys[&key].version, 2, "only the data node has written it");
}

#[tokio::test]
async fn a_data_node_begins_anew_with_a_channel_that_it_had_before() {
    let cluster = serving(1).await;
    let milvus = Milvus::at(&cluster, 0);
    let nodes = milvus.start_nodes(5).await;
    has_nodes(&cluster, &[&nodes]).await;
    let key = watch_key(5, &channel_name());
    let had = ChannelWatchInfo {
        state: ChannelWatchState::WatchSuccess.into(),
        op_id: 1,
        ..Default::default()
    };
    let had = String::from_utf8(had.encode_to_vec()).unwrap();
    milvus.put(&key, had, 0).await;
    let channel = announce(&cluster).await;
    let order = milvus.ordered(&key).await;
    // This fails if the key was changed instead of written anew.
    milvus.answer(&key, order).await;
    cluster.watched(&channel, Some(5)).await;
}

#[tokio::test]
async fn the_channel_of_a_data_node_whose_lease_has_ended_goes_to_another_one() {
    let cluster = serving(1).await;
    let milvus = Milvus::at(&cluster, 0);
    let first = milvus.start_nodes(5).await;
    let channel = announce(&cluster).await;
    let first_key = watch_key(5, &channel);
    let order = milvus.ordered(&first_key).await;
    milvus.answer(&first_key, order).await;
    cluster.watched(&channel, Some(5)).await;
    let second = milvus.start_nodes(6).await;
    has_nodes(&cluster, &[&first, &second]).await;

    milvus.revoke(first.lease).await;
    let second_key = watch_key(6, &channel);
    let order = milvus.ordered(&second_key).await;
    milvus.answer(&second_key, order).await;
    cluster.watched(&channel, Some(6)).await;
    has_nodes(&cluster, &[&second]).await;
    until("the first data node's key is deleted", async || {
        let keys = milvus.keys().await?;
        (!keys.contains_key(&first_key)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_standby_datacoord_loses_its_session_keys_but_keeps_its_lease() {
    let cluster = serving(1).await;
    let own = found_at_leader(&cluster).await;
    let milvus = Milvus::at(&cluster, 0);
    let lease = milvus.grant().await;
    for name in ["datacoord-30", "indexcoord-30", "querycoord-30"] {
        milvus.start(name, 30, lease).await;
    }
    let keys = until("only the other role is left", async || {
        let keys = milvus.keys().await?;
        let left = keys.keys().filter(|key| key.ends_with("-30"));
        left.eq(["session/querycoord-30"]).then_some(keys)
    })
    .await;
    assert!(keys.contains_key(&format!("session/datacoord-{own}")));
}

#[tokio::test]
async fn another_datacoord_keeps_its_place_until_it_ends() {
    let mut cluster = Cluster::start(Options::new(1, 0)).await;
    let milvus = Milvus::at(&cluster, 0);
    let lease = milvus.grant().await;
    let address = milvus.start("datacoord", 3, lease).await;
    restart_with(&mut cluster, ROOT_PATH).await;
    alarm(&cluster, Some(&address)).await;
    let keys = until("the replica answers", async || milvus.keys().await).await;
    assert_eq!(keys["session/datacoord"].version, 1);
    assert!(!keys.contains_key("session/indexcoord"));

    milvus.revoke(lease).await;
    found_at_leader(&cluster).await;
    alarm(&cluster, None).await;
}

#[tokio::test]
async fn a_milvus_with_segments_of_its_own_datacoord_is_left_alone() {
    let mut cluster = Cluster::start(Options::new(1, 0)).await;
    let milvus = Milvus::at(&cluster, 0);
    let segment = "datacoord-meta/s/1/2/3";
    milvus.put(segment, String::new(), 0).await;
    restart_with(&mut cluster, ROOT_PATH).await;
    alarm(&cluster, Some("has stored channels or segments")).await;
    let keys = until("the replica answers", async || milvus.keys().await).await;
    assert!(keys.into_keys().eq([segment]));
}

#[tokio::test]
async fn a_cluster_with_collections_of_its_own_serves_no_milvus() {
    let mut cluster = Cluster::start(Options::new(1, 0)).await;
    cluster.create_collection("docs", 1).await;
    restart_with(&mut cluster, ROOT_PATH).await;
    alarm(&cluster, Some("created directly in Quorate")).await;
    let milvus = Milvus::at(&cluster, 0);
    let keys = until("the replica answers", async || milvus.keys().await).await;
    assert!(keys.is_empty());
}

#[tokio::test]
async fn another_milvus_is_served_when_nothing_of_the_first_is_here() {
    let mut cluster = serving(1).await;
    found_at_leader(&cluster).await;
    restart_with(&mut cluster, "other").await;
    let milvus = Milvus::at(&cluster, 0);
    until("the first Milvus finds no DataCoord here", async || {
        let keys = milvus.keys().await?.into_keys();
        keys.eq(["session/id"]).then_some(())
    })
    .await;

    restart_with(&mut cluster, ROOT_PATH).await;
    found_at_leader(&cluster).await;
    announce(&cluster).await;
    restart_with(&mut cluster, "other").await;
    alarm(&cluster, Some("by-dev/meta/session/")).await;
    found_at_leader(&cluster).await;
}

#[tokio::test]
async fn without_the_setting_the_place_of_the_datacoord_is_free_again() {
    let mut cluster = serving(1).await;
    let milvus = Milvus::at(&cluster, 0);
    found_at_leader(&cluster).await;
    let nodes = milvus.start_nodes(5).await;
    has_nodes(&cluster, &[&nodes]).await;
    restart_with(&mut cluster, "").await;
    until("only the keys of the Milvus itself are left", async || {
        let keys = milvus.keys().await?.into_keys();
        let own = ["session/datanode-5", "session/id", "session/indexnode-5"];
        keys.eq(own).then_some(())
    })
    .await;
    has_nodes(&cluster, &[]).await;
}

#[tokio::test]
async fn a_replica_without_the_setting_leaves_what_readers_ask_to_the_leader() {
    let mut cluster = serving(3).await;
    found_at_leader(&cluster).await;
    let leader = cluster.leader().await;
    let [odd, other] = [1, 2].map(|step| (leader + step) % 3);
    cluster.set(SETTING, "");
    cluster.kill_replica(odd).await;
    cluster.start_replica(odd);
    let ask = async |replica: usize| {
        let mut reader = DataCoordClient::new(cluster.plain(replica).await);
        let request = GetRecoveryInfoRequestV2::default();
        let answer = reader.get_recovery_info_v2(request).await.ok()?;
        Some(is_of_leader(&answer))
    };
    until("the other one answers itself", async || {
        let by_leader = ask(other).await?;
        (!by_leader).then_some(())
    })
    .await;
    let by_leader = until("the replica answers", async || ask(odd).await).await;
    assert!(by_leader, "its own answer could be another one");
}

#[tokio::test]
async fn a_data_node_of_quorate_is_refused_and_its_log_names_the_setting() {
    let mut cluster = serving(1).await;
    cluster.start_data_node(0);
    until("the data node is refused", async || {
        let log = cluster.data_node_log(0);
        log.contains(SETTING).then_some(())
    })
    .await;
    has_nodes(&cluster, &[]).await;
}

/// A data node that works, and tells this load.
fn working(load: &Value) -> FakeServer<()> {
    let load = load.to_string();
    FakeServer::new(&Memory::new(()))
        .on(|_, _: GetComponentStatesRequest| {
            let state = ComponentInfo {
                state_code: StateCode::Healthy.into(),
                ..ComponentInfo::default()
            };
            Ok(ComponentStates {
                state: Some(state),
                ..ComponentStates::default()
            })
        })
        .on_path(
            "/milvus.proto.data.DataNode/GetMetrics",
            move |_, _: GetMetricsRequest| {
                Ok(GetMetricsResponse {
                    response: load.clone(),
                    ..GetMetricsResponse::default()
                })
            },
        )
}

/// The nodes in the answer to GetMetrics, once there are two of them.
async fn two_nodes(cluster: &Cluster) -> [Value; 2] {
    until("both nodes are told", async || {
        let request = GetMetricsRequest {
            request: r#"{"metric_type":"system_info"}"#.to_owned(),
            ..GetMetricsRequest::default()
        };
        let answer = ask!(cluster, DataCoordClient.get_metrics(request)).ok()?;
        let topology: Value = serde_json::from_str(&answer.response).unwrap();
        let [data, index] = ["connected_data_nodes", "connected_index_nodes"]
            .map(|list| topology["cluster"][list].get(0).cloned());
        Some([data?, index?])
    })
    .await
}

#[tokio::test]
async fn the_milvus_is_told_the_load_of_its_nodes_and_which_do_not_work() {
    let cluster = serving(1).await;
    let milvus = Milvus::at(&cluster, 0);
    let lease = milvus.grant().await;
    let load = json!({
        "id": 5,
        "system_info": { "deploy_mode": "STANDALONE" },
        "quota_metrics": { "Hms": { "memory_usage": 7 }, "Fgm": { "MinFlowGraphTt": u64::MAX } },
    });
    let answers = working(&load);
    milvus.start_part("datanode-5", 5, lease, answers).await;
    milvus.start("indexnode-5", 5, lease).await;
    let [data, index] = two_nodes(&cluster).await;
    assert_eq!(data, load);
    assert_eq!(index["name"], "indexnode5");
    assert_eq!(index["has_error"], true);

    let request = GetMetricsRequest {
        request: r#"{"metric_type":"system_info"}"#.to_owned(),
        ..GetMetricsRequest::default()
    };
    let topology = ask!(cluster, DataCoordClient.get_metrics(request))
        .unwrap()
        .response;
    let own = &serde_json::from_str::<Value>(&topology).unwrap()["cluster"]["self"];
    assert_eq!(own["system_info"]["deploy_mode"], "STANDALONE");
    for figure in ["cpu_core_count", "memory", "memory_usage"] {
        assert!(own["hardware_infos"][figure].as_u64() > Some(0), "{own}");
    }
    assert!(own["system_info"]["system_version"].is_string() && own["created_time"].is_string());

    let health = async || {
        let asked = ask!(cluster, DataCoordClient.check_health(CheckHealthRequest {}));
        asked.unwrap()
    };
    let healthy = health().await;
    assert!(healthy.is_healthy, "{:?}", healthy.reasons);
    milvus.start("datanode-6", 6, lease).await;
    until("the node that refuses every call is named", async || {
        let told = health().await;
        let names = |reason: &String| reason.starts_with("data node 6: ");
        (!told.is_healthy && told.reasons.iter().any(names)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn requests_compressed_with_zstd_are_served_by_every_replica() {
    let cluster = serving(3).await;
    found_at_leader(&cluster).await;
    for replica in 0..3 {
        let client = DataCoordClient::new(cluster.plain(replica).await);
        let mut client = client.send_compressed(CompressionEncoding::Zstd);
        // One is forwarded on a stream that requests share, the other alone.
        let ticks = ReportDataNodeTtMsgsRequest {
            msgs: vec![Default::default()],
            ..Default::default()
        };
        let status = client.report_data_node_tt_msgs(ticks).await.unwrap();
        assert_eq!(status.into_inner().code, 0);
        let health = client.check_health(CheckHealthRequest {}).await.unwrap();
        assert!(health.into_inner().is_healthy);
    }
}
