//! The etcd KV, Watch and Lease services. [`EtcdServer`](quorate_etcd_server::EtcdServer) executes the requests; this
//! module adds response headers and makes reads wait for the Raft log to be applied.

use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use prost::Message;
use quorate_admin::trail_text;
use quorate_etcd::api::request_op::Request as Operation;
use quorate_etcd::api::{self, ResponseHeader};
use quorate_etcd::{NamesKeys, ReturnsKeys, may_answer_long};
use quorate_etcd_server::{
    EtcdResult, LeaseHolder, SampledWrite, WatchAnswers, WatchBounds, first_written,
};
use quorate_leadership::Consistency;
use quorate_rpc::proto::etcd::kv_server::Kv;
use quorate_rpc::proto::etcd::lease_server::Lease;
use quorate_rpc::proto::etcd::watch_server::Watch;
use quorate_rpc::refusal::log_limit;
use quorate_rpc::tls::Caller;
use quorate_rpc::{CallMemory, WatchShare};
use tonic::{Request, Response, Status, Streaming};

use super::range::RangeChunks;
use super::response_header;
use super::{EtcdServices, GrpcResult, RENEWALS_MAX};
use crate::access::admission::Admission;
use crate::replica::leader_requests::RenewLease;

/// Maximum number of concurrent renewals on one keep-alive stream. Responses are sent in request order.
const IN_FLIGHT_MAX: usize = 16;

/// An etcd response that has a header.
pub(super) trait Headed {
    fn header(&mut self) -> &mut Option<ResponseHeader>;
}

macro_rules! headed {
    ($($response:ident),* $(,)?) => {
        $(impl Headed for api::$response {
            fn header(&mut self) -> &mut Option<ResponseHeader> {
                &mut self.header
            }
        })*
    };
}

headed! {
    RangeResponse,
    PutResponse,
    DeleteRangeResponse,
    TxnResponse,
    CompactionResponse,
    LeaseGrantResponse,
    LeaseRevokeResponse,
    LeaseTimeToLiveResponse,
    LeaseLeasesResponse,
}

impl EtcdServices {
    /// The client's name for the event that reports a mass deletion. Empty if the request cannot delete many keys.
    fn deleter<R>(&self, request: &Request<R>, may_delete_many: bool) -> String {
        if !may_delete_many {
            return String::new();
        }
        trail_text(&self.gate.client_name(request))
    }

    /// Samples a write of `key` for the client activity statistics.
    fn sample_write<R: Message>(
        &self,
        request: &Request<R>,
        key: Option<&[u8]>,
    ) -> Option<SampledWrite> {
        let describe = || {
            Some((
                self.gate.client_name(request),
                key?,
                request.get_ref().encoded_len(),
            ))
        };
        let replica = self.host.member().ok()?;
        replica.etcd().activity().sample_write(describe)
    }

    /// Counts a sampled write once it has a result, and returns that result.
    pub(super) fn counted<T>(
        &self,
        write: Option<SampledWrite>,
        result: Result<T, Status>,
    ) -> Result<T, Status> {
        if let Some(write) = write
            && let Ok(replica) = self.host.member()
        {
            replica.etcd().activity().count_write(write, &result);
        }
        result
    }

    /// Completes the header of an `EtcdServer` response, which contains only the revision.
    pub(super) fn with_header<T: Headed>(&self, response: EtcdResult<T>) -> GrpcResult<T> {
        let mut response = response.map_err(|error| error.to_grpc())?;
        let header = response.header();
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(response_header(self.host.member()?, revision));
        Ok(Response::new(response))
    }

    /// Reserves memory for the response to a write. It must run first: an applied write cannot be rejected.
    fn reserve_response<R: ReturnsKeys + NamesKeys>(
        &self,
        request: &Request<R>,
    ) -> Result<(), Status> {
        // Requests on the fast path have no `CallMemory`. Their responses are known to be small.
        let Some(memory) = request.extensions().get::<CallMemory>() else {
            return Ok(());
        };
        // The error must not reveal the sizes of other clients' keys.
        self.check_keys(request)?;
        let bytes = self.host.member()?.etcd().response_bytes(request.get_ref());
        match bytes.map_err(|error| error.to_grpc())? {
            0 => Ok(()),
            bytes => memory.reserve(bytes),
        }
    }

    /// Renews the lease that one keep-alive message names.
    async fn keep_alive(
        &self,
        request: Result<api::LeaseKeepAliveRequest, Status>,
        admission: &Admission,
        client: LeaseHolder,
    ) -> Result<api::LeaseKeepAliveResponse, Status> {
        let request = request?;
        if self
            .check_within(&admission.check_running()?, &request)
            .is_err()
        {
            // The permission may be so new that it has not been applied here yet.
            self.host.member()?.catch_up().await?;
            self.check_within(&admission.check_running()?, &request)
                .inspect_err(|_| admission.note_denied())?;
        }
        let id = request.id;
        // The header is read first, so that its revision is not later than the renewal.
        let header = Some(self.header()?);
        let Ok(_permit) = self.renewals.try_acquire() else {
            log_limit(&format!("{RENEWALS_MAX} lease renewals are in flight"));
            return Err(Status::resource_exhausted("etcdserver: too many requests"));
        };
        let ttl = self.host.member()?.send_to_leader(RenewLease(id)).await?;
        if ttl > 0 {
            self.host.member()?.etcd().activity().note_lease(id, client);
        }
        Ok(api::LeaseKeepAliveResponse { header, id, ttl })
    }

    /// Serves a watch stream. Watches on keys outside `bounds` are rejected.
    pub(super) fn open_watch(
        &self,
        requests: impl Stream<Item = Result<api::WatchRequest, Status>> + Send + 'static,
        bounds: WatchBounds,
        share: WatchShare,
        client: String,
    ) -> Result<WatchAnswers, Status> {
        let replica = self.host.member()?;
        let own = (replica.clone(), self.own_writes.clone());
        let requests = requests.then(move |request| {
            let (replica, own_writes) = own.clone();
            async move { own_writes.wait_applied(&replica).await.and(request) }
        });
        let (reader, sender) = (replica.clone(), replica.clone());
        let caught_up = move || {
            let reader = reader.clone();
            async move { reader.catch_up().await }.boxed()
        };
        let header = move |revision| response_header(&sender, revision);
        Ok(replica
            .etcd()
            .watch(requests, caught_up, header, bounds, share, client))
    }

    /// The header for a response that contains no keys, with this replica's current revision.
    pub(super) fn header(&self) -> Result<ResponseHeader, Status> {
        let head = self.host.member()?.etcd().head();
        let head = head.map_err(|error| error.to_grpc())?;
        Ok(response_header(self.host.member()?, head.revision))
    }
}

/// The watch memory budget of the request's connection.
pub(super) fn watch_share<R>(request: &Request<R>) -> WatchShare {
    let caller = request.extensions().get::<Caller>();
    caller.map_or_else(WatchShare::default, |caller| caller.line.watch_share())
}

/// Whether a transaction may delete ranges of keys.
pub(super) fn deletes_ranges(txn: &api::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|operation| match &operation.request {
        Some(Operation::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
        Some(Operation::RequestTxn(txn)) => deletes_ranges(txn),
        _ => false,
    })
}

/// Checks that the client may use the request's keys, calls the `EtcdServer` method, and completes the header.
macro_rules! asked {
    ($self:ident, $request:ident, $method:ident $(, $who:expr)?) => {{
        $self.check_keys(&$request)?;
        let replica = $self.host.member()?;
        let response = replica.etcd().$method($($who,)? $request.into_inner()).await;
        $self.with_header(response)
    }};
}

impl EtcdServices {
    /// Waits until this replica has applied all writes that a read must see.
    async fn wait_readable(&self, request: &api::RangeRequest) -> Result<(), Status> {
        match request.serializable {
            true => self.own_writes.wait_applied(self.host.member()?).await,
            false => self.host.member()?.catch_up().await,
        }
    }

    /// Reads from this replica's applied state, without waiting for it to catch up.
    pub(super) async fn run_range(
        &self,
        request: Request<api::RangeRequest>,
    ) -> GrpcResult<api::RangeResponse> {
        asked!(self, request, range)
    }

    pub(super) async fn run_put(
        &self,
        request: Request<api::PutRequest>,
    ) -> GrpcResult<api::PutResponse> {
        self.reserve_response(&request)?;
        asked!(self, request, put)
    }

    pub(super) async fn run_delete_range(
        &self,
        request: Request<api::DeleteRangeRequest>,
    ) -> GrpcResult<api::DeleteRangeResponse> {
        let who = self.deleter(&request, !request.get_ref().range_end.is_empty());
        self.reserve_response(&request)?;
        asked!(self, request, delete_range, &who)
    }

    pub(super) async fn run_txn(
        &self,
        request: Request<api::TxnRequest>,
    ) -> GrpcResult<api::TxnResponse> {
        let who = self.deleter(&request, deletes_ranges(request.get_ref()));
        self.reserve_response(&request)?;
        if may_answer_long(request.get_ref()) {
            self.check_keys(&request)?;
            let memory = request.extensions().get();
            self.reserve_ranges(memory, request.get_ref()).await?;
        }
        asked!(self, request, txn, &who)
    }
}

#[quorate_macros::grpc_service]
impl Kv for EtcdServices {
    type RangeStreamStream = RangeChunks;

    async fn range(&self, request: Request<api::RangeRequest>) -> GrpcResult<api::RangeResponse> {
        self.wait_readable(request.get_ref()).await?;
        self.serve_range(request).await
    }

    async fn range_stream(&self, request: Request<api::RangeRequest>) -> GrpcResult<RangeChunks> {
        self.wait_readable(request.get_ref()).await?;
        self.serve_range_stream(request).await
    }

    async fn put(&self, request: Request<api::PutRequest>) -> GrpcResult<api::PutResponse> {
        let write = self.sample_write(&request, Some(&request.get_ref().key));
        self.counted(write, self.run_put(request).await)
    }

    async fn delete_range(
        &self,
        request: Request<api::DeleteRangeRequest>,
    ) -> GrpcResult<api::DeleteRangeResponse> {
        let write = self.sample_write(&request, Some(&request.get_ref().key));
        self.counted(write, self.run_delete_range(request).await)
    }

    async fn txn(&self, request: Request<api::TxnRequest>) -> GrpcResult<api::TxnResponse> {
        let write = self.sample_write(&request, first_written(request.get_ref()));
        self.counted(write, self.run_txn(request).await)
    }

    async fn compact(
        &self,
        request: Request<api::CompactionRequest>,
    ) -> GrpcResult<api::CompactionResponse> {
        asked!(self, request, compact)
    }
}

#[quorate_macros::grpc_service]
impl Watch for EtcdServices {
    type WatchStream = WatchAnswers;

    async fn watch(
        &self,
        request: Request<Streaming<api::WatchRequest>>,
    ) -> GrpcResult<Self::WatchStream> {
        let bounds = Admission::of(&request)?.watch_bounds();
        let share = watch_share(&request);
        let client = self.gate.client_name(&request);
        let responses = self.open_watch(request.into_inner(), bounds, share, client)?;
        Ok(Response::new(responses))
    }
}

#[quorate_macros::grpc_service]
impl Lease for EtcdServices {
    type LeaseKeepAliveStream = BoxStream<'static, Result<api::LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(
        &self,
        request: Request<api::LeaseGrantRequest>,
    ) -> GrpcResult<api::LeaseGrantResponse> {
        // A follower may have forwarded this request, so its connection says nothing about the client.
        let client = LeaseHolder {
            name: self.gate.client_name(&request).into(),
            direct_ip: None,
        };
        let granted = asked!(self, request, lease_grant)?;
        let replica = self.host.member()?;
        replica
            .etcd()
            .activity()
            .note_lease(granted.get_ref().id, client);
        Ok(granted)
    }

    async fn lease_revoke(
        &self,
        request: Request<api::LeaseRevokeRequest>,
    ) -> GrpcResult<api::LeaseRevokeResponse> {
        asked!(self, request, lease_revoke)
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<api::LeaseKeepAliveRequest>>,
    ) -> GrpcResult<Self::LeaseKeepAliveStream> {
        let services = self.clone();
        let admission = Admission::of(&request)?.clone();
        let direct = request
            .extensions()
            .get::<Caller>()
            .filter(|caller| !caller.line.is_from_sidecar());
        let client = LeaseHolder {
            name: self.gate.client_name(&request).into(),
            direct_ip: direct.and_then(|caller| Some(caller.address?.ip())),
        };
        let responses = request.into_inner().map(move |request| {
            let (services, admission, client) =
                (services.clone(), admission.clone(), client.clone());
            async move { services.keep_alive(request, &admission, client).await }
        });
        Ok(Response::new(responses.buffered(IN_FLIGHT_MAX).boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<api::LeaseTimeToLiveRequest>,
    ) -> GrpcResult<api::LeaseTimeToLiveResponse> {
        self.check_keys(&request)?;
        let replica = self.host.member()?;
        let consistency = Consistency::of(&request);
        let response = replica
            .etcd()
            .lease_time_to_live(request.into_inner(), consistency);
        self.with_header(response.await)
    }

    async fn lease_leases(
        &self,
        request: Request<api::LeaseLeasesRequest>,
    ) -> GrpcResult<api::LeaseLeasesResponse> {
        let leases = self.host.member()?.etcd().lease_leases().await;
        let (response, bounds) = (self.with_header(leases)?, self.gate.key_bounds(&request)?);
        if bounds.is_strict() {
            for lease in &response.get_ref().leases {
                self.check_within(
                    &bounds,
                    &api::LeaseTimeToLiveRequest {
                        id: lease.id,
                        keys: true,
                    },
                )?;
                tokio::task::consume_budget().await;
            }
        }
        Ok(response)
    }
}

/// Rejects a method that Quorate does not support. `instead` names the alternative.
pub(super) fn unsupported<T>(instead: &str) -> Result<T, Status> {
    Err(Status::unimplemented(format!(
        "not supported through the etcd API: {instead}"
    )))
}
