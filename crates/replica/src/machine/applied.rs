//! Counters of what this replica has applied, as a measure of cluster load.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_etcd::api::TxnResponse;
use quorate_etcd::api::response_op::Response;
use quorate_etcd::log::{self, answer::Answer};
use quorate_meta::command::Command;
use quorate_meta::pb;

/// Sums since this process was started.
#[derive(Debug, Default)]
pub struct AppliedCounts {
    commands: AtomicU64,
    rows: AtomicU64,
    puts: AtomicU64,
    deletes: AtomicU64,
    txns: AtomicU64,
}

impl AppliedCounts {
    /// Commands that were applied, refused ones included.
    pub fn commands(&self) -> u64 {
        self.commands.load(Ordering::Relaxed)
    }

    /// Rows that data nodes have stored. Those that a compaction writes again do not count.
    pub fn rows(&self) -> u64 {
        self.rows.load(Ordering::Relaxed)
    }

    /// The etcd puts, deletions and transactions that succeeded. Operations within a transaction count, too, unless
    /// its response is too large to be built during apply.
    pub fn etcd_operations(&self) -> [u64; 3] {
        [&self.puts, &self.deletes, &self.txns].map(|count| count.load(Ordering::Relaxed))
    }

    pub(super) fn add_etcd(&self, answer: &log::Answer) {
        match &answer.answer {
            Some(Answer::Put(_)) => increment(&self.puts),
            Some(Answer::DeleteRange(_)) => increment(&self.deletes),
            Some(Answer::Txn(txn)) => {
                increment(&self.txns);
                self.add_operations(txn);
            }
            None => increment(&self.txns),
            Some(_) => {}
        }
    }

    fn add_operations(&self, txn: &TxnResponse) {
        for operation in &txn.responses {
            match &operation.response {
                Some(Response::ResponsePut(_)) => increment(&self.puts),
                Some(Response::ResponseDeleteRange(_)) => increment(&self.deletes),
                Some(Response::ResponseTxn(txn)) => self.add_operations(txn),
                Some(Response::ResponseRange(_)) | None => {}
            }
        }
    }

    pub(super) fn add(&self, commands: usize, rows: u64) {
        self.commands.fetch_add(commands as u64, Ordering::Relaxed);
        self.rows.fetch_add(rows, Ordering::Relaxed);
    }
}

/// The rows that a command brings if it is carried out.
pub(super) fn rows_of(stamped: &pb::Stamped) -> u64 {
    let Some(Command::SaveBinlogs(save)) = &stamped.command else {
        return 0;
    };
    let is_insert = |file: &pb::BinlogRef| file.kind() == pb::LogKind::Insert;
    match save.refs.iter().any(is_insert) {
        true => u64::try_from(save.added_rows).unwrap_or(0),
        false => 0,
    }
}

fn increment(count: &AtomicU64) {
    count.fetch_add(1, Ordering::Relaxed);
}
