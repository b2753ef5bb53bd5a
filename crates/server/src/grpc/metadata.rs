//! Quorate's own services for IDs, timestamps, collections, data nodes, annotations and segment handoff.

use quorate_coord::service::HandoffStream;
use quorate_leadership::ApiError;
use quorate_rpc::forward::Leadership;
use quorate_rpc::proto::quorate::collection::{self, collections_server::Collections};
use quorate_rpc::proto::quorate::handoff::{self, handoff_server::Handoff};
use quorate_rpc::proto::quorate::meta::{self, meta_server::Meta};
use quorate_rpc::proto::quorate::node::{self, nodes_server::Nodes};
use quorate_rpc::proto::quorate::oracle::{self, oracle_server::Oracle};
use tonic::{Request, Status};

use super::{GrpcResult, Services, any_request, grpc_response, service};
use crate::access::revocation;
use crate::config::normalize_properties;

service! {
    impl Oracle, any_request, grpc_response {
        coordinator.alloc_id(oracle::AllocIdRequest, consistency) -> oracle::AllocIdResponse;
        coordinator.alloc_timestamp(oracle::AllocTimestampRequest, consistency) -> oracle::AllocTimestampResponse;
    }
}

service! {
    impl Collections, any_request, grpc_response {
        coordinator.drop_collection(collection::DropCollectionRequest) -> collection::DropCollectionResponse;
        coordinator.drop_unknown_collection(collection::DropCollectionRequest) -> collection::DropCollectionResponse;
        coordinator.describe_collection(collection::DescribeCollectionRequest, consistency)
            -> collection::DescribeCollectionResponse;
        coordinator.list_collections(collection::ListCollectionsRequest, consistency)
            -> collection::ListCollectionsResponse;
        coordinator.create_partition(collection::CreatePartitionRequest) -> collection::CreatePartitionResponse;
        coordinator.drop_partition(collection::DropPartitionRequest) -> collection::DropPartitionResponse;
        coordinator.list_dropped(collection::ListDroppedRequest, consistency) -> collection::ListDroppedResponse;
        coordinator.preview_drop(collection::PreviewDropRequest) -> collection::PreviewDropResponse;
        coordinator.restore_collection(collection::RestoreCollectionRequest) -> collection::RestoreCollectionResponse;
        coordinator.restore_partition(collection::RestorePartitionRequest) -> collection::RestorePartitionResponse;
        coordinator.restore_index(collection::RestoreIndexRequest) -> collection::RestoreIndexResponse;
    }

    async fn create_collection(
        &self,
        mut request: Request<collection::CreateCollectionRequest>,
    ) -> GrpcResult<collection::CreateCollectionResponse> {
        normalize_properties(&mut request.get_mut().properties).map_err(invalid_argument)?;
        let coordinator = self.host.member()?.coordinator();
        grpc_response(coordinator.create_collection(request.into_inner()).await)
    }

    async fn alter_collection(
        &self,
        mut request: Request<collection::AlterCollectionRequest>,
    ) -> GrpcResult<collection::AlterCollectionResponse> {
        normalize_properties(&mut request.get_mut().properties).map_err(invalid_argument)?;
        let coordinator = self.host.member()?.coordinator();
        grpc_response(coordinator.alter_collection(request.into_inner()).await)
    }
}

service! {
    impl Nodes, any_request, grpc_response {
        coordinator.get_coverage(node::GetCoverageRequest, consistency) -> node::GetCoverageResponse;
    }

    async fn register(&self, request: Request<node::RegisterRequest>) -> GrpcResult<node::RegisterResponse> {
        let mut response = grpc_response(self.host.member()?.coordinator().register(request.into_inner()).await)?;
        response.get_mut().certificate_limits = revocation::limits(&self.host);
        Ok(response)
    }

    async fn heartbeat(&self, request: Request<node::HeartbeatRequest>) -> GrpcResult<node::HeartbeatResponse> {
        let (coordinator, consistency) = (self.host.member()?.coordinator(), quorate_leadership::Consistency::of(&request));
        let mut response = grpc_response(coordinator.heartbeat(request.into_inner(), consistency).await)?;
        response.get_mut().certificate_limits = revocation::limits(&self.host);
        Ok(response)
    }
}

service! {
    impl Meta, any_request, grpc_response {
        admin.put(meta::PutRequest) -> meta::PutResponse;
        admin.get(meta::GetRequest, consistency) -> meta::GetResponse;
        admin.compare_and_set(meta::CompareAndSetRequest) -> meta::CompareAndSetResponse;
        admin.list(meta::ListRequest, consistency) -> meta::ListResponse;
    }
}

#[quorate_macros::grpc_service]
impl Handoff for Services {
    type WatchStream = HandoffStream;

    async fn watch(&self, request: Request<handoff::WatchRequest>) -> GrpcResult<HandoffStream> {
        let host = self.host.clone();
        let leaderless = move || host.leaderless_for();
        let coordinator = self.host.member()?.coordinator();
        grpc_response(coordinator.watch(request.into_inner(), leaderless))
    }
}

fn invalid_argument(problem: String) -> Status {
    ApiError::Invalid(problem).to_grpc()
}
