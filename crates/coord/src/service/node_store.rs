//! Verifies that a data node writes to the cluster's object store. On registration, the node reports the marker that it
//! found in its store.
//!
//! The leader compares that with the cluster's replicated store ID. If the replicas have no object store configured,
//! the first data node writes the marker, and the others must find it.

use quorate_meta::command::Command;
use quorate_meta::{RejectReason, feature, pb};
use quorate_rpc::proto::quorate::node::{RegisterRequest, RegisterResponse};

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::leader::StoreOwnership;

/// What the leader knows of the cluster's object store.
struct Known {
    cluster_id: String,
    /// 0: it is not known.
    store_id: i64,
    /// The cluster was restored, and still uses the store of its original.
    is_restored: bool,
    is_drill: bool,
}

impl Known {
    /// Why a data node that found this in its store is refused; none if it is not.
    fn refuse(&self, found: &RegisterRequest) -> Option<String> {
        let owner = &found.store_owner;
        let own = &self.cluster_id;
        let is_foreign = !owner.is_empty() && owner != own;
        if is_foreign && self.is_drill {
            return Some(format!(
                "the data node's object store belongs to cluster {owner}, and this cluster was restored as a drill, \
                 so it does not write there. Configure replicas and data nodes with a copy of the store, then run: \
                 quorate gc adopt"
            ));
        }
        if is_foreign && !self.is_restored {
            return Some(format!(
                "the data node's object store belongs to cluster {owner}, but this is cluster {own}: correct the \
                 node's --object-store, or take the store over with quorate gc adopt"
            ));
        }
        // Data nodes of earlier releases do not report that they have read the marker.
        let is_elsewhere =
            found.store_read && self.store_id != 0 && found.store_id != self.store_id;
        is_elsewhere.then(|| {
            "the data node's object store is not the one that holds this cluster's files: its marker is missing or \
             different. Set the node's --object-store (QUORATE_OBJECT_STORE) to the location that the replicas and \
             the other data nodes use: a bucket, or a directory that all machines share"
                .to_owned()
        })
    }
}

impl Coordinator {
    /// Refuses a data node whose object store is not the cluster's. Returns an answer if the data node must first mark
    /// its store, and then register again.
    pub(super) async fn check_store(
        &self,
        scope: &Scope,
        request: &RegisterRequest,
    ) -> Result<Option<RegisterResponse>> {
        if let Some(reason) = self.checked_possible_copy(scope).await {
            return Err(ApiError::NotReady(reason));
        }
        let seen = scope.owner.lock().clone();
        let (known, level, is_empty) = {
            let state = self.state();
            let known = Known {
                cluster_id: self.consensus().cluster_id(),
                store_id: match (state.store_id(), &seen) {
                    // The number is not on the log yet.
                    (0, Some(StoreOwnership::Own(store_id))) => *store_id,
                    (known, _) => known,
                },
                is_restored: state.restore_ticket().is_some(),
                is_drill: state.is_drill(),
            };
            (known, state.feature_level(), state.counts().segments == 0)
        };
        if let Some(why) = known.refuse(request) {
            return Err(ApiError::Rejected(RejectReason::IllegalState, why));
        }
        if !request.store_read || known.store_id != 0 {
            return Ok(None);
        }
        if self.objects().is_some() {
            // A new cluster marks its store when its first leader begins.
            return match seen {
                None if is_empty => Err(ApiError::NotReady(
                    "the cluster has not written its marker to the object store yet".to_owned(),
                )),
                _ => Ok(None),
            };
        }
        if level < feature::KNOWN_STORE {
            return Ok(None);
        }
        if request.store_id == 0 && request.store_owner.is_empty() {
            let number = scope.clock.alloc(1).await?;
            return Ok(Some(RegisterResponse {
                mark_store: i64::try_from(number.0).unwrap_or(i64::MAX),
                cluster_id: known.cluster_id,
                ..Default::default()
            }));
        }
        if request.store_id != 0 {
            // If two nodes do this at the same time, the second is refused, and gets the reason when it tries again.
            let command = Command::SetStore(pb::SetStore {
                store_id: request.store_id,
                instead_of: 0,
            });
            scope.propose_unfenced(command).await?;
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_node_must_find_the_clusters_marker() {
        let found = |owner: &str, store_id: i64, store_read: bool| RegisterRequest {
            store_owner: owner.to_owned(),
            store_id,
            store_read,
            ..Default::default()
        };
        let known = |store_id: i64, is_restored: bool, is_drill: bool| Known {
            cluster_id: "own".to_owned(),
            store_id,
            is_restored,
            is_drill,
        };
        for (found, known, says) in [
            (found("own", 7, true), known(7, false, false), None),
            (found("", 0, true), known(7, false, false), Some("missing")),
            (
                found("own", 8, true),
                known(7, false, false),
                Some("missing"),
            ),
            (found("", 0, true), known(0, false, false), None),
            // Of an earlier release.
            (found("", 0, false), known(7, false, false), None),
            (found("own", 0, false), known(7, false, false), None),
            (found("old", 0, false), known(7, false, false), Some("old")),
            // After a restore.
            (found("old", 7, true), known(7, true, false), None),
            (
                found("older", 6, true),
                known(7, true, false),
                Some("missing"),
            ),
            (found("old", 7, true), known(7, false, true), Some("drill")),
            (found("old", 7, true), known(7, false, false), Some("old")),
        ] {
            let refusal = known.refuse(&found);
            match says {
                None => assert_eq!(refusal, None, "{found:?}"),
                Some(says) => assert!(refusal.is_some_and(|why| why.contains(says)), "{found:?}"),
            }
        }
    }
}
