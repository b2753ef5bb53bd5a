//! The Keys service. It adds the activity of the other replicas to this one's.

mod content;

use quorate_etcd_server::inspect::KeyScope;
use quorate_etcd_server::{EtcdError, EtcdResult, merge_activity};
use quorate_leadership::Consistency;
use quorate_rpc::proto::quorate::keys::{self, keys_server::Keys};
use quorate_rpc::proto::quorate::peer::ActivityRequest;
use tonic::{Request, Response};

use super::{GrpcResult, Services};

pub use content::describe_value;

/// Uses Quorate's status codes instead of etcd's, so that clients can follow the leader.
fn respond<T>(result: EtcdResult<T>) -> GrpcResult<T> {
    result.map(Response::new).map_err(|error| match error {
        EtcdError::Failed(error) => error.to_grpc(),
        other => other.to_grpc(),
    })
}

#[quorate_macros::grpc_service]
impl Keys for Services {
    async fn get_usage(
        &self,
        request: Request<keys::GetUsageRequest>,
    ) -> GrpcResult<keys::GetUsageResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.gate.key_bounds(&request)?)?;
        respond(
            self.host
                .member()?
                .etcd()
                .usage(&scope, Consistency::of(&request))
                .await,
        )
    }

    async fn get_activity(
        &self,
        request: Request<keys::GetActivityRequest>,
    ) -> GrpcResult<keys::GetActivityResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.gate.key_bounds(&request)?)?;
        let query = ActivityRequest {
            prefixes: scope.prefixes().iter().cloned().map(Into::into).collect(),
            ..ActivityRequest::default()
        };
        let (responses, missing_replicas) = self.host.member()?.gather_activity(query).await;
        let parts = responses.into_iter().filter_map(|it| it.activity);
        Ok(Response::new(keys::GetActivityResponse {
            missing_replicas,
            ..merge_activity(parts, self.gate.is_operator(&request))
        }))
    }

    async fn list_leases(
        &self,
        request: Request<keys::ListLeasesRequest>,
    ) -> GrpcResult<keys::ListLeasesResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.gate.key_bounds(&request)?)?;
        let listed = self.host.member()?.etcd().list_leases(&scope).await;
        let (mut response, ids) = respond(listed)?.into_inner();
        if self.gate.is_operator(&request) && !ids.is_empty() {
            let clients = self.host.member()?.lease_clients(ids).await;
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
    ) -> GrpcResult<keys::ListKeysResponse> {
        let scope = KeyScope::new(&request.get_ref().prefix, &self.gate.key_bounds(&request)?)?;
        let replica = self.host.member()?;
        respond(
            replica
                .etcd()
                .list_keys(&scope, request.get_ref(), Consistency::of(&request))
                .await,
        )
    }

    async fn get_key(
        &self,
        request: Request<keys::GetKeyRequest>,
    ) -> GrpcResult<keys::GetKeyResponse> {
        let scope = KeyScope::of_key(&request.get_ref().key, &self.gate.key_bounds(&request)?)?;
        let replica = self.host.member()?;
        respond(
            replica
                .etcd()
                .get_key(
                    &scope,
                    request.get_ref(),
                    Consistency::of(&request),
                    describe_value,
                )
                .await,
        )
    }
}
