//! Operators cannot change what Milvus owns.

use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, Value};
use quorate_rpc::Call;
use quorate_rpc::calls::OnMilvus;
use quorate_tests::cluster::{Cluster, Options, call_raw, curl};

use crate::milvus_mode::{COLLECTION, Milvus, restart_with};
use crate::milvus_move::{move_all, rejected, stored, taken_over};

async fn assert_intact(cluster: &Cluster) {
    let shown = cluster.json(&["collections", "show", "docs"]).await;
    assert_eq!(shown["rows"], 10, "{shown}");
    assert_eq!(shown["partitions"].as_array().unwrap().len(), 1, "{shown}");
    assert_eq!(shown["properties"], serde_json::json!({}));
}

// Rule 12.7
#[tokio::test]
async fn commands_on_a_collection_of_milvus_name_the_milvus_call_to_use() {
    let (mut cluster, _) = taken_over(Options::new(1, 0), &stored()).await;
    for (command, instead) in [
        ("collections drop docs", "drop_collection"),
        (
            "collections set docs collection.ttl.seconds=5",
            "alter_collection",
        ),
        ("collections restore docs", "cannot be restored"),
        (
            "partitions create new --collection docs",
            "create_partition",
        ),
        (
            "partitions drop _default --collection docs",
            "drop_partition",
        ),
        (
            "partitions restore old --collection docs",
            "cannot be restored",
        ),
        ("index create --collection docs --field v", "create_index"),
        ("index drop v --collection docs", "drop_index"),
        ("index restore v --collection docs", "cannot be restored"),
        ("ingest data/sample.parquet --collection docs", "insert"),
        (
            "search --collection docs --query data/sample.parquet",
            "search",
        ),
        ("verify data/sample.parquet --collection docs", "query"),
    ] {
        let error = rejected(&cluster, command).await;
        assert!(error.contains("belongs to Milvus"), "{command}: {error}");
        assert!(error.contains(instead), "{command}: {error}");
    }
    // The console previews a drop, and then uses the route.
    for request in [
        "GET /api/v1/dropped/preview?name=docs",
        "DELETE /api/v1/collections/docs",
    ] {
        let (code, body) = curl(cluster.ports(0).client, request, "").await;
        assert!((400..500).contains(&code), "{code} {body}");
        assert!(body.to_string().contains("drop_collection"), "{body}");
    }
    assert_intact(&cluster).await;

    // Milvus has no record of these.
    let tuning = [
        "collections",
        "set",
        "docs",
        "dataCoord.segment.maxSize=64MB",
    ];
    cluster.json(&tuning).await;

    restart_with(&mut cluster, "").await;
    let error = rejected(&cluster, "collections drop docs").await;
    assert!(
        error.contains("belongs to Milvus"),
        "without the setting: {error}"
    );
}

#[tokio::test]
async fn every_request_that_the_table_rejects_is_rejected() {
    let (cluster, _) = taken_over(Options::new(1, 0), &stored()).await;
    let mut sent = 0;
    for call in Call::all() {
        let OnMilvus::Rejected(instead) = call.on_milvus else {
            continue;
        };
        let method = quorate_rpc::proto::method(call.path).unwrap();
        let mut request = DynamicMessage::new(method.input());
        // Each request has some of these fields.
        for (field, value) in [
            ("name", Value::String("docs".into())),
            ("collection_id", Value::I64(COLLECTION)),
            (
                "delete_keys",
                Value::List(vec![Value::String("collection.ttl.seconds".into())]),
            ),
        ] {
            let _ = request.try_set_field_by_name(field, value);
        }
        let response = call_raw(
            cluster.plain(0).await,
            call.path,
            request.encode_to_vec().leak(),
        )
        .await;
        let error = response.expect_err(call.path);
        assert!(error.message().contains(instead), "{}: {error}", call.path);
        sent += 1;
    }
    assert!(sent >= 8, "{sent}");
    assert_intact(&cluster).await;
}

#[tokio::test]
async fn the_keys_of_a_datacoord_are_not_copied_to_another_store() {
    let (cluster, _) = taken_over(Options::new(1, 0), &stored()).await;
    let other = Cluster::start(Options::new(1, 0)).await;
    let to = format!(
        "migrate etcd --until-equal --to {}",
        other.etcd_endpoints()[0]
    );
    let from = format!(
        "migrate etcd --until-equal --from {}",
        cluster.etcd_endpoints()[0]
    );
    for (at, command) in [(&cluster, &to), (&other, &from)] {
        let error = rejected(at, command).await;
        assert!(error.contains("migrate milvus --back"), "{error}");
    }
    let copy = Milvus::at(&other, 0);
    assert_eq!(copy.keys().await.unwrap().len(), 0);

    move_all(&cluster, true).await;
    cluster.json(&to.split(' ').collect::<Vec<_>>()).await;
    let keys = copy.keys().await.unwrap();
    assert!(keys.keys().any(|key| key.starts_with("datacoord-meta/s/")));
    assert!(!keys.contains_key("session/datacoord"));
}
