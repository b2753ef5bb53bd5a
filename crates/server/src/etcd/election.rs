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
use crate::replica::host::Host;

/// The refusal of a key that is not that of who is elected.
const NOT_ELECTED: &str = "election: not leader";

fn no_key() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

impl LockServices {
    /// Carries out a transaction as the leader.
    async fn txn(&self, txn: TxnRequest) -> Result<TxnResponse, Status> {
        let replica = self.services.host.member()?;
        let answer = replica.etcd().txn("", txn).await;
        let answer = self.services.with_header(answer).map_err(without_code)?;
        Ok(answer.into_inner())
    }
}

#[tonic::async_trait]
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
            // Unlike for a lock, this is from before the wait.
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
        let answer = self.txn(proclaim(key, rev, lease, value)).await?;
        if !answer.succeeded {
            return Err(Status::unknown(NOT_ELECTED));
        }
        let header = answer.header;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> GrpcResult<LeaderResponse> {
        self.services.check_keys(&request)?;
        let host = &self.services.host;
        host.member()?.catch_up().await?;
        let (header, elected) = elected(host, &request.into_inner().name).await?;
        let kv = elected.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(LeaderResponse {
            header: Some(header),
            kv: Some(kv),
        }))
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn observe(&self, request: Request<LeaderRequest>) -> GrpcResult<Self::ObserveStream> {
        let bounds = self.services.gate.key_bounds(&request)?;
        self.services.check_within(&bounds, request.get_ref())?;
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
            untold: VecDeque::new(),
        };
        let told = stream::unfold(observation, |mut observation| async move {
            let next = observation.next().await?;
            Some((next, observation))
        });
        Ok(Response::new(told.boxed()))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> GrpcResult<ResignResponse> {
        self.services.check_keys(&request)?;
        let leader = request.into_inner().leader.ok_or_else(no_key)?;
        let header = self.txn(resign(leader.key, leader.rev)).await?.header;
        Ok(Response::new(ResignResponse { header }))
    }
}

/// Who is elected as this replica has it, with the header for the answer.
async fn elected(host: &Host, name: &[u8]) -> Result<(ResponseHeader, Option<KeyValue>), Status> {
    let found = host.member()?.etcd().range(first_candidate(name)).await;
    let found = found.map_err(|error| without_code(error.to_grpc()))?;
    let revision = found.header.map_or(0, |header| header.revision);
    Ok((
        response_header(host.member()?, revision),
        found.kvs.into_iter().next(),
    ))
}

/// Tells one caller who is elected, from a watch on all candidates.
struct Observation {
    host: Arc<Host>,
    name: Bytes,
    watch: WatchAnswers,
    observer: Observer,
    untold: VecDeque<LeaderResponse>,
}

impl Observation {
    async fn next(&mut self) -> Option<Result<LeaderResponse, Status>> {
        loop {
            if let Some(next) = self.untold.pop_front() {
                return Some(Ok(next));
            }
            let heard = match self.watch.next().await? {
                Ok(answer) => match answer.into_response() {
                    Ok(answer) => self.hear(answer).await,
                    Err(error) => Err(Status::internal(error.to_string())),
                },
                Err(end) => Err(end),
            };
            if let Err(end) = heard {
                self.watch = stream::empty().boxed();
                return Some(Err(end));
            }
        }
    }

    async fn hear(&mut self, answer: WatchResponse) -> Result<(), Status> {
        if answer.canceled {
            return Err(Status::unavailable(match &*answer.cancel_reason {
                "" => "the client is reading too slowly; call Observe again",
                reason => reason,
            }));
        }
        if answer.created {
            return self.look().await;
        }
        for event in &answer.events {
            match self.observer.hear(event) {
                Observed::Nothing => {}
                Observed::Changed => self.look().await?,
                Observed::Proclaimed(kv) => self.untold.push_back(LeaderResponse {
                    header: answer.header,
                    kv: Some(kv),
                }),
            }
        }
        Ok(())
    }

    /// Reads who is elected.
    async fn look(&mut self) -> Result<(), Status> {
        let (header, elected) = elected(&self.host, &self.name).await?;
        self.observer.see(header.revision, elected.as_ref());
        self.untold.extend(elected.map(|kv| LeaderResponse {
            header: Some(header),
            kv: Some(kv),
        }));
        Ok(())
    }
}
