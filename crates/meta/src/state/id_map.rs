//! An ordered collection by segment ID that stores its items in sorted chunks. It adds a few bytes to each item. A
//! B-tree's nodes are half empty when IDs arrive in order, which they do.

use std::iter::FlatMap;
use std::slice;

use crate::id::SegmentId;
use crate::model::Segment;

/// Bounds the bytes that an insertion or a removal moves. A full chunk of segments nearly fills an allocation of
/// this size.
const CHUNK_BYTES: usize = 10 << 10;

/// An item that contains its own key.
pub(crate) trait Keyed {
    fn key(&self) -> SegmentId;
}

impl Keyed for SegmentId {
    fn key(&self) -> SegmentId {
        *self
    }
}

impl Keyed for Segment {
    fn key(&self) -> SegmentId {
        self.id
    }
}

pub(crate) type IdSet = IdMap<SegmentId>;

#[derive(Clone, Debug)]
pub(crate) struct IdMap<T> {
    /// No chunk is empty.
    chunks: Vec<Chunk<T>>,
    len: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Chunk<T> {
    /// The keys of earlier chunks are lower, and those of this chunk are not. A search reads only this.
    start: SegmentId,
    items: Vec<T>,
}

impl<T: Keyed> Chunk<T> {
    const ITEMS_MAX: usize = CHUNK_BYTES / size_of::<T>();

    fn of(item: T) -> Self {
        Self {
            start: item.key(),
            items: vec![item],
        }
    }

    fn search(&self, id: SegmentId) -> Result<usize, usize> {
        self.items.binary_search_by_key(&id, T::key)
    }

    /// Moves the items, because an allocator may ignore a request to shrink.
    fn shrink(&mut self) {
        let mut items = Vec::with_capacity(self.items.len());
        items.append(&mut self.items);
        self.items = items;
    }
}

impl<T> Default for IdMap<T> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
        }
    }
}

impl<T: Keyed> IdMap<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, id: SegmentId) -> Option<&T> {
        let chunk = self.chunks.get(self.chunk_of(id))?;
        chunk.items.get(chunk.search(id).ok()?)
    }

    pub(crate) fn contains(&self, id: SegmentId) -> bool {
        self.get(id).is_some()
    }

    pub(crate) fn iter(&self) -> <&Self as IntoIterator>::IntoIter {
        self.into_iter()
    }

    /// The items whose IDs are greater than `after`.
    pub(crate) fn after(&self, after: SegmentId) -> impl Iterator<Item = &T> {
        let chunks = self.chunks.iter().skip(self.chunk_of(after));
        let items = chunks.flat_map(|chunk| &chunk.items);
        items.skip_while(move |item| item.key() <= after)
    }

    /// Inserts an item, or replaces the one with its ID.
    pub(crate) fn insert(&mut self, item: T) {
        let id = item.key();
        let index = self.chunk_of(id);
        let is_last = index + 1 == self.chunks.len();
        let Some(chunk) = self.chunks.get_mut(index) else {
            self.chunks = vec![Chunk::of(item)];
            self.len = 1;
            return;
        };
        let at = match chunk.search(id) {
            Ok(at) => return chunk.items[at] = item,
            Err(at) => at,
        };
        let (len, room) = (chunk.items.len(), Chunk::<T>::ITEMS_MAX - chunk.items.len());
        if room > 0 {
            if len == chunk.items.capacity() {
                chunk.items.reserve_exact(room.min(len / 8 + 2));
            }
            chunk.items.insert(at, item);
            chunk.start = chunk.start.min(id);
        } else if is_last && at == len {
            // IDs that arrive in order leave full chunks behind.
            self.chunks.push(Chunk::of(item));
        } else {
            let items = chunk.items.split_off(len / 2);
            chunk.shrink();
            let start = items[0].key();
            self.chunks.insert(index + 1, Chunk { start, items });
            return self.insert(item);
        }
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, id: SegmentId) -> Option<T> {
        let index = self.chunk_of(id);
        let chunk = self.chunks.get_mut(index)?;
        let item = chunk.items.remove(chunk.search(id).ok()?);
        self.len -= 1;
        let len = chunk.items.len();
        if len == 0 {
            self.chunks.remove(index);
        } else if chunk.items.capacity() > len + len / 4 + 2 {
            chunk.shrink();
        }
        Some(item)
    }

    /// The last chunk that starts at or before `id`, or the first one.
    fn chunk_of(&self, id: SegmentId) -> usize {
        let starts = self.chunks.partition_point(|chunk| chunk.start <= id);
        starts.saturating_sub(1)
    }
}

impl<'a, T> IntoIterator for &'a IdMap<T> {
    type Item = &'a T;
    type IntoIter = FlatMap<slice::Iter<'a, Chunk<T>>, &'a [T], fn(&'a Chunk<T>) -> &'a [T]>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.iter().flat_map(|chunk| &chunk.items)
    }
}

/// The chunks depend on the order of the changes, so only the items are compared.
impl<T: PartialEq> PartialEq for IdMap<T> {
    fn eq(&self, other: &Self) -> bool {
        self.into_iter().eq(other)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::id::{CollectionId, PartitionId};
    use crate::time::Ts;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn it_behaves_like_a_btree_map(
            runs in prop::collection::vec((any::<bool>(), -50..300_i64, 1..150_usize, -3..4_i64), 1..16),
            after in -100..500_i64,
        ) {
            let (mut map, mut model) = (IdMap::default(), BTreeMap::new());
            for ((is_insert, first, count, step), run) in runs.into_iter().zip(1..) {
                for id in (0..).take(count).map(|number| SegmentId(first + number * step)) {
                    if is_insert {
                        let segment = Segment::new(id, CollectionId(1), PartitionId(1), "c".into(), Ts(run));
                        map.insert(segment.clone());
                        model.insert(id, segment);
                    } else {
                        prop_assert_eq!(map.remove(id), model.remove(&id));
                    }
                }
                prop_assert!(map.iter().eq(model.values()));
                prop_assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
                for id in (-500..750).map(SegmentId) {
                    prop_assert_eq!(map.get(id), model.get(&id));
                }
            }
            let later = model.range(SegmentId(after + 1)..).map(|(_, segment)| segment);
            prop_assert!(map.after(SegmentId(after)).eq(later));
            let mut reversed = IdMap::default();
            model.values().rev().for_each(|segment| reversed.insert(segment.clone()));
            prop_assert_eq!(&reversed, &map);
            if let Some(id) = model.keys().next() {
                reversed.remove(*id);
                prop_assert_ne!(reversed, map);
            }
        }
    }
}
