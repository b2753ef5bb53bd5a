//! What the leader knows about the owner of the object store.

use quorate_admin::alarm::Alarm;

/// The message for a replica that is configured with a different object store than the cluster uses.
pub(crate) const ELSEWHERE: &str = "this replica's object store is not the cluster's: its marker is missing or different. \
    Configure the same location (quorate.objectStore.url) on all replicas and data nodes, and make sure that each can \
    reach it; if the files have moved to this location, run: quorate gc adopt";

/// Which cluster owns the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoreOwnership {
    /// This cluster owns the store. The value is the number in the marker, or 0 if an earlier release wrote it.
    Own(i64),
    /// The store has no marker, and contains objects that this cluster does not know.
    Nobody,
    /// The cluster with this ID owns the store.
    Other(String),
    /// Another history of this cluster, which has this ID, owns the store.
    Forked(String),
    /// The cluster's files are not in the store that this replica is configured with.
    Elsewhere,
    /// The store has not responded yet.
    Unknown,
}

impl StoreOwnership {
    /// The ownership alarm, if any. `Elsewhere` raises none here, because each replica detects that problem itself.
    pub(crate) fn alarm(&self) -> Option<(Alarm, String)> {
        match self {
            StoreOwnership::Own(_) | StoreOwnership::Elsewhere | StoreOwnership::Unknown => None,
            StoreOwnership::Nobody => Some((Alarm::StoreUnclaimed, self.reason())),
            StoreOwnership::Other(_) | StoreOwnership::Forked(_) => {
                Some((Alarm::StoreForeign, self.reason()))
            }
        }
    }

    /// Why ownership blocks garbage collection, and how to fix it. Empty if it does not.
    pub(crate) fn reason(&self) -> String {
        match self {
            StoreOwnership::Own(_) | StoreOwnership::Unknown => String::new(),
            StoreOwnership::Nobody => {
                "orphans are kept, because the object store has no ownership marker and contains objects that this \
                 cluster does not know; if nothing else uses this location, run: quorate gc adopt"
                    .to_owned()
            }
            StoreOwnership::Other(id) => format!(
                "the object store belongs to cluster {id}; give this cluster its own location, or if that cluster is \
                 permanently gone, run: quorate gc adopt --from {id}"
            ),
            StoreOwnership::Forked(id) => format!(
                "the object store belongs to another history of this cluster, so the DataCoord is paused. If this \
                 cluster is a clone, stop it. If it was rolled back, use `quorate recover`. If the other one is a clone, \
                 stop that, and run: quorate gc adopt --from {id} --force"
            ),
            StoreOwnership::Elsewhere => ELSEWHERE.to_owned(),
        }
    }

    /// Whether all deletions from the store are forbidden.
    pub(crate) fn forbids(&self) -> bool {
        matches!(
            self,
            StoreOwnership::Other(_) | StoreOwnership::Forked(_) | StoreOwnership::Elsewhere
        )
    }
}
