//! Clients that wait for a lock or campaign in an election.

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

/// Seconds of a lease for a caller who has none, as in etcd.
const TTL_SECONDS: i64 = 60;
/// How long a replica that stops waits for another leader to delete a key. Its port is open until then.
const PARTING: Duration = Duration::from_secs(2);

/// What a caller asks for.
pub(crate) struct Candidacy {
    pub(crate) host: Arc<Host>,
    pub(crate) changes: CallerChanges,
    /// The watch memory of its connection.
    pub(crate) share: WatchShare,
    /// Of the lock, or of the election.
    pub(crate) name: Bytes,
    /// 0: the caller has none.
    pub(crate) lease: i64,
    pub(crate) value: Bytes,
    /// For a caller whose key is gone before its turn.
    pub(crate) lost: &'static str,
}

/// What a caller has whose turn it is.
pub(crate) struct Turn {
    pub(crate) candidate: Candidate,
    pub(crate) lease: i64,
    /// The store's revision when its turn came.
    pub(crate) revision: i64,
}

/// The end of a wait without an outcome.
fn gone() -> Status {
    Status::unavailable("the client disconnected, or this replica is stopping")
}

impl Candidacy {
    /// Waits for the caller's turn. When the caller gives up, its key is deleted.
    ///
    /// # Errors
    /// Its lease has ended, this replica stops, or no leader answers.
    pub(crate) async fn turn(self) -> Result<Turn, Status> {
        let (answer, turn) = oneshot::channel();
        // A task of its own, because it has to delete the key after the caller has gone.
        tokio::spawn(run_once("etcd-candidate", self.run(answer)));
        turn.await.unwrap_or_else(|_| Err(gone()))
    }

    async fn run(self, mut answer: oneshot::Sender<Result<Turn, Status>>) {
        // It enters even if the caller has gone meanwhile: only then is it known what to delete.
        let (candidate, lease) = match self.enter().await {
            Ok(entered) => entered,
            Err(refusal) => {
                // The caller may have gone.
                let _ = answer.send(Err(refusal));
                return;
            }
        };
        let revision = tokio::select! {
            revision = self.wait(&candidate) => revision,
            () = answer.closed() => Err(gone()),
        };
        let refused = match revision {
            Ok(revision) => {
                let turn = Turn {
                    candidate: candidate.clone(),
                    lease,
                    revision,
                };
                match answer.send(Ok(turn)) {
                    Ok(()) => return,
                    Err(_) => None,
                }
            }
            Err(refusal) => Some((answer, refusal)),
        };
        self.withdraw(&candidate, lease).await;
        if let Some((answer, refusal)) = refused {
            let _ = answer.send(Err(refusal));
        }
    }

    /// Makes the candidate. Returns it with its lease.
    async fn enter(&self) -> Result<(Candidate, i64), Status> {
        let lease = match self.lease {
            0 => self.changes.grant(TTL_SECONDS).await?,
            lease => lease,
        };
        let enter = enter(&self.name, lease, self.value.clone());
        let answer = self.changes.txn(&enter).await?;
        let candidate = Candidate::entered(self.name.clone(), &answer);
        let candidate =
            candidate.ok_or_else(|| Status::internal("unexpected response from the leader"))?;
        Ok((candidate, lease))
    }

    /// Waits until nobody is before the candidate. Returns the store's revision then.
    async fn wait(&self, candidate: &Candidate) -> Result<i64, Status> {
        let told = |error: EtcdError| error.to_grpc();
        let replica = self.host.member()?;
        if replica
            .etcd()
            .wait_turn(candidate, self.share.clone())
            .await
            .map_err(told)?
        {
            return Ok(candidate.claimed);
        }
        // The lease may have ended elsewhere.
        self.host.member()?.catch_up().await?;
        let own = replica.etcd().range(candidate.own_key()).await;
        let own = own.map_err(told)?;
        if !candidate.is_there(&own.kvs) {
            return Err(Status::unknown(self.lost));
        }
        Ok(own.header.map_or(0, |header| header.revision))
    }

    /// Deletes the candidate's key, and the lease that was made for it.
    async fn withdraw(&self, candidate: &Candidate, lease: i64) {
        let withdraw = async {
            // First as the client, because a leader of an earlier release has no other way.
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
            let withdrawn = timeout(PARTING, withdraw).await;
            withdrawn.unwrap_or_else(|_| Err(gone()))
        } else {
            withdraw.await
        };
        if let Err(refusal) = withdrawn {
            let key = candidate.key.escape_ascii();
            tracing::debug!(%refusal, "failed to delete the key {key}; it remains until its lease expires");
        }
    }
}
