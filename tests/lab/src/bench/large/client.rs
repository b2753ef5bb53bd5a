//! A client of etcd's API whose requests have a deadline.

use std::time::Duration;

use anyhow::{Context, Result};
use prost::bytes::Bytes;
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::{CompactionRequest, PutRequest, RangeRequest, RangeResponse};
use tokio::time::timeout;
use tonic::transport::Channel;

use super::super::etcd::open;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// More than a page of the largest values.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A connection to one replica, shared by its clones.
#[derive(Clone)]
pub(super) struct Kv(KvClient<Channel>);

impl Kv {
    pub(super) async fn connect(endpoint: &str) -> Result<Self> {
        let client = KvClient::new(open(endpoint).await?);
        Ok(Self(client.max_decoding_message_size(RESPONSE_BYTES_MAX)))
    }

    pub(super) async fn put(&mut self, key: String, value: Bytes) -> Result<()> {
        let request = PutRequest {
            key: key.into(),
            value,
            ..PutRequest::default()
        };
        let response = timeout(REQUEST_TIMEOUT, self.0.put(request)).await;
        response.context("a put timed out")??;
        Ok(())
    }

    pub(super) async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse> {
        let response = timeout(REQUEST_TIMEOUT, self.0.range(request)).await;
        Ok(response.context("a range request timed out")??.into_inner())
    }

    /// A linearizable read of one key.
    pub(super) async fn get(&mut self, key: String) -> Result<RangeResponse> {
        let request = RangeRequest {
            key: key.into(),
            ..RangeRequest::default()
        };
        self.range(request).await
    }

    /// The current revision, from a linearizable read.
    pub(super) async fn revision(&mut self) -> Result<i64> {
        let header = self.get("/bench/revision".to_owned()).await?.header;
        Ok(header.context("a response has no header")?.revision)
    }

    pub(super) async fn compact(&mut self, revision: i64) -> Result<()> {
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        let response = timeout(REQUEST_TIMEOUT, self.0.compact(request)).await;
        response.context("a history compaction timed out")??;
        Ok(())
    }
}

/// A request for all keys below a path, which is given without its final slash.
pub(super) fn below(path: &str) -> RangeRequest {
    RangeRequest {
        key: format!("{path}/").into(),
        range_end: format!("{path}0").into(),
        ..RangeRequest::default()
    }
}
