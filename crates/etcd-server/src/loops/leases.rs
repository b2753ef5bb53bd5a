//! Revokes expired etcd leases, which deletes their keys.
//!
//! The command that revokes a lease is fenced with the term, so a leader that was deposed during a pause cannot revoke
//! any.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use quorate_etcd::EtcdRefusal;
use quorate_etcd::api::LeaseRevokeRequest;
use quorate_etcd::log::command::Command as Change;
use tokio::time::Instant;

use crate::command::{decode_answer, to_command};
use crate::error::{EtcdError, EtcdResult};
use crate::expiry::RevokeOutcome;
use crate::metrics;
use crate::server::EtcdServer;
use crate::server::Scope;
use quorate_leadership::ApiError;

const ROUND: Duration = Duration::from_millis(250);
/// Leases revoked at a time. Their commands share entries, and leave room for others there.
const AT_ONCE: usize = 64;
/// Time between two checks whether this leader knows all leases.
const LOOK: Duration = Duration::from_secs(5);
/// If a round is late by this much, the process stood still, and clients could not renew their leases.
const STOOD_STILL: Duration = Duration::from_secs(1);
/// Time for the renewals that have arrived meanwhile.
const GRACE: Duration = Duration::from_secs(1);

pub(crate) async fn run(server: Arc<EtcdServer>, scope: Arc<Scope>) {
    let never = tokio::sync::Notify::new();
    let mut look = Instant::now();
    loop {
        if look <= Instant::now() {
            if let Err(error) = learn(&server, &scope).await {
                tracing::warn!(%error, "failed to read etcd leases");
            }
            look = Instant::now() + LOOK;
        }
        while end_some(&scope).await {}
        let due = Instant::now() + ROUND;
        if !scope.epoch.next_round(&never, ROUND).await {
            return;
        }
        if due.elapsed() >= STOOD_STILL && !scope.epoch.next_round(&never, GRACE).await {
            return;
        }
    }
}

/// Loads the stored leases that this leader does not know. They get their whole TTL from now on. In the first round
/// these are all leases.
async fn learn(server: &EtcdServer, scope: &Scope) -> EtcdResult<()> {
    let stored = server.head()?.leases;
    if usize::try_from(stored) == Ok(scope.leases.len()) {
        return Ok(());
    }
    let leases = server.search(quorate_etcd::leases).await?;
    let leases = leases
        .into_iter()
        .map(|(id, lease)| (id, lease.ttl_seconds));
    scope.leases.load(&leases.collect::<Vec<_>>());
    Ok(())
}

/// Revokes expired leases. Returns whether there may be more.
async fn end_some(scope: &Scope) -> bool {
    if scope.epoch.check_lease().is_err() {
        return false;
    }
    let ended = scope.leases.take_expired(AT_ONCE);
    let all = futures::stream::iter(&ended).for_each_concurrent(None, |id| end(scope, *id));
    all.await;
    ended.len() == AT_ONCE
}

async fn end(scope: &Scope, id: i64) {
    let command = to_command(Change::Revoke(LeaseRevokeRequest { id }));
    let answer = scope
        .epoch
        .propose_fenced_essential(command)
        .await
        .map_err(EtcdError::from);
    let revoked = match answer.and_then(decode_answer) {
        Ok(_) => {
            metrics::LEASES_EXPIRED.increment(1);
            tracing::debug!(id, "lease expired");
            RevokeOutcome::Gone
        }
        // A client has revoked it already.
        Err(EtcdError::Refused(EtcdRefusal::LeaseNotFound)) => RevokeOutcome::Gone,
        Err(EtcdError::Refused(refusal)) => {
            tracing::info!(id, %refusal, "failed to revoke expired lease");
            RevokeOutcome::Never
        }
        Err(EtcdError::Failed(error)) => {
            tracing::info!(id, %error, "failed to revoke expired lease");
            match error {
                ApiError::NotLeader { .. }
                | ApiError::NotReady(_)
                | ApiError::Overloaded(_)
                | ApiError::ReadOnly(_) => RevokeOutcome::Never,
                _ => RevokeOutcome::Perhaps,
            }
        }
    };
    scope.leases.finish_revoke(id, revoked);
}
