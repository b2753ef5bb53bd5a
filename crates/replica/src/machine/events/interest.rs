//! An index of watches by key. A lookup's cost depends on the number of matching watches, not on the total.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use bytes::Bytes;
use quorate_etcd::KeyRange;
use rb_interval_map::{Interval, IntervalMap};
use slab::Slab;

/// The keys of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchKeys {
    /// One key.
    One(Bytes),
    /// The keys from the first edge up to but not including the second.
    Range(Range<Edge>),
}

/// Where a range begins or ends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edge {
    /// At a key.
    Key(Bytes),
    /// After every key.
    End,
}

/// Means in requests that a range has no end.
const NO_END: &[u8] = &[0];

impl Edge {
    fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Key(key) => key,
            Self::End => NO_END,
        }
    }
}

impl WatchKeys {
    /// The key and the range end, as in a request.
    pub fn as_requested(&self) -> (&[u8], &[u8]) {
        match self {
            Self::One(key) => (key, &[]),
            Self::Range(range) => (range.start.as_bytes(), range.end.as_bytes()),
        }
    }

    /// The keys that `key` and `range_end` of a request mean, copied out of it. `None`: the range is empty.
    pub fn new(key: &[u8], range_end: &[u8]) -> Option<Self> {
        // An empty key means the smallest one.
        let key = if key.is_empty() { &[0][..] } else { key };
        let key = Bytes::copy_from_slice(key);
        let end = match range_end {
            [] => return Some(Self::One(key)),
            NO_END => Edge::End,
            end => Edge::Key(Bytes::copy_from_slice(end)),
        };
        let range = Edge::Key(key)..end;
        (!range.is_empty()).then_some(Self::Range(range))
    }

    /// The same keys as a range.
    pub fn to_range(&self) -> KeyRange {
        match self {
            Self::One(key) => KeyRange::new(key, &[]),
            Self::Range(range) => KeyRange::new(range.start.as_bytes(), range.end.as_bytes()),
        }
    }

    /// Bytes of the key, or of the edges of the range.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::One(key) => key.len(),
            Self::Range(range) => range.start.as_bytes().len() + range.end.as_bytes().len(),
        }
    }
}

/// An index of watchers by key. Watchers of the same keys are a group, which has a number.
#[derive(Debug)]
pub struct WatchIndex<T> {
    groups: Slab<Group<T>>,
    keys: HashMap<Bytes, usize>,
    ranges: IntervalMap<Edge, usize>,
}

#[derive(Debug)]
struct Group<T> {
    keys: WatchKeys,
    members: BTreeSet<T>,
}

/// The range must not be empty, which [`WatchKeys::new`] ensures.
fn interval(range: &Range<Edge>) -> Interval<Edge> {
    Interval::new(range.start.clone(), range.end.clone())
}

/// The groups whose ranges overlap a non-empty range. Generic so that a test can count the comparisons.
fn overlapping<E: Ord>(
    ranges: &IntervalMap<E, usize>,
    with: Range<E>,
) -> impl Iterator<Item = usize> {
    let found = ranges.find_all_overlap(&Interval::new(with.start, with.end));
    found.into_iter().map(|(_, group)| *group)
}

impl<T> Default for WatchIndex<T> {
    fn default() -> Self {
        Self {
            groups: Slab::new(),
            keys: HashMap::new(),
            ranges: IntervalMap::default(),
        }
    }
}

impl<T: Copy + Ord> WatchIndex<T> {
    /// Adds a watcher of these keys. Returns whether it is the first one.
    pub(super) fn add(&mut self, keys: &WatchKeys, who: T) -> bool {
        if let Some(group) = self.group(keys) {
            self.groups[group].members.insert(who);
            return false;
        }
        let group = self.groups.insert(Group {
            keys: keys.clone(),
            members: BTreeSet::from([who]),
        });
        match keys {
            WatchKeys::One(key) => {
                self.keys.insert(key.clone(), group);
            }
            WatchKeys::Range(range) => {
                self.ranges.insert(interval(range), group);
            }
        }
        true
    }

    /// Removes a watcher of these keys. Returns whether it was the last one.
    pub(super) fn remove(&mut self, keys: &WatchKeys, who: T) -> bool {
        let Some(group) = self.group(keys) else {
            return false;
        };
        let members = &mut self.groups[group].members;
        members.remove(&who);
        if !members.is_empty() {
            return false;
        }
        self.groups.remove(group);
        match keys {
            WatchKeys::One(key) => self.keys.remove(key),
            WatchKeys::Range(range) => self.ranges.remove(&interval(range)),
        };
        true
    }

    fn group(&self, keys: &WatchKeys) -> Option<usize> {
        let group = match keys {
            WatchKeys::One(key) => self.keys.get(key),
            WatchKeys::Range(range) => self.ranges.get(&interval(range)),
        };
        group.copied()
    }

    /// Calls `each` with the number of each group that watches a key.
    pub fn find(&self, key: &[u8], mut each: impl FnMut(usize)) {
        if let Some(group) = self.keys.get(key) {
            each(*group);
        }
        if self.ranges.is_empty() {
            return;
        }
        let next = Bytes::from([key, &[0][..]].concat());
        let only_key = Edge::Key(next.slice(..key.len()))..Edge::Key(next);
        overlapping(&self.ranges, only_key).for_each(each);
    }

    /// Whether anybody watches a key.
    pub fn is_wanted(&self, key: &Bytes) -> bool {
        let mut is_wanted = false;
        self.find(key, |_| is_wanted = true);
        is_wanted
    }

    /// The keys of all groups; nothing if there are more than `most` groups.
    pub fn ranges(&self, most: usize) -> Vec<KeyRange> {
        if self.groups.len() > most {
            return Vec::new();
        }
        self.groups().map(WatchKeys::to_range).collect()
    }

    /// The watchers in a group.
    pub fn members(&self, group: usize) -> &BTreeSet<T> {
        &self.groups[group].members
    }

    /// The keys of each group.
    pub(super) fn groups(&self) -> impl Iterator<Item = &WatchKeys> {
        self.groups.iter().map(|(_, group)| &group.keys)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Ordering;

    use proptest::prelude::*;

    use super::*;

    /// Whether a range has a key, by etcd's documentation.
    fn holds(key: &[u8], range_end: &[u8], one: &[u8]) -> bool {
        match range_end {
            [] => one == key,
            [0] => one >= key,
            end => one >= key && one < end,
        }
    }

    fn found(interest: &WatchIndex<usize>, key: &[u8]) -> BTreeSet<usize> {
        let mut found = BTreeSet::new();
        interest.find(&Bytes::copy_from_slice(key), |group| {
            found.extend(interest.members(group));
        });
        found
    }

    #[test]
    fn a_range_without_keys_is_none() {
        assert_eq!(WatchKeys::new(b"b", b"a"), None);
        assert_eq!(WatchKeys::new(b"b", b"b"), None);
        assert_eq!(
            WatchKeys::new(b"", b""),
            Some(WatchKeys::One(Bytes::from_static(&[0])))
        );
        assert!(WatchKeys::new(b"b", b"b\0").is_some());
    }

    thread_local!(static COMPARISONS: Cell<usize> = const { Cell::new(0) });

    #[derive(PartialEq, Eq)]
    struct Counted(usize);

    impl Ord for Counted {
        fn cmp(&self, other: &Self) -> Ordering {
            COMPARISONS.set(COMPARISONS.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Counted {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    #[test]
    fn a_lookup_skips_the_ranges_on_both_sides_of_its_key() {
        let mut ranges = IntervalMap::default();
        for group in 1..=50_000 {
            let start = group * 10;
            ranges.insert(Interval::new(Counted(start), Counted(start + 5)), group);
        }
        for (key, expected) in [
            (0, None),
            (250_001, Some(25_000)),
            (250_007, None),
            (600_000, None),
        ] {
            COMPARISONS.set(0);
            let found: Vec<_> = overlapping(&ranges, Counted(key)..Counted(key + 1)).collect();
            assert_eq!(found, Vec::from_iter(expected));
            assert!(COMPARISONS.get() < 300, "{} for {key}", COMPARISONS.get());
        }
    }

    proptest! {
        #[test]
        fn who_wants_a_key_is_found(
            wanted in prop::collection::vec(("[a-c]{1,3}", "[a-c]{0,3}|\0", any::<bool>()), 0..200),
            keys in prop::collection::vec("[a-d]{1,4}", 1..20),
        ) {
            let mut interest = WatchIndex::default();
            let named = |(key, end, _): &(String, String, bool)| WatchKeys::new(key.as_bytes(), end.as_bytes());
            for (who, one) in wanted.iter().enumerate() {
                if let Some(keys) = named(one) {
                    interest.add(&keys, who);
                }
            }
            for (who, one) in wanted.iter().enumerate() {
                if let Some(keys) = named(one) && !one.2 {
                    interest.remove(&keys, who);
                }
            }
            for key in keys {
                let expected = wanted.iter().enumerate().filter(|(_, (from, end, stays))| {
                    *stays && holds(from.as_bytes(), end.as_bytes(), key.as_bytes())
                });
                let expected: BTreeSet<usize> = expected.map(|(who, _)| who).collect();
                prop_assert_eq!(found(&interest, key.as_bytes()), expected);
            }
            let stays = |one: &(String, String, bool)| one.2 && named(one).is_some();
            prop_assert_eq!(interest.groups().next().is_none(), !wanted.iter().any(stays));
        }
    }
}
