//! Finds the largest keys and key prefixes in one pass over sorted keys, in bounded memory.
//!
//! Prefixes end with a separator. The keys of a prefix are adjacent, so its size is exact when its last key has passed,
//! and only then is it kept or discarded.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Add, Bound};

use super::NAME_BYTES_MAX;

/// Prefixes are at most [`NAME_BYTES_MAX`] longer than the counted one, and have at most this many more separators.
const DEPTH_MAX: usize = 8;
/// Prefixes that are kept for having the most bytes, and as many for having the most keys.
const KEPT: usize = 1000;
/// A breakdown goes deeper until it has this many prefixes.
const BREAKDOWN_MIN: usize = 8;
/// The largest prefixes of a breakdown that a response lists.
pub(super) const PARTS_LISTED: usize = 30;
/// How many of the largest keys are kept, and how much of each.
pub(super) const LARGEST_KEYS: usize = 10;
const KEY_BYTES_MAX: usize = 1024;

/// Whether a byte ends a prefix. Dots, dashes and underscores do not: they are common within names.
pub(crate) fn is_separator(byte: u8) -> bool {
    matches!(byte, b'/' | b':' | b'|')
}

/// The size of some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub keys: u64,
    /// Of the keys and their values.
    pub bytes: u64,
}

impl Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// The size of a prefix.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes {
    all: Size,
    /// Of the keys that have no longer prefix.
    direct: Size,
}

#[derive(Debug)]
pub(super) struct LargeKey {
    pub key: Vec<u8>,
    pub is_cut: bool,
    /// Of the key and its value.
    pub bytes: u64,
}

/// Counts the keys with one prefix.
#[derive(Debug)]
pub(super) struct SizeCounter {
    prefix_bytes: usize,
    total: Sizes,
    /// The longest prefix of the last key.
    path: Vec<u8>,
    /// The length of each longer prefix of the last key, and its size without the prefixes that are still open.
    open: Vec<(usize, Sizes)>,
    closed: Vec<(Vec<u8>, Sizes)>,
    has_all: bool,
    /// Most bytes first.
    largest_keys: Vec<LargeKey>,
}

impl SizeCounter {
    pub fn new(prefix: &[u8]) -> Self {
        Self {
            prefix_bytes: prefix.len(),
            total: Sizes::default(),
            path: prefix.to_vec(),
            open: Vec::new(),
            closed: Vec::new(),
            has_all: true,
            largest_keys: Vec::new(),
        }
    }

    pub fn prefix(&self) -> &[u8] {
        &self.path[..self.prefix_bytes]
    }

    /// Adds a key with the counter's prefix, which is greater than all earlier ones.
    pub fn add(&mut self, key: &[u8], bytes: u64) {
        while !self.open.is_empty() && !key.starts_with(&self.path) {
            self.close();
        }
        let end = key.len().min(self.prefix_bytes + NAME_BYTES_MAX);
        let name = key.get(self.path.len()..end).unwrap_or_default();
        for part in name.split_inclusive(|byte| is_separator(*byte)) {
            if self.open.len() == DEPTH_MAX || !part.last().copied().is_some_and(is_separator) {
                break;
            }
            self.path.extend(part);
            self.open.push((self.path.len(), Sizes::default()));
        }
        let (size, sizes) = (Size { keys: 1, bytes }, self.innermost());
        (sizes.all, sizes.direct) = (sizes.all + size, sizes.direct + size);
        let place = self.largest_keys.partition_point(|it| it.bytes >= bytes);
        if place < LARGEST_KEYS {
            let large = LargeKey {
                key: key[..key.len().min(KEY_BYTES_MAX)].to_vec(),
                is_cut: key.len() > KEY_BYTES_MAX,
                bytes,
            };
            self.largest_keys.insert(place, large);
            self.largest_keys.truncate(LARGEST_KEYS);
        }
    }

    fn innermost(&mut self) -> &mut Sizes {
        self.open.last_mut().map_or(&mut self.total, |(_, it)| it)
    }

    fn close(&mut self) {
        let Some((_, sizes)) = self.open.pop() else {
            return;
        };
        let parent = self.innermost();
        parent.all = parent.all + sizes.all;
        self.closed.push((self.path.clone(), sizes));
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
        all.select_nth_unstable_by_key(KEPT, |(name, it)| (Reverse(it.all.bytes), name.len()));
        all[KEPT..]
            .select_nth_unstable_by_key(KEPT, |(name, it)| (Reverse(it.all.keys), name.len()));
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
            largest_keys: self.largest_keys,
        }
    }
}

/// The size of a prefix, and of the largest prefixes and keys below it.
#[derive(Debug)]
pub(super) struct PrefixSizes {
    prefix: Vec<u8>,
    total: Sizes,
    largest: BTreeMap<Vec<u8>, Sizes>,
    /// No prefix was discarded.
    has_all: bool,
    largest_keys: Vec<LargeKey>,
}

/// Disjoint parts of a prefix. They have all its keys, except those of discarded prefixes.
#[derive(Debug, Default)]
pub(super) struct Breakdown<'a> {
    pub prefixes: Vec<(&'a [u8], Size)>,
    /// The keys directly below the prefixes that were divided.
    pub direct: Vec<(&'a [u8], Size)>,
}

fn depth(name: &[u8]) -> usize {
    name.iter().filter(|byte| is_separator(**byte)).count()
}

impl PrefixSizes {
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The size of all keys.
    pub fn total(&self) -> Size {
        self.total.all
    }

    /// Most bytes first.
    pub fn largest_keys(&self) -> &[LargeKey] {
        &self.largest_keys
    }

    fn sizes(&self, prefix: &[u8]) -> Option<Sizes> {
        let name = prefix.strip_prefix(&self.prefix[..])?;
        let Some(last) = name.last() else {
            return Some(self.total);
        };
        let is_counted =
            is_separator(*last) && name.len() <= NAME_BYTES_MAX && depth(name) <= DEPTH_MAX;
        let without_keys = (self.has_all && is_counted).then(Sizes::default);
        self.largest.get(prefix).copied().or(without_keys)
    }

    /// The size of a prefix, if it is known.
    pub fn get(&self, prefix: &[u8]) -> Option<Size> {
        Some(self.sizes(prefix)?.all)
    }

    /// The size of the keys directly below a prefix, if it is known.
    pub fn get_direct(&self, prefix: &[u8]) -> Option<Size> {
        let sizes = self.sizes(prefix)?;
        (depth(&prefix[self.prefix.len()..]) < DEPTH_MAX).then_some(sizes.direct)
    }

    /// Parts that explain the total. The largest is replaced by its own parts until there are several.
    pub fn breakdown(&self) -> Breakdown<'_> {
        let mut found = Breakdown::default();
        found.direct.push((&self.prefix, self.total.direct));
        let mut parts = self.children(&self.prefix);
        while parts.len() + found.prefixes.len() < BREAKDOWN_MIN {
            parts.sort_by_key(|(_, sizes)| sizes.all.bytes);
            let Some((prefix, sizes)) = parts.pop() else {
                break;
            };
            let children = self.children(prefix);
            if self.is_worth_dividing(sizes, &children) {
                found.direct.push((prefix, sizes.direct));
                parts.extend(children);
            } else {
                found.prefixes.push((prefix, sizes.all));
            }
        }
        let parts = parts.into_iter().map(|(name, sizes)| (name, sizes.all));
        found.prefixes.extend(parts);
        found.direct.retain(|(_, size)| size.keys > 0);
        found
    }

    /// Whether the parts of a prefix say more than the prefix. Many small parts would hide how large it is.
    fn is_worth_dividing(&self, parent: Sizes, children: &[(&[u8], Sizes)]) -> bool {
        let mut bytes: Vec<u64> = children.iter().map(|(_, it)| it.all.bytes).collect();
        bytes.sort_unstable_by_key(|bytes| Reverse(*bytes));
        let Some(&largest) = bytes.first() else {
            return false;
        };
        let listed = parent.direct.bytes + bytes.iter().take(PARTS_LISTED).sum::<u64>();
        let (all, total) = (parent.all.bytes, self.total.all.bytes);
        let is_nearly_all = all >= total - total / 5;
        largest >= all / 2 || (is_nearly_all && listed >= all / 2)
    }

    fn children(&self, parent: &[u8]) -> Vec<(&[u8], Sizes)> {
        let after = (Bound::Excluded(parent), Bound::Unbounded);
        let below = self.largest.range::<[u8], _>(after);
        let mut children: Vec<(&[u8], Sizes)> = Vec::new();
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
            .prefixes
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
        fn a_breakdown_is_exact_disjoint_and_complete(keys in prop::collection::btree_set("[ab/:]{1,14}", 0..60)) {
            let sizes = sizes(keys.clone());
            let count = |prefix: &[u8]| keys.iter().filter(|key| key.as_bytes().starts_with(prefix)).count() as u64;
            for prefix in keys.iter().flat_map(|key| (0..=key.len()).map(|end| &key.as_bytes()[..end])) {
                prop_assert!(sizes.get(prefix).is_none_or(|size| size.keys == count(prefix)));
            }
            let Breakdown { prefixes: parts, direct } = sizes.breakdown();
            let sum = parts.iter().chain(&direct).fold(Size::default(), |sum, (_, size)| sum + *size);
            prop_assert_eq!(sum, sizes.total());
            for (prefix, size) in &parts {
                prop_assert_eq!(size.keys, count(prefix));
                prop_assert_eq!(parts.iter().filter(|(other, _)| other.starts_with(prefix)).count(), 1);
            }
        }
    }
}
