//! Serves requests of etcd's API as a replica's server does, but without sockets.

use std::sync::Arc;

use quorate_coord::ApiError;
use quorate_etcd_server::EtcdError;
use quorate_jepsen::etcd::{Answer, Request};
use quorate_leadership::Consistency;
use quorate_server::Subsystems;

use super::super::own_reads::catch_up;
use super::super::replica::Cluster;

/// Turns a refusal into an answer that clients do not retry elsewhere.
pub(super) fn definite(error: EtcdError) -> ApiError {
    match error {
        EtcdError::Refused(refusal) => ApiError::Invalid(refusal.text().to_owned()),
        EtcdError::Failed(error) => error,
    }
}

/// Carries out a request at this replica. Except for ranges, only the leader can.
pub(super) async fn serve(
    cluster: Arc<Cluster>,
    replica: Arc<Subsystems>,
    request: Request,
    consistency: Consistency,
) -> Result<Answer, ApiError> {
    let answer = match request {
        Request::Range(request) => {
            catch_up(&cluster, &replica).await?;
            replica.etcd.range(request).await.map(Answer::Range)
        }
        Request::Put(request) => replica.etcd.put(request).await.map(Answer::Put),
        Request::Txn(request) => replica.etcd.txn("", request).await.map(Answer::Txn),
        Request::Grant(request) => replica.etcd.lease_grant(request).await.map(Answer::Grant),
        Request::KeepAlive(request) => {
            let renewed = replica.etcd.renew_lease(request.id, consistency).await;
            renewed.map(Answer::KeepAlive)
        }
        Request::Revoke(request) => {
            let revoked = replica.etcd.lease_revoke(request).await;
            revoked.map(|_| Answer::Revoke)
        }
    };
    answer.map_err(definite)
}
