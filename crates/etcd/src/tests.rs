//! Examples of each rule, with the responses of etcd 3.5, and randomized tests against a model.
#![allow(clippy::unwrap_used)]

mod bounds;
mod candidate;
mod check;
mod counts;
mod history;
mod import;
mod layout;
mod lease;
mod model;
mod present;
mod put;
mod random;
mod range;
mod rows;
mod tombstones;
mod txn;
mod wanted;
mod watch_answer;
mod work;

use std::cell::Cell;
use std::io;

use bytes::Bytes;
use prost::Message;

use crate::api::request_op::Request;
use crate::api::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use crate::log::answer::Answer;
use crate::log::command::Command;
use crate::testing::MemoryRows;
use crate::{
    EachRow, EtcdRefusal, Event, FeatureRules, KeyValue, RangeCounts, RangeCursor, Rows,
    ValueLayout, answer_txn, contradictions, log,
};

/// Rows that count how many of them are read.
struct Counting<'a> {
    rows: &'a dyn Rows,
    read: Cell<usize>,
}

impl<'a> Counting<'a> {
    fn new(rows: &'a dyn Rows) -> Self {
        let read = Cell::new(0);
        Self { rows, read }
    }
}

impl Rows for Counting<'_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.read.set(self.read.get() + 1);
        self.rows.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        self.rows.scan(from, to, &mut |key, value| {
            self.read.set(self.read.get() + 1);
            each(key, value)
        })
    }
}

/// The rules of the first release with this API.
const FIRST_RULES: FeatureRules = FeatureRules {
    bounds_txns: false,
    layout: ValueLayout::Inline,
};

/// A store that carries out commands one by one.
struct Store {
    rows: MemoryRows,
    rules: FeatureRules,
    now: u64,
    /// Events of the last command.
    events: Vec<Event>,
    counts: RangeCounts,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            rows: MemoryRows::default(),
            rules: FeatureRules::default(),
            now: 0,
            events: Vec::new(),
            // Remembers short ranges, too.
            counts: RangeCounts::remembering(0),
        }
    }
}

impl Store {
    /// Runs a command. A refused one must leave no trace, and after others the rows must be consistent.
    fn run(&mut self, command: Command) -> Result<Answer, EtcdRefusal> {
        let command = log::Command {
            command: Some(command),
        };
        let before = self.rows.clone();
        let applied = self.rows.run(self.now, self.rules, &command).unwrap();
        self.events = match (applied.events, applied.revision) {
            (None, Some(revision)) => self.events_after(revision - 1),
            (events, _) => events.unwrap(),
        };
        let answer = match &command.command {
            Some(Command::Txn(request)) => self.answer_apart(&before, request, applied.answer),
            _ => applied.answer.answer.unwrap(),
        };
        match answer {
            Answer::Refused(number) => {
                assert_eq!(self.rows, before, "refused {command:?}");
                Err(EtcdRefusal::from_u32(number).unwrap())
            }
            answer => {
                let found = contradictions(&self.rows).unwrap();
                assert_eq!(found, Vec::<String>::new(), "after {command:?}");
                tombstones::are_as_if_carried_out(&self.rows);
                Ok(answer)
            }
        }
    }

    /// The answer that the caller of a transaction gets. If apply has answered, both must be equal.
    fn answer_apart(
        &self,
        before: &MemoryRows,
        request: &TxnRequest,
        applied: log::Answer,
    ) -> Answer {
        let rules = self.rules;
        let whole = answer_txn(before, &self.counts, rules, &[], request).unwrap();
        let whole = match whole {
            Ok(response) => Answer::Txn(response),
            Err(refusal) => Answer::Refused(refusal as u32),
        };
        if let Some(answer) = applied.answer {
            assert!(answer == whole, "{request:?}");
        }
        whole
    }

    /// Puts a key, and returns the revision.
    fn put(&mut self, key: &str, value: &str) -> i64 {
        self.run(Command::Put(put(key, value))).unwrap();
        self.revision()
    }

    /// Deletes a range, and returns the number of deleted keys.
    fn delete(&mut self, key: &str, range_end: &str) -> i64 {
        match self.run(Command::DeleteRange(delete(key, range_end))) {
            Ok(Answer::DeleteRange(response)) => response.deleted,
            other => panic!("{other:?}"),
        }
    }

    fn txn(&mut self, txn: TxnRequest) -> Result<TxnResponse, EtcdRefusal> {
        match self.run(Command::Txn(txn))? {
            Answer::Txn(response) => Ok(response),
            other => panic!("{other:?}"),
        }
    }

    fn grant(&mut self, id: i64, ttl: i64) -> Result<i64, EtcdRefusal> {
        match self.run(Command::Grant(LeaseGrantRequest { id, ttl }))? {
            Answer::Grant(response) => Ok(response.ttl),
            other => panic!("{other:?}"),
        }
    }

    fn revoke(&mut self, id: i64) -> Result<(), EtcdRefusal> {
        self.run(Command::Revoke(LeaseRevokeRequest { id }))
            .map(drop)
    }

    fn compact(&mut self, revision: i64) -> Result<(), EtcdRefusal> {
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        self.run(Command::Compact(request)).map(drop)
    }

    fn trim(&mut self, changes: u32) {
        self.run(Command::Trim(log::Trim { changes })).unwrap();
    }

    /// The leases of this store, to be imported into another one.
    fn leases(&self) -> Vec<LeaseGrantRequest> {
        let leases = crate::leases(&self.rows).unwrap();
        let grant = |(id, lease): (i64, log::Lease)| LeaseGrantRequest {
            id,
            ttl: lease.ttl_seconds,
        };
        leases.into_iter().map(grant).collect()
    }

    fn head(&self) -> log::Head {
        crate::head(&self.rows).unwrap()
    }

    fn revision(&self) -> i64 {
        self.head().revision
    }

    fn range(&self, request: &RangeRequest) -> Result<RangeResponse, EtcdRefusal> {
        let whole = crate::range(&self.rows, &self.counts, request).unwrap();
        let by_key = RangeRequest {
            sort_order: 0,
            sort_target: 0,
            ..request.clone()
        };
        let expected = crate::range(&self.rows, &self.counts, &by_key).unwrap();
        if expected != Err(EtcdRefusal::AnswerTooLarge) {
            for bytes in [1, 40, usize::MAX] {
                assert_eq!(self.in_chunks(&by_key, bytes), expected, "{by_key:?}");
            }
        }
        whole
    }

    /// Reads a range with a cursor, and decodes its chunks as one message.
    fn in_chunks(
        &self,
        request: &RangeRequest,
        bytes: usize,
    ) -> Result<RangeResponse, EtcdRefusal> {
        let (rows, counts) = (&self.rows, &RangeCounts::remembering(0));
        let mut cursor = RangeCursor::new(rows, request.clone()).unwrap()?;
        let start = cursor.clone();
        let mut message = Vec::new();
        while !cursor.is_done() {
            let encoded = cursor.read(rows, counts, bytes).unwrap();
            let chunk = RangeResponse::decode(&encoded[..]).unwrap();
            assert_eq!(chunk.encode_to_vec(), encoded);
            assert!(cursor.is_done() || !(chunk.kvs.is_empty() || chunk.more || chunk.count > 0));
            message.extend(encoded);
        }
        let page = RangeResponse::decode(&message[..]).unwrap();
        if let Some(last) = page.kvs.last().filter(|_| page.more) {
            let rest = RangeRequest {
                key: [&last.key[..], &[0]].concat().into(),
                count_only: true,
                ..request.clone()
            };
            let count = |counts| crate::range(rows, counts, &rest).unwrap().unwrap().count;
            let unused = RangeCounts::default();
            assert_eq!(
                count(counts),
                count(&unused),
                "the next page of {request:?}"
            );
        }
        let measured = |most| start.remaining_bytes(rows, counts, most).unwrap();
        assert_eq!(measured(message.len()), Some(message.len()));
        assert!(message.is_empty() || measured(message.len() - 1).is_none());
        Ok(RangeResponse {
            header: cursor.header(),
            ..page
        })
    }

    fn get(&self, key: &str) -> Option<KeyValue> {
        self.range(&range(key, "")).unwrap().kvs.pop()
    }

    /// Events behind a revision.
    fn events_after(&self, revision: i64) -> Vec<Event> {
        let (events, complete) = crate::events_after(&self.rows, revision, usize::MAX)
            .unwrap()
            .unwrap();
        assert_eq!(complete, self.revision());
        events
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: bytes(key),
        value: bytes(value),
        ..PutRequest::default()
    }
}

fn delete(key: &str, range_end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: bytes(key),
        range_end: bytes(range_end),
        prev_kv: false,
    }
}

fn range(key: &str, range_end: &str) -> RangeRequest {
    RangeRequest {
        key: bytes(key),
        range_end: bytes(range_end),
        ..RangeRequest::default()
    }
}

/// Operations of a transaction.
fn operations(requests: impl IntoIterator<Item = Request>) -> Vec<RequestOp> {
    let operation = |request| RequestOp {
        request: Some(request),
    };
    requests.into_iter().map(operation).collect()
}

/// A transaction without compares.
fn all(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest {
        success: operations(requests),
        ..TxnRequest::default()
    }
}

/// Keys with their values, in a short form.
fn shown(kvs: &[KeyValue]) -> String {
    let one = |kv: &KeyValue| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii());
    kvs.iter().map(one).collect::<Vec<_>>().join(" ")
}

/// Events with the previous keys, in a short form.
fn told(events: &[Event]) -> Vec<String> {
    let one = |event: &Event| {
        let kv = event.kv.clone().unwrap();
        let before = event.prev_kv.as_ref().map_or("nothing".into(), |kv| {
            format!("{} of {}", kv.value.escape_ascii(), kv.mod_revision)
        });
        let key = kv.key.escape_ascii();
        match event.r#type {
            0 => format!(
                "{}: {key}={}, was {before}",
                kv.mod_revision,
                kv.value.escape_ascii()
            ),
            _ => format!("{}: {key} deleted, was {before}", kv.mod_revision),
        }
    };
    events.iter().map(one).collect()
}
