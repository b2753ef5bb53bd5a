//! Requests to the leader over the peer port. They are retried until a leader responds, so they must be idempotent.

use std::pin::pin;
use std::time::Duration;

use quorate_etcd::Candidate;
use quorate_etcd::api::LeaseRevokeRequest;
use quorate_etcd::log::{NoSpace, SetAlarm};
use quorate_etcd_server::EtcdError;
use quorate_leadership::Consistency;
use quorate_raft_store::MemberId;
use quorate_rpc::PeerLink;
use quorate_rpc::answer_wait;
use quorate_rpc::etcd::{PATIENCE, retry_pause};
use quorate_rpc::forward::{Confirmation, LeaderLocation, Leadership};
use quorate_rpc::proto::quorate::peer::{ReadIndexResponse, WithdrawRequest};
use quorate_rpc::status::not_applied;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::Replica;

/// Confirms that this replica leads. Returns the index that a follower must apply before it serves a linearizable read.
pub(crate) async fn read_index(
    replica: &Replica,
    confirmation: Confirmation,
) -> Result<ReadIndexResponse, Status> {
    let index = replica.node().read_index(confirmation).await;
    Ok(ReadIndexResponse {
        index: index.map_err(|error| EtcdError::from(error).to_grpc())?,
        milvus_paths: replica.coordinator().milvus_paths(),
    })
}

/// Renews a lease as the leader. Returns its new TTL in seconds, or 0 if the lease does not exist.
pub(crate) async fn renew_lease(
    replica: &Replica,
    id: i64,
    consistency: Consistency,
) -> Result<i64, Status> {
    let renewed = replica.etcd().renew_lease(id, consistency).await;
    renewed.map_err(|error| error.to_grpc())
}

/// Deletes the key of a client that stopped waiting for a lock or an election. Runs on the leader.
pub(crate) async fn withdraw(replica: &Replica, request: WithdrawRequest) -> Result<(), Status> {
    let etcd = replica.etcd();
    let candidate = Candidate {
        name: request.name,
        key: request.key,
        created: request.create_revision,
        claimed: request.mod_revision,
    };
    let withdrawn = match request.lease_id {
        0 => etcd.txn("", candidate.withdraw()).await.map(drop),
        id => etcd.lease_revoke(LeaseRevokeRequest { id }).await.map(drop),
    };
    withdrawn.map_err(|error| error.to_grpc())
}

/// A request that only the leader can serve.
#[tonic::async_trait]
pub(crate) trait LeaderRequest: Copy + Send + Sync {
    type Response: Send;

    /// Executes the request on this replica, which is the leader.
    async fn execute_locally(self, replica: &Replica) -> Result<Self::Response, Status>;

    /// Sends the request to the leader, which is another replica. `term` is that of this replica's [`Confirmation`].
    async fn send(
        self,
        leader: &PeerLink,
        term: u64,
        timeout: Duration,
    ) -> Result<Self::Response, Status>;
}

/// Requests the index that a follower must apply before it serves a linearizable read.
#[derive(Clone, Copy)]
pub(crate) struct ReadIndex;

#[tonic::async_trait]
impl LeaderRequest for ReadIndex {
    type Response = ReadIndexResponse;

    async fn execute_locally(self, replica: &Replica) -> Result<ReadIndexResponse, Status> {
        read_index(replica, replica.consensus().confirmation()).await
    }

    async fn send(
        self,
        leader: &PeerLink,
        term: u64,
        timeout: Duration,
    ) -> Result<ReadIndexResponse, Status> {
        leader.read_index(term, timeout).await
    }
}

/// Renews a lease. The response is its new TTL in seconds, or 0 if the lease does not exist.
#[derive(Clone, Copy)]
pub(crate) struct RenewLease(pub(crate) i64);

#[tonic::async_trait]
impl LeaderRequest for RenewLease {
    type Response = i64;

    async fn execute_locally(self, replica: &Replica) -> Result<i64, Status> {
        renew_lease(replica, self.0, Consistency::Linearizable).await
    }

    async fn send(self, leader: &PeerLink, term: u64, timeout: Duration) -> Result<i64, Status> {
        leader.renew_lease(self.0, term, timeout).await
    }
}

#[tonic::async_trait]
impl LeaderRequest for &WithdrawRequest {
    type Response = ();

    async fn execute_locally(self, replica: &Replica) -> Result<(), Status> {
        withdraw(replica, self.clone()).await
    }

    async fn send(self, leader: &PeerLink, _: u64, timeout: Duration) -> Result<(), Status> {
        leader.withdraw(self.clone(), timeout).await
    }
}

/// Raises etcd's alarm NOSPACE for a member, or clears it.
#[derive(Clone, Copy)]
pub(crate) struct SetNoSpace(pub(crate) NoSpace, pub(crate) u64);

#[tonic::async_trait]
impl LeaderRequest for SetNoSpace {
    type Response = ();

    async fn execute_locally(self, replica: &Replica) -> Result<(), Status> {
        replica
            .etcd()
            .set_no_space(self.0, self.1)
            .await
            .map_err(|error| error.to_grpc())
    }

    async fn send(self, leader: &PeerLink, _: u64, timeout: Duration) -> Result<(), Status> {
        leader
            .set_alarm(
                SetAlarm {
                    no_space: self.0.into(),
                    member: self.1,
                },
                timeout,
            )
            .await
    }
}

fn no_leader() -> Status {
    not_applied(Status::unavailable("no leader is available"))
}

pub(super) fn no_response() -> Status {
    Status::unavailable("the leader is not responding")
}

/// Maps a timeout or a broken connection (`Unknown`) on the way to the leader to `Unavailable`. Client libraries would
/// mistake `DeadlineExceeded` for their own deadline, and would not retry.
pub(crate) fn retryable_status(error: Status) -> Status {
    match error.code() {
        Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => no_response(),
        _ => error,
    }
}

impl Replica {
    /// Sends a request to the leader, and [retries](Self::retry) it.
    pub(crate) async fn send_to_leader<Q: LeaderRequest>(
        &self,
        request: Q,
    ) -> Result<Q::Response, Status> {
        self.retry(|until| self.send_once(request, until)).await
    }

    /// Repeats `attempt` while the leader is unavailable, for up to [`PATIENCE`]. `attempt` receives the deadline.
    pub(crate) async fn retry<T, F>(&self, attempt: impl Fn(Instant) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let began = Instant::now();
        let until = began + PATIENCE;
        loop {
            let error = match attempt(until).await {
                // The leader runs a release without the etcd API.
                Err(error) if error.code() == Code::Unimplemented => {
                    return Err(Status::unavailable("etcdserver: not capable"));
                }
                Err(error) if error.code() == Code::Unavailable => error,
                result => return result,
            };
            let pause = retry_pause(began);
            if Instant::now() + pause >= until {
                return Err(error);
            }
            sleep(pause).await;
            // The next attempt shows whether there is a leader.
            let _ = timeout_at(until, self.node().settled()).await;
        }
    }

    /// Sends a request to the presumed leader, without retrying. Fails if no leader is known, or if the leader rejects
    /// the request or does not respond by `until`.
    pub(crate) async fn send_once<Q: LeaderRequest>(
        &self,
        request: Q,
        until: Instant,
    ) -> Result<Q::Response, Status> {
        let leader = self.node().leader();
        let link = match &leader {
            LeaderLocation::Here => return request.execute_locally(self).await,
            LeaderLocation::Unknown => return Err(no_leader()),
            LeaderLocation::There(leader) => self.links().connected(MemberId(leader.id))?,
        };
        let timeout = until.saturating_duration_since(Instant::now());
        let term = self.consensus().confirmation().term;
        let sent = pin!(request.send(&link, term, timeout));
        let response =
            answer_wait::wait_for_answer(timeout, || self.node().leader() == leader, sent).await;
        response
            .unwrap_or_else(|_| Err(no_response()))
            .map_err(retryable_status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_is_late_or_lost_ends_nobodys_own_time() {
        let unanswered = [
            Status::deadline_exceeded("2 s"),
            Status::cancelled(""),
            Status::unknown("transport error"),
        ];
        for refusal in unanswered {
            assert_eq!(retryable_status(refusal).code(), Code::Unavailable);
        }
        let many = Status::resource_exhausted("etcdserver: too many requests");
        assert_eq!(retryable_status(many).code(), Code::ResourceExhausted);
    }
}
