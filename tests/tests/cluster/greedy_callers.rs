//! Callers that ask for too much, or do not read their answers: they are refused or served, and nobody else is
//! affected.

use bytes::Bytes;
use quorate_local_cluster::usage::peak_memory;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::proto::milvus::data::{
    Binlog, FieldBinlog, FlushRequest, GetFlushStateRequest, GetSegmentInfoRequest,
    SaveBinlogPathsRequest, SegmentIdRequest,
};
use quorate_rpc::proto::quorate::collection::Collection;
use quorate_rpc::proto::quorate::meta::meta_client::MetaClient;
use quorate_rpc::proto::quorate::meta::{ListRequest, PutRequest};
use quorate_rpc::{Client, Retry};
use quorate_tests::cluster::{Cluster, FakeDataNode, Options, PATIENCE, until};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::codegen::http;

/// Rows of a segment here.
const CAPACITY: u32 = 1000;
/// Most memory that the leader may use: 1 GB for calls, as set, and what an idle one uses.
const MEMORY_BYTES: u64 = (1 << 30) + (256 << 20);

/// Another client, which writes until `stop`. None of its writes may fail.
async fn write(client: Client, stop: CancellationToken) {
    let request = PutRequest {
        key: "bystander".to_owned(),
        value: b"writes on".to_vec(),
        token: Vec::new(),
    };
    while !stop.is_cancelled() {
        let written = client.call(Retry::Idempotent, |leader| {
            let request = request.clone();
            async move { MetaClient::new(leader).put(request).await }
        });
        written.await.expect("another client's writes go on");
    }
}

fn files(collection: &Collection, segment: i64, count: i64) -> Vec<FieldBinlog> {
    let (collection, partition) = (collection.id, collection.partitions[0].id);
    let file = |log| Binlog {
        entries_num: 1,
        log_path: format!("insert_log/{collection}/{partition}/{segment}/100/{log}"),
        log_size: 8,
        ..Binlog::default()
    };
    vec![FieldBinlog {
        field_id: 100,
        binlogs: (1..=count).map(file).collect(),
    }]
}

#[tokio::test]
async fn who_asks_for_too_much_harms_nobody() {
    let options = Options::new(3, 0)
        .patient()
        .set("quorate.node.lease", "300s")
        .set("dataCoord.segment.maxRows", CAPACITY);
    let mut cluster = Cluster::start(options).await;
    let node = FakeDataNode::start(&cluster).await;
    let collection = cluster.create_collection("docs", 4).await;
    for channel in &collection.channels {
        cluster.watched(channel, Some(node.id)).await;
    }
    let item = |channel: &String| SegmentIdRequest {
        count: 500 * CAPACITY,
        channel_name: channel.clone(),
        collection_id: collection.id,
        partition_id: collection.partitions[0].id,
        ..SegmentIdRequest::default()
    };
    let open = cluster
        .assign(collection.channels.iter().map(item).collect())
        .await;
    let save = |segment: i64, count| SaveBinlogPathsRequest {
        base: node.base(),
        segment_id: segment,
        collection_id: collection.id,
        partition_id: collection.partitions[0].id,
        channel: collection.channels[0].clone(),
        field2_binlog_paths: files(&collection, segment, count),
        ..SaveBinlogPathsRequest::default()
    };
    let segment = open[0].seg_id;

    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.unwrap().term;
    let stop = CancellationToken::new();
    let writing = write(cluster.client().clone(), stop.clone());
    let greedy = async {
        let replica = cluster.plain(leader).await;
        let client = DataCoordClient::new(replica).max_decoding_message_size(1 << 30);

        let refused = client
            .clone()
            .save_binlog_paths(save(segment, 150_000))
            .await;
        let reason = refused.unwrap().into_inner().reason;
        assert!(reason.contains("150000 binlogs in one request"), "{reason}");
        let saved = client.clone().save_binlog_paths(save(segment, 1000)).await;
        assert_eq!(saved.unwrap().into_inner().reason, "");

        let infos = (0..20).map(|_| {
            let mut client = client.clone();
            let segment_i_ds = vec![segment; 100_000];
            async move {
                let request = GetSegmentInfoRequest {
                    segment_i_ds,
                    ..GetSegmentInfoRequest::default()
                };
                client.get_segment_info(request).await
            }
        });
        for refused in futures::future::join_all(infos).await {
            let reason = refused.unwrap().into_inner().status.unwrap().reason;
            assert!(
                reason.contains("request fewer segments at a time"),
                "{reason}"
            );
        }

        let flush_state = |segments| GetFlushStateRequest {
            segment_i_ds: (0..segments).collect(),
            ..GetFlushStateRequest::default()
        };
        // One long string: encoding as many ids would stop this thread for longer than the keep-alive allows.
        let too_large = GetFlushStateRequest {
            db_name: "x".repeat(78_000_000),
            ..GetFlushStateRequest::default()
        };
        let too_large = client.clone().get_flush_state(too_large).await;
        assert_eq!(too_large.unwrap_err().code(), tonic::Code::OutOfRange);
        let too_many = client.clone().get_flush_state(flush_state(1_000_000)).await;
        let reason = too_many.unwrap().into_inner().status.unwrap().reason;
        assert!(reason.contains("at most 100000"), "{reason}");

        let request = FlushRequest {
            collection_id: collection.id,
            ..FlushRequest::default()
        };
        let flushed = client.clone().flush(request).await.unwrap().into_inner();
        assert_eq!(flushed.segment_i_ds.len(), open.len());
        stop.cancel();
    };
    tokio::join!(writing, greedy);
    assert_eq!(cluster.status(leader).await.unwrap().term, term);
    let leader = cluster.replica(leader).pid().unwrap();
    let memory = peak_memory(&[leader]).unwrap();
    assert!(memory < MEMORY_BYTES, "the leader took {memory} bytes");
}

/// Asks for all annotations, and reads only the head of the answer.
async fn ask_and_leave(
    client: &mut h2::client::SendRequest<Bytes>,
) -> http::Response<h2::RecvStream> {
    let request = http::Request::post("http://replica/quorate.meta.v1.Meta/List")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .unwrap();
    let (answer, mut body) = client.send_request(request, false).unwrap();
    let empty_message = Bytes::from_static(&[0; 5]);
    body.send_data(empty_message, true).unwrap();
    answer.await.unwrap()
}

#[tokio::test]
async fn who_reads_nothing_is_refused_more_and_then_hung_up_on() {
    let options = Options::new(1, 0)
        .set("quorate.calls.memory", "128MB")
        .set("quorate.calls.stallTimeout", "20s");
    let cluster = Cluster::start(options).await;
    for key in 0..100 {
        cluster.put(&key.to_string(), vec![1; 64 << 10]).await;
    }

    let replica = TcpStream::connect(cluster.ports(0).client).await.unwrap();
    let (client, connection) = h2::client::handshake(replica).await.unwrap();
    let connection = tokio::spawn(connection);
    let mut client = client.ready().await.unwrap();
    // Each answer has 6 MB.
    let mut unread = Vec::new();
    let refusal = loop {
        let answer = ask_and_leave(&mut client).await;
        if let Some(refusal) = tonic::Status::from_header_map(answer.headers()) {
            break refusal;
        }
        unread.push(answer);
        assert!(unread.len() < 20, "all are taken");
    };
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    assert!(
        refusal.message().contains("quorate.calls.memory"),
        "{refusal}"
    );

    // There is still room for another caller's large answer.
    let other = MetaClient::new(cluster.plain(0).await);
    let mut other = other.max_decoding_message_size(64 << 20);
    let all = other.list(ListRequest::default()).await.unwrap();
    assert_eq!(all.into_inner().annotations.len(), 100);

    let ended = tokio::time::timeout(PATIENCE, connection).await;
    assert!(ended.is_ok(), "nobody hung up");
    // The log is written in the background.
    until("the replica tells of it", async || {
        let log = cluster.replica_log(0);
        log.contains("made no progress").then_some(())
    })
    .await;
}

/// `make soak MINUTES=10 ODD=8` shows what readers do to a replica without these settings.
#[tokio::test]
async fn a_replica_sets_its_allocators_up() {
    let mut cluster = Cluster::start(Options::new(1, 0)).await;
    let leader = cluster.leader().await;
    let replica = cluster.replica(leader).pid().unwrap();
    let variables = std::fs::read(format!("/proc/{replica}/environ")).unwrap();
    let variables: Vec<&[u8]> = variables.split(|byte| *byte == 0).collect();
    for wanted in [
        "MALLOC_ARENA_MAX=1",
        "MIMALLOC_ALLOW_THP=0",
        "MIMALLOC_PURGE_DELAY=100",
    ] {
        assert!(variables.contains(&wanted.as_bytes()), "{wanted}");
    }
}
