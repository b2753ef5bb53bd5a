//! Where the replicas follow later releases of etcd than the reference, 3.5.16, or are stricter on purpose. Also where
//! the other reference, 3.7, has changed what the replicas keep as in 3.5.

use anyhow::Result;
use bytes::Bytes;
use prost_reflect::{DynamicMessage, Value};
use quorate_rpc::proto::etcd as api;

use super::side::{ALL, Answer};
use super::step::{Caller, RANGE_STREAM, ROOT, Step};
use api::request_op::Request;
use api::watch_request::RequestUnion;

/// Fields of responses that came with 3.6.
pub const NEWER_FIELDS: [&str; 1] = ["hash_revision"];

/// Whether a later 3.5 release has fixed the response to this watch request, which is then left out. `newest` is the
/// store's revision.
///
/// # Errors
/// The request cannot be read.
pub fn is_fixed_later(step: &Step, newest: i64) -> Result<bool> {
    let request: api::WatchRequest = step.request.transcode_to()?;
    let Some(RequestUnion::CreateRequest(create)) = request.request_union else {
        return Ok(false);
    };
    // 3.5.24 rejects a watch from a negative revision. 3.5.22 reports no progress while a watch has not begun.
    let start = create.start_revision;
    Ok(start < 0 || start > newest.saturating_add(1))
}

/// Whether the reference cannot tell the response to this RangeStream. Before 3.7, its Range stands in, which accepts
/// more. 3.7 sorts each chunk by a `sort_target` without an order, which the replicas reject.
///
/// # Errors
/// The request cannot be read.
pub fn has_no_stream_reference(step: &Step, is_3_7: bool) -> Result<bool> {
    let range: api::RangeRequest = step.request.transcode_to()?;
    if is_3_7 {
        return Ok(range.sort_order == 0 && range.sort_target != 0);
    }
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    Ok(range.sort_order > 1 || range.sort_target != 0 || filters != [0; 4])
}

/// Whether 3.7 has changed the response to this step: any client may ask for AuthStatus, and the role root lists a
/// permission for all keys.
pub fn is_changed_in_3_7(step: &Step, has_auth: bool) -> bool {
    let role = step.request.get_field_by_name("role");
    match step.method {
        "Auth/AuthStatus" => has_auth && step.caller != Caller::Observer,
        "Auth/RoleGet" => role.is_some_and(|role| role.as_str() == Some(ROOT)),
        _ => false,
    }
}

/// Whether the response of 3.7 differs from that of the replicas only in one of these ways:
///
/// - It leaves `lease` out of keys without values.
/// - Of several errors of a transaction, it reports that of the first operation, and 3.5 those of puts first.
/// - Of a put with `ignore_value` whose key and lease are both missing, it reports the lease, and 3.5 the key.
pub fn is_alike_in_3_7(step: &Step, etcd: &Answer, other: &Answer) -> bool {
    match (etcd, other) {
        (Answer::Given(etcd), Answer::Given(other)) => {
            let is_alike = |(etcd, other)| without_leases(etcd) == without_leases(other);
            step.to_string().contains("keys_only:true")
                && etcd.len() == other.len()
                && etcd.iter().zip(other).all(is_alike)
        }
        (Answer::Refused(etcd), Answer::Refused(other)) => {
            let is_of_earlier_operation = step.method == "KV/Txn"
                && etcd.contains("required revision")
                && other.ends_with(" not found");
            let is_of_lease = step.to_string().contains("ignore_value:true")
                && etcd.ends_with("requested lease not found")
                && other.ends_with("key not found");
            is_of_earlier_operation || is_of_lease
        }
        _ => false,
    }
}

/// The same message without the leases of keys that have no value.
fn without_leases(message: &DynamicMessage) -> DynamicMessage {
    let mut message = message.clone();
    if !message.has_field_by_name("value") {
        message.clear_field_by_name("lease");
    }
    for (_, value) in message.fields_mut() {
        let values = match value {
            Value::List(values) => &mut values[..],
            value => std::slice::from_mut(value),
        };
        for inner in values.iter_mut().filter_map(Value::as_message_mut) {
            *inner = without_leases(inner);
        }
    }
    message
}

/// Whether two refusals of HashKV are the same denial. 3.5.16 sends its internal text with the code Unknown, and later
/// releases the error that all other methods return.
pub fn is_same_denial(step: &Step, old: &str, new: &str) -> bool {
    let errors = [
        ("PermissionDenied", "permission denied"),
        ("InvalidArgument", "user name is empty"),
        ("Unauthenticated", "invalid auth token"),
    ];
    step.method == "Maintenance/HashKV"
        && errors.iter().any(|(code, text)| {
            old == format!("Unknown: auth: {text}") && new == format!("{code}: etcdserver: {text}")
        })
}

/// Whether etcd would list a range twice instead of changing its type, because it looks only at the first range with
/// the same key. Such a grant is left out. So is a role's 13th range: only up to 12 does etcd sort them stably.
pub fn grants_twice(
    request: &api::AuthRoleGrantPermissionRequest,
    role: &api::AuthRoleGetResponse,
) -> bool {
    let Some(new) = &request.perm else {
        return false;
    };
    let same_key = role.perm.iter().filter(|it| it.key == new.key);
    role.perm.len() >= 12 || same_key.skip(1).any(|it| it.range_end == new.range_end)
}

/// What a caller must be allowed. Ranges are given as in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// It has the token of any user.
    User,
    /// It may read these keys.
    Read(Bytes, Bytes),
    /// It may write these keys.
    Write(Bytes, Bytes),
    /// It may write all keys of this lease.
    Lease(i64),
    /// It may read the keys of all leases.
    AllLeases,
    /// It has the role root.
    Root,
}

impl Access {
    /// What a watch needs.
    pub fn of_watch(request: &api::WatchCreateRequest) -> Self {
        Self::Read(lowest(&request.key), request.range_end.clone())
    }
}

/// An empty key needs the permission for the lowest possible one.
fn lowest(key: &Bytes) -> Bytes {
    key.clone().max(ALL.into())
}

/// What the replicas require of a step's caller while authentication is enabled, and etcd 3.5.16 does not:
///
/// - root for a compaction, and the permissions for their keys to renew or list leases, as in 3.5.28
/// - a user, for leases, transactions without keys, and UserGet of the empty name
/// - the permissions for everything in a nested transaction
/// - the permissions for the previous value and the lease of a put in a transaction
/// - the permission for all keys of a watch without an end, not only for the first
///
/// # Errors
/// The request cannot be read.
pub fn unchecked(step: &Step) -> Result<Vec<Access>> {
    let mut accesses = Vec::new();
    match step.method {
        "KV/Compact" => accesses.push(Access::Root),
        "Lease/LeaseLeases" => accesses.extend([Access::User, Access::AllLeases]),
        "Lease/LeaseKeepAlive" => {
            let request: api::LeaseKeepAliveRequest = step.request.transcode_to()?;
            accesses.extend([Access::User, Access::Lease(request.id)]);
        }
        method if method.starts_with("Lease/") => accesses.push(Access::User),
        "Auth/UserGet" if !step.request.has_field_by_name("name") => accesses.push(Access::User),
        "KV/Txn" => {
            accesses.push(Access::User);
            unchecked_in(&step.request.transcode_to()?, false, &mut accesses);
        }
        _ if step.is_watch("create_request") => {
            let request: api::WatchRequest = step.request.transcode_to()?;
            if let Some(RequestUnion::CreateRequest(create)) = request.request_union
                && create.range_end == ALL
            {
                accesses.push(Access::of_watch(&create));
            }
        }
        _ => {}
    }
    Ok(accesses)
}

/// Everything that a KV request needs.
///
/// # Errors
/// The request cannot be read.
pub fn required(step: &Step) -> Result<Vec<Access>> {
    let request = match step.method {
        "KV/Range" | RANGE_STREAM => Request::RequestRange(step.request.transcode_to()?),
        "KV/Put" => Request::RequestPut(step.request.transcode_to()?),
        "KV/DeleteRange" => Request::RequestDeleteRange(step.request.transcode_to()?),
        "KV/Txn" => Request::RequestTxn(step.request.transcode_to()?),
        _ => return Ok(Vec::new()),
    };
    let txn = api::TxnRequest {
        success: vec![api::RequestOp {
            request: Some(request),
        }],
        ..Default::default()
    };
    let mut accesses = vec![Access::User];
    unchecked_in(&txn, true, &mut accesses);
    Ok(accesses)
}

fn unchecked_in(txn: &api::TxnRequest, is_nested: bool, accesses: &mut Vec<Access>) {
    let read = |key: &Bytes, end: &Bytes| Access::Read(lowest(key), end.clone());
    let write = |key: &Bytes, end: &Bytes| Access::Write(lowest(key), end.clone());
    if is_nested {
        accesses.extend(txn.compare.iter().map(|it| read(&it.key, &it.range_end)));
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(Request::RequestTxn(nested)) => unchecked_in(nested, true, accesses),
            Some(Request::RequestPut(put)) => {
                accesses.extend(is_nested.then(|| write(&put.key, &Bytes::new())));
                accesses.extend(put.prev_kv.then(|| read(&put.key, &Bytes::new())));
                accesses.extend((put.lease != 0).then_some(Access::Lease(put.lease)));
            }
            Some(Request::RequestRange(range)) if is_nested => {
                accesses.push(read(&range.key, &range.range_end));
            }
            Some(Request::RequestDeleteRange(delete)) if is_nested => {
                accesses.push(write(&delete.key, &delete.range_end));
                accesses.extend(delete.prev_kv.then(|| read(&delete.key, &delete.range_end)));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_what_etcd_does_not_check_is_checked_apart() {
        let txn = |request| api::TxnRequest {
            failure: vec![api::RequestOp {
                request: Some(request),
            }],
            ..Default::default()
        };
        let put = api::PutRequest {
            key: "a".into(),
            ..Default::default()
        };
        assert_eq!(unchecked(&Step::call("KV/Put", &put)).unwrap(), []);
        let flat = txn(Request::RequestPut(put));
        assert_eq!(
            unchecked(&Step::call("KV/Txn", &flat)).unwrap(),
            [Access::User]
        );
        let nested = Step::call("KV/Txn", &txn(Request::RequestTxn(flat)));
        let write = Access::Write("a".into(), Bytes::new());
        assert_eq!(unchecked(&nested).unwrap(), [Access::User, write]);
    }

    #[test]
    fn only_what_newer_releases_answer_otherwise_is_left_out() {
        let watch = |start_revision| {
            let create = api::WatchCreateRequest {
                start_revision,
                ..Default::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            Step::watch(0, &api::WatchRequest { request_union })
        };
        for (step, expected) in [
            (watch(-1), true),
            (watch(0), false),
            (watch(4), false),
            (watch(10), false),
            (watch(11), true),
            (watch(i64::MAX), true),
        ] {
            let found = is_fixed_later(&step, 9).unwrap();
            assert_eq!(found, expected, "{step}");
        }
    }
}
