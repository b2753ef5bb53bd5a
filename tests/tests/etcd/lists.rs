//! Large responses to Range and RangeStream.

use bytes::Bytes;
use futures::future::join_all;
use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Cluster, Options, curl, until};
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use super::client::{behind, connection, put};
use api::kv_client::KvClient;
use api::range_request::SortOrder;

const VALUE_BYTES: usize = 1_000_000;

fn client(cluster: &Cluster) -> KvClient<Channel> {
    KvClient::new(connection(&cluster.etcd_endpoints()[0])).max_decoding_message_size(usize::MAX)
}

fn key(number: usize) -> String {
    format!("k{number:03}")
}

fn value(number: usize) -> Bytes {
    vec![number.to_le_bytes()[0]; VALUE_BYTES].into()
}

async fn filled(options: Options, keys: usize) -> Cluster {
    let cluster = Cluster::start(options.patient()).await;
    for number in 0..keys {
        put(&cluster, &key(number), value(number)).await;
    }
    cluster
}

fn all() -> api::RangeRequest {
    api::RangeRequest {
        key: "k".into(),
        range_end: behind("k"),
        ..Default::default()
    }
}

fn descending() -> api::RangeRequest {
    api::RangeRequest {
        sort_order: SortOrder::Descend.into(),
        ..all()
    }
}

async fn merged(mut chunks: Streaming<api::RangeStreamResponse>) -> api::RangeResponse {
    let mut whole = api::RangeResponse::default();
    while let Some(chunk) = chunks.message().await.unwrap() {
        let mut chunk = chunk.range_response.unwrap();
        assert!(whole.header.is_none(), "a chunk follows the last one");
        assert!(chunk.header.is_some() || !chunk.kvs.is_empty());
        whole.kvs.append(&mut chunk.kvs);
        whole = api::RangeResponse {
            kvs: whole.kvs,
            ..chunk
        };
    }
    whole
}

fn assert_first(response: &api::RangeResponse, keys: usize) {
    assert_eq!(response.kvs.len(), keys);
    for (number, kv) in response.kvs.iter().enumerate() {
        assert!(kv.key == key(number) && kv.value == value(number));
    }
}

#[tokio::test]
async fn a_list_may_be_larger_than_the_memory_for_requests() {
    const KEYS: usize = 280;
    let options = Options::new(1, 0).set("quorate.calls.memory", "128MB");
    let cluster = filled(options, KEYS).await;
    let page = api::RangeRequest {
        limit: 275,
        ..all()
    };
    let response = client(&cluster).range(page).await.unwrap().into_inner();
    assert_first(&response, 275);
    assert_eq!((response.more, response.count), (true, 280));

    let chunks = client(&cluster).range_stream(all()).await.unwrap();
    let streamed = merged(chunks.into_inner()).await;
    assert_first(&streamed, KEYS);
    assert_eq!((streamed.more, streamed.count), (false, 280));
    assert_eq!(streamed.header, response.header);

    let sorted = client(&cluster).range(descending()).await;
    assert_eq!(sorted.err().unwrap().code(), Code::OutOfRange);
    until("the log names the range", async || {
        let log = cluster.replica_log(0);
        log.contains("the range [k, l): the response would exceed")
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_json_gateway_returns_every_key_of_a_list_that_is_sent_in_parts() {
    const KEYS: usize = 7;
    let cluster = filled(Options::new(1, 0), KEYS).await;
    let replica = cluster.etcd_endpoints()[0].parse().unwrap();
    let range = r#"{"key": "aw==", "range_end": "bA=="}"#;
    let (code, response) = curl(replica, "POST /v3/kv/range", range).await;
    let keys = response["kvs"].as_array().map(Vec::len);
    assert_eq!((code, keys), (200, Some(KEYS)));
}

#[tokio::test]
async fn stalled_lists_hold_up_no_other_read_and_keep_their_revision() {
    const KEYS: usize = 20;
    // More than there are turns for range reads.
    const STALLED: usize = 20;
    let options = Options::new(1, 0).set("quorate.calls.stallTimeout", "5m");
    let cluster = filled(options, KEYS).await;
    let mut stalled = Vec::new();
    for _ in 0..STALLED {
        stalled.push(client(&cluster).range_stream(all()).await.unwrap());
    }
    let before = client(&cluster).range(all()).await.unwrap().into_inner();
    assert_first(&before, KEYS);

    let delete = api::DeleteRangeRequest {
        key: "k".into(),
        range_end: behind("k"),
        prev_kv: false,
    };
    client(&cluster).delete_range(delete).await.unwrap();
    let compact = api::CompactionRequest {
        revision: put(&cluster, "kz", "later").await,
        physical: true,
    };
    client(&cluster).compact(compact).await.unwrap();
    assert!(merged(stalled.remove(0).into_inner()).await == before);
}

#[tokio::test]
async fn responses_that_are_built_whole_wait_for_memory() {
    const KEYS: usize = 24;
    let options = Options::new(1, 0).set("quorate.calls.memory", "128MB");
    let cluster = filled(options, KEYS).await;
    let sorted = (0..4).map(async |_| {
        let response = client(&cluster).range(descending()).await.unwrap();
        response.into_inner().kvs.len()
    });
    let in_txn = (0..4).map(async |_| {
        let request = Some(api::request_op::Request::RequestRange(all()));
        let txn = api::TxnRequest {
            success: vec![api::RequestOp { request }],
            ..Default::default()
        };
        let mut response = client(&cluster).txn(txn).await.unwrap().into_inner();
        match response.responses.remove(0).response {
            Some(api::response_op::Response::ResponseRange(range)) => range.kvs.len(),
            _ => panic!("no range"),
        }
    });
    let (sorted, in_txn) = tokio::join!(join_all(sorted), join_all(in_txn));
    assert_eq!([sorted, in_txn].concat(), [KEYS; 8]);
}
