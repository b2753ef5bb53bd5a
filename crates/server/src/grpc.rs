//! The gRPC services, which delegate to the coordinator. Milvus services return domain errors as a status in the
//! response body; all other errors are gRPC errors.

use std::sync::Arc;

use quorate_coord::CoordError;
use quorate_coord::service::HandoffStream;
use quorate_rpc::Role;
use quorate_rpc::forward::Leadership;
use quorate_rpc::proto::milvus::data::{self, data_coord_server::DataCoord};
use quorate_rpc::proto::milvus::{common, index, internal, milvus};
use quorate_rpc::proto::quorate::collection::{self, collections_server::Collections};
use quorate_rpc::proto::quorate::handoff::{self, handoff_server::Handoff};
use quorate_rpc::proto::quorate::meta::{self, meta_server::Meta};
use quorate_rpc::proto::quorate::node::{self, nodes_server::Nodes};
use quorate_rpc::proto::quorate::oracle::{self, oracle_server::Oracle};
use quorate_rpc::status::{self, Code};
use tonic::{Request, Response, Status};

use crate::config::in_numbers;
use crate::replica::host::Host;

pub(crate) type Answer<T> = Result<Response<T>, Status>;

/// All client-facing services of a replica.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) host: Arc<Host>,
}

impl Services {
    /// Services of this host.
    pub(crate) fn new(host: Arc<Host>) -> Self {
        Self { host }
    }

    /// Refuses bulk inserts unless this cluster is the DataCoord of a Milvus.
    fn check_imports(&self) -> Result<(), Status> {
        if self.host.coordinator()?.settings().mode.is_milvus() {
            return Ok(());
        }
        Err(status::to_grpc(
            Code::ServiceUnimplemented,
            "bulk insert is available only when Quorate is Milvus's DataCoord (quorate.milvus.rootPath); use \
             `quorate ingest` to load a file",
        ))
    }

    /// Whether a request comes from an operator, who may see who did what.
    fn is_for_operator<R>(&self, request: &Request<R>) -> bool {
        let headers = request.metadata().as_ref();
        let caller = self.host.who_am_i(request.extensions(), headers);
        caller.role == Role::Operator.name()
    }
}

/// Whether one of Milvus's components sent a request: their clients add these headers.
pub(crate) fn is_from_milvus(headers: &http::HeaderMap) -> bool {
    ["serverid", "cluster"]
        .into_iter()
        .any(|header| headers.contains_key(header))
}

fn invalid_argument(problem: String) -> Status {
    CoordError::Invalid(problem).to_grpc()
}

/// Implements a method of Quorate's own services: errors are returned as gRPC errors.
macro_rules! quorate_method {
    ($self:ident, $request:ident, $method:ident) => {{
        let coordinator = $self.host.coordinator()?;
        let answer = coordinator.$method($request.into_inner()).await;
        let answer = answer.map_err(crate::ports::consistency::stale_read_error);
        answer.map(Response::new).map_err(|error| error.to_grpc())
    }};
}

/// Implements a Milvus method: domain errors are returned as gRPC OK with a status in the response body.
macro_rules! milvus_method {
    ($self:ident, $request:ident, $method:ident, |$status:ident| $body:expr) => {{
        let coordinator = $self.host.coordinator()?;
        coordinator
            .check_serves_milvus(is_from_milvus($request.metadata().as_ref()))
            .map_err(|error| error.to_grpc())?;
        let answer = coordinator.$method($request.into_inner()).await;
        match answer.map_err(crate::ports::consistency::stale_read_error) {
            Ok(answer) => Ok(Response::new(answer)),
            Err(error) if error.is_transport() => Err(error.to_grpc()),
            Err(error) => {
                let $status = error.to_body();
                Ok(Response::new($body))
            }
        }
    }};
    ($self:ident, $request:ident, $method:ident, $message:ty) => {
        milvus_method!($self, $request, $method, |status| <$message>::from_status(
            status
        ))
    };
}

mod admin;
mod doctor;
mod keys;
mod tools;

/// Replies that hold a status.
trait FromStatus {
    fn from_status(status: common::Status) -> Self;
}

macro_rules! from_status {
    ($($message:ty),* $(,)?) => {
        $(impl FromStatus for $message {
            fn from_status(status: common::Status) -> Self {
                Self { status: Some(status), ..Default::default() }
            }
        })*
    };
}

from_status! {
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

impl FromStatus for data::SetSegmentStateResponse {
    fn from_status(status: common::Status) -> Self {
        Self {
            status: Some(status),
        }
    }
}

#[tonic::async_trait]
impl DataCoord for Services {
    async fn get_component_states(
        &self,
        _: Request<milvus::GetComponentStatesRequest>,
    ) -> Answer<milvus::ComponentStates> {
        Ok(Response::new(self.host.component_states()))
    }

    async fn assign_segment_id(
        &self,
        request: Request<data::AssignSegmentIdRequest>,
    ) -> Answer<data::AssignSegmentIdResponse> {
        milvus_method!(
            self,
            request,
            assign_segment_id,
            data::AssignSegmentIdResponse
        )
    }

    async fn flush(&self, request: Request<data::FlushRequest>) -> Answer<data::FlushResponse> {
        milvus_method!(self, request, flush, data::FlushResponse)
    }

    async fn get_flush_state(
        &self,
        request: Request<data::GetFlushStateRequest>,
    ) -> Answer<milvus::GetFlushStateResponse> {
        milvus_method!(
            self,
            request,
            get_flush_state,
            milvus::GetFlushStateResponse
        )
    }

    async fn save_binlog_paths(
        &self,
        request: Request<data::SaveBinlogPathsRequest>,
    ) -> Answer<common::Status> {
        milvus_method!(self, request, save_binlog_paths, |status| status)
    }

    async fn get_segment_info(
        &self,
        request: Request<data::GetSegmentInfoRequest>,
    ) -> Answer<data::GetSegmentInfoResponse> {
        milvus_method!(
            self,
            request,
            get_segment_info,
            data::GetSegmentInfoResponse
        )
    }

    async fn get_segment_states(
        &self,
        request: Request<data::GetSegmentStatesRequest>,
    ) -> Answer<data::GetSegmentStatesResponse> {
        milvus_method!(
            self,
            request,
            get_segment_states,
            data::GetSegmentStatesResponse
        )
    }

    async fn get_recovery_info_v2(
        &self,
        request: Request<data::GetRecoveryInfoRequestV2>,
    ) -> Answer<data::GetRecoveryInfoResponseV2> {
        milvus_method!(
            self,
            request,
            get_recovery_info_v2,
            data::GetRecoveryInfoResponseV2
        )
    }

    async fn drop_virtual_channel(
        &self,
        request: Request<data::DropVirtualChannelRequest>,
    ) -> Answer<data::DropVirtualChannelResponse> {
        milvus_method!(self, request, drop_virtual_channel, |status| {
            data::DropVirtualChannelResponse {
                status: Some(status),
            }
        })
    }

    async fn watch_channels(
        &self,
        request: Request<data::WatchChannelsRequest>,
    ) -> Answer<data::WatchChannelsResponse> {
        milvus_method!(self, request, watch_channels, |status| {
            data::WatchChannelsResponse {
                status: Some(status),
            }
        })
    }

    async fn report_data_node_tt_msgs(
        &self,
        request: Request<data::ReportDataNodeTtMsgsRequest>,
    ) -> Answer<common::Status> {
        milvus_method!(self, request, report_data_node_tt_msgs, |status| status)
    }

    async fn update_channel_checkpoint(
        &self,
        request: Request<data::UpdateChannelCheckpointRequest>,
    ) -> Answer<common::Status> {
        milvus_method!(self, request, update_channel_checkpoint, |status| status)
    }

    async fn manual_compaction(
        &self,
        request: Request<milvus::ManualCompactionRequest>,
    ) -> Answer<milvus::ManualCompactionResponse> {
        milvus_method!(
            self,
            request,
            manual_compaction,
            milvus::ManualCompactionResponse
        )
    }

    async fn get_compaction_state(
        &self,
        request: Request<milvus::GetCompactionStateRequest>,
    ) -> Answer<milvus::GetCompactionStateResponse> {
        milvus_method!(
            self,
            request,
            get_compaction_state,
            milvus::GetCompactionStateResponse
        )
    }

    async fn get_compaction_state_with_plans(
        &self,
        request: Request<milvus::GetCompactionPlansRequest>,
    ) -> Answer<milvus::GetCompactionPlansResponse> {
        milvus_method!(
            self,
            request,
            get_compaction_state_with_plans,
            milvus::GetCompactionPlansResponse
        )
    }

    async fn create_index(
        &self,
        request: Request<index::CreateIndexRequest>,
    ) -> Answer<common::Status> {
        milvus_method!(self, request, create_index, |status| status)
    }

    async fn describe_index(
        &self,
        request: Request<index::DescribeIndexRequest>,
    ) -> Answer<index::DescribeIndexResponse> {
        milvus_method!(self, request, describe_index, index::DescribeIndexResponse)
    }

    async fn get_index_state(
        &self,
        request: Request<index::GetIndexStateRequest>,
    ) -> Answer<index::GetIndexStateResponse> {
        milvus_method!(self, request, get_index_state, index::GetIndexStateResponse)
    }

    async fn get_segment_index_state(
        &self,
        request: Request<index::GetSegmentIndexStateRequest>,
    ) -> Answer<index::GetSegmentIndexStateResponse> {
        milvus_method!(
            self,
            request,
            get_segment_index_state,
            index::GetSegmentIndexStateResponse
        )
    }

    async fn get_index_infos(
        &self,
        request: Request<index::GetIndexInfoRequest>,
    ) -> Answer<index::GetIndexInfoResponse> {
        milvus_method!(self, request, get_index_infos, index::GetIndexInfoResponse)
    }

    async fn get_index_statistics(
        &self,
        request: Request<index::GetIndexStatisticsRequest>,
    ) -> Answer<index::GetIndexStatisticsResponse> {
        milvus_method!(
            self,
            request,
            get_index_statistics,
            index::GetIndexStatisticsResponse
        )
    }

    async fn get_index_build_progress(
        &self,
        request: Request<index::GetIndexBuildProgressRequest>,
    ) -> Answer<index::GetIndexBuildProgressResponse> {
        milvus_method!(
            self,
            request,
            get_index_build_progress,
            index::GetIndexBuildProgressResponse
        )
    }

    async fn drop_index(
        &self,
        request: Request<index::DropIndexRequest>,
    ) -> Answer<common::Status> {
        milvus_method!(self, request, drop_index, |status| status)
    }

    async fn gc_confirm(
        &self,
        request: Request<data::GcConfirmRequest>,
    ) -> Answer<data::GcConfirmResponse> {
        milvus_method!(self, request, gc_confirm, data::GcConfirmResponse)
    }

    async fn gc_control(&self, request: Request<data::GcControlRequest>) -> Answer<common::Status> {
        milvus_method!(self, request, gc_control, |status| status)
    }

    async fn get_insert_binlog_paths(
        &self,
        request: Request<data::GetInsertBinlogPathsRequest>,
    ) -> Answer<data::GetInsertBinlogPathsResponse> {
        milvus_method!(
            self,
            request,
            get_insert_binlog_paths,
            data::GetInsertBinlogPathsResponse
        )
    }

    async fn get_collection_statistics(
        &self,
        request: Request<data::GetCollectionStatisticsRequest>,
    ) -> Answer<data::GetCollectionStatisticsResponse> {
        milvus_method!(
            self,
            request,
            get_collection_statistics,
            data::GetCollectionStatisticsResponse
        )
    }

    async fn get_partition_statistics(
        &self,
        request: Request<data::GetPartitionStatisticsRequest>,
    ) -> Answer<data::GetPartitionStatisticsResponse> {
        milvus_method!(
            self,
            request,
            get_partition_statistics,
            data::GetPartitionStatisticsResponse
        )
    }

    async fn get_recovery_info(
        &self,
        request: Request<data::GetRecoveryInfoRequest>,
    ) -> Answer<data::GetRecoveryInfoResponse> {
        milvus_method!(
            self,
            request,
            get_recovery_info,
            data::GetRecoveryInfoResponse
        )
    }

    async fn get_flushed_segments(
        &self,
        request: Request<data::GetFlushedSegmentsRequest>,
    ) -> Answer<data::GetFlushedSegmentsResponse> {
        milvus_method!(
            self,
            request,
            get_flushed_segments,
            data::GetFlushedSegmentsResponse
        )
    }

    async fn get_segments_by_states(
        &self,
        request: Request<data::GetSegmentsByStatesRequest>,
    ) -> Answer<data::GetSegmentsByStatesResponse> {
        milvus_method!(
            self,
            request,
            get_segments_by_states,
            data::GetSegmentsByStatesResponse
        )
    }

    async fn get_flush_all_state(
        &self,
        request: Request<milvus::GetFlushAllStateRequest>,
    ) -> Answer<milvus::GetFlushAllStateResponse> {
        milvus_method!(
            self,
            request,
            get_flush_all_state,
            milvus::GetFlushAllStateResponse
        )
    }

    async fn import(
        &self,
        request: Request<data::ImportTaskRequest>,
    ) -> Answer<data::ImportTaskResponse> {
        self.check_imports()?;
        milvus_method!(self, request, import, data::ImportTaskResponse)
    }

    async fn update_segment_statistics(
        &self,
        request: Request<data::UpdateSegmentStatisticsRequest>,
    ) -> Answer<common::Status> {
        self.check_imports()?;
        milvus_method!(self, request, update_segment_statistics, |status| status)
    }

    async fn save_import_segment(
        &self,
        request: Request<data::SaveImportSegmentRequest>,
    ) -> Answer<common::Status> {
        self.check_imports()?;
        milvus_method!(self, request, save_import_segment, |status| status)
    }

    async fn unset_is_importing_state(
        &self,
        request: Request<data::UnsetIsImportingStateRequest>,
    ) -> Answer<common::Status> {
        self.check_imports()?;
        milvus_method!(self, request, unset_is_importing_state, |status| status)
    }

    async fn set_segment_state(
        &self,
        request: Request<data::SetSegmentStateRequest>,
    ) -> Answer<data::SetSegmentStateResponse> {
        milvus_method!(
            self,
            request,
            set_segment_state,
            data::SetSegmentStateResponse
        )
    }

    async fn mark_segments_dropped(
        &self,
        request: Request<data::MarkSegmentsDroppedRequest>,
    ) -> Answer<common::Status> {
        milvus_method!(self, request, mark_segments_dropped, |status| status)
    }

    async fn broadcast_altered_collection(
        &self,
        request: Request<data::AlterCollectionRequest>,
    ) -> Answer<common::Status> {
        milvus_method!(self, request, broadcast_altered_collection, |status| status)
    }

    async fn check_health(
        &self,
        request: Request<milvus::CheckHealthRequest>,
    ) -> Answer<milvus::CheckHealthResponse> {
        milvus_method!(self, request, check_health, |status| {
            milvus::CheckHealthResponse {
                reasons: vec![status.reason.clone()],
                status: Some(status),
                ..Default::default()
            }
        })
    }

    async fn get_metrics(
        &self,
        request: Request<milvus::GetMetricsRequest>,
    ) -> Answer<milvus::GetMetricsResponse> {
        milvus_method!(self, request, get_metrics, milvus::GetMetricsResponse)
    }

    async fn show_configurations(
        &self,
        request: Request<internal::ShowConfigurationsRequest>,
    ) -> Answer<internal::ShowConfigurationsResponse> {
        let settings = self.host.settings().list();
        let pattern = &request.get_ref().pattern;
        Ok(Response::new(tools::configurations(settings, pattern)))
    }

    async fn get_time_tick_channel(
        &self,
        _: Request<internal::GetTimeTickChannelRequest>,
    ) -> Answer<milvus::StringResponse> {
        Ok(Response::new(tools::time_tick_channel()))
    }

    async fn get_statistics_channel(
        &self,
        _: Request<internal::GetStatisticsChannelRequest>,
    ) -> Answer<milvus::StringResponse> {
        Ok(Response::new(tools::statistics_channel()))
    }

    async fn get_segment_info_channel(
        &self,
        _: Request<data::GetSegmentInfoChannelRequest>,
    ) -> Answer<milvus::StringResponse> {
        Ok(Response::new(tools::segment_info_channel()))
    }
}

#[tonic::async_trait]
impl Oracle for Services {
    async fn alloc_id(
        &self,
        request: Request<oracle::AllocIdRequest>,
    ) -> Answer<oracle::AllocIdResponse> {
        quorate_method!(self, request, alloc_id)
    }

    async fn alloc_timestamp(
        &self,
        request: Request<oracle::AllocTimestampRequest>,
    ) -> Answer<oracle::AllocTimestampResponse> {
        quorate_method!(self, request, alloc_timestamp)
    }
}

#[tonic::async_trait]
impl Collections for Services {
    async fn create_collection(
        &self,
        mut request: Request<collection::CreateCollectionRequest>,
    ) -> Answer<collection::CreateCollectionResponse> {
        in_numbers(&mut request.get_mut().properties).map_err(invalid_argument)?;
        quorate_method!(self, request, create_collection)
    }

    async fn alter_collection(
        &self,
        mut request: Request<collection::AlterCollectionRequest>,
    ) -> Answer<collection::AlterCollectionResponse> {
        in_numbers(&mut request.get_mut().properties).map_err(invalid_argument)?;
        quorate_method!(self, request, alter_collection)
    }

    async fn drop_collection(
        &self,
        request: Request<collection::DropCollectionRequest>,
    ) -> Answer<collection::DropCollectionResponse> {
        quorate_method!(self, request, drop_collection)
    }

    async fn describe_collection(
        &self,
        request: Request<collection::DescribeCollectionRequest>,
    ) -> Answer<collection::DescribeCollectionResponse> {
        quorate_method!(self, request, describe_collection)
    }

    async fn list_collections(
        &self,
        request: Request<collection::ListCollectionsRequest>,
    ) -> Answer<collection::ListCollectionsResponse> {
        quorate_method!(self, request, list_collections)
    }

    async fn create_partition(
        &self,
        request: Request<collection::CreatePartitionRequest>,
    ) -> Answer<collection::CreatePartitionResponse> {
        quorate_method!(self, request, create_partition)
    }

    async fn drop_partition(
        &self,
        request: Request<collection::DropPartitionRequest>,
    ) -> Answer<collection::DropPartitionResponse> {
        quorate_method!(self, request, drop_partition)
    }

    async fn list_dropped(
        &self,
        request: Request<collection::ListDroppedRequest>,
    ) -> Answer<collection::ListDroppedResponse> {
        quorate_method!(self, request, list_dropped)
    }

    async fn preview_drop(
        &self,
        request: Request<collection::PreviewDropRequest>,
    ) -> Answer<collection::PreviewDropResponse> {
        quorate_method!(self, request, preview_drop)
    }

    async fn restore_collection(
        &self,
        request: Request<collection::RestoreCollectionRequest>,
    ) -> Answer<collection::RestoreCollectionResponse> {
        quorate_method!(self, request, restore_collection)
    }

    async fn restore_partition(
        &self,
        request: Request<collection::RestorePartitionRequest>,
    ) -> Answer<collection::RestorePartitionResponse> {
        quorate_method!(self, request, restore_partition)
    }

    async fn restore_index(
        &self,
        request: Request<collection::RestoreIndexRequest>,
    ) -> Answer<collection::RestoreIndexResponse> {
        quorate_method!(self, request, restore_index)
    }
}

#[tonic::async_trait]
impl Nodes for Services {
    async fn register(
        &self,
        request: Request<node::RegisterRequest>,
    ) -> Answer<node::RegisterResponse> {
        quorate_method!(self, request, register)
    }

    async fn heartbeat(
        &self,
        request: Request<node::HeartbeatRequest>,
    ) -> Answer<node::HeartbeatResponse> {
        quorate_method!(self, request, heartbeat)
    }

    async fn get_coverage(
        &self,
        request: Request<node::GetCoverageRequest>,
    ) -> Answer<node::GetCoverageResponse> {
        quorate_method!(self, request, get_coverage)
    }
}

#[tonic::async_trait]
impl Meta for Services {
    async fn put(&self, request: Request<meta::PutRequest>) -> Answer<meta::PutResponse> {
        quorate_method!(self, request, put)
    }

    async fn get(&self, request: Request<meta::GetRequest>) -> Answer<meta::GetResponse> {
        quorate_method!(self, request, get)
    }

    async fn compare_and_set(
        &self,
        request: Request<meta::CompareAndSetRequest>,
    ) -> Answer<meta::CompareAndSetResponse> {
        quorate_method!(self, request, compare_and_set)
    }

    async fn list(&self, request: Request<meta::ListRequest>) -> Answer<meta::ListResponse> {
        quorate_method!(self, request, list)
    }
}

#[tonic::async_trait]
impl Handoff for Services {
    type WatchStream = HandoffStream;

    async fn watch(&self, request: Request<handoff::WatchRequest>) -> Answer<HandoffStream> {
        let host = self.host.clone();
        let leaderless = move || host.leaderless_for();
        let coordinator = self.host.coordinator()?;
        let answer = coordinator.watch(request.into_inner(), leaderless);
        answer.map(Response::new).map_err(|error| error.to_grpc())
    }
}
