//! The gRPC client for data nodes.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use prost::Message;
use quorate_meta::pb::NodeRole;
use quorate_rpc::channel::{ChannelOptions, connect_lazy_without_idle_pings};
use quorate_rpc::client::describe;
use quorate_rpc::proto::milvus::common::{self, MsgBase, MsgType, StateCode};
use quorate_rpc::proto::milvus::data::data_node_client::DataNodeClient;
use quorate_rpc::proto::milvus::data::{
    ChannelOperationProgressResponse, ChannelOperationsRequest, ChannelWatchInfo, CompactionPlan,
    CompactionPlanResult, CompactionStateRequest, DropCompactionPlanRequest, FlushChannelsRequest,
    FlushSegmentsRequest, SyncSegmentsRequest,
};
use quorate_rpc::proto::milvus::index::index_node_client::IndexNodeClient;
use quorate_rpc::proto::milvus::index::{
    AnalyzeRequest, AnalyzeResult, CreateJobRequest, CreateJobV2Request, DropJobsRequest,
    DropJobsV2Request, GetJobStatsRequest, GetJobStatsResponse, IndexTaskInfo, JobType,
    QueryJobsRequest, QueryJobsV2Request, QueryJobsV2Response, create_job_v2_request,
    query_jobs_v2_response,
};
use quorate_rpc::proto::milvus::milvus::{
    ComponentInfo, GetComponentStatesRequest, GetMetricsRequest, GetMetricsResponse,
};
use quorate_rpc::status::{self, SESSION_KEY};
use quorate_rpc::{ClientTls, MessageCodec};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;

use super::{DataNodes, NodeError, data};

/// Most connections that are kept. Beyond that, the one with the lowest address goes.
const CHANNELS_MAX: usize = 4096;
/// What GetMetrics of a Milvus's nodes is asked for.
const SYSTEM_INFO: &str = r#"{"metric_type":"system_info"}"#;

/// Data nodes over gRPC; connections are kept.
pub struct GrpcDataNodes {
    /// The certificate to show to data nodes whose port has TLS, and the authorities to trust.
    tls: Option<ClientTls>,
    channels: Mutex<BTreeMap<String, Channel>>,
    runtime: Handle,
}

impl GrpcDataNodes {
    /// Data nodes whose port has TLS are called with the certificate and the authorities of `tls`. The
    /// connections run in `runtime`.
    pub fn new(tls: Option<ClientTls>, runtime: Handle) -> Self {
        Self {
            tls,
            runtime,
            channels: Mutex::default(),
        }
    }

    /// The options for the connection to an endpoint, and its host and port.
    fn options<'a>(&self, place: &'a str) -> Result<(ChannelOptions, &'a str), String> {
        let Some((holder, address)) = place.rsplit_once('@') else {
            return Ok((ChannelOptions::default(), place));
        };
        let tls = self.tls.as_ref().ok_or(
            "its port uses TLS, but this replica has no certificate to present: set quorate.client.tls.cert, \
             quorate.client.tls.key and quorate.client.tls.ca, or start the data node without --listen-tls \
             (QUORATE_DATANODE_TLS)",
        )?;
        let options = ChannelOptions {
            tls: Some(tls.to_node(holder)),
            ..ChannelOptions::default()
        };
        Ok((options, address))
    }

    fn channel(&self, address: &str) -> Result<Channel, NodeError> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let _entered = self.runtime.enter();
        let opened = self.options(address).and_then(|(options, host)| {
            connect_lazy_without_idle_pings(host, &options).map_err(|error| error.to_string())
        });
        let channel = opened.map_err(|problem| NodeError {
            address: address.to_owned(),
            problem,
        })?;
        if channels.len() >= CHANNELS_MAX {
            channels.pop_first();
        }
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    fn client(&self, address: &str) -> Result<DataNodeClient<Channel>, NodeError> {
        // Results of compactions list every file they wrote.
        Ok(DataNodeClient::new(self.channel(address)?)
            .max_decoding_message_size(quorate_rpc::channel::MAX_DECODE_BYTES)
            .max_encoding_message_size(quorate_rpc::channel::MAX_ENCODE_BYTES))
    }

    fn index_client(&self, address: &str) -> Result<IndexNodeClient<Channel>, NodeError> {
        Ok(IndexNodeClient::new(self.channel(address)?)
            .max_decoding_message_size(quorate_rpc::channel::MAX_DECODE_BYTES)
            .max_encoding_message_size(quorate_rpc::channel::MAX_ENCODE_BYTES))
    }

    /// Calls a method that only the data nodes of a Milvus have. So the generated client lacks it.
    async fn call_milvus<Q, A>(
        &self,
        address: &str,
        method: &'static str,
        request: Q,
        timeout: Duration,
    ) -> Result<A, NodeError>
    where
        Q: Message + 'static,
        A: Message + Default + status::MilvusReply + 'static,
    {
        let mut client = tonic::client::Grpc::new(self.channel(address)?)
            .max_encoding_message_size(quorate_rpc::channel::MAX_ENCODE_BYTES);
        let answer = async {
            let ready = client.ready().await;
            ready.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
            let codec = MessageCodec::<Q, A>::default();
            let path = PathAndQuery::from_static(method);
            let request = tonic::Request::new(request);
            client.unary(request, path, codec).await
        };
        call(address, timeout, answer).await
    }

    /// What a data node says of itself.
    async fn component_info(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<ComponentInfo, NodeError> {
        let mut client = self.client(address)?;
        let request = GetComponentStatesRequest::default();
        let answer = call(address, timeout, client.get_component_states(request)).await?;
        Ok(answer.state.unwrap_or_default())
    }
}

async fn call<T>(
    address: &str,
    timeout: Duration,
    answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, NodeError>
where
    T: status::MilvusReply,
{
    let fail = |problem: String| NodeError {
        address: address.to_owned(),
        problem,
    };
    let response = tokio::time::timeout(timeout, answer)
        .await
        .map_err(|_| fail(format!("no response within {timeout:?}")))?
        .and_then(status::reply_to_result)
        .map_err(|status| fail(describe(&status)))?;
    Ok(response.into_inner())
}

#[async_trait]
impl DataNodes for GrpcDataNodes {
    async fn session(&self, address: &str, timeout: Duration) -> Result<Option<String>, NodeError> {
        let told = self.component_info(address, timeout).await?.extra_info;
        let session = told.into_iter().find(|pair| pair.key == SESSION_KEY);
        Ok(session.map(|pair| pair.value))
    }

    async fn refuses_connections(&self, address: &str, timeout: Duration) -> bool {
        let Ok((_, host)) = self.options(address) else {
            return false;
        };
        let connected = tokio::time::timeout(timeout, TcpStream::connect(host)).await;
        matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
    }

    async fn component_state(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<StateCode, NodeError> {
        let told = self.component_info(address, timeout).await?;
        Ok(told.state_code())
    }

    async fn system_info(
        &self,
        address: &str,
        role: NodeRole,
        timeout: Duration,
    ) -> Result<String, NodeError> {
        let method = match role {
            NodeRole::MilvusIndex => "/milvus.proto.index.IndexNode/GetMetrics",
            NodeRole::MilvusData | NodeRole::All => "/milvus.proto.data.DataNode/GetMetrics",
        };
        let request = GetMetricsRequest {
            base: Some(MsgBase {
                msg_type: MsgType::SystemInfo.into(),
                ..MsgBase::default()
            }),
            request: SYSTEM_INFO.to_owned(),
        };
        let asked = self.call_milvus(address, method, request, timeout);
        let answer: GetMetricsResponse = asked.await?;
        Ok(answer.response)
    }

    async fn notify_channel(
        &self,
        address: &str,
        request: ChannelOperationsRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.client(address)?;
        call(address, timeout, client.notify_channel_operation(request)).await?;
        Ok(())
    }

    async fn channel_progress(
        &self,
        address: &str,
        request: ChannelWatchInfo,
        timeout: Duration,
    ) -> Result<ChannelOperationProgressResponse, NodeError> {
        let mut client = self.client(address)?;
        call(
            address,
            timeout,
            client.check_channel_operation_progress(request),
        )
        .await
    }

    async fn flush_segments(
        &self,
        address: &str,
        request: FlushSegmentsRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.client(address)?;
        call(address, timeout, client.flush_segments(request)).await?;
        Ok(())
    }

    async fn flush_channels(
        &self,
        address: &str,
        request: FlushChannelsRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.client(address)?;
        call(address, timeout, client.flush_channels(request)).await?;
        Ok(())
    }

    async fn import(
        &self,
        address: &str,
        request: data::ImportTaskRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.client(address)?;
        call(address, timeout, client.import(request)).await?;
        Ok(())
    }

    async fn add_import_segment(
        &self,
        address: &str,
        request: data::AddImportSegmentRequest,
        timeout: Duration,
    ) -> Result<Vec<u8>, NodeError> {
        let mut client = self.client(address)?;
        let answer = call(address, timeout, client.add_import_segment(request)).await?;
        Ok(answer.channel_pos)
    }

    async fn compact(
        &self,
        address: &str,
        plan: CompactionPlan,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.client(address)?;
        call(address, timeout, client.compaction_v2(plan)).await?;
        Ok(())
    }

    async fn compaction_state(
        &self,
        address: &str,
        request: CompactionStateRequest,
        timeout: Duration,
    ) -> Result<Vec<CompactionPlanResult>, NodeError> {
        let mut client = self.client(address)?;
        let answer = call(address, timeout, client.get_compaction_state(request)).await?;
        Ok(answer.results)
    }

    async fn drop_compaction(
        &self,
        address: &str,
        plan_id: i64,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.client(address)?;
        let request = DropCompactionPlanRequest { plan_id };
        call(address, timeout, client.drop_compaction_plan(request)).await?;
        Ok(())
    }

    async fn compact_on_milvus(
        &self,
        address: &str,
        plan: CompactionPlan,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let method = "/milvus.proto.data.DataNode/Compaction";
        let given = self.call_milvus(address, method, plan, timeout);
        let _: common::Status = given.await?;
        Ok(())
    }

    async fn sync_segments(
        &self,
        address: &str,
        request: SyncSegmentsRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let method = "/milvus.proto.data.DataNode/SyncSegments";
        let told = self.call_milvus(address, method, request, timeout);
        let _: common::Status = told.await?;
        Ok(())
    }

    async fn create_index_job(
        &self,
        address: &str,
        request: CreateJobRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.index_client(address)?;
        call(address, timeout, client.create_job(request)).await?;
        Ok(())
    }

    async fn query_index_jobs(
        &self,
        address: &str,
        build_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<Vec<IndexTaskInfo>, NodeError> {
        let mut client = self.index_client(address)?;
        let request = QueryJobsRequest {
            cluster_id: String::new(),
            build_i_ds: build_ids,
        };
        let answer = call(address, timeout, client.query_jobs(request)).await?;
        Ok(answer.index_infos)
    }

    async fn job_stats(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<GetJobStatsResponse, NodeError> {
        let method = "/milvus.proto.index.IndexNode/GetJobStats";
        self.call_milvus(address, method, GetJobStatsRequest {}, timeout)
            .await
    }

    async fn drop_index_jobs(
        &self,
        address: &str,
        build_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.index_client(address)?;
        let request = DropJobsRequest {
            cluster_id: String::new(),
            build_i_ds: build_ids,
        };
        call(address, timeout, client.drop_jobs(request)).await?;
        Ok(())
    }

    async fn analyze(
        &self,
        address: &str,
        request: AnalyzeRequest,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.index_client(address)?;
        let request = CreateJobV2Request {
            cluster_id: String::new(),
            task_id: request.task_id,
            job_type: JobType::AnalyzeJob.into(),
            request: Some(create_job_v2_request::Request::AnalyzeRequest(request)),
        };
        call(address, timeout, client.create_job_v2(request)).await?;
        Ok(())
    }

    async fn query_analyses(
        &self,
        address: &str,
        plan_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<Vec<AnalyzeResult>, NodeError> {
        let mut client = self.index_client(address)?;
        let request = QueryJobsV2Request {
            cluster_id: String::new(),
            task_i_ds: plan_ids,
            job_type: JobType::AnalyzeJob.into(),
        };
        let answer = async {
            match client.query_jobs_v2(request).await {
                // A data node of an earlier release, which has no analyses.
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    Ok(tonic::Response::new(QueryJobsV2Response::default()))
                }
                answer => answer,
            }
        };
        let answer = call(address, timeout, answer).await?;
        Ok(match answer.result {
            Some(query_jobs_v2_response::Result::AnalyzeJobResults(told)) => told.results,
            _ => Vec::new(),
        })
    }

    async fn drop_analyses(
        &self,
        address: &str,
        plan_ids: Vec<i64>,
        timeout: Duration,
    ) -> Result<(), NodeError> {
        let mut client = self.index_client(address)?;
        let request = DropJobsV2Request {
            cluster_id: String::new(),
            task_i_ds: plan_ids,
            job_type: JobType::AnalyzeJob.into(),
        };
        call(address, timeout, client.drop_jobs_v2(request)).await?;
        Ok(())
    }
}
