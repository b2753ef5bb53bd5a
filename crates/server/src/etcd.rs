//! The etcd API on this replica: its port and its requests to the leader. The RPC handlers are in
//! [`grpc`](crate::grpc).

mod auth;
mod candidacy;
mod cluster;
mod election;
pub(crate) mod fast_path;
pub(crate) mod gateway;
mod health;
mod kv;
pub(crate) mod lock;
mod maintenance;
mod own_writes;
mod permission;
mod reads;
mod store_changes;
pub(crate) mod token_header;

use quorate_etcd::api::ResponseHeader;
use tokio::sync::Semaphore;
use tonic::Status;

use crate::replica::host::Host;
use crate::replica::leader_requests::RenewLease;
use crate::replica::read_queue::ReadQueue;
use own_writes::OwnWrites;

pub(crate) use candidacy::Candidacy;
pub(crate) use fast_path::ForwardedSmallCalls;
pub(crate) use health::liveness_routes;
pub(crate) use own_writes::note_applied;
pub(crate) use reads::serve_reads as answer_reads;
pub(crate) use store_changes::StoreChanges;

/// The release of etcd whose API this is. Clients check whether it has what they need: kubeadm asks for 3.5.24, and
/// Kubernetes reads lists from its own cache with an etcd that reports the progress of watches as 3.5.13 does.
pub(crate) const VERSION: &str = "3.5.33";
/// The version on which members of such a release agree, and that of their store's format.
pub(crate) const CLUSTER_VERSION: &str = "3.5.0";
/// Maximum of lease renewals in flight to the leader.
pub(crate) const RENEWALS_MAX: usize = 1024;

/// What the calls of etcd's clients share.
pub(crate) struct EtcdShared {
    reads: ReadQueue,
    own_writes: OwnWrites,
    renewals: Semaphore,
}

impl Default for EtcdShared {
    fn default() -> Self {
        Self {
            reads: ReadQueue::default(),
            own_writes: OwnWrites::default(),
            renewals: Semaphore::new(RENEWALS_MAX),
        }
    }
}

impl Host {
    /// Renews a lease at the leader, or at the next one if that is lost meanwhile. Returns its new time to live in
    /// seconds; 0 = there is no such lease.
    ///
    /// # Errors
    /// Nobody leads for too long, or too many other leases are being renewed.
    pub(crate) async fn renew_lease(&self, id: i64) -> Result<i64, Status> {
        let Ok(_place) = self.etcd().renewals.try_acquire() else {
            return Err(Status::resource_exhausted("etcdserver: too many requests"));
        };
        self.ask_leader(RenewLease(id)).await
    }

    /// The header of an answer that shows the keys at this revision.
    pub(crate) fn etcd_header(&self, revision: i64) -> ResponseHeader {
        let Some(replica) = self.replica() else {
            return ResponseHeader {
                revision,
                ..Default::default()
            };
        };
        let identity = replica.identity();
        ResponseHeader {
            cluster_id: number_of(&identity.cluster_id),
            member_id: identity.node_id.0,
            revision,
            raft_term: replica.coordinator().consensus().term(),
        }
    }
}

/// etcd knows clusters by numbers. An id is 32 hexadecimal digits, of which half make a number.
fn number_of(cluster_id: &str) -> u64 {
    let half = cluster_id.get(..16).unwrap_or(cluster_id);
    u64::from_str_radix(half, 16).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_known_by_half_of_its_id() {
        let id = "0123456789abcdeffedcba9876543210";
        assert_eq!(number_of(id), 0x0123_4567_89ab_cdef);
        assert_eq!(number_of("lab"), 1);
    }
}
