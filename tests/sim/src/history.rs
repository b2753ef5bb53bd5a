//! The operations of clients and their results, in simulated time, for the checkers of `quorate_jepsen`.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_jepsen::history::{Call, Op, Outcome};
use quorate_raft_store::MemberId;

/// All operations of a run.
#[derive(Default)]
pub struct History(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    ops: Vec<Op>,
    /// Terms, with the replicas that answered in them.
    leaders: BTreeSet<(u64, MemberId)>,
}

impl History {
    fn hold(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an operation that has ended, and the replica that answered it.
    pub fn add(&self, mut op: Op, replica: Option<MemberId>) {
        let mut inner = self.hold();
        if op.outcome == Outcome::Info {
            op.completed = u64::MAX;
        }
        if op.is_ok()
            && let (Some(term), Some(replica)) = (op.term, replica)
            && inner.leaders.insert((term, replica))
        {
            let node = format!("r{replica}");
            inner.ops.push(Op {
                call: Call::Lead { node },
                ..op.clone()
            });
        }
        inner.ops.push(op);
    }

    /// Number of terms in which a client got an answer.
    pub fn terms(&self) -> usize {
        let inner = self.hold();
        let terms: BTreeSet<u64> = inner.leaders.iter().map(|(term, _)| *term).collect();
        terms.len()
    }

    /// Takes all operations so far.
    pub fn take(&self) -> Vec<Op> {
        std::mem::take(&mut self.hold().ops)
    }
}
