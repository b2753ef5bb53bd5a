//! A member of either cluster, as its clients see it.

use std::time::Duration;

use anyhow::Result;
use quorate_local_cluster::ToolFailure;
use quorate_rpc::ChannelOptions;
use quorate_rpc::channel::connect;
use quorate_rpc::proto::etcd::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op,
};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Size of a value, bytes.
const VALUE: &[u8] = &[b'v'; 300];

/// Opens a connection with few pings: etcd closes connections that ping more often than every 5 s.
///
/// # Errors
/// Nobody answers there.
pub(super) async fn open(endpoint: &str) -> Result<Channel> {
    let options = ChannelOptions {
        keep_alive_interval: Duration::from_secs(30),
        ..ChannelOptions::default()
    };
    let opened = connect(endpoint, &options).await;
    Ok(opened.map_err(|error| ToolFailure::Unanswered(error.to_string()))?)
}

/// One member.
#[derive(Clone)]
pub(super) struct Member {
    kv: KvClient<Channel>,
    token: Option<AsciiMetadataValue>,
}

impl Member {
    pub(super) fn new(channel: Channel, token: Option<AsciiMetadataValue>) -> Self {
        let kv = KvClient::new(channel);
        Self { kv, token }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    /// Writes a key.
    pub(super) async fn put(&mut self, key: String) -> Result<(), Status> {
        self.kv.put(self.request(put(key))).await.map(drop)
    }

    /// Reads a key that is there, linearizably.
    pub(super) async fn get(&mut self, key: String) -> Result<(), Status> {
        let request = RangeRequest {
            key: key.into(),
            ..RangeRequest::default()
        };
        let answer = self.kv.range(self.request(request)).await?.into_inner();
        match answer.kvs.is_empty() {
            true => Err(Status::not_found("a key that was written is missing")),
            false => Ok(()),
        }
    }

    /// Writes a key on condition that it exists, which it does.
    pub(super) async fn replace(&mut self, key: String) -> Result<(), Status> {
        let is_there = Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Version.into(),
            key: key.clone().into(),
            target_union: Some(TargetUnion::Version(0)),
            ..Compare::default()
        };
        let put = RequestOp {
            request: Some(request_op::Request::RequestPut(put(key))),
        };
        let request = TxnRequest {
            compare: vec![is_there],
            success: vec![put],
            ..TxnRequest::default()
        };
        match self
            .kv
            .txn(self.request(request))
            .await?
            .into_inner()
            .succeeded
        {
            true => Ok(()),
            false => Err(Status::not_found("a key that was written is missing")),
        }
    }
}

fn put(key: String) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: VALUE.into(),
        ..PutRequest::default()
    }
}
