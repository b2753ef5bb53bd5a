//! Range and RangeStream. A response in key order is sent while it is read. Any other is built whole, after its memory
//! has been reserved.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use quorate_etcd::api::request_op::Request as Operation;
use quorate_etcd::{EtcdRefusal, RangeCursor, api};
use quorate_etcd_server::{CHUNK_BYTES, EtcdError, LIST_TIMEOUT, List};
use quorate_rpc::refusal::log_limit;
use quorate_rpc::{CallMemory, STREAMED_BYTES_MAX, streamed_response};
use tonic::{Request, Response, Status};

use super::{EtcdServices, GrpcResult, response_header};
use crate::access::admission::Admission;

/// A Range of up to this size is read in one pass. A larger one is measured first, because gRPC sends the length of a
/// message before the message.
const ONE_PASS_BYTES: usize = 4 << 20;
/// A response that needs less memory than this does not wait for it.
const UNRESERVED_BYTES: usize = 2 << 20;

pub(super) type RangeChunks = BoxStream<'static, Result<api::RangeStreamResponse, Status>>;

impl EtcdServices {
    /// Serves a Range from this replica's applied state.
    pub(super) async fn serve_range(
        &self,
        request: Request<api::RangeRequest>,
    ) -> GrpcResult<api::RangeResponse> {
        if request.get_ref().range_end.is_empty() {
            return self.run_range(request).await;
        }
        if !RangeCursor::supports(request.get_ref()) {
            return self.serve_sorted(request).await;
        }
        let (mut first, list) = self.open_list(&request, ONE_PASS_BYTES).await?;
        let header = api::RangeResponse {
            header: self.list_header(&list)?,
            ..Default::default()
        };
        // Not between the keys: the JSON gateway writes the fields in their order, and would make two lists.
        first.splice(..0, header.encode_to_vec());
        if list.is_done() {
            return Ok(streamed_response(first, 0, stream::empty().boxed()));
        }
        // Any number of requests can wait for the turn that measuring needs.
        if let Some(memory) = request.extensions().get::<CallMemory>() {
            memory.reserve(first.len())?;
        }
        let rest = list.remaining_bytes(STREAMED_BYTES_MAX - first.len()).await;
        let Some(rest) = rest.map_err(|error| error.to_grpc())? else {
            let problem =
                "the response would exceed gRPC's limit of 2 GiB; set a limit, or use RangeStream";
            log_limit(&about(request.get_ref(), problem));
            return Err(Status::out_of_range(problem));
        };
        let chunks = chunks(list, request.into_inner());
        let chunks = chunks.map_ok(|(chunk, _)| chunk.into());
        Ok(streamed_response(first, rest, chunks.boxed()))
    }

    async fn serve_sorted(
        &self,
        request: Request<api::RangeRequest>,
    ) -> GrpcResult<api::RangeResponse> {
        self.check_keys(&request)?;
        let range = request.get_ref().clone();
        let alone = api::TxnRequest {
            success: vec![api::RequestOp {
                request: Some(Operation::RequestRange(range.clone())),
            }],
            ..Default::default()
        };
        self.reserve_ranges(request.extensions().get(), &alone)
            .await?;
        self.check_keys(&request)?;
        match self.host.member()?.etcd().range(range).await {
            Err(EtcdError::Refused(refusal @ EtcdRefusal::AnswerTooLarge)) => {
                log_limit(&about(request.get_ref(), refusal.text()));
                Err(Status::out_of_range(refusal.text()))
            }
            response => self.with_header(response),
        }
    }

    /// Waits until the memory for the ranges of a transaction is reserved. The caller has checked the client's keys.
    pub(super) async fn reserve_ranges(
        &self,
        memory: Option<&CallMemory>,
        txn: &api::TxnRequest,
    ) -> Result<(), Status> {
        let bytes = self.host.member()?.etcd().response_memory(txn).await;
        match (memory, bytes.map_err(|error| error.to_grpc())?) {
            (Some(memory), bytes @ UNRESERVED_BYTES..) => memory.wait_for(bytes).await,
            _ => Ok(()),
        }
    }

    /// Serves a RangeStream from this replica's applied state.
    pub(super) async fn serve_range_stream(
        &self,
        request: Request<api::RangeRequest>,
    ) -> GrpcResult<RangeChunks> {
        let valid = quorate_etcd::check_range(request.get_ref());
        valid.map_err(|refusal| EtcdError::from(refusal).to_grpc())?;
        RangeCursor::check_stream(request.get_ref()).map_err(Status::unimplemented)?;
        let (first, list) = self.open_list(&request, CHUNK_BYTES).await?;
        let header = self.list_header(&list)?;
        let (services, admission) = (self.clone(), Arc::clone(Admission::of(&request)?));
        let range = request.into_inner();
        let first = stream::iter([Ok((first, list.is_done()))]);
        let responses = first.chain(chunks(list, range.clone())).map(move |chunk| {
            let (chunk, is_last) = chunk?;
            let chunk = api::RangeResponse::decode(Bytes::from(chunk));
            let mut chunk = chunk.map_err(|error| Status::internal(error.to_string()))?;
            // The client may have lost its permission since the last chunk.
            services
                .check_within(&admission.check_running()?, &range)
                .inspect_err(|_| admission.note_denied())?;
            chunk.header = header.filter(|_| is_last);
            Ok(api::RangeStreamResponse {
                range_response: Some(chunk),
            })
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn open_list(
        &self,
        request: &Request<api::RangeRequest>,
        bytes: usize,
    ) -> Result<(Vec<u8>, List), Status> {
        self.check_keys(request)?;
        let etcd = self.host.member()?.etcd();
        let opened = etcd.list(request.get_ref().clone(), bytes).await;
        opened.map_err(|error| error.to_grpc())
    }

    fn list_header(&self, list: &List) -> Result<Option<api::ResponseHeader>, Status> {
        let replica = self.host.member()?;
        let header = list.header();
        Ok(header.map(|header| response_header(replica, header.revision)))
    }
}

/// The remaining chunks of a list, each with whether it is the last.
fn chunks(
    list: List,
    request: api::RangeRequest,
) -> BoxStream<'static, Result<(Vec<u8>, bool), Status>> {
    let next = |(mut list, request): (List, api::RangeRequest)| async move {
        if list.is_done() {
            return Ok(None);
        }
        if list.is_late() {
            let problem = format!(
                "the client has taken more than {} s, plus 1 s for each MB, to receive the response",
                LIST_TIMEOUT.as_secs()
            );
            log_limit(&about(&request, &problem));
            return Err(Status::resource_exhausted(problem));
        }
        let chunk = list.next_chunk().await.map_err(|error| error.to_grpc())?;
        Ok(Some(((chunk, list.is_done()), (list, request))))
    };
    stream::try_unfold((list, request), next).boxed()
}

/// A problem with the range that it concerns, for the log.
fn about(request: &api::RangeRequest, problem: &str) -> String {
    const SHOWN_BYTES: usize = 200;
    let shown = |key: &[u8]| key[..key.len().min(SHOWN_BYTES)].escape_ascii().to_string();
    let (key, end) = (shown(&request.key), shown(&request.range_end));
    format!("the range [{key}, {end}): {problem}")
}
