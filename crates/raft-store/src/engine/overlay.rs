//! A view of a database with more batches applied, which are kept in memory.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex, PoisonError};

use super::{BatchOp, EachRow, Engine, ReadView, ViewTask};

/// What a batch does to single rows, and to ranges of those beneath it.
#[derive(Clone, Default)]
struct Changes {
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    gone: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Changes {
    fn add(&mut self, batch: Vec<BatchOp>) {
        for write in batch {
            match write {
                BatchOp::Put { key, value } => {
                    self.rows.insert(key, Some(value));
                }
                BatchOp::Delete { key } => {
                    self.rows.insert(key, None);
                }
                BatchOp::DeleteRange { from, to } => {
                    self.rows.retain(|key, _| *key < from || *key >= to);
                    self.gone.push((from, to));
                }
            }
        }
    }

    fn is_gone(&self, key: &[u8]) -> bool {
        let holds = |(from, to): &(Vec<u8>, Vec<u8>)| from[..] <= *key && *key < to[..];
        self.gone.iter().any(holds)
    }
}

/// Another engine, with batches over it that are never written there.
pub(crate) struct OverlayEngine {
    under: Arc<dyn Engine>,
    changes: Mutex<Arc<Changes>>,
}

impl OverlayEngine {
    pub(crate) fn new(under: Arc<dyn Engine>, batch: Vec<BatchOp>) -> Self {
        let mut changes = Changes::default();
        changes.add(batch);
        let changes = Mutex::new(Arc::new(changes));
        Self { under, changes }
    }

    fn over<'a>(&self, under: &'a dyn ReadView) -> OverlayView<'a> {
        let changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = changes.clone();
        OverlayView { under, changes }
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::Error::new(
        io::ErrorKind::ReadOnlyFilesystem,
        "the database is open read-only",
    ))
}

impl Engine for OverlayEngine {
    fn write(&self, batch: Vec<BatchOp>, _sync: bool) -> io::Result<()> {
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::make_mut(&mut changes).add(batch);
        Ok(())
    }

    fn live(&self) -> &dyn ReadView {
        self
    }

    fn with_view(&self, f: &mut dyn FnMut(&dyn ReadView)) -> io::Result<()> {
        self.under.with_view(&mut |under| f(&self.over(under)))
    }

    /// Drops the task: no client waits for background work of an inspection.
    fn fork_view(&self, _f: ViewTask) -> io::Result<()> {
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        read_only()
    }

    fn checkpoint(&self, _name: &str) -> io::Result<()> {
        read_only()
    }

    fn compact_range(&self, _from: Vec<u8>, _to: Vec<u8>) {}
}

impl ReadView for OverlayEngine {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.over(self.under.live()).get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        self.over(self.under.live()).scan(from, to, each)
    }

    fn scan_uncached(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        self.over(self.under.live()).scan_uncached(from, to, each)
    }
}

struct OverlayView<'a> {
    under: &'a dyn ReadView,
    changes: Arc<Changes>,
}

impl ReadView for OverlayView<'_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        match self.changes.rows.get(key) {
            Some(value) => Ok(value.clone()),
            None if self.changes.is_gone(key) => Ok(None),
            None => self.under.get(key),
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        let end = match to {
            [] => Bound::Unbounded,
            to if from >= to => return Ok(()),
            to => Bound::Excluded(to),
        };
        let range = (Bound::Included(from), end);
        let rows = self.changes.rows.range::<[u8], _>(range);
        let changes = rows.map(|(key, value)| (key.as_slice(), value.as_deref()));
        let under = |each: EachRow<'_>| {
            self.under.scan(from, to, &mut |key, value| {
                if self.changes.is_gone(key) {
                    ControlFlow::Continue(())
                } else {
                    each(key, value)
                }
            })
        };
        scan_changed(under, changes, each)
    }

    fn scan_uncached(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        self.scan(from, to, each)
    }
}

/// Calls `each` with the rows that `scan` gives as `changes` leave them: these lie in the same range, in the order of
/// their keys, and have no value for a row that is gone.
///
/// ```
/// use std::ops::ControlFlow::Continue;
/// use quorate_raft_store::{EachRow, scan_changed};
///
/// let stored = |each: EachRow<'_>| {
///     let _ = each(b"a", b"1");
///     let _ = each(b"b", b"2");
///     Ok(())
/// };
/// let changes: [(&[u8], Option<&[u8]>); 2] = [(b"a", None), (b"c", Some(b"3"))];
/// let mut keys: Vec<u8> = Vec::new();
/// scan_changed(stored, changes.into_iter(), &mut |key, _| {
///     keys.extend(key);
///     Continue(())
/// })?;
/// assert_eq!(keys, b"bc");
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// # Errors
/// Those of `scan`.
pub fn scan_changed<'a, V: AsRef<[u8]>>(
    scan: impl FnOnce(EachRow<'_>) -> io::Result<()>,
    changes: impl Iterator<Item = (&'a [u8], Option<V>)>,
    each: EachRow<'_>,
) -> io::Result<()> {
    let mut changes = changes.peekable();
    let mut flow = ControlFlow::Continue(());
    let mut give = |key: &[u8], value: Option<&[u8]>| match value {
        Some(value) => each(key, value),
        None => ControlFlow::Continue(()),
    };
    scan(&mut |key, value| {
        while let Some((new, value)) = changes.next_if(|(new, _)| *new < key) {
            flow = give(new, value.as_ref().map(V::as_ref));
            if flow.is_break() {
                return flow;
            }
        }
        flow = match changes.next_if(|(new, _)| *new == key) {
            Some((new, value)) => give(new, value.as_ref().map(V::as_ref)),
            None => give(key, Some(value)),
        };
        flow
    })?;
    while flow.is_continue()
        && let Some((key, value)) = changes.next()
    {
        flow = give(key, value.as_ref().map(V::as_ref));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::prelude::*;

    use super::*;
    use crate::engine::{MemDisk, Volume};

    fn any_write() -> impl Strategy<Value = BatchOp> {
        let key = || prop::collection::vec(0..4u8, 1..3);
        prop_oneof![
            4 => (key(), any::<u8>()).prop_map(|(key, value)| BatchOp::Put { key, value: vec![value] }),
            1 => key().prop_map(|key| BatchOp::Delete { key }),
            1 => (key(), key()).prop_map(|(from, to)| BatchOp::DeleteRange { from, to }),
        ]
    }

    fn rows(engine: &dyn Engine, from: &[u8], to: &[u8], limit: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        let read = engine.with_view(&mut |view| {
            let mut each = |key: &[u8], value: &[u8]| {
                assert_eq!(view.get(key).unwrap().as_deref(), Some(value));
                rows.push((key.to_vec(), value.to_vec()));
                if rows.len() < limit {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            };
            view.scan(from, to, &mut each).unwrap();
        });
        read.unwrap();
        rows
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn looks_as_if_the_batch_had_been_written(
            held in prop::collection::vec(any_write(), 0..20),
            batch in prop::collection::vec(any_write(), 0..10),
            from in prop::collection::vec(0..4u8, 0..3),
            to in prop::collection::vec(0..4u8, 0..3),
            limit in 1..20usize,
        ) {
            let volume = MemDisk::new().volume();
            let [under, written] = ["under", "written"].map(|name| volume.open(name).unwrap());
            under.write(held.clone(), true).unwrap();
            written.write(held, true).unwrap();
            written.write(batch.clone(), true).unwrap();
            let overlay = OverlayEngine::new(under, batch);
            prop_assert_eq!(
                rows(&overlay, &from, &to, limit),
                rows(&*written, &from, &to, limit)
            );
        }
    }
}
