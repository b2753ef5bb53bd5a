//! The etcd Election service.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use quorate_etcd::api::watch_request::RequestUnion;
use quorate_etcd::api::{
    ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_etcd::{KeyValue, Observed, Observer, candidates, first_candidate, proclaim, resign};
use quorate_etcd_server::WatchAnswers;
use quorate_rpc::proto::etcd::election::election_server::Election;
use quorate_rpc::proto::etcd::election::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use tonic::{Request, Response, Status};

use super::GrpcResult;
use super::candidacy::Candidacy;
use super::kv::watch_share;
use super::lock::{LockServices, without_code};
use super::response_header;
use crate::access::admission::Admission;
use crate::replica::host::Host;

/// etcd's error message for a key that is not the elected leader's.
const NOT_ELECTED: &str = "election: not leader";

fn no_key() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

impl LockServices {
    /// Executes a transaction on this replica, which must be the Raft leader.
    async fn txn(&self, txn: TxnRequest) -> Result<TxnResponse, Status> {
        let replica = self.services.host.member()?;
        let response = replica.etcd().txn("", txn).await;
        let response = self.services.with_header(response).map_err(without_code)?;
        Ok(response.into_inner())
    }
}

#[quorate_macros::grpc_service]
impl Election for LockServices {
    async fn campaign(&self, request: Request<CampaignRequest>) -> GrpcResult<CampaignResponse> {
        self.services.check_keys(&request)?;
        let (changes, share) = (self.changes.of(&request), watch_share(&request));
        let CampaignRequest { name, lease, value } = request.into_inner();
        let candidacy = Candidacy {
            host: self.services.host.clone(),
            changes,
            share,
            name: name.clone(),
            lease,
            value,
            lost: NOT_ELECTED,
        };
        let turn = candidacy.turn().await.map_err(without_code)?;
        let candidate = turn.candidate;
        Ok(Response::new(CampaignResponse {
            // Unlike Lock, Campaign returns the revision from before the wait.
            header: Some(response_header(
                self.services.host.member()?,
                candidate.claimed,
            )),
            leader: Some(LeaderKey {
                name,
                key: candidate.key,
                rev: candidate.created,
                lease: turn.lease,
            }),
        }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> GrpcResult<ProclaimResponse> {
        self.services.check_keys(&request)?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let LeaderKey {
            key, rev, lease, ..
        } = leader.ok_or_else(no_key)?;
        let response = self.txn(proclaim(key, rev, lease, value)).await?;
        if !response.succeeded {
            return Err(Status::unknown(NOT_ELECTED));
        }
        let header = response.header;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> GrpcResult<LeaderResponse> {
        let host = &self.services.host;
        host.member()?.catch_up().await?;
        self.services.check_keys(&request)?;
        let (header, elected) = elected(host, &request.into_inner().name).await?;
        let kv = elected.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(LeaderResponse {
            header: Some(header),
            kv: Some(kv),
        }))
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn observe(&self, request: Request<LeaderRequest>) -> GrpcResult<Self::ObserveStream> {
        self.services.check_keys(&request)?;
        let bounds = Admission::of(&request)?.watch_bounds();
        let share = watch_share(&request);
        let client = self.services.gate.client_name(&request);
        let name = request.into_inner().name;
        let (key, range_end) = candidates(&name);
        let create = WatchCreateRequest {
            key,
            range_end,
            ..WatchCreateRequest::default()
        };
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let create = stream::once(std::future::ready(Ok(create)));
        let observation = Observation {
            host: self.services.host.clone(),
            name,
            watch: self.services.open_watch(create, bounds, share, client)?,
            observer: Observer::default(),
            pending: VecDeque::new(),
        };
        let responses = stream::unfold(observation, |mut observation| async move {
            let next = observation.next().await?;
            Some((next, observation))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> GrpcResult<ResignResponse> {
        self.services.check_keys(&request)?;
        let leader = request.into_inner().leader.ok_or_else(no_key)?;
        let header = self.txn(resign(leader.key, leader.rev)).await?.header;
        Ok(Response::new(ResignResponse { header }))
    }
}

/// Reads the elected candidate from this replica's state. Also returns the response header.
async fn elected(host: &Host, name: &[u8]) -> Result<(ResponseHeader, Option<KeyValue>), Status> {
    let found = host.member()?.etcd().range(first_candidate(name)).await;
    let found = found.map_err(|error| without_code(error.to_grpc()))?;
    let revision = found.header.map_or(0, |header| header.revision);
    Ok((
        response_header(host.member()?, revision),
        found.kvs.into_iter().next(),
    ))
}

/// The state of one Observe stream, which follows the elected candidate by watching all candidates.
struct Observation {
    host: Arc<Host>,
    name: Bytes,
    watch: WatchAnswers,
    observer: Observer,
    pending: VecDeque<LeaderResponse>,
}

impl Observation {
    async fn next(&mut self) -> Option<Result<LeaderResponse, Status>> {
        loop {
            if let Some(next) = self.pending.pop_front() {
                return Some(Ok(next));
            }
            let handled = match self.watch.next().await? {
                Ok(response) => match response.into_response() {
                    Ok(response) => self.handle(response).await,
                    Err(error) => Err(Status::internal(error.to_string())),
                },
                Err(end) => Err(end),
            };
            if let Err(end) = handled {
                self.watch = stream::empty().boxed();
                return Some(Err(end));
            }
        }
    }

    async fn handle(&mut self, response: WatchResponse) -> Result<(), Status> {
        if response.canceled {
            return Err(Status::unavailable(match &*response.cancel_reason {
                "" => "the client is reading too slowly; call Observe again",
                reason => reason,
            }));
        }
        if response.created {
            return self.read_elected().await;
        }
        for event in &response.events {
            match self.observer.hear(event) {
                Observed::Nothing => {}
                Observed::Changed => self.read_elected().await?,
                Observed::Proclaimed(kv) => self.pending.push_back(LeaderResponse {
                    header: response.header,
                    kv: Some(kv),
                }),
            }
        }
        Ok(())
    }

    /// Reads the elected candidate, and queues a response if there is one.
    async fn read_elected(&mut self) -> Result<(), Status> {
        let (header, elected) = elected(&self.host, &self.name).await?;
        self.observer.see(header.revision, elected.as_ref());
        self.pending.extend(elected.map(|kv| LeaderResponse {
            header: Some(header),
            kv: Some(kv),
        }));
        Ok(())
    }
}
