//! The state and the responses are the same however a log is split into entries and batches, and wherever a replica
//! restarts.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::executor::block_on;
use futures::stream;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use proptest::prelude::*;
use prost::Message;
use quorate_etcd::api::{self, request_op::Request};
use quorate_etcd::log::{self, answer::Answer, command::Command as Change};
use quorate_meta::command::{Command, CommandOutcome, decode_outcomes, encode_entry, unfenced};
use quorate_meta::{Ts, feature, pb};
use quorate_raft_store::testing::{Action, Step, apply_at_once, open_mem_with_faults};
use quorate_raft_store::{
    Entry, EntryPayload, LogId, LogStore, MemDisk, Payload, ReadView, StateStore, log_id, open_mem,
};

use crate::machine::{EtcdRows, MetaMachine};

/// A replica's disk, log and state.
struct Replica {
    disk: Arc<MemDisk>,
    stores: Option<(LogStore, StateStore<MetaMachine>)>,
}

impl Replica {
    fn new() -> Self {
        let mut replica = Self {
            disk: MemDisk::new(),
            stores: None,
        };
        replica.start();
        replica
    }

    fn start(&mut self) {
        self.stores = None;
        let machine = Arc::new(MetaMachine::new());
        self.stores = Some(open_mem(&self.disk, machine, Duration::ZERO).unwrap());
    }

    fn state(&self) -> &StateStore<MetaMachine> {
        &self.stores.as_ref().unwrap().1
    }

    /// How many of the log's entries are applied.
    fn applied(&self) -> usize {
        self.state().applied().index().unwrap_or(0) as usize
    }

    /// The next entries of a log.
    fn next(&self, log: &[Vec<Command>], count: usize) -> Vec<(LogId, Bytes)> {
        let applied = self.applied();
        let entries = log.iter().enumerate().skip(applied).take(count);
        let entries = entries.map(|(number, commands)| {
            let at = Ts::from_ms(1000 + number as u64);
            let commands = commands.iter().map(|it| unfenced(at, it.clone()));
            let index = number as u64 + 1;
            (log_id(1, index), encode_entry(commands.collect()))
        });
        entries.collect()
    }

    /// Applies the next entries of a log in one batch.
    fn apply(&self, log: &[Vec<Command>], count: usize) -> io::Result<Vec<CommandOutcome>> {
        let replies = apply_at_once(self.state(), self.next(log, count));
        self.check_known_rows();
        let replies = replies?;
        let outcomes = replies.iter().map(|reply| decode_outcomes(reply).unwrap());
        Ok(outcomes.flatten().collect())
    }

    /// Applies a log like a follower, where nobody waits for the answers.
    fn follow(&self, log: &[Vec<Command>]) {
        let entries = self.next(log, log.len()).into_iter();
        let entries = entries.map(|(log_id, payload)| {
            let payload = EntryPayload::Normal(Payload(payload));
            Ok((Entry { log_id, payload }, None))
        });
        let mut state = self.state().clone();
        block_on(state.apply(stream::iter(entries))).unwrap();
    }

    /// Checks that what the machine knows of the rows without asking is what is stored.
    fn check_known_rows(&self) {
        let known = self.state().machine().known_rows.lock();
        let compare = |view: &dyn ReadView| {
            for (key, value) in known.all() {
                assert_eq!(view.get(key).unwrap().as_deref(), Some(value));
            }
        };
        self.state().with_view(compare).unwrap();
    }

    /// Takes over the state of another replica by a snapshot.
    fn install(&self, other: &Self) {
        let build = async {
            let mut builder = other.state().clone().get_snapshot_builder().await;
            builder.build_snapshot().await.unwrap()
        };
        let built = block_on(build);
        let mut state = self.state().clone();
        block_on(state.install_snapshot(&built.meta, built.snapshot)).unwrap();
        self.check_known_rows();
    }

    fn rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut rows = BTreeMap::new();
        let read = |view: &dyn ReadView| {
            assert_eq!(
                quorate_etcd::contradictions(&EtcdRows(view)).unwrap(),
                [""; 0]
            );
            view.scan(&[], &[], &mut |key, value| {
                rows.insert(key.to_vec(), value.to_vec());
                ControlFlow::Continue(())
            })
        };
        self.state().with_view(read).unwrap().unwrap();
        rows
    }
}

fn etcd(change: Change) -> Command {
    let command = log::Command {
        command: Some(change),
    };
    Command::Etcd(pb::Etcd {
        command: command.encode_to_vec().into(),
        ..Default::default()
    })
}

fn raised() -> Command {
    Command::RaiseFeatureLevel(pb::RaiseFeatureLevel {
        level: feature::SUPPORTED,
        epoch_id: 0,
    })
}

fn put(key: &str, value: &str) -> api::PutRequest {
    api::PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        prev_kv: true,
        ..Default::default()
    }
}

fn any_put() -> impl Strategy<Value = api::PutRequest> {
    // Some are long enough for a row of their own.
    let value = prop_oneof![4 => "[xyz]{0,3}", 1 => "[xyz]{600}"];
    ("[a-d]", value, 0i64..3).prop_map(|(key, value, lease)| api::PutRequest {
        lease,
        ..put(&key, &value)
    })
}

/// The end of a range of keys, or none for a single key.
fn any_end() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        Just(Bytes::new()),
        Just(Bytes::from_static(b"\0")),
        Just(Bytes::from_static(b"c")),
    ]
}

fn any_delete() -> impl Strategy<Value = api::DeleteRangeRequest> {
    ("[a-d]", any_end()).prop_map(|(key, range_end)| api::DeleteRangeRequest {
        key: key.into(),
        range_end,
        prev_kv: true,
    })
}

/// Reads all keys, and then changes some.
fn any_txn() -> impl Strategy<Value = api::TxnRequest> {
    let compare = ("[a-d]", 0i64..3).prop_map(|(key, version)| api::Compare {
        key: key.into(),
        target_union: Some(api::compare::TargetUnion::Version(version)),
        ..Default::default()
    });
    (compare, any_put(), any_delete()).prop_map(|(compare, put, delete)| {
        let all = Request::RequestRange(api::RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            ..Default::default()
        });
        let branch = |change| {
            [all.clone(), change]
                .map(|request| api::RequestOp {
                    request: Some(request),
                })
                .to_vec()
        };
        api::TxnRequest {
            compare: vec![compare],
            success: branch(Request::RequestPut(put)),
            failure: branch(Request::RequestDeleteRange(delete)),
        }
    })
}

fn any_change() -> impl Strategy<Value = Change> {
    prop_oneof![
        6 => any_put().prop_map(Change::Put),
        2 => any_delete().prop_map(Change::DeleteRange),
        4 => any_txn().prop_map(Change::Txn),
        2 => (1i64..3).prop_map(|id| Change::Grant(api::LeaseGrantRequest { id, ttl: 10 })),
        1 => (1i64..3).prop_map(|id| Change::Revoke(api::LeaseRevokeRequest { id })),
        1 => (1i64..30).prop_map(|revision| {
            Change::Compact(api::CompactionRequest { revision, physical: false })
        }),
        1 => (1u32..9).prop_map(|changes| Change::Trim(log::Trim { changes })),
    ]
}

fn any_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        9 => any_change().prop_map(etcd),
        1 => Just(Command::ReserveIds(pb::ReserveIds { count: 1 })),
        // This writes at once what was applied so far.
        1 => Just(Command::MarkCheck(pb::MarkCheck { in_background: false })),
    ]
}

#[derive(Clone, Copy, Debug)]
enum Then {
    GoOn,
    Restart,
    /// All that is not in the log is lost.
    LosePower,
    /// A snapshot replaces the state, because the others are ahead.
    FallBehind,
}

fn any_step() -> impl Strategy<Value = (usize, Then)> {
    let then = prop_oneof![
        4 => Just(Then::GoOn),
        1 => Just(Then::Restart),
        1 => Just(Then::LosePower),
        1 => Just(Then::FallBehind),
    ];
    (1usize..6, then)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn entries_applied_at_once_are_as_if_one_by_one(
        entries in prop::collection::vec(prop::collection::vec(any_command(), 1..6), 1..16),
        steps in prop::collection::vec(any_step(), 1..16),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _entered = runtime.enter();
        let entries = [vec![vec![raised()]], entries].concat();
        let one_by_one = Replica::new();
        let mut answers = Vec::new();
        for _ in &entries {
            answers.push(one_by_one.apply(&entries, 1).unwrap());
        }

        let mut cut = Replica::new();
        for (count, then) in steps.into_iter().chain([(entries.len(), Then::GoOn)]) {
            let before = cut.applied();
            let expected: Vec<_> = answers.iter().skip(before).take(count).flatten().cloned().collect();
            prop_assert_eq!(cut.apply(&entries, count).unwrap(), expected);
            match then {
                Then::GoOn => {}
                Then::Restart => cut.start(),
                Then::LosePower => {
                    cut.disk.crash();
                    cut.start();
                }
                Then::FallBehind => {
                    let ahead = Replica::new();
                    ahead.apply(&entries, cut.applied() + 2).unwrap();
                    cut.install(&ahead);
                }
            }
        }
        prop_assert_eq!(cut.state().applied(), one_by_one.state().applied());
        prop_assert_eq!(cut.rows(), one_by_one.rows());

        // After a restart a replica knows no row without asking.
        let mut forgetful = Replica::new();
        for expected in &answers {
            forgetful.start();
            prop_assert_eq!(&forgetful.apply(&entries, 1).unwrap(), expected);
        }
        prop_assert_eq!(forgetful.state().applied(), one_by_one.state().applied());
        prop_assert_eq!(forgetful.rows(), one_by_one.rows());

        let follower = Replica::new();
        follower.follow(&entries);
        prop_assert_eq!(follower.state().applied(), one_by_one.state().applied());
        prop_assert_eq!(follower.rows(), one_by_one.rows());

        // Which commands share an entry does not matter either, but for the time that each entry has.
        let commands: Vec<_> = entries.concat().into_iter().map(|it| vec![it]).collect();
        let apart = Replica::new();
        let expected: Vec<_> = answers.concat();
        prop_assert_eq!(apart.apply(&commands, commands.len()).unwrap(), expected);
    }
}

fn answer_of(outcome: &CommandOutcome) -> Answer {
    let CommandOutcome::Done(reply) = outcome else {
        panic!("it was not carried out: {outcome:?}");
    };
    let answer = log::Answer::decode(reply.etcd.clone()).unwrap();
    answer.answer.unwrap()
}

#[tokio::test]
async fn what_nobody_can_read_stops_a_replica_and_changes_nothing() {
    let newer = Command::Etcd(pb::Etcd::default());
    let damaged = Command::Etcd(pb::Etcd {
        command: Bytes::from_static(b"\xff"),
        ..Default::default()
    });
    for (command, says) in [
        (newer, "upgrade this replica"),
        (damaged, "cannot be decoded"),
    ] {
        let replica = Replica::new();
        let log = [
            vec![raised()],
            vec![etcd(Change::Put(put("a", "1"))), command],
        ];
        replica.apply(&log, 1).unwrap();
        let before = replica.rows();
        let error = replica.apply(&log, 1).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains(says), "{error}");
        assert_eq!(replica.rows(), before);
    }
}

#[tokio::test]
async fn a_restored_cluster_passes_over_revisions_that_clients_may_have_seen() {
    let replica = Replica::new();
    let restored = Command::RestoreCluster(pb::RestoreCluster {
        revisions_burnt: 1000,
        ..Default::default()
    });
    let write = || etcd(Change::Put(put("a", "1")));
    let log = [vec![raised(), write()], vec![restored, write()]];
    let outcomes = replica.apply(&log, log.len()).unwrap();
    let revision = |outcome| match answer_of(outcome) {
        Answer::Put(put) => put.header.unwrap().revision,
        other => panic!("{other:?}"),
    };
    assert_eq!(revision(&outcomes[1]), 2);
    assert!(revision(&outcomes[3]) > 1000);
}

#[tokio::test]
async fn what_a_deletion_of_many_keys_leaves_to_do_outlives_a_restart() {
    let mut replica = Replica::new();
    let puts = |first: usize| {
        let operation = |number: usize| api::RequestOp {
            request: Some(Request::RequestPut(put(
                &format!("k{number:04}"),
                &"v".repeat(number),
            ))),
        };
        etcd(Change::Txn(api::TxnRequest {
            success: (first..first + 100).map(operation).collect(),
            ..Default::default()
        }))
    };
    let all = api::DeleteRangeRequest {
        key: Bytes::from_static(b"k"),
        range_end: Bytes::from_static(b"l"),
        prev_kv: false,
    };
    let mut log = vec![vec![raised()]];
    log.extend((0..9).map(|part| vec![puts(100 * part)]));
    // Some keys are put again in the same entry.
    log.push(vec![etcd(Change::DeleteRange(all)), puts(300)]);
    let outcomes = replica.apply(&log, log.len()).unwrap();
    match answer_of(&outcomes[outcomes.len() - 2]) {
        Answer::DeleteRange(response) => assert_eq!(response.deleted, 900),
        other => panic!("{other:?}"),
    }
    let head = |replica: &Replica| {
        let look = |view: &dyn ReadView| quorate_etcd::head(&EtcdRows(view));
        replica.state().with_view(look).unwrap().unwrap()
    };
    while head(&replica).tombstones > 0 {
        assert_eq!(head(&replica).keys, 100);
        replica.start();
        // This checks that its rows do not contradict each other.
        replica.rows();
        log.push(vec![etcd(Change::Trim(log::Trim { changes: 300 }))]);
        replica.apply(&log, 1).unwrap();
    }
    assert_eq!(head(&replica).keys, 100);
    replica.rows();
}

#[tokio::test]
async fn others_may_look_at_the_state_while_many_keys_are_deleted() {
    let machine = Arc::new(MetaMachine::new());
    let written = Arc::new(Mutex::new(Vec::new()));
    let (own, told) = (machine.clone(), written.clone());
    let look = move |step: &Step| -> io::Result<()> {
        if step.action == Action::Write && step.name.starts_with("state/") {
            told.lock().push(own.state.try_read().is_some());
        }
        Ok(())
    };
    let disk = MemDisk::new();
    let (_log, state) =
        open_mem_with_faults(&disk, machine, Duration::ZERO, Arc::new(look)).unwrap();
    written.lock().clear();
    let all = api::DeleteRangeRequest {
        key: Bytes::from_static(b"a"),
        range_end: Bytes::from_static(b"z"),
        prev_kv: false,
    };
    let log = [
        raised(),
        etcd(Change::Put(put("a", "1"))),
        etcd(Change::DeleteRange(all)),
        etcd(Change::Put(put("a", "2"))),
    ];
    let entries = (1..).zip(log).map(|(index, command)| {
        let commands = vec![unfenced(Ts::from_ms(1000), command)];
        (log_id(1, index), encode_entry(commands))
    });
    apply_at_once(&state, entries).unwrap();
    assert_eq!(*written.lock(), [false, true, false]);
}

#[tokio::test]
async fn who_waits_for_a_long_answer_gets_it_as_of_the_place_in_the_log() {
    let replica = Replica::new();
    let keys = (0..1500).map(|number| etcd(Change::Put(put(&format!("k{number}"), "1"))));
    let count = Request::RequestRange(api::RangeRequest {
        key: Bytes::from_static(b"k"),
        range_end: Bytes::from_static(b"l"),
        count_only: true,
        ..Default::default()
    });
    let operations = [Request::RequestPut(put("k", "2")), count].map(|request| api::RequestOp {
        request: Some(request),
    });
    let change = log::Command {
        command: Some(Change::Txn(api::TxnRequest {
            success: operations.to_vec(),
            ..Default::default()
        })),
    };
    let mut waiting = replica.state().machine().etcd_readers().wait();
    let mut command = change.encode_to_vec();
    waiting.sign(&mut command);
    let asked = Command::Etcd(pb::Etcd {
        command: command.into(),
        ..Default::default()
    });
    // The other commands of the entry come before and after it.
    let another = |key| etcd(Change::Put(put(key, "3")));
    let log = [
        vec![raised()],
        keys.collect(),
        vec![another("kx"), asked.clone(), another("ky")],
        vec![asked],
    ];
    let outcomes = replica.apply(&log, log.len()).unwrap();
    for answer in [&outcomes[outcomes.len() - 3], &outcomes[outcomes.len() - 1]] {
        let CommandOutcome::Done(reply) = answer else {
            panic!("it was not carried out: {answer:?}");
        };
        assert_eq!(reply.etcd, "", "it is left out");
    }
    let answer = waiting.answer().await.unwrap().unwrap().unwrap();
    assert_eq!(answer.header.unwrap().revision, 1503);
    let Some(api::response_op::Response::ResponseRange(range)) = &answer.responses[1].response
    else {
        panic!("{answer:?}");
    };
    assert_eq!(range.count, 1502);
}
