//! Locks and elections. Each candidate has a key under the name of the lock or election, and the candidate whose key
//! was created first holds the lock or is the leader.
//!
//! The key layout is that of etcd's client library, so clients of the services and users of the library exclude each
//! other.

use bytes::Bytes;

use crate::api::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::api::range_request::{SortOrder, SortTarget};
use crate::api::request_op::Request;
use crate::api::response_op::Response;
use crate::api::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use crate::inspect::lease_text;
use crate::pb::mvccpb::KeyValue;

/// Between a name and the leases of its candidates.
const SLASH: &[u8] = b"/";
/// The character behind it, which ends the range of all candidates.
const BEHIND_SLASH: &[u8] = b"0";

/// The range of all candidates of a name, as `key` and `range_end`.
pub fn candidates(name: &[u8]) -> (Bytes, Bytes) {
    let key = [name, SLASH].concat();
    let range_end = [name, BEHIND_SLASH].concat();
    (key.into(), range_end.into())
}

/// Asks for the one who has the lock, or is elected.
pub fn first_candidate(name: &[u8]) -> RangeRequest {
    let (key, range_end) = candidates(name);
    RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..RangeRequest::default()
    }
}

/// Makes a candidate, or renews the claim of one that is there. [`Candidate::entered`] reads the answer.
pub fn enter(name: &[u8], lease: i64, value: Bytes) -> TxnRequest {
    let key = candidate_key(name, lease);
    let put = PutRequest {
        key: key.clone(),
        value,
        lease,
        ..PutRequest::default()
    };
    let own = RangeRequest {
        key,
        keys_only: true,
        ..RangeRequest::default()
    };
    TxnRequest {
        success: vec![
            operation(Request::RequestPut(put)),
            operation(Request::RequestRange(own)),
        ],
        ..TxnRequest::default()
    }
}

/// `NAME/LEASE`, the lease in hexadecimal.
fn candidate_key(name: &[u8], lease: i64) -> Bytes {
    [name, SLASH, lease_text(lease).as_bytes()].concat().into()
}

/// Gives a new value to the key of the one who is elected, if it is still the one that was created at this revision.
/// Without a lease, the key keeps its own.
pub fn proclaim(key: Bytes, created: i64, lease: i64, value: Bytes) -> TxnRequest {
    let put = PutRequest {
        key: key.clone(),
        value,
        lease,
        ignore_lease: lease == 0,
        ..PutRequest::default()
    };
    let is_same = (CompareTarget::Create, TargetUnion::CreateRevision(created));
    only_if(key, is_same, Request::RequestPut(put))
}

/// Deletes the key of the one who is elected, if it is still the one that was created at this revision.
pub fn resign(key: Bytes, created: i64) -> TxnRequest {
    let is_same = (CompareTarget::Create, TargetUnion::CreateRevision(created));
    only_if(key.clone(), is_same, delete(key))
}

fn delete(key: Bytes) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key,
        ..DeleteRangeRequest::default()
    })
}

fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

/// A change that is made only if a key has this revision.
fn only_if(key: Bytes, revision: (CompareTarget, TargetUnion), change: Request) -> TxnRequest {
    let (target, target_union) = revision;
    TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key,
            target_union: Some(target_union),
            ..Compare::default()
        }],
        success: vec![operation(change)],
        ..TxnRequest::default()
    }
}

/// A candidate with its claim. Another call with the same lease renews the claim: it then is that call's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// What it wants.
    pub name: Bytes,
    /// Its key.
    pub key: Bytes,
    /// The revision that created the key: its place among the candidates.
    pub created: i64,
    /// The revision of the claim.
    pub claimed: i64,
}

impl Candidate {
    /// Reads the answer to [`enter`]. `None`: it answers something else.
    pub fn entered(name: Bytes, answer: &TxnResponse) -> Option<Self> {
        let own = answer.responses.last()?;
        let Some(Response::ResponseRange(own)) = &own.response else {
            return None;
        };
        let own = own.kvs.first()?;
        Some(Self {
            name,
            key: own.key.clone(),
            created: own.create_revision,
            claimed: own.mod_revision,
        })
    }

    /// Deletes its key, unless the claim was renewed. So a call that ends late takes the lock from nobody who has
    /// called again meanwhile.
    ///
    /// A claim that renewed another one deletes the key only while somebody is before it. Calls can enter in any order,
    /// so the other call may have told its caller that it has the lock.
    pub fn withdraw(&self) -> TxnRequest {
        let is_own = (CompareTarget::Mod, TargetUnion::ModRevision(self.claimed));
        let withdraw = only_if(self.key.clone(), is_own, delete(self.key.clone()));
        if self.claimed == self.created {
            return withdraw;
        }
        let (key, range_end) = candidates(&self.name);
        let nobody_is_before = Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Create.into(),
            key,
            range_end,
            target_union: Some(TargetUnion::CreateRevision(self.created - 1)),
        };
        TxnRequest {
            compare: vec![nobody_is_before],
            success: Vec::new(),
            failure: vec![operation(Request::RequestTxn(withdraw))],
        }
    }

    /// Asks for its own key.
    pub fn own_key(&self) -> RangeRequest {
        RangeRequest {
            key: self.key.clone(),
            keys_only: true,
            ..RangeRequest::default()
        }
    }

    /// Whether the answer to [`own_key`](Self::own_key) shows that it is still a candidate.
    pub fn is_there(&self, found: &[KeyValue]) -> bool {
        found.iter().any(|kv| kv.create_revision == self.created)
    }
}
