//! Clients that wait for a lock or campaign in an election.
//!
//! The keys are the same as those of etcd's client library. The replica that received the request watches the
//! predecessor's key and sends each write to the leader separately, so a wait survives a failover.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_etcd::{Candidate, enter};
use quorate_etcd_server::EtcdError;
use quorate_rpc::WatchShare;
use quorate_rpc::proto::quorate::peer::WithdrawRequest;
use quorate_runtime::tasks::run_once;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::store_changes::CallerChanges;
use crate::replica::host::Host;

/// The TTL of the lease that is granted to a client that has none, as in etcd.
const TTL_SECONDS: i64 = 60;
/// How long a stopping replica waits for the leader to delete a candidate's key. The port stays open meanwhile.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// A client's request to acquire a lock or to win an election.
pub(crate) struct Candidacy {
    pub(crate) host: Arc<Host>,
    pub(crate) changes: CallerChanges,
    /// The watch memory budget of the client's connection.
    pub(crate) share: WatchShare,
    /// The name of the lock or election.
    pub(crate) name: Bytes,
    /// The client's lease, or 0 if it has none.
    pub(crate) lease: i64,
    pub(crate) value: Bytes,
    /// The error message if the client's key is deleted while it waits.
    pub(crate) lost: &'static str,
}

/// The result of acquiring a lock or winning an election.
pub(crate) struct Turn {
    pub(crate) candidate: Candidate,
    pub(crate) lease: i64,
    /// The store's revision when the wait ended.
    pub(crate) revision: i64,
}

/// The error for a wait that was interrupted.
fn interrupted() -> Status {
    Status::unavailable("the client disconnected, or this replica is stopping")
}

impl Candidacy {
    /// Waits until the client holds the lock or is elected. If the client cancels, its key is deleted.
    ///
    /// Fails if the lease expires, this replica stops, or no leader responds.
    pub(crate) async fn turn(self) -> Result<Turn, Status> {
        let (reply, turn) = oneshot::channel();
        // A separate task, because it must delete the key after the client has disconnected.
        tokio::spawn(run_once("etcd-candidate", self.run(reply)));
        turn.await.unwrap_or_else(|_| Err(interrupted()))
    }

    async fn run(self, mut reply: oneshot::Sender<Result<Turn, Status>>) {
        // Not canceled if the client disconnects: only the response shows which key to delete.
        let (candidate, lease) = match self.enter().await {
            Ok(entered) => entered,
            Err(error) => {
                // The client may have disconnected.
                let _ = reply.send(Err(error));
                return;
            }
        };
        let revision = tokio::select! {
            revision = self.wait(&candidate) => revision,
            () = reply.closed() => Err(interrupted()),
        };
        let failed = match revision {
            Ok(revision) => {
                let turn = Turn {
                    candidate: candidate.clone(),
                    lease,
                    revision,
                };
                match reply.send(Ok(turn)) {
                    Ok(()) => return,
                    Err(_) => None,
                }
            }
            Err(error) => Some((reply, error)),
        };
        self.withdraw(&candidate, lease).await;
        if let Some((reply, error)) = failed {
            let _ = reply.send(Err(error));
        }
    }

    /// Creates the candidate's key, and a lease if the client has none. Returns the candidate and the lease ID.
    async fn enter(&self) -> Result<(Candidate, i64), Status> {
        let lease = match self.lease {
            0 => self.changes.grant(TTL_SECONDS).await?,
            lease => lease,
        };
        let enter = enter(&self.name, lease, self.value.clone());
        let response = self.changes.txn(&enter).await?;
        let candidate = Candidate::entered(self.name.clone(), &response);
        let candidate =
            candidate.ok_or_else(|| Status::internal("unexpected response from the leader"))?;
        Ok((candidate, lease))
    }

    /// Waits until all earlier candidates are gone. Returns the store's revision at that point.
    async fn wait(&self, candidate: &Candidate) -> Result<i64, Status> {
        let to_status = |error: EtcdError| error.to_grpc();
        let replica = self.host.member()?;
        if replica
            .etcd()
            .wait_turn(candidate, self.share.clone())
            .await
            .map_err(to_status)?
        {
            return Ok(candidate.claimed);
        }
        // The lease may have expired without this replica having applied that yet.
        self.host.member()?.catch_up().await?;
        let own = replica.etcd().range(candidate.own_key()).await;
        let own = own.map_err(to_status)?;
        if !candidate.is_there(&own.kvs) {
            return Err(Status::unknown(self.lost));
        }
        Ok(own.header.map_or(0, |header| header.revision))
    }

    /// Deletes the candidate's key, and its lease if [`Self::enter`] granted one.
    async fn withdraw(&self, candidate: &Candidate, lease: i64) {
        let withdraw = async {
            // Try the client's credentials first, because a leader of an earlier release lacks the Withdraw RPC.
            let as_client = match self.lease {
                0 => self.changes.revoke(lease).await,
                _ => self.changes.txn(&candidate.withdraw()).await.map(drop),
            };
            let code = as_client.as_ref().map_err(Status::code);
            if !matches!(code, Err(Code::Unauthenticated | Code::PermissionDenied)) {
                return as_client;
            }
            let request = WithdrawRequest {
                route: None,
                lease_id: if self.lease == 0 { lease } else { 0 },
                name: candidate.name.clone(),
                key: candidate.key.clone(),
                create_revision: candidate.created,
                mod_revision: candidate.claimed,
            };
            self.host.member()?.send_to_leader(&request).await
        };
        let withdrawn = if self.host.is_stopping() {
            let withdrawn = timeout(WITHDRAW_TIMEOUT, withdraw).await;
            withdrawn.unwrap_or_else(|_| Err(interrupted()))
        } else {
            withdraw.await
        };
        if let Err(refusal) = withdrawn {
            let key = candidate.key.escape_ascii();
            tracing::debug!(%refusal, "failed to delete the key {key}; it remains until its lease expires");
        }
    }
}
