//! Milvus releases other than 2.3.5 are recognized, and not taken over.

use prost_reflect::prost::Message;
use quorate_rpc::proto::milvus::data::{SegmentInfo, SegmentLevel};
use quorate_tests::cluster::Options;
use serde_json::json;

use crate::milvus_mode::{COLLECTION, Milvus, alarm, found_at_leader, serving};
use crate::milvus_move::{SEGMENT, before_takeover, key_of, move_all, stored, stored_segment};

fn session(version: &str) -> Vec<u8> {
    let session = json!({ "ServerID": 5, "Address": "127.0.0.1:1", "Version": version });
    session.to_string().into_bytes()
}

#[tokio::test]
async fn a_takeover_of_a_later_release_is_rejected_and_changes_no_key() {
    let (cluster, milvus) = before_takeover(Options::new(1, 0), &stored()).await;
    let id = SEGMENT + 10;
    let level0 = SegmentInfo {
        id,
        partition_id: -1,
        num_of_rows: 0,
        level: SegmentLevel::L0.into(),
        ..stored_segment()
    };
    let sorted = SegmentInfo {
        id,
        is_sorted: true,
        ..stored_segment()
    };
    for (key, value, release) in [
        (
            format!("datacoord-meta/s/{COLLECTION}/-1/{id}"),
            level0.encode_to_vec(),
            "Milvus 2.4",
        ),
        (
            key_of("datacoord-meta/s", id),
            sorted.encode_to_vec(),
            "Milvus 2.5",
        ),
        (
            "datacoord-meta/compaction-task/Mix/1/2".into(),
            Vec::new(),
            "Milvus 2.4",
        ),
        (
            "streamingcoord-meta/pchannel/a".into(),
            Vec::new(),
            "Milvus 2.5",
        ),
        ("session/proxy-5".into(), session("2.4.23"), "Milvus 2.4.23"),
        ("session/version".into(), b"2.6.0".to_vec(), "Milvus 2.6"),
    ] {
        let lease = milvus.grant().await;
        milvus.put(&key, value, lease).await;
        let before = milvus.keys().await.unwrap();
        let output = cluster.cli(&["migrate", "milvus"]).await;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            !output.status.success() && text.contains(release),
            "{key}: {text}"
        );
        assert_eq!(milvus.keys().await.unwrap(), before, "{key}");
        milvus.revoke(lease).await;
    }
    assert_eq!(move_all(&cluster, false).await.rows, 10);
}

#[tokio::test]
async fn a_running_process_of_another_release_raises_an_alarm() {
    let cluster = serving(1).await;
    found_at_leader(&cluster).await;
    let milvus = Milvus::at(&cluster, 0);
    for version in ["2.3.8", "2.5.4"] {
        let lease = milvus.grant().await;
        milvus
            .put("session/querynode-5", session(version), lease)
            .await;
        alarm(&cluster, Some(&format!("Milvus {version} is running"))).await;
        alarm(&cluster, Some("remove quorate.milvus.rootPath")).await;
        milvus.revoke(lease).await;
        alarm(&cluster, None).await;
    }
}

#[tokio::test]
async fn the_datacoord_session_is_left_to_a_later_release() {
    let keys = [("session/mixcoord".to_owned(), session("2.6.3"))];
    let (cluster, milvus) = before_takeover(Options::new(1, 0), &keys).await;
    alarm(&cluster, Some("Milvus 2.6.3 is running")).await;
    assert!(
        milvus
            .keys()
            .await
            .unwrap()
            .into_keys()
            .eq(["session/mixcoord"])
    );
}
