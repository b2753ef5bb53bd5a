//! Random commands, ranges and watches, against the model.

use proptest::prelude::*;

use super::model::Model;
use super::*;
use crate::api::Compare;
use crate::api::compare::{CompareTarget, TargetUnion};
use crate::api::response_op::Response;
use crate::{CompactedError, RequestLimits, check, events_after, is_trimmed};

#[derive(Clone, Debug)]
enum Step {
    Run(Command),
    Range(RangeRequest),
    /// Events behind a revision, in parts of about this many bytes.
    Watch(i64, usize),
    /// Later commands are written as from feature level 5 on.
    Upgrade,
}

fn any_key() -> impl Strategy<Value = Bytes> {
    let keys: [&[u8]; 8] = [
        b"\0", b"a", b"a\0", b"a\0\xFF", b"ab", b"b", b"\xFF", b"\xFF\0",
    ];
    prop::sample::select(keys.to_vec()).prop_map(Bytes::from_static)
}

fn any_end() -> impl Strategy<Value = Bytes> {
    prop_oneof![3 => Just(Bytes::new()), 3 => any_key()]
}

fn any_value() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["", "x", "y", "long"]).prop_map(bytes)
}

fn rarely() -> impl Strategy<Value = bool> {
    prop::bool::weighted(0.15)
}

/// 0, which means the newest revision or no bound, is frequent.
fn any_revision() -> impl Strategy<Value = i64> {
    prop_oneof![4 => Just(0), 1 => -2..40_i64]
}

fn any_put() -> impl Strategy<Value = PutRequest> {
    let lease = prop_oneof![3 => Just(0), 1 => 1..4_i64];
    let flags = (rarely(), rarely(), rarely());
    (any_key(), any_value(), lease, flags).prop_map(|(key, value, lease, flags)| PutRequest {
        key,
        value: if flags.1 { Bytes::new() } else { value },
        lease: if flags.2 { 0 } else { lease },
        prev_kv: flags.0,
        ignore_value: flags.1,
        ignore_lease: flags.2,
    })
}

fn any_delete() -> impl Strategy<Value = DeleteRangeRequest> {
    let fields = (any_key(), any_end(), any::<bool>());
    fields.prop_map(|(key, range_end, prev_kv)| DeleteRangeRequest {
        key,
        range_end,
        prev_kv,
    })
}

pub(super) fn any_range() -> impl Strategy<Value = RangeRequest> {
    let keys = (any_key(), any_end(), any_revision());
    let order = (0..5_i64, 0..3, 0..5);
    let filters = (
        any_revision(),
        any_revision(),
        any_revision(),
        any_revision(),
    );
    (keys, order, filters, rarely(), rarely()).prop_map(
        |(keys, order, filters, keys_only, count_only)| RangeRequest {
            key: keys.0,
            range_end: keys.1,
            revision: keys.2,
            limit: order.0,
            sort_order: order.1,
            sort_target: order.2,
            serializable: false,
            keys_only,
            count_only,
            min_mod_revision: filters.0,
            max_mod_revision: filters.1.max(0),
            min_create_revision: filters.2,
            max_create_revision: filters.3.max(0),
        },
    )
}

fn any_compare() -> impl Strategy<Value = Compare> {
    let number = 0..12_i64;
    let given = prop_oneof![
        (0..3_i64).prop_map(TargetUnion::Version),
        number.clone().prop_map(TargetUnion::CreateRevision),
        number.prop_map(TargetUnion::ModRevision),
        any_value().prop_map(TargetUnion::Value),
        (0..4_i64).prop_map(TargetUnion::Lease),
    ];
    (any_key(), any_end(), 0..4, given).prop_map(|(key, range_end, result, given)| {
        let target = match given {
            TargetUnion::Version(_) => CompareTarget::Version,
            TargetUnion::CreateRevision(_) => CompareTarget::Create,
            TargetUnion::ModRevision(_) => CompareTarget::Mod,
            TargetUnion::Value(_) => CompareTarget::Value,
            TargetUnion::Lease(_) => CompareTarget::Lease,
        };
        Compare {
            result,
            target: target.into(),
            key,
            range_end,
            target_union: Some(given),
        }
    })
}

pub(super) fn any_txn(depth: u32) -> BoxedStrategy<TxnRequest> {
    let leaf = prop_oneof![
        any_range().prop_map(Request::RequestRange),
        any_put().prop_map(Request::RequestPut),
        any_delete().prop_map(Request::RequestDeleteRange),
    ];
    let request = match depth {
        0 => leaf.boxed(),
        _ => prop_oneof![4 => leaf, 1 => any_txn(depth - 1).prop_map(Request::RequestTxn)].boxed(),
    };
    let branch = prop::collection::vec(request, 0..4).prop_map(operations);
    let compares = prop::collection::vec(any_compare(), 0..2);
    (compares, branch.clone(), branch)
        .prop_map(|(compare, success, failure)| TxnRequest {
            compare,
            success,
            failure,
        })
        .boxed()
}

/// A command that may be proposed.
pub(super) fn any_command() -> impl Strategy<Value = Command> {
    let lease = 1..4_i64;
    prop_oneof![
        6 => any_put().prop_map(Command::Put),
        3 => any_delete().prop_map(Command::DeleteRange),
        6 => any_txn(2).prop_map(Command::Txn),
        2 => (lease.clone(), 0..9_i64)
            .prop_map(|(id, ttl)| Command::Grant(LeaseGrantRequest { id, ttl })),
        1 => lease.prop_map(|id| Command::Revoke(LeaseRevokeRequest { id })),
        2 => (1..30_i64).prop_map(|revision| Command::Compact(CompactionRequest {
            revision,
            physical: false,
        })),
        3 => (0..5_u32).prop_map(|changes| Command::Trim(log::Trim { changes })),
        1 => (0..4_u64).prop_map(|revisions| Command::Skip(log::Skip { revisions })),
        // They are never exceeded; `contradictions` checks what they count.
        1 => prop::collection::btree_set("[ab]{1,2}", 0..3).prop_map(|prefixes| {
            let quotas = prefixes.into_iter().map(|prefix| log::Quota {
                prefix: prefix.into(),
                limit_bytes: u64::MAX,
                used_bytes: 0, counts_history: false,
            });
            Command::SetQuotas(log::Quotas { quotas: quotas.collect() })
        }),
    ]
    .prop_filter("refused by itself", |command| {
        let command = log::Command {
            command: Some(command.clone()),
        };
        check(&command, &LIMITS).is_ok()
    })
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => any_command().prop_map(Step::Run),
        2 => any_range().prop_map(Step::Range),
        1 => (0..40_i64, 0..20_usize).prop_map(|(after, bytes)| Step::Watch(after, bytes)),
        1 => Just(Step::Upgrade),
    ]
}

impl Model {
    /// The answer to a command; `None`: it is refused.
    fn command(&mut self, command: &Command) -> Option<Answer> {
        let mut single = |request| {
            let mut response = self.txn(&all([request])).ok()?;
            response.responses.pop()?.response
        };
        match command {
            Command::Put(request) => match single(Request::RequestPut(request.clone()))? {
                Response::ResponsePut(response) => Some(Answer::Put(response)),
                _ => None,
            },
            Command::DeleteRange(request) => {
                match single(Request::RequestDeleteRange(request.clone()))? {
                    Response::ResponseDeleteRange(response) => Some(Answer::DeleteRange(response)),
                    _ => None,
                }
            }
            Command::Txn(request) => self.txn(request).ok().map(Answer::Txn),
            other => panic!("{other:?} is told by its effects"),
        }
    }

    /// Whether a command with an empty answer is accepted.
    fn takes(&mut self, command: &Command) -> bool {
        match command {
            Command::Grant(request) => {
                let is_new = !self.leases.contains_key(&request.id);
                if is_new {
                    self.leases.insert(request.id, request.ttl.max(2));
                }
                is_new
            }
            Command::Revoke(request) => {
                let is_there = self.leases.contains_key(&request.id);
                self.revoke(request.id);
                is_there
            }
            Command::Compact(request) => {
                let fits = (self.compacted + 1..=self.revision()).contains(&request.revision);
                if fits {
                    self.compacted = request.revision;
                }
                fits
            }
            Command::Skip(skip) => {
                self.skip(skip.revisions);
                true
            }
            _ => true,
        }
    }
}

/// Reads all events behind a revision, in parts of about `bytes_max` bytes.
fn watch(store: &Store, model: &Model, mut after: i64, bytes_max: usize) {
    loop {
        match events_after(&store.rows, after, bytes_max).unwrap() {
            Err(CompactedError(revision)) => {
                assert_eq!(revision, model.compacted);
                assert!(after + 1 < revision);
                return;
            }
            Ok((events, complete)) => {
                assert!(after + 1 >= model.compacted);
                assert_eq!(events, model.events(after + 1, complete));
                if complete >= model.revision() {
                    return;
                }
                assert!(complete > after && !events.is_empty());
                after = complete;
            }
        }
    }
}

const LIMITS: RequestLimits = RequestLimits {
    request_bytes: 10_000,
    txn_operations: 20,
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    /// Answers and events are those of the model, whatever the layout and whether the store is trimmed or not, and the
    /// rows are consistent.
    #[test]
    fn a_store_answers_as_one_that_keeps_everything(steps in prop::collection::vec(any_step(), 1..60)) {
        let (mut store, mut untrimmed, mut model) = (Store::default(), Store::default(), Model::default());
        store.rules.layout = ValueLayout::Inline;
        for step in steps {
            match step {
                Step::Run(command) => {
                    let before = model.revision();
                    let answer = store.run(command.clone());
                    if !matches!(command, Command::Trim(_)) {
                        prop_assert_eq!(&untrimmed.run(command.clone()), &answer);
                    }
                    if let Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_) = command {
                        prop_assert_eq!(answer.ok(), model.command(&command));
                    } else {
                        prop_assert_eq!(answer.is_ok(), model.takes(&command), "{:?}", answer);
                    }
                    prop_assert_eq!(&store.events, &model.events(before + 1, i64::MAX));
                    prop_assert_eq!(store.revision(), model.revision());
                }
                Step::Range(request) => {
                    let expected = model.range(&request);
                    prop_assert_eq!(&store.range(&request), &expected, "{:?}", request);
                    prop_assert_eq!(&untrimmed.range(&request), &expected);
                }
                Step::Upgrade => store.rules.layout = ValueLayout::Apart,
                Step::Watch(after, bytes_max) => {
                    watch(&store, &model, after, bytes_max);
                    watch(&untrimmed, &model, after, bytes_max);
                }
            }
        }
        while !is_trimmed(&store.head()) {
            store.trim(1);
        }
        watch(&store, &model, model.compacted - 1, 0);
        for revision in model.compacted.max(0)..=model.revision() {
            let request = RangeRequest { revision, ..range("\0", "\0") };
            prop_assert_eq!(store.range(&request), model.range(&request));
            let hash = |store: &Store| crate::hash(&store.rows, revision).unwrap();
            prop_assert_eq!(hash(&store), hash(&untrimmed));
        }
        let leases = store.leases().into_iter().map(|lease| (lease.id, lease.ttl));
        prop_assert!(leases.eq(model.leases));
    }
}
