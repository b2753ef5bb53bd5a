//! With two of three replicas away, the one that is left still serves reads from its own state.

use std::time::{Duration, Instant};

use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    GetSegmentInfoRequest, GetSegmentStatesRequest, SegmentIdRequest,
};
use quorate_rpc::proto::quorate::meta::PutRequest;
use quorate_rpc::proto::quorate::meta::meta_client::MetaClient;
use quorate_rpc::{Staleness, headers};
use quorate_tests::cluster::{Cluster, Options, Signal, until};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

/// A cluster with a segment, and the replica that will be left.
async fn with_a_segment(options: Options) -> (Cluster, i64, usize) {
    let cluster = Cluster::start(options).await;
    let collection = cluster.create_collection("docs", 1).await;
    let assigned = cluster.assign(vec![SegmentIdRequest {
        count: 10,
        channel_name: collection.channels[0].clone(),
        collection_id: collection.id,
        partition_id: collection.partitions[0].id,
        ..SegmentIdRequest::default()
    }]);
    let segment = assigned.await[0].seg_id;
    cluster.is_equal_everywhere().await;
    let left = cluster.follower().await;
    (cluster, segment, left)
}

fn info(segment: i64) -> Request<GetSegmentInfoRequest> {
    Request::new(GetSegmentInfoRequest {
        segment_i_ds: vec![segment],
        ..GetSegmentInfoRequest::default()
    })
}

// Rule 6.6
#[tokio::test]
async fn the_replica_that_is_left_tells_what_it_knows_and_how_old_that_is() {
    let (mut cluster, segment, left) = with_a_segment(Options::new(3, 0)).await;
    let applied = cluster.status(left).await.unwrap().applied_index;
    let mut reader = DataCoordClient::new(cluster.plain(left).await);
    let fresh = reader.get_segment_info(info(segment)).await.unwrap();
    assert_eq!(Staleness::from_metadata(fresh.metadata()), None);
    for away in (0..3).filter(|index| *index != left) {
        let frozen = cluster.replica(away).signal(Signal::SIGSTOP);
        frozen.unwrap();
    }

    let (answer, stale) = until("segments are told from memory", async || {
        let answer = reader.get_segment_info(info(segment)).await.ok()?;
        let stale = Staleness::from_metadata(answer.metadata())?;
        Some((answer, stale))
    })
    .await;
    assert_eq!(answer.get_ref().infos, fresh.get_ref().infos);
    assert!(stale.index >= applied && !stale.age.is_zero(), "{stale:?}");
    // The segment may have been created since.
    let unknown = segment + 1_000_000;
    let refusal = reader.get_segment_info(info(unknown)).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);
    let states = GetSegmentStatesRequest {
        segment_i_ds: vec![unknown],
        ..GetSegmentStatesRequest::default()
    };
    let refusal = reader.get_segment_states(states).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);

    // Linearizable reads and all writes are refused quickly.
    let mut strict = info(segment);
    let linearizable = MetadataValue::from_static(headers::READ_LINEARIZABLE);
    strict.metadata_mut().insert(headers::READ, linearizable);
    let refusal = reader.get_segment_info(strict).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);
    let asked = Instant::now();
    let mut writer = MetaClient::new(cluster.plain(left).await);
    let refusal = writer.put(PutRequest::default()).await.unwrap_err();
    assert!(refusal.metadata().contains_key(headers::NOT_APPLIED));
    assert!(asked.elapsed() < Duration::from_secs(1));

    let endpoint = cluster.ports(left).client.to_string();
    let alone = ["--endpoints", &endpoint, "--timeout", "10"];
    let list = [&["segments", "list", "-o", "json"], &alone[..]].concat();
    let output = cluster.cli(&list).await;
    assert!(output.status.success(), "{output:?}");
    let listed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(listed[0]["id"], segment);
    let warning = String::from_utf8(output.stderr).unwrap();
    let told = |line: &&str| line.contains("reaches no leader") && line.contains("log index");
    assert_eq!(warning.lines().filter(told).count(), 1, "{warning}");

    for back in (0..3).filter(|index| *index != left) {
        let thawed = cluster.replica(back).signal(Signal::SIGCONT);
        thawed.unwrap();
    }
    until("the leader answers again", async || {
        let answer = reader.get_segment_info(info(segment)).await.ok()?;
        Staleness::from_metadata(answer.metadata())
            .is_none()
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_replica_that_starts_alone_tells_what_it_knew() {
    let (mut cluster, segment, left) = with_a_segment(Options::new(3, 0)).await;
    for index in 0..3 {
        cluster.kill_replica(index).await;
    }
    cluster.start_replica(left);
    let endpoint = cluster.ports(left).client.to_string();
    let segment_id = segment.to_string();
    let alone = ["--endpoints", &endpoint, "--timeout", "30"];
    let show = [&["segments", "show", &segment_id], &alone[..]].concat();
    let shown = cluster.json(&show).await;
    assert_eq!(shown["id"], segment);
}

#[tokio::test]
async fn stale_answers_can_be_switched_off() {
    let options = Options::new(3, 0).set("quorate.calls.staleReads", false);
    let (mut cluster, segment, left) = with_a_segment(options).await;
    for away in (0..3).filter(|index| *index != left) {
        cluster.kill_replica(away).await;
    }
    until("nobody leads", async || {
        let ready = cluster.http(left, "/readyz").await?;
        ready.contains("no-quorum").then_some(())
    })
    .await;
    let mut reader = DataCoordClient::new(cluster.plain(left).await);
    let refusal = reader.get_segment_info(info(segment)).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);
    // Callers can still ask for a stale answer.
    let mut request = info(segment);
    let stale = MetadataValue::from_static(headers::READ_STALE);
    request.metadata_mut().insert(headers::READ, stale);
    let answer = reader.get_segment_info(request).await.unwrap();
    assert!(Staleness::from_metadata(answer.metadata()).is_some());
}

#[tokio::test]
async fn a_slow_leader_is_waited_for_and_a_killed_one_is_not() {
    use quorate_tests::cluster::Signal;

    // A failover that waited for this timeout would outlast the test's patience.
    let options = Options::new(3, 0)
        .patient()
        .set("quorate.raft.slowPeerTimeout", "10m");
    let mut cluster = Cluster::start(options).await;
    cluster.put("key", "before").await;
    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.unwrap().term;
    // Each follower must have heard the leader steadily before it waits for it.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    cluster.replica(leader).signal(Signal::SIGSTOP).unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    cluster.replica(leader).signal(Signal::SIGCONT).unwrap();
    cluster.put("key", "after").await;
    assert_eq!(
        cluster.status(cluster.leader().await).await.unwrap().term,
        term
    );

    cluster.kill_replica(leader).await;
    assert_ne!(cluster.leader().await, leader);
}
