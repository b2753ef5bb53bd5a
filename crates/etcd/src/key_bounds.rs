//! Restricts the keys that a client may access: all keys, those with certain prefixes, or the ranges of an etcd user.

use std::sync::Arc;

use crate::api::request_op::Request;
use crate::api::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, TxnRequest,
};
use crate::auth::Permissions;
use crate::key_range::{KeyRange, behind};

/// What a request does with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// It returns or compares them.
    Read,
    /// It changes them.
    Write,
}

/// The keys that a caller may read and change. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyBounds(Bounds);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Bounds {
    All,
    /// The caller's role decides whether it may write.
    Prefixes(Arc<[String]>),
    User(Arc<Permissions>),
}

impl KeyBounds {
    /// Every key.
    pub fn all() -> Self {
        Self(Bounds::All)
    }

    /// No key.
    pub fn none() -> Self {
        Self(Bounds::Prefixes(Arc::default()))
    }

    /// The keys that begin with one of these prefixes; every key if there are no prefixes.
    pub fn new(prefixes: impl IntoIterator<Item = String>) -> Self {
        let prefixes: Arc<[String]> = prefixes.into_iter().collect();
        match prefixes.is_empty() {
            true => Self::all(),
            false => Self(Bounds::Prefixes(prefixes)),
        }
    }

    pub(crate) fn of_user(permissions: Permissions) -> Self {
        Self(Bounds::User(Arc::new(permissions)))
    }

    /// Whether they are unrestricted. Those of an etcd user other than root never are, whatever its ranges.
    pub fn is_all(&self) -> bool {
        matches!(self.0, Bounds::All)
    }

    /// Whether they are those of an etcd user other than root.
    pub fn is_of_user(&self) -> bool {
        matches!(self.0, Bounds::User(_))
    }

    /// Whether they are those of such a user, under the permissions of etcd 3.5.28 and later.
    pub fn is_strict(&self) -> bool {
        matches!(&self.0, Bounds::User(permissions) if permissions.is_strict)
    }

    /// The prefixes that were passed to [`new`](Self::new).
    pub fn prefixes(&self) -> &[String] {
        match &self.0 {
            Bounds::Prefixes(prefixes) => prefixes,
            Bounds::All | Bounds::User(_) => &[],
        }
    }

    /// Prefixes whose keys may all be read. A user's ranges that begin with no whole prefix are left out.
    pub fn readable_prefixes(&self) -> Vec<&[u8]> {
        match &self.0 {
            Bounds::All => vec![&[]],
            Bounds::Prefixes(prefixes) => prefixes.iter().map(String::as_bytes).collect(),
            Bounds::User(permissions) => permissions.readable_prefixes(),
        }
    }

    /// Whether all keys of a range may be read. The range is given as in a request.
    pub fn hold(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.permit(KeyAccess::Read, key, range_end)
    }

    /// Whether they permit an access to all keys of a range. Of several prefixes, one must have the whole range.
    pub fn permit(&self, access: KeyAccess, key: &[u8], range_end: &[u8]) -> bool {
        match &self.0 {
            Bounds::All => true,
            Bounds::Prefixes(prefixes) => {
                let range = KeyRange::new(key, range_end);
                prefixes
                    .iter()
                    .any(|prefix| range.is_within(prefix.as_bytes()))
            }
            Bounds::User(permissions) => permissions.permit(access, key, range_end),
        }
    }

    /// The end of the permitted range that contains a key, which is `None` if that range has no end.
    pub(crate) fn permitted_until(&self, key: &[u8], access: KeyAccess) -> Option<Option<Vec<u8>>> {
        match &self.0 {
            Bounds::All => Some(None),
            Bounds::Prefixes(prefixes) => {
                let mut prefixes = prefixes.iter().map(String::as_bytes);
                prefixes.find(|prefix| key.starts_with(prefix)).map(behind)
            }
            Bounds::User(permissions) => permissions
                .end_of(access, key)
                .map(|end| end.map(<[u8]>::to_vec)),
        }
    }

    /// Whether a range may be changed, and also read if the request returns the previous values.
    fn permit_change(&self, key: &[u8], range_end: &[u8], prev_kv: bool) -> bool {
        self.permit(KeyAccess::Write, key, range_end) && (!prev_kv || self.hold(key, range_end))
    }
}

/// A request that names keys or leases.
pub trait NamesKeys {
    /// Whether all keys that it names are within these bounds.
    fn keeps_to(&self, bounds: &KeyBounds) -> bool;

    /// The leases whose keys it reads or deletes, or to which it adds a key. Their other keys must be within the bounds,
    /// too.
    fn leases(&self) -> Vec<i64> {
        Vec::new()
    }

    /// The access that it needs to the keys of those leases; `None` if it needs none.
    fn lease_access(&self, _: &KeyBounds) -> Option<KeyAccess> {
        Some(KeyAccess::Write)
    }
}

impl NamesKeys for RangeRequest {
    fn keeps_to(&self, bounds: &KeyBounds) -> bool {
        bounds.hold(&self.key, &self.range_end)
    }
}

impl NamesKeys for PutRequest {
    fn keeps_to(&self, bounds: &KeyBounds) -> bool {
        bounds.permit_change(&self.key, &[], self.prev_kv)
    }

    fn leases(&self) -> Vec<i64> {
        match self.lease {
            0 => Vec::new(),
            lease => vec![lease],
        }
    }
}

impl NamesKeys for DeleteRangeRequest {
    fn keeps_to(&self, bounds: &KeyBounds) -> bool {
        bounds.permit_change(&self.key, &self.range_end, self.prev_kv)
    }
}

impl NamesKeys for TxnRequest {
    /// Counts both branches, and the transactions in them.
    fn keeps_to(&self, bounds: &KeyBounds) -> bool {
        let mut compares = self.compare.iter();
        let mut operations = self.success.iter().chain(&self.failure);
        compares.all(|compare| bounds.hold(&compare.key, &compare.range_end))
            && operations.all(|operation| match &operation.request {
                Some(Request::RequestRange(request)) => request.keeps_to(bounds),
                Some(Request::RequestPut(request)) => request.keeps_to(bounds),
                Some(Request::RequestDeleteRange(request)) => request.keeps_to(bounds),
                Some(Request::RequestTxn(request)) => request.keeps_to(bounds),
                None => true,
            })
    }

    fn leases(&self) -> Vec<i64> {
        let operations = self.success.iter().chain(&self.failure);
        let leases = operations.flat_map(|operation| match &operation.request {
            Some(Request::RequestPut(request)) => request.leases(),
            Some(Request::RequestTxn(request)) => request.leases(),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => Vec::new(),
        });
        let mut leases: Vec<i64> = leases.collect();
        leases.sort_unstable();
        leases.dedup();
        leases
    }
}

/// It affects all keys. A writer with prefixes may do it anyway, because Kubernetes needs to.
impl NamesKeys for CompactionRequest {
    fn keeps_to(&self, bounds: &KeyBounds) -> bool {
        !bounds.is_strict()
    }
}

impl NamesKeys for LeaseGrantRequest {
    fn keeps_to(&self, _: &KeyBounds) -> bool {
        true
    }
}

impl NamesKeys for LeaseRevokeRequest {
    fn keeps_to(&self, _: &KeyBounds) -> bool {
        true
    }

    fn leases(&self) -> Vec<i64> {
        vec![self.id]
    }
}

impl NamesKeys for LeaseKeepAliveRequest {
    /// Before etcd 3.5.28, any user could renew any lease.
    fn lease_access(&self, bounds: &KeyBounds) -> Option<KeyAccess> {
        (!bounds.is_of_user() || bounds.is_strict()).then_some(KeyAccess::Write)
    }

    fn keeps_to(&self, _: &KeyBounds) -> bool {
        true
    }

    fn leases(&self) -> Vec<i64> {
        vec![self.id]
    }
}

impl NamesKeys for LeaseTimeToLiveRequest {
    /// As in etcd, any user may ask for the TTL alone.
    fn lease_access(&self, bounds: &KeyBounds) -> Option<KeyAccess> {
        (self.keys || !bounds.is_of_user()).then_some(KeyAccess::Read)
    }

    fn keeps_to(&self, _: &KeyBounds) -> bool {
        true
    }

    fn leases(&self) -> Vec<i64> {
        vec![self.id]
    }
}
