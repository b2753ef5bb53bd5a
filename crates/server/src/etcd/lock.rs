//! The etcd Lock service, and the code that it shares with the Election service.

use bytes::Bytes;
use quorate_etcd::api::DeleteRangeRequest;
use quorate_rpc::ForwardLayer;
use quorate_rpc::proto::etcd::lock::lock_server::Lock;
use quorate_rpc::proto::etcd::lock::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::{Code, Request, Response, Status};

use super::candidacy::Candidacy;
use super::kv::watch_share;
use super::response_header;
use super::store_changes::StoreChanges;
use super::{EtcdServices, GrpcResult};

/// The etcd Lock and Election services. Clients wait on this replica, and the leader executes their writes.
#[derive(Clone)]
pub(crate) struct LockServices {
    pub(super) services: EtcdServices,
    pub(super) changes: StoreChanges,
}

impl LockServices {
    /// `forward` sends writes to the leader.
    pub(crate) fn new(services: &EtcdServices, forward: &ForwardLayer) -> Self {
        Self {
            services: services.clone(),
            changes: StoreChanges::new(services.host.clone(), services, forward),
        }
    }
}

/// Maps store errors to `Unknown`, as etcd does: its Lock and Election services are store clients that drop the code.
pub(super) fn without_code(error: Status) -> Status {
    match error.code() {
        Code::InvalidArgument | Code::NotFound | Code::FailedPrecondition | Code::OutOfRange => {
            Status::unknown(error.message())
        }
        _ => error,
    }
}

#[quorate_macros::grpc_service]
impl Lock for LockServices {
    async fn lock(&self, request: Request<LockRequest>) -> GrpcResult<LockResponse> {
        self.services.check_keys(&request)?;
        let (changes, share) = (self.changes.of(&request), watch_share(&request));
        let LockRequest { name, lease } = request.into_inner();
        let candidacy = Candidacy {
            host: self.services.host.clone(),
            changes,
            share,
            name,
            lease,
            value: Bytes::new(),
            lost: "mutex: session is expired",
        };
        let turn = candidacy.turn().await.map_err(without_code)?;
        Ok(Response::new(LockResponse {
            header: Some(response_header(self.services.host.member()?, turn.revision)),
            key: turn.candidate.key,
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> GrpcResult<UnlockResponse> {
        self.services.check_keys(&request)?;
        let delete = DeleteRangeRequest {
            key: request.into_inner().key,
            ..DeleteRangeRequest::default()
        };
        let replica = self.services.host.member()?;
        let deleted = replica.etcd().delete_range("", delete).await;
        let deleted = self.services.with_header(deleted).map_err(without_code)?;
        let header = deleted.into_inner().header;
        Ok(Response::new(UnlockResponse { header }))
    }
}
