//! A member of either cluster, as its clients see it.

use std::time::Duration;

use anyhow::Result;
use prost::bytes::Bytes;
use quorate_local_cluster::ToolFailure;
use quorate_rpc::channel::connect;
use quorate_rpc::proto::etcd::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::{
    CompactionRequest, Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    request_op,
};
use quorate_rpc::{ChannelOptions, ClientTls};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Size of a small value.
pub(super) const VALUE_BYTES: usize = 300;
pub(super) const VALUE: &[u8] = &[b'v'; VALUE_BYTES];

/// Opens a connection without TLS.
///
/// # Errors
/// The member cannot be reached.
pub(in crate::bench) async fn open(endpoint: &str) -> Result<Channel> {
    open_with(endpoint, None).await
}

/// Opens a connection with few pings: etcd closes connections that ping more often than every 5 s.
pub(super) async fn open_with(endpoint: &str, tls: Option<ClientTls>) -> Result<Channel> {
    let options = ChannelOptions {
        connect_timeout: Duration::from_secs(10),
        keep_alive_interval: Duration::from_secs(30),
        tls,
        ..ChannelOptions::default()
    };
    let opened = connect(endpoint, &options).await;
    Ok(opened.map_err(|error| ToolFailure::Unanswered(error.to_string()))?)
}

/// One member.
#[derive(Clone)]
pub(super) struct Member {
    channel: Channel,
    kv: KvClient<Channel>,
    token: Option<AsciiMetadataValue>,
}

impl Member {
    pub(super) fn new(channel: Channel, token: Option<AsciiMetadataValue>) -> Self {
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        Self { channel, kv, token }
    }

    pub(super) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// For requests without a login.
    pub(super) fn kv(&mut self) -> &mut KvClient<Channel> {
        &mut self.kv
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

    /// Writes a key with the given value.
    pub(super) async fn put_value(&mut self, key: String, value: Bytes) -> Result<(), Status> {
        let request = PutRequest { value, ..put(key) };
        self.kv.put(self.request(request)).await.map(drop)
    }

    pub(super) async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.kv.range(self.request(request)).await?.into_inner())
    }

    /// The current revision.
    pub(super) async fn revision(&mut self) -> Result<i64, Status> {
        let any = RangeRequest {
            key: Bytes::from_static(b"revision"),
            ..RangeRequest::default()
        };
        let header = self.range(any).await?.header;
        let header = header.ok_or_else(|| Status::internal("a response has no header"))?;
        Ok(header.revision)
    }

    /// Compacts the history up to the current revision, and waits until its space can be reused.
    pub(super) async fn compact(&mut self) -> Result<(), Status> {
        let request = CompactionRequest {
            revision: self.revision().await?,
            physical: true,
        };
        self.kv.compact(self.request(request)).await.map(drop)
    }

    /// Reads a key that is there, linearizably.
    pub(super) async fn get(&mut self, key: String) -> Result<(), Status> {
        let request = RangeRequest {
            key: key.into(),
            ..RangeRequest::default()
        };
        match self.range(request).await?.kvs.is_empty() {
            true => Err(Status::not_found("a key that was written is missing")),
            false => Ok(()),
        }
    }

    /// Writes a key on condition that it exists, which it does.
    pub(super) async fn replace(&mut self, key: String, value: Bytes) -> Result<(), Status> {
        let is_there = Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Version.into(),
            key: key.clone().into(),
            target_union: Some(TargetUnion::Version(0)),
            ..Compare::default()
        };
        let put = RequestOp {
            request: Some(request_op::Request::RequestPut(PutRequest {
                value,
                ..put(key)
            })),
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
