//! The candidates of one lock or election, in creation order. After the initial read, the queue is updated
//! incrementally, so finding a candidate's predecessor does not reread it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::candidate::{Candidate, candidates};
use crate::key_range::KeyRange;
use crate::rows::{Rows, VisibleRows};
use crate::versions::{self, each_live, live};

/// Where a candidate stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// It has the lock, or is elected.
    First,
    /// The last candidate before it has this key.
    Behind(Bytes),
    /// Its key was deleted, or its lease has ended.
    Gone,
}

/// The candidates of one name.
#[derive(Debug)]
pub struct CandidateQueue {
    keys: KeyRange,
    /// It has every change up to this revision, and perhaps later ones.
    revision: i64,
    created: BTreeMap<Bytes, i64>,
    order: BTreeSet<(i64, Bytes)>,
}

impl CandidateQueue {
    /// Reads all candidates of a name.
    pub fn read(rows: &dyn Rows, name: &[u8]) -> io::Result<Self> {
        let head = versions::head(rows)?;
        let (key, range_end) = candidates(name);
        let keys = KeyRange::new(&key, &range_end);
        let mut queue = Self {
            keys: keys.clone(),
            revision: head.revision,
            created: BTreeMap::new(),
            order: BTreeSet::new(),
        };
        each_live(&VisibleRows::new(rows, &head)?, &keys, |row| {
            let key = Bytes::copy_from_slice(row.key());
            queue.insert(key, row.metadata()?.create_revision);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(queue)
    }

    /// The revision up to which it has every change.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The number of candidates.
    pub fn candidates(&self) -> usize {
        self.order.len()
    }

    /// Reads again those of the `changed` keys that belong to it. They must be all that changed up to `revision`.
    pub fn update<'a>(
        &mut self,
        rows: &dyn Rows,
        changed: impl Iterator<Item = &'a [u8]>,
        revision: i64,
    ) -> io::Result<()> {
        let rows = VisibleRows::new(rows, &versions::head(rows)?)?;
        for key in changed {
            if !self.keys.holds(key) {
                continue;
            }
            if let Some((key, created)) = self.created.remove_entry(key) {
                self.order.remove(&(created, key));
            }
            let key = Bytes::copy_from_slice(key);
            if let Some(stored) = live(&rows, &key)? {
                self.insert(key, stored.metadata.create_revision);
            }
        }
        self.revision = self.revision.max(revision);
        Ok(())
    }

    fn insert(&mut self, key: Bytes, created: i64) {
        self.created.insert(key.clone(), created);
        self.order.insert((created, key));
    }

    /// The place of a candidate that was created up to [`revision`](Self::revision).
    pub fn place(&self, candidate: &Candidate) -> Place {
        if self.created.get(&candidate.key) != Some(&candidate.created) {
            return Place::Gone;
        }
        let mut earlier = self.order.range(..(candidate.created, Bytes::new()));
        match earlier.next_back() {
            Some((_, key)) => Place::Behind(key.clone()),
            None => Place::First,
        }
    }
}
