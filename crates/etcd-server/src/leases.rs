//! The Lease service. The replicated state determines which leases exist; only the leader knows their remaining TTL.
//!
//! A lease that was reported alive to a client must not expire early. So it is renewed in the leader's table, which
//! apply keeps current, and a quorum confirms this leader. A new leader renews every lease.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_etcd::log::answer::Answer;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::{EtcdRefusal, KeyAccess, KeyBounds, LeaseChange, api};
use quorate_leadership::Consistency;
use quorate_planted::planted;
use quorate_raft_store::runtime::random_up_to;

use super::expiry::{HANDLERS_TRACK_LEASES, RenewOutcome};
use crate::command::odd_answer;
use crate::error::{EtcdError, EtcdResult};
use crate::server::EtcdServer;
use crate::server::Scope;
use quorate_leadership::ApiError;

/// A random positive id for a lease. It may be taken already.
fn any_id() -> i64 {
    let below = random_up_to(i64::MAX.unsigned_abs() - 1);
    i64::try_from(below).map_or(1, |below| below + 1)
}

impl EtcdServer {
    /// Grants a lease, under an id that is free if none is asked for.
    ///
    /// # Errors
    /// The id is taken, the lease too long, or this replica does not lead.
    pub async fn lease_grant(
        &self,
        request: api::LeaseGrantRequest,
    ) -> EtcdResult<api::LeaseGrantResponse> {
        let scope = self.scope()?;
        let _admitted = match request.id {
            0 => None,
            _ => Some(scope.grant_order.admit_grant().await),
        };
        let answer = loop {
            let grant = api::LeaseGrantRequest {
                id: match request.id {
                    0 => any_id(),
                    id => id,
                },
                ttl: request.ttl,
            };
            match self.change(Change::Grant(grant)).await {
                Err(EtcdError::Refused(EtcdRefusal::LeaseExists)) if request.id == 0 => {}
                answer => break answer?,
            }
        };
        let Answer::Grant(response) = answer else {
            return Err(odd_answer());
        };
        if planted(HANDLERS_TRACK_LEASES) {
            let (id, ttl_seconds) = (response.id, response.ttl);
            scope
                .leases
                .update(&[LeaseChange::Granted { id, ttl_seconds }]);
        }
        Ok(response)
    }

    /// Ends a lease, and deletes its keys.
    ///
    /// # Errors
    /// There is no such lease, or this replica does not lead.
    pub async fn lease_revoke(
        &self,
        request: api::LeaseRevokeRequest,
    ) -> EtcdResult<api::LeaseRevokeResponse> {
        let scope = self.scope()?;
        match self.change(Change::Revoke(request)).await? {
            Answer::Revoke(response) => {
                if planted(HANDLERS_TRACK_LEASES) {
                    scope.leases.update(&[LeaseChange::Revoked(request.id)]);
                }
                Ok(response)
            }
            _ => Err(odd_answer()),
        }
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if there is no such lease.
    ///
    /// # Errors
    /// This replica does not lead, no quorum confirms it, or the lease is being revoked and that takes long.
    pub async fn renew_lease(&self, id: i64, consistency: Consistency) -> EtcdResult<i64> {
        let scope = self.scope()?;
        // A renewal that arrives in time counts, however long the quorum takes.
        scope.leases.renew(id);
        scope.epoch.confirm_request(consistency).await?;
        Ok(self.prolong(&scope, id).await?.unwrap_or(0))
    }

    /// Renews a lease that is on the log, and returns its TTL in seconds; none if there is no such lease.
    async fn prolong(&self, scope: &Scope, id: i64) -> EtcdResult<Option<i64>> {
        let mut settled = scope.leases.revocations();
        let timeout = self.node.settings().propose_timeout;
        let prolonged = async {
            loop {
                match scope.leases.renew(id) {
                    RenewOutcome::Lives(seconds) => return Ok(Some(seconds)),
                    RenewOutcome::Missing => return Ok(None),
                    RenewOutcome::NotLoaded => {
                        let stored = self.read(|rows| quorate_etcd::lease(rows, id))?;
                        return Ok(stored.map(|lease| lease.ttl_seconds));
                    }
                    RenewOutcome::Ends => tokio::select! {
                        // The sender is in `scope`, so this cannot fail.
                        _ = settled.changed() => {}
                        () = scope.epoch.cancel.cancelled() => scope.epoch.check_lease()?,
                    },
                }
            }
        };
        match tokio::time::timeout(timeout, prolonged).await {
            Ok(prolonged) => prolonged,
            Err(_) => {
                let problem = "the lease is being revoked, and no quorum is responding";
                Err(ApiError::Unknown(problem.into()).into())
            }
        }
    }

    /// The ID and TTL of every lease that this leader will expire, which the simulation compares with the stored ones.
    /// `None` on a follower, and until the leader has loaded them.
    pub fn tracked_leases(&self) -> Option<BTreeMap<i64, i64>> {
        self.scope().ok()?.leases.ttls()
    }

    /// Whether all keys of a lease are within these bounds, by the rows as they are applied here.
    ///
    /// # Errors
    /// The disk failed.
    pub fn lease_keeps_to(
        &self,
        id: i64,
        bounds: &KeyBounds,
        access: KeyAccess,
    ) -> EtcdResult<bool> {
        self.read(|rows| quorate_etcd::lease_keeps_to(rows, id, bounds, access))
    }

    /// How long a lease lives yet, in whole seconds, and which keys it has if they are asked for; -1 when there is no
    /// such lease.
    ///
    /// # Errors
    /// This replica does not lead, or no quorum confirms it.
    pub async fn lease_time_to_live(
        &self,
        request: api::LeaseTimeToLiveRequest,
        consistency: Consistency,
    ) -> EtcdResult<api::LeaseTimeToLiveResponse> {
        let scope = self.scope()?;
        scope.epoch.confirm_request(consistency).await?;
        let id = request.id;
        let look = |rows: &dyn quorate_etcd::Rows| {
            let Some(lease) = quorate_etcd::lease(rows, id)? else {
                return Ok(None);
            };
            let keys = match request.keys {
                true => quorate_etcd::lease_keys(rows, id)?,
                false => Vec::new(),
            };
            Ok(Some((lease.ttl_seconds, keys)))
        };
        let found = match request.keys {
            true => self.search(look).await?,
            false => self.read(look)?,
        };
        let remaining = scope.leases.remaining(id);
        let header = Some(self.header()?);
        Ok(match found {
            Some((granted_ttl, keys)) => api::LeaseTimeToLiveResponse {
                header,
                id,
                ttl: remaining.map_or(granted_ttl, whole_seconds),
                granted_ttl,
                keys,
            },
            None => api::LeaseTimeToLiveResponse {
                header,
                id,
                ttl: -1,
                ..Default::default()
            },
        })
    }

    /// All leases, in the order in which they expire.
    ///
    /// # Errors
    /// This replica does not lead, or no quorum confirms it.
    pub async fn lease_leases(&self) -> EtcdResult<api::LeaseLeasesResponse> {
        let scope = self.scope()?;
        scope.epoch.confirm().await?;
        let mut leases = self.search(quorate_etcd::leases).await?;
        leases.sort_by_cached_key(|(id, lease)| {
            let remaining = scope.leases.remaining(*id);
            let granted = || Duration::from_secs(u64::try_from(lease.ttl_seconds).unwrap_or(0));
            (remaining.unwrap_or_else(granted), *id)
        });
        let leases = leases.into_iter().map(|(id, _)| api::LeaseStatus { id });
        Ok(api::LeaseLeasesResponse {
            header: Some(self.header()?),
            leases: leases.collect(),
        })
    }
}

fn whole_seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_leases_are_positive_and_others_each_time() {
        let ids: std::collections::BTreeSet<i64> = (0..100).map(|_| any_id()).collect();
        assert_eq!(ids.len(), 100);
        assert!(ids.iter().all(|id| *id > 0));
    }
}
