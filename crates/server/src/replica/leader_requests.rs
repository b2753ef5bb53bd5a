//! Requests to the leader over the peer port. They are retried until a leader responds, so they must be idempotent.

use std::pin::pin;
use std::time::Duration;

use quorate_coord::Coordinator;
use quorate_etcd::Candidate;
use quorate_etcd::api::LeaseRevokeRequest;
use quorate_etcd_server::EtcdError;
use quorate_raft_store::MemberId;
use quorate_rpc::PeerLink;
use quorate_rpc::answer_wait;
use quorate_rpc::etcd::{PATIENCE, retry_pause};
use quorate_rpc::forward::{LeaderLocation, Leadership};
use quorate_rpc::proto::quorate::peer::{ReadIndexResponse, WithdrawRequest};
use quorate_rpc::status::not_applied;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::host::Host;

/// Confirms that this replica leads. Returns the index up to which another replica must apply the log to read what was
/// acknowledged before.
pub(crate) async fn read_index(coordinator: &Coordinator) -> Result<ReadIndexResponse, Status> {
    let confirmed = coordinator.barrier().await;
    confirmed.map_err(|error| EtcdError::from(error).to_grpc())?;
    Ok(ReadIndexResponse {
        index: coordinator.applied_index(),
        milvus_paths: coordinator.milvus_paths(),
    })
}

/// Renews a lease as the leader. Returns its new time to live in seconds; 0 = there is no such lease.
pub(crate) async fn renew_lease(coordinator: &Coordinator, id: i64) -> Result<i64, Status> {
    let renewed = coordinator.etcd().renew_lease(id).await;
    renewed.map_err(|error| error.to_grpc())
}

/// Deletes, as the leader, the key of a client that waited for a lock.
pub(crate) async fn withdraw(
    coordinator: &Coordinator,
    request: WithdrawRequest,
) -> Result<(), Status> {
    let etcd = coordinator.etcd();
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

/// What only the leader knows.
#[tonic::async_trait]
pub(crate) trait Question: Copy + Send + Sync {
    type Answer: Send;

    /// Answers as the leader.
    async fn answer_locally(self, coordinator: &Coordinator) -> Result<Self::Answer, Status>;

    /// Asks the replica that leads.
    async fn ask_peer(self, leader: &PeerLink, timeout: Duration) -> Result<Self::Answer, Status>;
}

/// Asks up to which index the log must be applied to read what was acknowledged before.
#[derive(Clone, Copy)]
pub(crate) struct ReadIndex;

#[tonic::async_trait]
impl Question for ReadIndex {
    type Answer = ReadIndexResponse;

    async fn answer_locally(self, coordinator: &Coordinator) -> Result<ReadIndexResponse, Status> {
        read_index(coordinator).await
    }

    async fn ask_peer(
        self,
        leader: &PeerLink,
        timeout: Duration,
    ) -> Result<ReadIndexResponse, Status> {
        leader.read_index(timeout).await
    }
}

/// Renews a lease. The answer is its new time to live in seconds; 0 = there is no such lease.
#[derive(Clone, Copy)]
pub(crate) struct RenewLease(pub(crate) i64);

#[tonic::async_trait]
impl Question for RenewLease {
    type Answer = i64;

    async fn answer_locally(self, coordinator: &Coordinator) -> Result<i64, Status> {
        renew_lease(coordinator, self.0).await
    }

    async fn ask_peer(self, leader: &PeerLink, timeout: Duration) -> Result<i64, Status> {
        leader.renew_lease(self.0, timeout).await
    }
}

#[tonic::async_trait]
impl Question for &WithdrawRequest {
    type Answer = ();

    async fn answer_locally(self, coordinator: &Coordinator) -> Result<(), Status> {
        withdraw(coordinator, self.clone()).await
    }

    async fn ask_peer(self, leader: &PeerLink, timeout: Duration) -> Result<(), Status> {
        leader.withdraw(self.clone(), timeout).await
    }
}

fn unled() -> Status {
    not_applied(Status::unavailable("no leader is available"))
}

fn unanswered() -> Status {
    Status::unavailable("the leader is not responding")
}

/// The error that a caller gets for another replica's refusal. A late leader must not look like the end of the caller's
/// own deadline: client libraries do not retry after that. A broken connection comes back as `Unknown`.
pub(crate) fn passed_on(refusal: Status) -> Status {
    match refusal.code() {
        Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => unanswered(),
        _ => refusal,
    }
}

impl Host {
    /// Asks the leader, and retries for up to [`PATIENCE`].
    pub(crate) async fn ask_leader<Q: Question>(&self, question: Q) -> Result<Q::Answer, Status> {
        let until = Instant::now() + PATIENCE;
        loop {
            match self.ask_once(question, until).await {
                Ok(answer) => return Ok(answer),
                // An earlier release leads, which knows nothing of this API.
                Err(refusal) if refusal.code() == Code::Unimplemented => {
                    return Err(Status::unavailable("etcdserver: not capable"));
                }
                Err(refusal) => self.next_leader(refusal, until).await?,
            }
        }
    }

    /// Waits for a leader after a refusal, so that the caller can try again. `until` is [`PATIENCE`] after the first
    /// attempt.
    ///
    /// # Errors
    /// The refusal, if no leader would answer otherwise, or time is up.
    pub(crate) async fn next_leader(&self, refusal: Status, until: Instant) -> Result<(), Status> {
        // Another leader, or the same one later, may answer.
        let is_passing = refusal.code() == Code::Unavailable;
        let pause = retry_pause(until - PATIENCE);
        if !is_passing || Instant::now() + pause >= until {
            return Err(refusal);
        }
        sleep(pause).await;
        // The next round shows whether there is a leader.
        let _ = timeout_at(until, self.settled()).await;
        Ok(())
    }

    /// Asks the leader, or whoever is believed to lead.
    ///
    /// # Errors
    /// There is none, it refuses, or it does not answer in time.
    pub(crate) async fn ask_once<Q: Question>(
        &self,
        question: Q,
        until: Instant,
    ) -> Result<Q::Answer, Status> {
        let replica = self.replica().ok_or_else(unled)?;
        let leader = self.leader();
        let link = match &leader {
            LeaderLocation::Here => return question.answer_locally(replica.coordinator()).await,
            LeaderLocation::Unknown => return Err(unled()),
            LeaderLocation::There(leader) => self.link_to(MemberId(leader.id))?,
        };
        let timeout = until.saturating_duration_since(Instant::now());
        let answer = pin!(question.ask_peer(&link, timeout));
        let answer =
            answer_wait::wait_for_answer(timeout, || self.leader() == leader, answer).await;
        answer
            .unwrap_or_else(|_| Err(unanswered()))
            .map_err(passed_on)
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
            assert_eq!(passed_on(refusal).code(), Code::Unavailable);
        }
        let many = Status::resource_exhausted("etcdserver: too many requests");
        assert_eq!(passed_on(many).code(), Code::ResourceExhausted);
    }
}
