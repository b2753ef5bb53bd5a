//! The properties of Milvus's collections follow alterations, although RootCoord stores each of them too late.

use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::proto::milvus::common::{KeyValuePair, Status};
use quorate_rpc::proto::milvus::data::AlterCollectionRequest;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::milvus::{DescribeCollectionRequest, DescribeCollectionResponse};
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, until};
use serde_json::Value;

use crate::milvus_mode::{COLLECTION, Milvus};
use crate::milvus_move::{before_takeover, move_all, record, rejected, stored, taken_over};

pub(super) const TTL: &str = "collection.ttl.seconds";

fn pairs(key: &str, value: &str) -> Vec<KeyValuePair> {
    vec![KeyValuePair {
        key: key.into(),
        value: value.into(),
    }]
}

pub(super) async fn broadcast(cluster: &Cluster, key: &str, value: &str) -> Status {
    let request = AlterCollectionRequest {
        collection_id: COLLECTION,
        properties: pairs(key, value),
        ..Default::default()
    };
    ask!(
        cluster,
        DataCoordClient.broadcast_altered_collection(request)
    )
    .unwrap()
}

/// The keys that RootCoord writes at a timestamp. The collection was created at 0.
fn version(timestamp: u64, name: &str, ttl: &str) -> Vec<(String, Vec<u8>)> {
    let (key, value) = record(COLLECTION, (1, name), 0, &[(TTL, ttl)]);
    vec![
        (format!("snapshots/{key}_ts{timestamp}"), value.clone()),
        (key, value),
    ]
}

async fn store(milvus: &Milvus, keys: Vec<(String, Vec<u8>)>) {
    for key in keys {
        milvus.store(key).await;
    }
}

fn created(ttl: &str) -> Vec<(String, Vec<u8>)> {
    [stored(), version(0, "docs", ttl)].concat()
}

/// Starts a RootCoord that serves this TTL. Returns its lease, and the number of requests that it has served.
async fn start_root_coord(milvus: &Milvus, ttl: &'static str) -> (i64, Memory<usize>) {
    let (lease, requests) = (milvus.grant().await, Memory::new(0));
    let server = FakeServer::new(&requests).on_path(
        "/milvus.proto.rootcoord.RootCoord/DescribeCollectionInternal",
        move |requests, _: DescribeCollectionRequest| {
            *requests += 1;
            Ok(DescribeCollectionResponse {
                properties: pairs(TTL, ttl),
                ..Default::default()
            })
        },
    );
    milvus.start_part("rootcoord", 6, lease, server).await;
    (lease, requests)
}

/// The TTL of the collection, once it has this name.
async fn ttl_of(cluster: &Cluster, name: &str) -> Value {
    until("the collection has this name", async || {
        let shown = cluster
            .cli(&["collections", "show", name, "-o", "json"])
            .await;
        let json: Value = serde_json::from_slice(&shown.stdout).ok()?;
        shown
            .status
            .success()
            .then(|| json["properties"][TTL].clone())
    })
    .await
}

async fn doctor(cluster: &Cluster) -> String {
    String::from_utf8(
        cluster
            .cli(&["doctor", "--no-files", "-o", "json"])
            .await
            .stdout,
    )
    .unwrap()
}

// Rule 11.10
#[tokio::test]
async fn a_raised_ttl_outlasts_other_alterations_a_failover_and_a_restart_of_root_coord() {
    let (mut cluster, milvus) = taken_over(Options::new(1, 0), &created("10")).await;
    assert_eq!(ttl_of(&cluster, "docs").await, "10");
    store(&milvus, version(1, "docs", "10")).await;
    broadcast(&cluster, TTL, "86400").await;
    broadcast(&cluster, "collection.autocompaction.enabled", "true").await;
    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    cluster.serves().await;
    let milvus = Milvus::at(&cluster, 0);
    until("the etcd port is open", async || milvus.keys().await).await;
    let (lease, _) = start_root_coord(&milvus, "10").await;
    // The new name shows that the leader has read the outdated key.
    store(&milvus, version(2, "renamed", "10")).await;
    assert_eq!(ttl_of(&cluster, "renamed").await, "86400");

    let events = cluster.json(&["events", "--kind", "ttl"]).await.to_string();
    assert!(
        events.contains("from 10 s to 86400 s; source: Milvus's set_properties"),
        "{events}"
    );
    let report = doctor(&cluster).await;
    assert!(
        report.contains("is 10 s in Milvus, but Quorate applies 86400 s"),
        "{report}"
    );
    let error = rejected(&cluster, "migrate milvus --back").await;
    assert!(error.contains("would remove live rows"), "{error}");

    milvus.revoke(lease).await;
    start_root_coord(&milvus, "86400").await;
    assert!(!doctor(&cluster).await.contains("properties-differ"));
    move_all(&cluster, true).await;
}

#[tokio::test]
async fn a_takeover_keeps_an_alteration_although_milvus_is_stopped_for_it() {
    let (cluster, milvus) = before_takeover(Options::new(1, 0), &created("10")).await;
    let (lease, requests) = start_root_coord(&milvus, "86400").await;
    store(&milvus, version(1, "docs", "10")).await;
    cluster.json(&["migrate", "milvus", "--dry-run"]).await;
    assert!(requests.with(|count| *count) > 0);
    milvus.revoke(lease).await;
    move_all(&cluster, false).await;
    assert_eq!(ttl_of(&cluster, "docs").await, "86400");
}

// Rule 11.12
#[tokio::test]
async fn a_ttl_that_is_unconfirmed_or_invalid_removes_no_rows_and_is_reported() {
    let keys = [created("10"), version(1, "docs", "10")].concat();
    let (cluster, _) = taken_over(Options::new(1, 0), &keys).await;
    assert_eq!(ttl_of(&cluster, "docs").await, Value::Null);
    assert!(
        doctor(&cluster)
            .await
            .contains("an alteration that RootCoord has lost")
    );

    broadcast(&cluster, TTL, "10").await;
    assert_eq!(ttl_of(&cluster, "docs").await, "10");
    let status = broadcast(&cluster, TTL, "7d").await;
    assert!(status.reason.contains("no row expires"), "{status:?}");
    assert_eq!(ttl_of(&cluster, "docs").await, Value::Null);
    assert!(doctor(&cluster).await.contains("invalid-property"));
}

#[tokio::test]
async fn a_raised_ttl_applies_even_if_its_broadcast_fails() {
    let keys = [created("10"), version(1, "renamed", "10")].concat();
    let (cluster, milvus) = taken_over(Options::new(1, 0), &keys).await;
    assert_eq!(
        ttl_of(&cluster, "renamed").await,
        "10",
        "a rename is no alteration"
    );
    start_root_coord(&milvus, "86400").await;
    store(&milvus, version(2, "renamed", "10")).await;
    until("the TTL is raised", async || {
        (ttl_of(&cluster, "renamed").await == "86400").then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_entity_expiration_is_the_ttl_of_collections_without_their_own() {
    let options = Options::new(1, 0).set("common.entityExpiration", 3600);
    let (cluster, _) = taken_over(options, &stored()).await;
    assert_eq!(ttl_of(&cluster, "docs").await, "3600");
    broadcast(&cluster, TTL, "7200").await;
    assert_eq!(ttl_of(&cluster, "docs").await, "7200");
    broadcast(&cluster, TTL, "0").await;
    assert_eq!(ttl_of(&cluster, "docs").await, Value::Null);
}

#[tokio::test]
async fn a_raised_entity_expiration_reaches_a_collection_whose_key_is_corrupt() {
    let options = Options::new(1, 0).set("common.entityExpiration", 3600);
    let (mut cluster, milvus) = taken_over(options, &stored()).await;
    assert_eq!(ttl_of(&cluster, "docs").await, "3600");
    let (key, _) = record(COLLECTION, (1, "docs"), 0, &[]);
    milvus.store((key, vec![0xff])).await;
    cluster.kill_replica(0).await;
    cluster.set("common.entityExpiration", 7200);
    cluster.start_replica(0);
    until("the TTL is raised", async || {
        (ttl_of(&cluster, "docs").await == "7200").then_some(())
    })
    .await;
}
