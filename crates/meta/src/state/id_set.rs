//! An ordered set of segment IDs that takes about 9 bytes per ID. A `BTreeSet` takes 21 when IDs arrive in order, and
//! each segment is in three sets.

use std::iter::Flatten;
use std::slice;

use crate::id::SegmentId;

/// Bounds the bytes that an insertion or a removal moves.
const CHUNK_IDS_MAX: usize = 512;

/// Sorted IDs in chunks, none of which is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdSet(Vec<Vec<SegmentId>>);

impl IdSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    pub(crate) fn contains(&self, id: SegmentId) -> bool {
        let chunk = self.0.get(self.chunk_of(id));
        chunk.is_some_and(|chunk| chunk.binary_search(&id).is_ok())
    }

    /// The IDs that are greater than `after`.
    pub(crate) fn after(&self, after: SegmentId) -> impl Iterator<Item = SegmentId> {
        let ids = self.0.iter().skip(self.chunk_of(after)).flatten();
        ids.copied().skip_while(move |id| *id <= after)
    }

    pub(crate) fn insert(&mut self, id: SegmentId) {
        let index = self.chunk_of(id);
        let is_last = index + 1 == self.0.len();
        let Some(chunk) = self.0.get_mut(index) else {
            self.0 = vec![vec![id]];
            return;
        };
        let Err(at) = chunk.binary_search(&id) else {
            return;
        };
        if chunk.len() < CHUNK_IDS_MAX {
            if chunk.len() == chunk.capacity() {
                chunk.reserve_exact(chunk.len() / 8 + 2);
            }
            chunk.insert(at, id);
        } else if is_last && at == chunk.len() {
            // IDs that arrive in order leave full chunks behind.
            self.0.push(vec![id]);
        } else {
            let upper = chunk.split_off(CHUNK_IDS_MAX / 2);
            self.0.insert(index + 1, upper);
            self.insert(id);
        }
    }

    pub(crate) fn remove(&mut self, id: SegmentId) {
        let index = self.chunk_of(id);
        let Some(chunk) = self.0.get_mut(index) else {
            return;
        };
        if let Ok(at) = chunk.binary_search(&id) {
            chunk.remove(at);
        }
        if chunk.is_empty() {
            self.0.remove(index);
        } else if chunk.len() < chunk.capacity() / 4 {
            chunk.shrink_to_fit();
        }
    }

    /// The last chunk that starts at or before `id`, or the first one.
    fn chunk_of(&self, id: SegmentId) -> usize {
        let starts = self.0.partition_point(|chunk| chunk.first() <= Some(&id));
        starts.saturating_sub(1)
    }
}

impl<'a> IntoIterator for &'a IdSet {
    type Item = &'a SegmentId;
    type IntoIter = Flatten<slice::Iter<'a, Vec<SegmentId>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter().flatten()
    }
}

/// The chunks depend on the order of the changes, so only the IDs are compared.
impl PartialEq for IdSet {
    fn eq(&self, other: &Self) -> bool {
        self.into_iter().eq(other)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_behaves_like_a_btree_set(
            runs in prop::collection::vec((any::<bool>(), 0..3000_i64, 1..700_usize, 1..4_usize), 1..12),
            after in -1..5000_i64,
        ) {
            let (mut set, mut model) = (IdSet::default(), BTreeSet::new());
            for (is_insert, first, count, step) in runs {
                for id in (first..).step_by(step).take(count).map(SegmentId) {
                    if is_insert {
                        set.insert(id);
                        model.insert(id);
                    } else {
                        set.remove(id);
                        model.remove(&id);
                    }
                }
                prop_assert!(set.into_iter().eq(&model));
                prop_assert_eq!((set.len(), set.is_empty()), (model.len(), model.is_empty()));
            }
            prop_assert_eq!(set.contains(SegmentId(after)), model.contains(&SegmentId(after)));
            let later = model.range(SegmentId(after + 1)..).copied();
            prop_assert!(set.after(SegmentId(after)).eq(later));
            let mut reversed = IdSet::default();
            model.iter().rev().for_each(|id| reversed.insert(*id));
            prop_assert_eq!(&reversed, &set);
            reversed.insert(SegmentId(-1));
            prop_assert_ne!(reversed, set);
        }
    }
}
