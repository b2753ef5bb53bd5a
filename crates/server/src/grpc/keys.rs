//! The Keys service. It adds the activity of the other replicas to this one's.

use quorate_etcd_server::{EtcdError, EtcdResult, KeyScope, merge_activity};
use quorate_rpc::proto::quorate::keys::{self, keys_server::Keys};
use quorate_rpc::proto::quorate::peer::ActivityRequest;
use tonic::{Request, Response};

use super::{Answer, Services};

/// Errors are Quorate's own, so that clients follow the leader.
fn respond<T>(result: EtcdResult<T>) -> Answer<T> {
    result.map(Response::new).map_err(|error| match error {
        EtcdError::Failed(error) => error.to_grpc(),
        refused => refused.to_grpc(),
    })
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
        let (responses, missing_replicas) = self.host.gather_activity(asked).await?;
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
            let clients = self.host.lease_clients(ids).await?;
            let locks = response.locks.iter_mut();
            let contenders = locks.flat_map(|lock| lock.holder.iter_mut().chain(&mut lock.waiters));
            for lease in contenders.chain(&mut response.leases) {
                lease.client = clients
                    .get(&lease.id)
                    .map(|it| it.client.clone())
                    .unwrap_or_default();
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
