//! Drops are taken back from the command line.

use quorate_rpc::proto::milvus::data::MarkSegmentsDroppedRequest;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_tests::ask;
use quorate_tests::cluster::{Cluster, Options, curl, until};
use serde_json::{Value, json};

use super::clustering;

const FILE: &str = "data/sample.parquet";
/// Part of the rows that is deleted after they are loaded.
const DELETED: &str = "0.1";

async fn load(cluster: &Cluster, more: &[&str]) {
    let load = ["ingest", FILE, "--collection", "docs", "--create"];
    cluster.json(&[&load[..], more].concat()).await;
    let flush = ["flush", "--collection", "docs", "--wait"];
    cluster.json(&flush).await;
}

async fn verify(cluster: &Cluster, name: &str, more: &[&str]) -> Value {
    let verify = ["verify", FILE, "--collection", name];
    let report = cluster.json(&[&verify[..], more].concat()).await;
    assert_eq!(report["ok"], true, "{report:#}");
    report["rows_found"].clone()
}

/// The true neighbours of some vectors. Their index must find most of them.
async fn search(cluster: &Cluster, name: &str) -> Value {
    let search = ["search", "--collection", name, "--query", FILE];
    let found = cluster.json(&[&search[..], &["--recall"]].concat()).await;
    assert_eq!(found["segments_compared"], 0, "{found:#}");
    assert!(found["recall"].as_f64() >= Some(0.8), "{found:#}");
    let exact = [&search[..], &["--brute-force"]].concat();
    cluster.json(&exact).await["queries"].clone()
}

// Rules 12.1, 12.4, 12.5
#[tokio::test]
async fn a_dropped_collection_comes_back_with_deletes_clustering_and_index_beside_its_successor() {
    let cluster = clustering::start(true).await;
    clustering::load(&cluster, "docs", Some("installed_size")).await;
    clustering::compact(&cluster, "docs", &["--clustering"]).await;
    let clustered = clustering::live(&cluster).await;
    assert!(clustering::all_clustered(&clustered), "{clustered:?}");
    let deleted = ["--delete-fraction", DELETED];
    load(&cluster, &deleted).await;
    let index = ["index", "create", "--collection", "docs", "--field"];
    let index = [&index[..], &["embedding", "--wait"]].concat();
    cluster.json(&index).await;
    let rows = verify(&cluster, "docs", &deleted).await;
    let neighbours = search(&cluster, "docs").await;

    let drop = ["collections", "drop", "docs"];
    cluster.json(&drop).await;
    load(&cluster, &[]).await;
    let listed = cluster.json(&["collections", "list", "--dropped"]).await;
    assert_eq!(listed[0]["name"], "docs", "{listed:#}");
    assert!(listed[0]["restorable_until"].as_u64() > listed[0]["dropped_at"].as_u64());

    let restore = ["collections", "restore", "docs"];
    let taken = cluster.cli(&restore).await;
    let said = String::from_utf8_lossy(&taken.stderr);
    assert!(
        !taken.status.success() && said.contains("under a new name"),
        "{said}"
    );
    let renamed = [&restore[..], &["--as", "before"]].concat();
    let restored = cluster.json(&renamed).await;
    assert_eq!(restored["collection"]["name"], "before", "{restored:#}");
    assert_eq!(verify(&cluster, "before", &deleted).await, rows);
    assert_eq!(search(&cluster, "before").await, neighbours);
    let mut back = clustering::live(&cluster).await;
    back.retain(|segment| clustered.iter().any(|before| before.id == segment.id));
    assert_eq!(back.len(), clustered.len(), "{back:?}");
    assert!(clustering::all_clustered(&back), "{back:?}");
    verify(&cluster, "docs", &[]).await;

    // The other one is kept for no time.
    let own = [
        "collections",
        "set",
        "docs",
        "dataCoord.gc.dropTolerance=1ms",
    ];
    cluster.json(&own).await;
    let said = until("it is too late", async || {
        cluster.json(&drop).await;
        let answer = cluster.cli(&restore).await;
        let said = String::from_utf8_lossy(&answer.stderr).into_owned();
        (!answer.status.success()).then_some(said)
    })
    .await;
    assert!(said.contains("too late"), "{said}");
    cluster.is_equal_everywhere().await;
}

#[tokio::test]
async fn of_two_dropped_collections_of_one_name_the_id_chooses() {
    let cluster = Cluster::start(Options::new(1, 1)).await;
    for _ in 0..2 {
        load(&cluster, &[]).await;
        cluster.json(&["collections", "drop", "docs"]).await;
    }
    let listed = cluster.json(&["collections", "list", "--dropped"]).await;
    let earlier = &listed[1]["id"];
    let port = cluster.ports(0).client;
    let request = json!({ "id": earlier }).to_string();
    let (code, answer) = curl(port, "POST /api/v1/collections/docs/restore", &request).await;
    assert_eq!(code, 200, "{answer:#}");
    let shown = cluster.json(&["collections", "show", "docs"]).await;
    assert_eq!(&shown["id"], earlier, "{shown:#}");
}

#[tokio::test]
async fn a_segment_that_a_restore_would_bring_back_cannot_be_marked_dropped() {
    let cluster = Cluster::start(Options::new(1, 1)).await;
    load(&cluster, &["--partition", "monday"]).await;
    let segment = cluster.list_segments().await[0].info.clone().unwrap().id;
    let mark = async || {
        let request = MarkSegmentsDroppedRequest {
            segment_ids: vec![segment],
            ..Default::default()
        };
        ask!(cluster, DataCoordClient.mark_segments_dropped(request)).unwrap()
    };
    cluster
        .json(&["partitions", "drop", "monday", "--collection", "docs"])
        .await;
    let status = mark().await;
    assert!(status.reason.contains("restore that first"), "{status:?}");
    cluster
        .json(&["partitions", "restore", "monday", "--collection", "docs"])
        .await;
    assert_eq!(mark().await.code, 0);
}
