//! Collections and nodes have the names that they have in Milvus.

use prost_reflect::prost::encoding::string;
use quorate_tests::cluster::{Cluster, Options, curl, until};
use serde_json::{Value, json};

use crate::milvus_mode::{COLLECTION, Milvus, has_nodes, serving};
use crate::milvus_move::{PARTITION, numbers, record, stored, taken_over};

const OTHER: i64 = COLLECTION + 100;
const SHOP: i64 = COLLECTION + 200;

/// A message of these integers and one string.
fn named(fields: &[(u32, i64)], (tag, name): (u32, &str)) -> Vec<u8> {
    let mut encoded = numbers(fields);
    string::encode(tag, &name.to_owned(), &mut encoded);
    encoded
}

async fn has_names(cluster: &Cluster, wanted: [&str; 2]) {
    until("the collections have these names", async || {
        let (_, listed) = curl(cluster.ports(0).client, "GET /api/v1/collections", "").await;
        let names = listed["collections"].as_array()?.iter();
        names.map(|it| &it["name"]).eq(wanted).then_some(())
    })
    .await;
}

async fn show(cluster: &Cluster, name: &str) -> Value {
    cluster.json(&["collections", "show", name]).await
}

// Rule 5.16
#[tokio::test]
async fn collections_follow_renames_databases_and_aliases() {
    let mut keys = stored();
    keys.push((
        format!("root-coord/database/db-info/{SHOP}"),
        named(&[(3, SHOP)], (2, "shop")),
    ));
    keys.push(record(OTHER, (1, "next"), 0, &[]));
    let fields = keys.iter().filter(|(name, _)| name.contains("/fields/"));
    let fields = fields.map(|(name, value)| {
        (
            name.replace(&COLLECTION.to_string(), &OTHER.to_string()),
            value.clone(),
        )
    });
    keys.extend(fields.collect::<Vec<_>>());
    let (mut cluster, milvus) = taken_over(Options::new(1, 0), &keys).await;
    has_names(&cluster, ["docs", "next"]).await;

    milvus.store(record(OTHER, (1, "docs"), 0, &[])).await;
    milvus.store(record(COLLECTION, (1, "next"), 0, &[])).await;
    has_names(&cluster, ["next", "docs"]).await;
    assert_eq!(show(&cluster, "next").await["id"], COLLECTION);

    milvus
        .store(record(COLLECTION, (SHOP, "docs"), 0, &[]))
        .await;
    let alias = format!("root-coord/database/aliases/{SHOP}/live");
    milvus
        .put(&alias, named(&[(2, COLLECTION)], (1, "live")), 0)
        .await;
    until("the alias is known", async || {
        let shown = cluster.cli(&["collections", "show", "shop.live"]).await;
        shown.status.success().then_some(())
    })
    .await;
    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    cluster.serves().await;
    has_names(&cluster, ["shop.docs", "docs"]).await;
    let shown = show(&cluster, "shop.docs").await;
    assert_eq!(
        (&shown["database"], &shown["aliases"]),
        (&json!("shop"), &json!(["live"]))
    );
    assert_eq!(show(&cluster, "default.docs").await["id"], OTHER);
    let gone = cluster.cli(&["collections", "show", "next"]).await;
    assert!(!gone.status.success(), "{gone:?}");
    cluster.is_equal_everywhere().await;
}

#[tokio::test]
async fn a_partition_that_milvus_drops_is_no_longer_listed() {
    let (cluster, milvus) = taken_over(Options::new(1, 0), &stored()).await;
    let id = PARTITION + 50;
    for (state, listed) in [(0, 2), (2, 1)] {
        let partition = named(&[(1, id), (4, COLLECTION), (5, state)], (2, "monday"));
        milvus
            .put(
                &format!("root-coord/partitions/{COLLECTION}/{id}"),
                partition,
                0,
            )
            .await;
        until("the partitions are those of Milvus", async || {
            let shown = show(&cluster, "docs").await;
            (shown["partitions"].as_array()?.len() == listed).then_some(())
        })
        .await;
    }
    assert_eq!(show(&cluster, "docs").await["rows"], 10);
}

// Rule 5.18
#[tokio::test]
async fn segments_are_dropped_with_their_partition_but_not_with_a_corrupt_key() {
    let key = |id| format!("root-coord/partitions/{COLLECTION}/{id}");
    let partition = |id, state| named(&[(1, id), (4, COLLECTION), (5, state)], (2, "monday"));
    for dropped in [partition(PARTITION, 2), "\u{26fc}".into()] {
        let (cluster, milvus) = taken_over(Options::new(1, 0), &stored()).await;
        milvus.put(&key(PARTITION), vec![0xff], 0).await;
        milvus.put(&key(OTHER), partition(OTHER, 0), 0).await;
        let shown = until("the keys were read", async || {
            Some(show(&cluster, "docs").await).filter(|it| it.to_string().contains("monday"))
        })
        .await;
        assert_eq!(shown["rows"], 10);
        milvus.put(&key(PARTITION), dropped, 0).await;
        until("the rows are dropped", async || {
            (show(&cluster, "docs").await["rows"] == 0).then_some(())
        })
        .await;
        cluster.is_equal_everywhere().await;
    }
}

#[tokio::test]
async fn index_nodes_are_counted_and_named_as_index_nodes() {
    let cluster = serving(1).await;
    let milvus = Milvus::at(&cluster, 0);
    let nodes = milvus.start_nodes(5).await;
    has_nodes(&cluster, &[&nodes]).await;
    let status = cluster.json(&["status"]).await;
    assert_eq!(
        (&status["data_nodes"], &status["index_nodes"]),
        (&json!(1), &json!(1))
    );

    // Six index nodes are scaled down, of which one announces it.
    let lease = milvus.grant().await;
    for id in 10..16 {
        let session =
            json!({ "ServerID": id, "Address": format!("127.0.0.1:{id}"), "Stopping": id == 10 });
        milvus
            .put(
                &format!("session/indexnode-{id}"),
                session.to_string(),
                lease,
            )
            .await;
    }
    let events = async || cluster.json(&["events"]).await.to_string();
    until("all have come", async || {
        events().await.contains("index node 15 at").then_some(())
    })
    .await;
    milvus.revoke(lease).await;
    let events = until("all have gone", async || {
        let events = events().await;
        events
            .contains("index node 15 at 127.0.0.1:15 was lost")
            .then_some(events)
    })
    .await;
    assert!(
        events.contains("index node 10 at 127.0.0.1:10 left"),
        "{events}"
    );
    assert!(
        events.contains("data node 5 at") && !events.contains("data node 1000"),
        "{events}"
    );
    // The leader counts its nodes before it lists a later one.
    milvus.start_nodes(20).await;
    until("the next nodes are known", async || {
        (cluster.status(0).await?.data_nodes == 2).then_some(())
    })
    .await;
    assert!(!cluster.replica_log(0).contains("too few data nodes"));
}
