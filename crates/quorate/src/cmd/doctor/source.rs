//! The places from which the doctor reads Milvus's keys.

use async_trait::async_trait;
use quorate_coord::ApiError;
use quorate_coord::milvus::doctor::{EtcdResult, KeySource};
use quorate_etcd::api::{RangeRequest, RangeResponse, ResponseHeader};
use quorate_etcd::{EtcdRefusal, KeyRange};
use tonic::Code;

use crate::cmd::etcd_file::IndexedFile;
use crate::cmd::etcd_store::{EtcdStore, is_compacted};

#[async_trait]
impl KeySource for EtcdStore {
    async fn range(&self, request: RangeRequest) -> EtcdResult<RangeResponse> {
        self.page(request).await.map_err(|status| {
            let problem = format!("{}: {}", self.endpoints().join(","), status.message());
            match status.code() {
                _ if is_compacted(&status) => EtcdRefusal::Compacted.into(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => {
                    ApiError::NotReady(problem).into()
                }
                _ => ApiError::Invalid(problem).into(),
            }
        })
    }
}

#[async_trait]
impl KeySource for IndexedFile {
    async fn range(&self, request: RangeRequest) -> EtcdResult<RangeResponse> {
        let keys = KeyRange::new(&request.key, &request.range_end);
        let most = usize::try_from(request.limit)
            .ok()
            .filter(|limit| *limit > 0);
        let read = IndexedFile::range(self, &request.key, &keys, most.unwrap_or(usize::MAX));
        let (kvs, more) = read.map_err(|error| ApiError::Invalid(error.to_string()))?;
        Ok(RangeResponse {
            header: Some(ResponseHeader {
                revision: self.revision,
                ..ResponseHeader::default()
            }),
            kvs,
            more,
            count: 0,
        })
    }
}
