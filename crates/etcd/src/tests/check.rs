//! Requests that are rejected without reading any state.

use super::*;
use crate::api::Compare;
use crate::{RequestLimits, check, check_range};

use Request::{RequestDeleteRange as Delete, RequestPut as Put, RequestRange as Range, RequestTxn};

fn checked(command: Command) -> Result<(), EtcdRefusal> {
    let limits = RequestLimits {
        request_bytes: 1000,
        txn_operations: 4,
    };
    let command = log::Command {
        command: Some(command),
    };
    check(&command, &limits)
}

fn txn(requests: impl IntoIterator<Item = Request>) -> Result<(), EtcdRefusal> {
    let then = all(requests);
    let other = TxnRequest {
        failure: then.success.clone(),
        ..TxnRequest::default()
    };
    let outcome = checked(Command::Txn(then));
    assert_eq!(checked(Command::Txn(other)), outcome);
    outcome
}

#[test]
fn single_requests_need_a_key_and_no_more_than_fits() {
    assert_eq!(checked(Command::Put(put("a", "1"))), Ok(()));
    assert_eq!(
        checked(Command::Put(put("", "1"))),
        Err(EtcdRefusal::EmptyKey)
    );
    assert_eq!(
        checked(Command::DeleteRange(delete("", "b"))),
        Err(EtcdRefusal::EmptyKey)
    );
    assert_eq!(check_range(&range("", "b")), Err(EtcdRefusal::EmptyKey));
    let large = put("a", &"x".repeat(1000));
    assert_eq!(
        checked(Command::Put(large.clone())),
        Err(EtcdRefusal::RequestTooLarge)
    );
    assert_eq!(txn([Put(large)]), Err(EtcdRefusal::RequestTooLarge));
    let mut request = put("a", "1");
    request.ignore_value = true;
    assert_eq!(
        checked(Command::Put(request)),
        Err(EtcdRefusal::ValueProvided)
    );
    let mut request = put("a", "");
    (request.ignore_lease, request.lease) = (true, 7);
    assert_eq!(
        checked(Command::Put(request)),
        Err(EtcdRefusal::LeaseProvided)
    );
    let mut request = range("a", "b");
    request.sort_target = 9;
    assert_eq!(check_range(&request), Err(EtcdRefusal::InvalidSort));
    assert_eq!(txn([Range(request)]), Err(EtcdRefusal::InvalidSort));
}

#[test]
fn a_nested_transaction_has_what_its_outer_one_leaves() {
    let puts = |count| (0..count).map(|n| Put(put(&n.to_string(), "")));
    assert_eq!(txn(puts(4)), Ok(()));
    assert_eq!(txn(puts(5)), Err(EtcdRefusal::TooManyOperations));
    assert_eq!(txn([RequestTxn(all(puts(3)))]), Ok(()));
    assert_eq!(
        txn([RequestTxn(all(puts(4)))]),
        Err(EtcdRefusal::TooManyOperations)
    );
    let compares = TxnRequest {
        compare: vec![Compare::default(); 5],
        ..TxnRequest::default()
    };
    assert_eq!(
        checked(Command::Txn(compares)),
        Err(EtcdRefusal::TooManyOperations)
    );
    let compares = TxnRequest {
        compare: vec![Compare::default()],
        ..TxnRequest::default()
    };
    assert_eq!(checked(Command::Txn(compares)), Err(EtcdRefusal::EmptyKey));
    let nothing = TxnRequest {
        success: vec![RequestOp { request: None }],
        ..TxnRequest::default()
    };
    assert_eq!(
        checked(Command::Txn(nothing)),
        Err(EtcdRefusal::KeyNotFound)
    );
}

#[test]
fn a_key_is_put_once_and_not_deleted_beside() {
    let (b, nested) = (|| Put(put("b", "")), |one| RequestTxn(all([one])));
    let refused = Err(EtcdRefusal::DuplicateKey);
    assert_eq!(txn([b(), Put(put("c", ""))]), Ok(()));
    assert_eq!(txn([b(), b()]), refused);
    assert_eq!(txn([b(), nested(b())]), refused);
    assert_eq!(txn([nested(b()), nested(nested(b()))]), refused);
    assert_eq!(txn([b(), Delete(delete("b", ""))]), refused);
    assert_eq!(txn([Delete(delete("a", "c")), b()]), refused);
    assert_eq!(txn([Delete(delete("a", "b")), b()]), Ok(()));
    assert_eq!(txn([nested(Delete(delete("b", ""))), b()]), refused);
    assert_eq!(txn([Delete(delete("b", "")), nested(b())]), refused);
    // Ranges that touch or overlap are merged.
    let deletes = [delete("c", "e"), delete("a", "c"), delete("d", "f")].map(Delete);
    assert_eq!(txn(deletes.clone().into_iter().chain([b()])), refused);
    assert_eq!(
        txn(deletes.clone().into_iter().chain([Put(put("ee", ""))])),
        refused
    );
    assert_eq!(txn(deletes.into_iter().chain([Put(put("f", ""))])), Ok(()));
    // Only one branch is carried out.
    let either = TxnRequest {
        success: operations([b()]),
        failure: operations([b()]),
        compare: vec![],
    };
    assert_eq!(txn([RequestTxn(either.clone())]), Ok(()));
    assert_eq!(txn([RequestTxn(either), b()]), refused);
    // etcd accepts these, too.
    assert_eq!(txn([Delete(delete("a", "\0")), b()]), Ok(()));
    assert_eq!(txn([Delete(delete("c", "a")), b()]), Ok(()));
    assert_eq!(txn([nested(b()), nested(Delete(delete("b", "")))]), Ok(()));
    assert_eq!(txn([nested(Delete(delete("b", ""))), nested(b())]), refused);
}

#[test]
fn each_refusal_has_a_number_of_its_own() {
    let known: Vec<_> = (0..100).filter_map(EtcdRefusal::from_u32).collect();
    assert_eq!(known.len(), 35);
    assert!(
        known
            .iter()
            .all(|one| EtcdRefusal::from_u32(*one as u32) == Some(*one))
    );
    assert_eq!(EtcdRefusal::Compacted.code(), 11);
    let text = "etcdserver: requested lease not found";
    assert_eq!(EtcdRefusal::LeaseNotFound.to_string(), text);
}
