//! Transactions: every compare, every kind of operation in both branches, and transactions in them.

use bytes::Bytes;
use quorate_rpc::proto::etcd as api;
use rand::RngExt;

use super::{Generator, KEYS};
use api::compare::{CompareResult, CompareTarget, TargetUnion};
use api::request_op::Request;

/// How deep transactions are nested.
const DEPTH_MAX: usize = 2;
/// Most operations that etcd accepts in a transaction; nested ones count for their parents, too.
const OPERATIONS_MAX: usize = 128;

impl Generator {
    pub(super) fn txn(&mut self) -> api::TxnRequest {
        if self.chance(0.03) {
            return self.long_txn();
        }
        let puts = self.chance(0.8);
        self.branches(0, puts)
    }

    /// A transaction with so few keys that a restricted user often has them all.
    pub(super) fn short_txn(&mut self) -> api::TxnRequest {
        let (puts, depth) = (self.chance(0.7), DEPTH_MAX - 1);
        api::TxnRequest {
            compare: self.some(2, Self::compare),
            success: vec![self.operation(depth, puts)],
            failure: self.some(2, |own| own.operation(depth, puts)),
        }
    }

    /// A transaction. One that puts keys deletes no range without an end.
    fn branches(&mut self, depth: usize, puts: bool) -> api::TxnRequest {
        api::TxnRequest {
            compare: self.some(3, Self::compare),
            success: self.some(4, |own| own.operation(depth, puts)),
            failure: self.some(3, |own| own.operation(depth, puts)),
        }
    }

    /// A transaction with about as many operations as etcd accepts. All are reads, so that no further keys are written.
    fn long_txn(&mut self) -> api::TxnRequest {
        let mut reads = |fewest: usize, most: usize| -> Vec<api::RequestOp> {
            let read = |key: &'static [u8]| api::RequestOp {
                request: Some(Request::RequestRange(api::RangeRequest {
                    key: key.into(),
                    ..Default::default()
                })),
            };
            let many = self.rng.random_range(fewest..=most);
            (0..many).map(|_| read(self.one_of(&KEYS))).collect()
        };
        let inner = api::TxnRequest {
            success: reads(0, 2),
            ..Default::default()
        };
        let mut success = reads(OPERATIONS_MAX - 2, OPERATIONS_MAX);
        success.push(api::RequestOp {
            request: Some(Request::RequestTxn(inner)),
        });
        api::TxnRequest {
            success,
            ..Default::default()
        }
    }

    fn some<T>(&mut self, fewer_than: usize, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let many = self.rng.random_range(0..fewer_than);
        (0..many).map(|_| make(self)).collect()
    }

    fn operation(&mut self, depth: usize, puts: bool) -> api::RequestOp {
        let request = match self.rng.random_range(0..40) {
            0 => return api::RequestOp::default(),
            1..14 => Request::RequestRange(self.range()),
            14..20 if depth < DEPTH_MAX => Request::RequestTxn(self.branches(depth + 1, puts)),
            20..26 if puts => {
                let mut delete = self.delete();
                while delete.range_end.as_ref() == b"\0" {
                    delete.range_end = self.end();
                }
                Request::RequestDeleteRange(delete)
            }
            _ if puts => Request::RequestPut(self.put()),
            _ => Request::RequestDeleteRange(self.delete()),
        };
        api::RequestOp {
            request: Some(request),
        }
    }

    fn compare(&mut self) -> api::Compare {
        let result = [
            CompareResult::Equal,
            CompareResult::NotEqual,
            CompareResult::Greater,
            CompareResult::Less,
        ];
        let target = [
            CompareTarget::Version,
            CompareTarget::Create,
            CompareTarget::Mod,
            CompareTarget::Value,
            CompareTarget::Lease,
        ];
        let target = self.one_of(&target);
        // A value for another target counts as not set.
        let given = match self.chance(0.05) {
            true => CompareTarget::Value,
            false => target,
        };
        let target_union = match given {
            CompareTarget::Version => TargetUnion::Version(self.rng.random_range(-1..4)),
            CompareTarget::Create => TargetUnion::CreateRevision(self.maybe_revision(0.8)),
            CompareTarget::Mod => TargetUnion::ModRevision(self.maybe_revision(0.8)),
            CompareTarget::Value => TargetUnion::Value(self.value()),
            CompareTarget::Lease => TargetUnion::Lease(self.lease()),
        };
        api::Compare {
            result: self.one_of(&result).into(),
            target: target.into(),
            key: self.key(),
            target_union: (!self.chance(0.03)).then_some(target_union),
            range_end: match self.chance(0.3) {
                true => self.end(),
                false => Bytes::new(),
            },
        }
    }
}
