//! Passes revocations on to this replica's ports and to data nodes, and finds out which members have applied them.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::admin::Confirmation;
use quorate_rpc::proto::quorate::node::CertificateLimits;
use quorate_rpc::proto::quorate::peer::HealthResponse;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::replica::Replica;
use crate::replica::host::Host;

/// How long a member has to respond, or to apply a revocation.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(750);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn revoked_keys(replica: &Replica) -> Vec<String> {
    let mut keys = Vec::from_iter(
        replica
            .consensus()
            .store()
            .machine()
            .tokens()
            .revoked()
            .iter()
            .cloned(),
    );
    keys.sort_unstable();
    keys
}

/// Makes all ports reject the certificates that the cluster has revoked.
pub(crate) async fn enforce(host: &Host) -> Infallible {
    let replica = host.wait_replica().await;
    let mut changes = replica.etcd().auth_changes();
    loop {
        let limits = CertificateLimits {
            revoked_key_ids: revoked_keys(replica),
            ..Default::default()
        };
        for port in host.security().credentials() {
            port.set_limits(&limits);
        }
        // The replica holds the sender.
        let _ = changes.changed().await;
    }
}

/// The certificates that the client port rejects, for data nodes to reject, too.
pub(crate) fn limits(host: &Host) -> Option<CertificateLimits> {
    let port = host.security().client_port.as_ref();
    Some(CertificateLimits {
        revoked_key_ids: revoked_keys(host.replica()?),
        ..port
            .map(|it| it.credentials().own_limits())
            .unwrap_or_default()
    })
}

fn others(replica: &Replica) -> impl Iterator<Item = MemberId> {
    let members = replica.consensus().members().into_iter().map(|(id, _)| id);
    members.filter(|id| *id != replica.identity().node_id)
}

async fn health(replica: &Replica, member: MemberId) -> Option<HealthResponse> {
    replica
        .links()
        .connected(member)
        .ok()?
        .health(MEMBER_TIMEOUT)
        .await
        .ok()
}

/// Fails if a running member presents this key, because revoking it could cost the quorum.
pub(crate) async fn check_unused(host: &Host, key_id: &String) -> Result<(), Status> {
    let replica = host.member()?;
    let reports = others(replica)
        .map(|id| async move { Some((id, health(replica, id).await?.certificate_keys)) });
    let own = (replica.identity().node_id, host.security().key_ids());
    let mut members = join_all(reports).await.into_iter().flatten().chain([own]);
    match members.find(|(_, keys)| keys.contains(key_id)) {
        Some((id, _)) => Err(Status::failed_precondition(format!(
            "replica {id} uses this certificate; first give it one with a new key, or remove the member"
        ))),
        None => Ok(()),
    }
}

/// Waits briefly until the other members have applied what this one has.
pub(crate) async fn confirm(replica: &Replica) -> Confirmation {
    let index = replica.node().applied_index();
    let pending = others(replica).map(|id| async move {
        let applied = async {
            while health(replica, id).await?.applied_index < index {
                sleep(POLL_INTERVAL).await;
            }
            Some(())
        };
        (timeout(MEMBER_TIMEOUT, applied).await != Ok(Some(()))).then_some(id.0)
    });
    Confirmation {
        pending: join_all(pending).await.into_iter().flatten().collect(),
    }
}
