//! Connects `quorate-etcd` to the state database and the Raft log.

use std::io;
use std::ops::ControlFlow;

use prost::Message;
use quorate_etcd::api::request_op::Request;
use quorate_etcd::log::answer::Answer;
use quorate_etcd::log::command::Command as Change;
use quorate_etcd::{ApplyResult, EachRow, FeatureRules, Rows, ValueLayout, api, log};
use quorate_meta::command::{Command, EntryError};
use quorate_meta::{feature, pb};
use quorate_raft_store::ReadView;

/// The rows of a view, as `quorate-etcd` reads them.
pub struct EtcdRows<'a>(pub &'a dyn ReadView);

impl Rows for EtcdRows<'_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        // For a view, an empty end means no end.
        if from >= to {
            return Ok(());
        }
        self.0.scan(from, to, each)
    }
}

/// Like [`EtcdRows`], for a pass over all keys: its scans neither fill the block cache nor evict from it.
pub struct UncachedRows<'a>(pub &'a dyn ReadView);

impl Rows for UncachedRows<'_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        self.0.scan_uncached(from, to, each)
    }
}

/// Rows that can be read only while a caller waits for the result.
pub(super) struct WhileWanted<'a, W>(pub(super) EtcdRows<'a>, pub(super) &'a W);

impl<W: Fn() -> bool> WhileWanted<'_, W> {
    fn check(&self) -> io::Result<()> {
        if (self.1)() {
            Ok(())
        } else {
            Err(io::ErrorKind::Interrupted.into())
        }
    }
}

impl<W: Fn() -> bool> Rows for WhileWanted<'_, W> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.check()?;
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        let mut wanted = Ok(());
        self.0.scan(from, to, &mut |key, value| {
            wanted = self.check();
            if wanted.is_err() {
                return ControlFlow::Break(());
            }
            each(key, value)
        })?;
        wanted
    }
}

/// What a command of the log changes in this store, if anything.
///
/// # Errors
/// The command can't be read, or is of a newer release. It must not be proposed, because replicas stop at it.
pub fn etcd_change(stamped: &pb::Stamped) -> Result<Option<log::Command>, EntryError> {
    let change = match &stamped.command {
        Some(Command::Etcd(etcd)) => log::Command::decode(etcd.command.clone())
            .map_err(|error| EntryError::Malformed(error.to_string()))?,
        Some(Command::RestoreCluster(restore)) if restore.revisions_burnt > 0 => log::Command {
            command: Some(Change::Skip(log::Skip {
                revisions: restore.revisions_burnt,
            })),
        },
        _ => return Ok(None),
    };
    if change.command.is_none() {
        return Err(EntryError::UnknownCommand);
    }
    Ok(Some(change))
}

/// Whether a change may go through any number of keys. The state can be read meanwhile, if the entry changes nothing
/// else in memory.
pub fn is_wide(change: &log::Command) -> bool {
    match &change.command {
        Some(
            Change::Put(_)
            | Change::Compact(_)
            | Change::Grant(_)
            | Change::Auth(_)
            | Change::SetAlarm(_),
        )
        | None => false,
        Some(Change::DeleteRange(delete)) => !delete.range_end.is_empty(),
        Some(Change::Txn(txn)) => quorate_etcd::may_answer_long(txn) || has_range(txn),
        Some(
            Change::Revoke(_)
            | Change::Trim(_)
            | Change::Skip(_)
            | Change::Import(_)
            | Change::SetQuotas(_),
        ) => true,
    }
}

fn has_range(txn: &api::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    txn.compare.iter().any(|it| !it.range_end.is_empty())
        || operations.any(|operation| match &operation.request {
            Some(Request::RequestRange(range)) => !range.range_end.is_empty(),
            Some(Request::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
            Some(Request::RequestTxn(txn)) => has_range(txn),
            Some(Request::RequestPut(_)) | None => false,
        })
}

/// The first key that a client's deletion is about, if a change can delete many; empty when it is about several ranges.
pub(super) fn first_deleted(change: &log::Command) -> Option<&[u8]> {
    match &change.command {
        Some(Change::DeleteRange(delete)) => Some(&delete.key),
        Some(Change::Txn(_) | Change::Revoke(_)) => Some(&[]),
        _ => None,
    }
}

/// Whether a change may affect users or roles.
pub(super) fn changes_auth(change: &log::Command) -> bool {
    match &change.command {
        Some(Change::Auth(_)) => true,
        Some(Change::Import(import)) => import.auth.is_some(),
        _ => false,
    }
}

/// The rules of the store at a feature level.
pub(super) fn rules_at(level: u32) -> FeatureRules {
    FeatureRules {
        bounds_txns: level >= feature::BOUNDED_TXNS,
        layout: if level >= feature::ETCD_TOMBSTONES {
            ValueLayout::Apart
        } else {
            ValueLayout::Inline
        },
    }
}

/// The revision for watchers after a change. If the change only skipped revisions, it has no events.
pub(super) fn watch_revision(applied: &ApplyResult) -> Option<i64> {
    match (applied.revision, &applied.answer.answer) {
        (Some(revision), _) => Some(revision),
        (None, Some(Answer::Done(done))) => Some(done.revision),
        (None, _) => None,
    }
}
