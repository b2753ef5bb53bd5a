//! The Keys service. It adds the activity of the other replicas to this one's.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_etcd::inspect::lease_text;
use quorate_etcd_server::{EtcdError, EtcdResult, KeyScope, merge_activity};
use quorate_rpc::proto::quorate::keys::{self, keys_server::Keys};
use quorate_rpc::proto::quorate::peer::{ActivityRequest, ActivityResponse, LeaseClient};
use tonic::{Request, Response, Status};

use super::{Answer, Services};

/// How long another replica may take to report its activity.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Errors are Quorate's own, so that clients follow the leader.
fn respond<T>(result: EtcdResult<T>) -> Answer<T> {
    result.map(Response::new).map_err(|error| match error {
        EtcdError::Failed(error) => error.to_grpc(),
        refused => refused.to_grpc(),
    })
}

impl Services {
    /// The responses of all replicas, and the replicas that sent none.
    async fn gather(
        &self,
        request: ActivityRequest,
    ) -> Result<(Vec<ActivityResponse>, Vec<u64>), Status> {
        let coordinator = self.host.coordinator()?;
        let consensus = coordinator.consensus();
        let ask = async |id| {
            self.host
                .link_to(id)?
                .activity(request.clone(), PEER_TIMEOUT)
                .await
        };
        let members = consensus.other_members().into_iter();
        let asked = members.map(async |(id, _)| (id.0, ask(id).await));
        let (mut responses, mut missing) = (Vec::new(), Vec::new());
        for (id, response) in join_all(asked).await {
            match response {
                Ok(response) => responses.push(response),
                Err(_) => missing.push(id),
            }
        }
        responses.push(coordinator.etcd().own_activity(&request));
        Ok((responses, missing))
    }

    /// The client that last used each of these leases on any replica, by the lease's ID in hexadecimal.
    async fn lease_clients(&self, lease_ids: Vec<i64>) -> Result<BTreeMap<String, String>, Status> {
        let request = ActivityRequest {
            lease_ids,
            ..ActivityRequest::default()
        };
        let (responses, _) = self.gather(request).await?;
        let known = responses.into_iter().flat_map(|it| it.lease_clients);
        let mut known: Vec<LeaseClient> = known.collect();
        known.sort_by_key(|it| it.age_ms);
        let oldest_first = known.into_iter().rev();
        Ok(oldest_first
            .map(|it| (lease_text(it.lease_id), it.client))
            .collect())
    }
}

#[tonic::async_trait]
impl Keys for Services {
    async fn get_usage(
        &self,
        request: Request<keys::GetUsageRequest>,
    ) -> Answer<keys::GetUsageResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.bounds_of(&request)?)?;
        respond(self.host.coordinator()?.etcd().usage(&scope).await)
    }

    async fn get_activity(
        &self,
        request: Request<keys::GetActivityRequest>,
    ) -> Answer<keys::GetActivityResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.bounds_of(&request)?)?;
        let asked = ActivityRequest {
            prefixes: scope.prefixes().iter().cloned().map(Into::into).collect(),
            ..ActivityRequest::default()
        };
        let (responses, missing_replicas) = self.gather(asked).await?;
        let parts = responses.into_iter().filter_map(|it| it.activity);
        Ok(Response::new(keys::GetActivityResponse {
            missing_replicas,
            ..merge_activity(parts, self.is_for_operator(&request))
        }))
    }

    async fn list_leases(
        &self,
        request: Request<keys::ListLeasesRequest>,
    ) -> Answer<keys::ListLeasesResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.bounds_of(&request)?)?;
        let listed = self.host.coordinator()?.etcd().list_leases(&scope).await;
        let (mut response, ids) = respond(listed)?.into_inner();
        if self.is_for_operator(&request) && !ids.is_empty() {
            let clients = self.lease_clients(ids).await?;
            let locks = response.locks.iter_mut();
            let contenders = locks.flat_map(|lock| lock.holder.iter_mut().chain(&mut lock.waiters));
            for lease in contenders.chain(&mut response.leases) {
                lease.client = clients.get(&lease.id).cloned().unwrap_or_default();
            }
        }
        Ok(Response::new(response))
    }

    async fn list_keys(
        &self,
        request: Request<keys::ListKeysRequest>,
    ) -> Answer<keys::ListKeysResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.bounds_of(&request)?)?;
        let coordinator = self.host.coordinator()?;
        respond(
            coordinator
                .etcd()
                .list_keys(&scope, request.get_ref())
                .await,
        )
    }

    async fn get_key(&self, request: Request<keys::GetKeyRequest>) -> Answer<keys::GetKeyResponse> {
        let scope = KeyScope::of_key(&request.get_ref().key, &self.bounds_of(&request)?)?;
        let coordinator = self.host.coordinator()?;
        respond(coordinator.etcd().get_key(&scope, request.get_ref()).await)
    }
}
