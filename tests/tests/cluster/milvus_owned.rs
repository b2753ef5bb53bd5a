//! Operators cannot change what Milvus owns.

use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, Value};
use quorate_fakes::{FakeServer, Memory};
use quorate_rpc::Call;
use quorate_rpc::calls::OnMilvus;
use quorate_rpc::proto::milvus::milvus::{DescribeCollectionRequest, DescribeCollectionResponse};
use quorate_tests::cluster::{Cluster, Options, call_raw, curl, until};
use serde_json::json;

use crate::milvus_mode::{COLLECTION, Milvus, ROOT_PATH, restart_with};
use crate::milvus_move::{
    PARTITION, SEGMENT, move_all, numbers, rejected, stored, stored_build, stored_index, taken_over,
};

async fn assert_intact(cluster: &Cluster) {
    let shown = cluster.json(&["collections", "show", "docs"]).await;
    assert_eq!(shown["rows"], 10, "{shown}");
    assert_eq!(shown["partitions"].as_array().unwrap().len(), 1, "{shown}");
    assert_eq!(shown["properties"], json!({}));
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
async fn a_collection_is_dropped_by_force_only_if_milvus_does_not_have_it() {
    let (mut cluster, milvus) = taken_over(Options::new(1, 0), &stored()).await;
    let command = "collections drop docs --force-unknown";
    let key = format!("root-coord/database/collection-info/1/{COLLECTION}");
    assert!(rejected(&cluster, command).await.contains(&key));
    let lease = milvus.grant().await;
    milvus.put(&key, "corrupt", lease).await;
    assert!(rejected(&cluster, command).await.contains(&key));
    milvus.revoke(lease).await;

    // RootCoord would load the collection from the newest version in its history.
    let version = |timestamp: u64| format!("snapshots/{key}_ts{timestamp}");
    milvus.put(&version(9), "record", 0).await;
    assert!(rejected(&cluster, command).await.contains(&version(9)));
    let tombstone = &b"\xE2\x9B\xBC"[..];
    milvus.put(&version(10), tombstone, 0).await;

    let remembers = FakeServer::new(&Memory::new(())).on_path(
        "/milvus.proto.rootcoord.RootCoord/DescribeCollectionInternal",
        |(), _: DescribeCollectionRequest| Ok(DescribeCollectionResponse::default()),
    );
    for (root_coord, expected) in [
        (remembers, "still serves it"),
        (
            FakeServer::new(&Memory::new(())),
            "cannot ask Milvus's RootCoord",
        ),
    ] {
        let lease = milvus.grant().await;
        milvus.start_part("rootcoord", 6, lease, root_coord).await;
        let error = rejected(&cluster, command).await;
        assert!(error.contains(expected), "{error}");
        milvus.revoke(lease).await;
    }
    restart_with(&mut cluster, "another").await;
    let error = rejected(&cluster, command).await;
    assert!(error.contains("quorate.milvus.rootPath"), "{error}");
    restart_with(&mut cluster, ROOT_PATH).await;
    assert_intact(&cluster).await;

    let words: Vec<&str> = command.split(' ').collect();
    assert_eq!(cluster.json(&words).await["dropped"], true);
    assert_eq!(cluster.json(&words).await["dropped"], false);
    until("its channel is released", async || {
        let channels = cluster.list_channels().await;
        channels
            .iter()
            .all(|it| it.dropped && it.node_id == 0)
            .then_some(())
    })
    .await;
    let audit = cluster.json(&["audit"]).await.to_string();
    assert!(
        audit.contains("DropUnknownCollection collection docs"),
        "{audit}"
    );
}

#[tokio::test]
async fn a_truncated_index_file_is_found_by_the_size_of_its_build() {
    let (key, mut build) = stored_build(SEGMENT, 1);
    // The total size of its files.
    build.extend(numbers(&[(14, 100)]));
    let keys = [stored(), vec![stored_index(), (key.clone(), build)]].concat();
    let (cluster, _) = taken_over(Options::new(1, 0), &keys).await;
    let (_, build_id) = key.rsplit_once('/').unwrap();
    let directory = format!("index_files/{build_id}/1/{PARTITION}/{SEGMENT}");
    let directory = cluster.object_store().join(directory);
    std::fs::create_dir_all(&directory).unwrap();
    for (bytes, expected) in [(120, json!([])), (60, json!(["v"]))] {
        std::fs::write(directory.join("IVF"), vec![1; bytes]).unwrap();
        let output = cluster.cli(&["check", "--objects", "-o", "json"]).await;
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        // The segment is always listed, because this test writes no binlog.
        assert_eq!(report["damaged"][0]["indexes"], expected, "{report}");
    }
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
