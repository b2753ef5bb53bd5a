//! Finds the largest key prefixes in one pass over sorted keys, in bounded memory.
//!
//! Prefixes end with a slash. The keys of a prefix are adjacent, so its size is exact when its last key has passed, and
//! only then is it kept or discarded.
//!
//! Sizes are computed on request, so that apply does no accounting.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Prefixes are at most this much longer than the counted one, and have at most `DEPTH_MAX` more slashes.
pub const NAME_BYTES_MAX: usize = 256;
const DEPTH_MAX: usize = 8;
/// Prefixes that are kept for having the most bytes, and as many for having the most keys.
const KEPT: usize = 1000;
/// A breakdown goes deeper until it has this many prefixes.
const BREAKDOWN_MIN: usize = 8;

/// The size of some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Their number.
    pub keys: u64,
    /// Of the keys and their values.
    pub bytes: u64,
}

/// Counts the keys with one prefix.
#[derive(Debug)]
pub struct SizeCounter {
    prefix_bytes: usize,
    total: Size,
    /// The longest prefix of the last key.
    path: Vec<u8>,
    /// The length of each prefix of the last key, and the total before its first key.
    open: Vec<(usize, Size)>,
    closed: Vec<(Vec<u8>, Size)>,
    has_all: bool,
}

impl SizeCounter {
    /// A counter for the keys with this prefix.
    pub fn new(prefix: &[u8]) -> Self {
        Self {
            prefix_bytes: prefix.len(),
            total: Size::default(),
            path: prefix.to_vec(),
            open: Vec::new(),
            closed: Vec::new(),
            has_all: true,
        }
    }

    pub(crate) fn prefix(&self) -> &[u8] {
        &self.path[..self.prefix_bytes]
    }

    /// Adds a key with the counter's prefix, which is greater than all earlier ones.
    pub(crate) fn add(&mut self, key: &[u8], bytes: u64) {
        while !self.open.is_empty() && !key.starts_with(&self.path) {
            self.close();
        }
        let end = key.len().min(self.prefix_bytes + NAME_BYTES_MAX);
        for part in key[self.path.len()..end].split_inclusive(|byte| *byte == b'/') {
            if self.open.len() == DEPTH_MAX || !part.ends_with(b"/") {
                break;
            }
            self.path.extend(part);
            self.open.push((self.path.len(), self.total));
        }
        self.total.keys += 1;
        self.total.bytes += bytes;
    }

    fn close(&mut self) {
        let Some((_, before)) = self.open.pop() else {
            return;
        };
        let size = Size {
            keys: self.total.keys - before.keys,
            bytes: self.total.bytes - before.bytes,
        };
        self.closed.push((self.path.clone(), size));
        let parent = self.open.last().map(|(length, _)| *length);
        self.path.truncate(parent.unwrap_or(self.prefix_bytes));
        if self.closed.len() >= 4 * KEPT {
            self.discard_small();
        }
    }

    fn discard_small(&mut self) {
        if self.closed.len() <= 2 * KEPT {
            return;
        }
        // Among equal sizes the shorter prefix wins, so a parent is kept before its child.
        let all = &mut self.closed;
        all.select_nth_unstable_by_key(KEPT, |(name, size)| (Reverse(size.bytes), name.len()));
        all[KEPT..]
            .select_nth_unstable_by_key(KEPT, |(name, size)| (Reverse(size.keys), name.len()));
        all.truncate(2 * KEPT);
        self.has_all = false;
    }

    /// The sizes of the keys that were added.
    pub fn finish(mut self) -> PrefixSizes {
        while !self.open.is_empty() {
            self.close();
        }
        self.discard_small();
        PrefixSizes {
            prefix: self.path,
            total: self.total,
            largest: self.closed.into_iter().collect(),
            has_all: self.has_all,
        }
    }
}

/// The size of a prefix, and of the largest prefixes below it.
#[derive(Debug)]
pub struct PrefixSizes {
    prefix: Vec<u8>,
    total: Size,
    largest: BTreeMap<Vec<u8>, Size>,
    /// No prefix was discarded.
    has_all: bool,
}

impl PrefixSizes {
    /// The size of all keys.
    pub fn total(&self) -> Size {
        self.total
    }

    /// The size of a prefix, if it is known.
    pub fn get(&self, prefix: &[u8]) -> Option<Size> {
        let name = prefix.strip_prefix(&self.prefix[..])?;
        if name.is_empty() {
            return Some(self.total);
        }
        let depth = name.iter().filter(|byte| **byte == b'/').count();
        let is_counted = name.ends_with(b"/") && name.len() <= NAME_BYTES_MAX && depth <= DEPTH_MAX;
        let without_keys = (self.has_all && is_counted).then(Size::default);
        self.largest.get(prefix).copied().or(without_keys)
    }

    /// Disjoint prefixes that explain the total. The largest is replaced by its children until there are several.
    pub fn breakdown(&self) -> Vec<(&[u8], Size)> {
        let mut parts = self.children(&self.prefix);
        let mut leaves = Vec::new();
        while parts.len() + leaves.len() < BREAKDOWN_MIN {
            parts.sort_by_key(|(_, size)| size.bytes);
            let Some((prefix, size)) = parts.pop() else {
                break;
            };
            let children = self.children(prefix);
            // Otherwise most of its bytes would disappear from the list.
            let bytes: u64 = children.iter().map(|(_, size)| size.bytes).sum();
            match bytes >= size.bytes - size.bytes / 10 {
                true => parts.extend(children),
                false => leaves.push((prefix, size)),
            }
        }
        parts.extend(leaves);
        parts
    }

    fn children(&self, parent: &[u8]) -> Vec<(&[u8], Size)> {
        let after = (Bound::Excluded(parent), Bound::Unbounded);
        let below = self.largest.range::<[u8], _>(after);
        let mut children: Vec<(&[u8], Size)> = Vec::new();
        for (prefix, size) in below.take_while(|(prefix, _)| prefix.starts_with(parent)) {
            if children
                .last()
                .is_none_or(|(last, _)| !prefix.starts_with(last))
            {
                children.push((prefix, *size));
            }
        }
        children
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn sizes(keys: impl IntoIterator<Item = String>) -> PrefixSizes {
        let mut counter = SizeCounter::new(b"");
        for key in keys.into_iter().collect::<BTreeSet<_>>() {
            counter.add(key.as_bytes(), 10);
        }
        counter.finish()
    }

    fn names(sizes: &PrefixSizes) -> BTreeSet<&[u8]> {
        sizes
            .breakdown()
            .into_iter()
            .map(|(name, _)| name)
            .collect()
    }

    #[test]
    fn a_breakdown_of_kubernetes_keys_names_resource_types() {
        let types = (0..10).map(|kind| format!("/registry/kind{kind}/default/a"));
        let pods = (0..100).map(|pod| format!("/registry/pods/namespace{pod}/a"));
        let sizes = sizes(types.chain(pods).chain(["compact_rev_key".to_owned()]));
        assert_eq!(names(&sizes).len(), 11);
        assert!(names(&sizes).contains(&b"/registry/pods/"[..]));
    }

    #[test]
    fn a_million_prefixes_take_bounded_memory_and_hide_no_large_one() {
        let mut counter = SizeCounter::new(b"");
        for number in 0..1_000_000 {
            let bytes = if number == 7 { 5000 } else { 10 };
            counter.add(format!("a/{number:07}/key").as_bytes(), bytes);
            assert!(counter.closed.len() < 4 * KEPT);
        }
        let sizes = counter.finish();
        assert_eq!(sizes.get(b"a/0000007/").map(|size| size.bytes), Some(5000));
        assert_eq!(sizes.get(b"a/").map(|size| size.keys), Some(1_000_000));
        assert_eq!(sizes.get(b"b/"), None, "it may have been discarded");
        assert_eq!(names(&sizes), BTreeSet::from([&b"a/"[..]]));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn sizes_are_exact_and_a_breakdown_is_disjoint(keys in prop::collection::btree_set("[ab/]{1,14}", 0..60)) {
            let sizes = sizes(keys.clone());
            let count = |prefix: &[u8]| keys.iter().filter(|key| key.as_bytes().starts_with(prefix)).count() as u64;
            for prefix in keys.iter().flat_map(|key| (0..=key.len()).map(|end| &key.as_bytes()[..end])) {
                prop_assert!(sizes.get(prefix).is_none_or(|size| size.keys == count(prefix)));
            }
            let parts = sizes.breakdown();
            for (prefix, size) in &parts {
                prop_assert_eq!(size.keys, count(prefix));
                prop_assert_eq!(parts.iter().filter(|(other, _)| other.starts_with(prefix)).count(), 1);
            }
        }
    }
}
