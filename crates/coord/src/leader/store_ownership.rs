//! What the leader knows about the owner of the object store.

use quorate_admin::alarm::Alarm;

/// The problem of a replica whose object store is not the one with the cluster's files.
pub(crate) const ELSEWHERE: &str = "this replica's object store is not the cluster's: its marker is missing or different. \
    Configure the same location (quorate.objectStore.url) on all replicas and data nodes, and make sure that each can \
    reach it; if the files have moved to this location, run: quorate gc adopt";

/// Which cluster owns the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoreOwnership {
    /// This cluster, with the number in its marker; 0: an earlier release wrote the marker.
    Own(i64),
    /// There is no marker, and there are objects that this cluster does not know.
    Nobody,
    /// The cluster with this id.
    Other(String),
    /// The cluster's files are in another store than the one this replica was given.
    Elsewhere,
    /// The store did not answer yet.
    Unknown,
}

impl StoreOwnership {
    /// The alarm about the owner; none if all is well, or if each replica finds the problem by itself.
    pub(crate) fn alarm(&self) -> Option<(Alarm, String)> {
        match self {
            StoreOwnership::Own(_) | StoreOwnership::Elsewhere | StoreOwnership::Unknown => None,
            StoreOwnership::Nobody => Some((Alarm::StoreUnclaimed, self.reason())),
            StoreOwnership::Other(_) => Some((Alarm::StoreForeign, self.reason())),
        }
    }

    /// Why garbage is kept because of the owner, and what to do; empty if none is.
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
            StoreOwnership::Elsewhere => ELSEWHERE.to_owned(),
        }
    }

    /// Whether nothing at all may be deleted there.
    pub(crate) fn forbids(&self) -> bool {
        matches!(self, StoreOwnership::Other(_) | StoreOwnership::Elsewhere)
    }
}
