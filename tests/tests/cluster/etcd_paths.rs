//! An etcd request reaches the leader by one of three paths, and gets the same response on each.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_rpc::Role;
use quorate_rpc::proto::etcd as api;
use quorate_rpc::proto::quorate::peer::relay_client::RelayClient;
use quorate_rpc::proto::quorate::peer::{ForwardedCall, ForwardedCalls, ForwardedHeader};
use quorate_tests::cluster::{Cluster, Options, curl, until};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use api::kv_client::KvClient;
use api::request_op::Request as Operation;

use super::access::{switch_on, token};

#[derive(Clone, Copy, Debug)]
enum Path {
    /// A small request with plain headers.
    Fast,
    /// An unknown header sends it through the layers of the port.
    Layered,
    /// In a message of the relay, as a follower forwards it. A real follower would reject it first.
    Forwarded,
}

#[derive(Clone, Debug)]
enum Change {
    Put(api::PutRequest),
    Delete(api::DeleteRangeRequest),
    Txn(api::TxnRequest),
}

/// A put, a delete and a transaction on one key.
fn changes(key: &'static str) -> [Change; 3] {
    let put = api::PutRequest {
        key: key.into(),
        ..Default::default()
    };
    let delete = api::DeleteRangeRequest {
        key: key.into(),
        ..Default::default()
    };
    let txn = api::TxnRequest {
        success: vec![api::RequestOp {
            request: Some(Operation::RequestPut(put.clone())),
        }],
        ..Default::default()
    };
    [Change::Put(put), Change::Delete(delete), Change::Txn(txn)]
}

/// The etcd port and the peer port of the leader.
struct Leader {
    etcd: Channel,
    peers: Channel,
    route: String,
}

impl Leader {
    async fn of(cluster: &Cluster) -> Self {
        let leader = cluster.leader().await;
        let status = until("the leader responds", async || cluster.status(leader).await).await;
        let channel = |address: String| {
            let endpoint = Endpoint::from_shared(format!("http://{address}"));
            endpoint.unwrap().connect_lazy()
        };
        Self {
            etcd: channel(cluster.etcd_endpoints()[leader].to_string()),
            peers: channel(cluster.ports(leader).peer.to_string()),
            route: format!("{}/2/{}", status.cluster_id, status.node_id),
        }
    }

    async fn send(&self, path: Path, token: Option<&str>, change: Change) -> Result<(), Status> {
        let bearer = token.map(|token| format!("Bearer {token}"));
        let mut headers = BTreeMap::from_iter(bearer.map(|bearer| ("authorization", bearer)));
        match path {
            Path::Fast => {}
            Path::Layered => drop(headers.insert("x-unknown", "1".into())),
            Path::Forwarded => return self.forward(headers, change).await,
        }
        let mut request = Request::new(());
        for (name, value) in headers {
            request.metadata_mut().insert(name, value.parse().unwrap());
        }
        let mut kv = KvClient::new(self.etcd.clone());
        match change {
            Change::Put(put) => kv.put(request.map(|()| put)).await.map(drop),
            Change::Delete(delete) => kv.delete_range(request.map(|()| delete)).await.map(drop),
            Change::Txn(txn) => kv.txn(request.map(|()| txn)).await.map(drop),
        }
    }

    async fn forward(
        &self,
        mut headers: BTreeMap<&str, String>,
        change: Change,
    ) -> Result<(), Status> {
        let (method, message) = match change {
            Change::Put(put) => ("Put", put.encode_to_vec()),
            Change::Delete(delete) => ("DeleteRange", delete.encode_to_vec()),
            Change::Txn(txn) => ("Txn", txn.encode_to_vec()),
        };
        headers.insert(quorate_rpc::headers::FORWARDED, "1".into());
        headers.insert(quorate_rpc::headers::CALLER, "127.0.0.1:50000".into());
        let headers = headers.into_iter().map(|(name, value)| ForwardedHeader {
            name: name.into(),
            value: value.into(),
        });
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let calls = vec![ForwardedCall {
            id: 1,
            path: format!("/etcdserverpb.KV/{method}"),
            headers: headers.collect(),
            body: Bytes::from([&[0][..], &length, &message].concat()),
        }];
        let mut request = Request::new(tokio_stream::iter([ForwardedCalls { calls }]));
        let route = self.route.parse().unwrap();
        request
            .metadata_mut()
            .insert(quorate_rpc::headers::ROUTE, route);
        let mut relay = RelayClient::new(self.peers.clone());
        let sent = relay.forward(request);
        let received = sent.await?.into_inner().message().await?;
        let answer = received.unwrap().answers.remove(0);
        let fields = answer.headers.into_iter().chain(answer.trailers);
        let fields = fields.map(|field| {
            let value = http::HeaderValue::from_bytes(&field.value).unwrap();
            (field.name.parse().unwrap(), value)
        });
        match Status::from_header_map(&fields.collect()) {
            Some(status) if status.code() != Code::Ok => Err(status),
            _ => Ok(()),
        }
    }

    async fn revision(&self, token: &str) -> Option<i64> {
        let mut request = Request::new(api::RangeRequest {
            key: "any".into(),
            ..Default::default()
        });
        request
            .metadata_mut()
            .insert("token", token.parse().unwrap());
        let response = KvClient::new(self.etcd.clone()).range(request).await.ok()?;
        Some(response.into_inner().header?.revision)
    }

    /// Sends each change of `key` down each path. Only what is accepted may raise the revision.
    async fn expect(&self, reader: &str, token: Option<&str>, key: &'static str, code: Code) {
        let mut responses = Vec::new();
        for path in [Path::Fast, Path::Layered, Path::Forwarded] {
            let before = until("the port serves", async || self.revision(reader).await).await;
            let mut texts = Vec::new();
            for change in changes(key) {
                let status = self.send(path, token, change.clone()).await.err();
                let status = status.unwrap_or_else(|| Status::ok(""));
                assert_eq!(status.code(), code, "{path:?}, {change:?}: {status}");
                // The text names the client's port, which differs between connections.
                texts.push(
                    status
                        .message()
                        .split(" at 127.")
                        .next()
                        .unwrap()
                        .to_owned(),
                );
            }
            let applied = self.revision(reader).await.unwrap() - before;
            assert_eq!(
                applied,
                if code == Code::Ok { 3 } else { 0 },
                "{path:?}, {key}"
            );
            responses.push(texts);
        }
        assert!(
            responses.iter().all(|texts| *texts == responses[0]),
            "{responses:?}"
        );
    }
}

#[tokio::test]
async fn all_three_paths_admit_the_same_requests() {
    let mut cluster = Cluster::start(Options::new(1, 0).patient()).await;
    let reader = token(&cluster, Role::Reader).await;
    let writer = token(&cluster, Role::Writer).await;
    let create = "tokens create --role writer --name tenant --prefix own/";
    let created = cluster.cli(&create.split(' ').collect::<Vec<_>>()).await;
    let tenant = String::from_utf8(created.stdout).unwrap();
    let cases = [
        (Some(writer.as_str()), "other/k", Code::Ok),
        (Some(tenant.trim()), "own/k", Code::Ok),
        (Some(tenant.trim()), "other/k", Code::PermissionDenied),
        (Some(reader.as_str()), "own/k", Code::PermissionDenied),
        (Some("unknown"), "own/k", Code::Unauthenticated),
        (None, "own/k", Code::Unauthenticated),
    ];

    let leader = Leader::of(&cluster).await;
    for (token, key, _) in cases {
        leader.expect(&reader, token, key, Code::Ok).await;
    }

    switch_on(&mut cluster).await;
    for (token, key, code) in cases {
        leader.expect(&reader, token, key, code).await;
    }
}

/// Puts that succeeded, puts that failed with NotFound, and puts with a recorded latency, on each replica.
async fn put_metrics(cluster: &Cluster) -> Vec<[u64; 3]> {
    let mut replicas = Vec::new();
    for index in 0..3 {
        let text = cluster.http(index, "/metrics").await.unwrap();
        let series = [
            r#"quorate_requests_total{method="KV/Put",code="OK"} "#,
            r#"quorate_requests_total{method="KV/Put",code="NotFound"} "#,
            r#"quorate_request_seconds_count{method="KV/Put"} "#,
        ];
        replicas.push(series.map(|series| {
            let value = text.lines().find_map(|line| line.strip_prefix(series));
            value.map_or(0, |value| value.parse().unwrap())
        }));
    }
    replicas
}

#[tokio::test]
async fn each_path_counts_a_request_once_on_the_replica_that_received_it() {
    let cluster = Cluster::start(Options::new(3, 0).patient()).await;
    let mut expected = vec![[0; 3]; 3];
    // A follower forwards each of these requests, so this covers the leader's path for forwarded requests too.
    for index in [cluster.leader().await, cluster.follower().await] {
        let address = cluster.etcd_endpoints()[index].to_string();
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut kv = KvClient::new(endpoint.connect_lazy());
        let read = api::RangeRequest {
            key: "key".into(),
            ..Default::default()
        };
        until("the port serves", async || {
            kv.clone().range(read.clone()).await.ok()
        })
        .await;
        for is_fast in [true, false] {
            for (lease, code, column) in [(0, Code::Ok, 0), (404, Code::NotFound, 1)] {
                let mut request = Request::new(api::PutRequest {
                    key: "key".into(),
                    lease,
                    ..Default::default()
                });
                if !is_fast {
                    request.metadata_mut().insert("x-unknown", 1.into());
                }
                let response = kv.put(request).await;
                assert_eq!(
                    response.map_or_else(|status| status.code(), |_| Code::Ok),
                    code
                );
                expected[index][column] += 1;
                expected[index][2] += 1;
                assert_eq!(put_metrics(&cluster).await, expected, "fast: {is_fast}");
            }
        }
        let json = r#"{"key": "a2V5"}"#;
        let (status, _) = curl(address.parse().unwrap(), "POST /v3/kv/put", json).await;
        assert_eq!(status, 200);
        expected[index][0] += 1;
        expected[index][2] += 1;
        assert_eq!(put_metrics(&cluster).await, expected, "JSON");
    }
}
