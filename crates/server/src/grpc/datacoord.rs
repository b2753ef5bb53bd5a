//! Milvus's DataCoord service. As in Milvus, a domain error is a status in the body of a successful response.

use quorate_leadership::ApiError;
use quorate_rpc::proto::milvus::data::{self, data_coord_server::DataCoord};
use quorate_rpc::proto::milvus::{common, index, internal, milvus};
use quorate_rpc::status::{self, Code};
use tonic::{Request, Response, Status};

use super::{GrpcResult, Services, service, tools};
use crate::access::is_from_milvus;
use crate::replica::Replica;

service! {
    impl DataCoord, milvus_request, milvus_response {
        coordinator.assign_segment_id(data::AssignSegmentIdRequest, consistency) -> data::AssignSegmentIdResponse;
        coordinator.flush(data::FlushRequest) -> data::FlushResponse;
        coordinator.get_flush_state(data::GetFlushStateRequest, consistency) -> milvus::GetFlushStateResponse;
        coordinator.save_binlog_paths(data::SaveBinlogPathsRequest) -> common::Status;
        coordinator.get_segment_info(data::GetSegmentInfoRequest, consistency) -> data::GetSegmentInfoResponse;
        coordinator.get_segment_states(data::GetSegmentStatesRequest, consistency) -> data::GetSegmentStatesResponse;
        coordinator.get_recovery_info_v2(data::GetRecoveryInfoRequestV2, consistency)
            -> data::GetRecoveryInfoResponseV2;
        coordinator.drop_virtual_channel(data::DropVirtualChannelRequest) -> data::DropVirtualChannelResponse;
        coordinator.watch_channels(data::WatchChannelsRequest) -> data::WatchChannelsResponse;
        coordinator.report_data_node_tt_msgs(data::ReportDataNodeTtMsgsRequest, consistency) -> common::Status;
        coordinator.update_channel_checkpoint(data::UpdateChannelCheckpointRequest) -> common::Status;
        coordinator.manual_compaction(milvus::ManualCompactionRequest) -> milvus::ManualCompactionResponse;
        coordinator.get_compaction_state(milvus::GetCompactionStateRequest, consistency)
            -> milvus::GetCompactionStateResponse;
        coordinator.get_compaction_state_with_plans(milvus::GetCompactionPlansRequest, consistency)
            -> milvus::GetCompactionPlansResponse;
        coordinator.create_index(index::CreateIndexRequest) -> common::Status;
        coordinator.describe_index(index::DescribeIndexRequest, consistency) -> index::DescribeIndexResponse;
        coordinator.get_index_state(index::GetIndexStateRequest, consistency) -> index::GetIndexStateResponse;
        coordinator.get_segment_index_state(index::GetSegmentIndexStateRequest, consistency)
            -> index::GetSegmentIndexStateResponse;
        coordinator.get_index_infos(index::GetIndexInfoRequest, consistency) -> index::GetIndexInfoResponse;
        coordinator.get_index_statistics(index::GetIndexStatisticsRequest, consistency)
            -> index::GetIndexStatisticsResponse;
        coordinator.get_index_build_progress(index::GetIndexBuildProgressRequest, consistency)
            -> index::GetIndexBuildProgressResponse;
        coordinator.drop_index(index::DropIndexRequest) -> common::Status;
        coordinator.gc_confirm(data::GcConfirmRequest, consistency) -> data::GcConfirmResponse;
        coordinator.gc_control(data::GcControlRequest) -> common::Status;
        coordinator.get_insert_binlog_paths(data::GetInsertBinlogPathsRequest, consistency)
            -> data::GetInsertBinlogPathsResponse;
        coordinator.get_collection_statistics(data::GetCollectionStatisticsRequest, consistency)
            -> data::GetCollectionStatisticsResponse;
        coordinator.get_partition_statistics(data::GetPartitionStatisticsRequest, consistency)
            -> data::GetPartitionStatisticsResponse;
        coordinator.get_recovery_info(data::GetRecoveryInfoRequest, consistency) -> data::GetRecoveryInfoResponse;
        coordinator.get_flushed_segments(data::GetFlushedSegmentsRequest, consistency)
            -> data::GetFlushedSegmentsResponse;
        coordinator.get_segments_by_states(data::GetSegmentsByStatesRequest, consistency)
            -> data::GetSegmentsByStatesResponse;
        coordinator.get_flush_all_state(milvus::GetFlushAllStateRequest, consistency)
            -> milvus::GetFlushAllStateResponse;
        coordinator.import(data::ImportTaskRequest) -> data::ImportTaskResponse, if check_imports;
        coordinator.update_segment_statistics(data::UpdateSegmentStatisticsRequest)
            -> common::Status, if check_imports;
        coordinator.save_import_segment(data::SaveImportSegmentRequest) -> common::Status, if check_imports;
        coordinator.unset_is_importing_state(data::UnsetIsImportingStateRequest) -> common::Status, if check_imports;
        coordinator.set_segment_state(data::SetSegmentStateRequest) -> data::SetSegmentStateResponse;
        coordinator.mark_segments_dropped(data::MarkSegmentsDroppedRequest) -> common::Status;
        coordinator.broadcast_altered_collection(data::AlterCollectionRequest) -> common::Status;
        coordinator.check_health(milvus::CheckHealthRequest) -> milvus::CheckHealthResponse;
        coordinator.get_metrics(milvus::GetMetricsRequest) -> milvus::GetMetricsResponse;
    }

    async fn get_component_states(
        &self,
        _: Request<milvus::GetComponentStatesRequest>,
    ) -> GrpcResult<milvus::ComponentStates> {
        Ok(Response::new(tools::component_states(&self.host)))
    }

    async fn show_configurations(
        &self,
        request: Request<internal::ShowConfigurationsRequest>,
    ) -> GrpcResult<internal::ShowConfigurationsResponse> {
        let settings = self.host.settings().list();
        let pattern = &request.get_ref().pattern;
        Ok(Response::new(tools::configurations(settings, pattern)))
    }

    async fn get_time_tick_channel(
        &self,
        _: Request<internal::GetTimeTickChannelRequest>,
    ) -> GrpcResult<milvus::StringResponse> {
        Ok(Response::new(tools::time_tick_channel()))
    }

    async fn get_statistics_channel(
        &self,
        _: Request<internal::GetStatisticsChannelRequest>,
    ) -> GrpcResult<milvus::StringResponse> {
        Ok(Response::new(tools::statistics_channel()))
    }

    async fn get_segment_info_channel(
        &self,
        _: Request<data::GetSegmentInfoChannelRequest>,
    ) -> GrpcResult<milvus::StringResponse> {
        Ok(Response::new(tools::segment_info_channel()))
    }
}

fn milvus_request<T>(replica: &Replica, request: &Request<T>) -> Result<(), Status> {
    let is_from_milvus = is_from_milvus(request.metadata().as_ref());
    let checked = replica.coordinator().check_serves_milvus(is_from_milvus);
    checked.map_err(|error| error.to_grpc())
}

fn milvus_response<T: FromStatus>(result: Result<T, ApiError>) -> GrpcResult<T> {
    match result {
        Ok(response) => Ok(Response::new(response)),
        Err(error) if error.is_transport() => Err(error.to_grpc()),
        Err(error) => Ok(Response::new(T::from_status(error.to_body()))),
    }
}

/// Rejects bulk inserts unless this cluster is Milvus's DataCoord.
fn check_imports(replica: &Replica) -> Result<(), Status> {
    if replica.coordinator().settings().mode.is_milvus() {
        return Ok(());
    }
    Err(status::to_grpc(
        Code::ServiceUnimplemented,
        "bulk insert is available only when Quorate is Milvus's DataCoord (quorate.milvus.rootPath); use \
             `quorate ingest` to load a file",
    ))
}

/// A response that can carry an error.
trait FromStatus {
    fn from_status(status: common::Status) -> Self;
}

macro_rules! from_status {
    ($($message:ty),* $(,)?) => {
        $(impl FromStatus for $message {
            #[allow(clippy::needless_update)]
            fn from_status(status: common::Status) -> Self {
                Self { status: Some(status), ..Default::default() }
            }
        })*
    };
}

from_status! {
    data::DropVirtualChannelResponse,
    data::SetSegmentStateResponse,
    data::WatchChannelsResponse,
    data::AssignSegmentIdResponse,
    data::FlushResponse,
    data::GcConfirmResponse,
    data::GetCollectionStatisticsResponse,
    data::GetFlushedSegmentsResponse,
    data::GetInsertBinlogPathsResponse,
    data::GetPartitionStatisticsResponse,
    data::GetRecoveryInfoResponse,
    data::GetRecoveryInfoResponseV2,
    data::GetSegmentInfoResponse,
    data::GetSegmentStatesResponse,
    data::GetSegmentsByStatesResponse,
    data::ImportTaskResponse,
    index::DescribeIndexResponse,
    index::GetIndexBuildProgressResponse,
    index::GetIndexInfoResponse,
    index::GetIndexStateResponse,
    index::GetIndexStatisticsResponse,
    index::GetSegmentIndexStateResponse,
    milvus::GetCompactionPlansResponse,
    milvus::GetCompactionStateResponse,
    milvus::GetFlushAllStateResponse,
    milvus::GetFlushStateResponse,
    milvus::GetMetricsResponse,
    milvus::ManualCompactionResponse,
}

impl FromStatus for common::Status {
    fn from_status(status: Self) -> Self {
        status
    }
}

impl FromStatus for milvus::CheckHealthResponse {
    fn from_status(status: common::Status) -> Self {
        Self {
            reasons: vec![status.reason.clone()],
            status: Some(status),
            ..Default::default()
        }
    }
}
