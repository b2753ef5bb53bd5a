//! Key ranges.

use crate::row_key;

/// A range of keys, given by etcd's `key` and `range_end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    from: Vec<u8>,
    end: End,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum End {
    /// `from` is the only key.
    Single,
    Before(Vec<u8>),
    Unbounded,
}

/// The smallest key. As `range_end` it means that the range has no end.
const ZERO: &[u8] = &[0];

/// The smallest key behind all that begin with `prefix`; `None`: there is none.
pub(crate) fn behind(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut behind = prefix.to_vec();
    while let Some(last) = behind.pop() {
        if let Some(next) = last.checked_add(1) {
            behind.push(next);
            return Some(behind);
        }
    }
    None
}

impl KeyRange {
    /// `range_end` is the key behind the last one. If it is empty, the range is `key` alone; a single zero byte means
    /// no end. A range that ends before it begins is empty.
    pub fn new(key: &[u8], range_end: &[u8]) -> Self {
        Self {
            from: key.to_vec(),
            end: match range_end {
                [] => End::Single,
                ZERO => End::Unbounded,
                end => End::Before(end.to_vec()),
            },
        }
    }

    /// Every key.
    pub(crate) fn all() -> Self {
        Self::new(ZERO, ZERO)
    }

    /// The keys with a prefix, from the key `from` on.
    pub fn of_prefix(prefix: &[u8], from: &[u8]) -> Self {
        Self {
            from: from.max(prefix).to_vec(),
            end: behind(prefix).map_or(End::Unbounded, End::Before),
        }
    }

    /// Whether `key` is in it.
    pub fn holds(&self, key: &[u8]) -> bool {
        let from = self.from.as_slice();
        match &self.end {
            End::Single => from == key,
            End::Before(end) => from <= key && key < end.as_slice(),
            End::Unbounded => from <= key,
        }
    }

    /// The key, if the range is of a single one.
    pub fn single(&self) -> Option<&[u8]> {
        (self.end == End::Single).then_some(self.from.as_slice())
    }

    /// Its smallest possible key.
    pub fn first(&self) -> &[u8] {
        &self.from
    }

    /// Its end, as [`new`](Self::new) takes it.
    pub fn range_end(&self) -> &[u8] {
        match &self.end {
            End::Single => &[],
            End::Before(end) => end,
            End::Unbounded => ZERO,
        }
    }

    /// Bytes of its bounds.
    pub(crate) fn bounds_bytes(&self) -> usize {
        let end = match &self.end {
            End::Single | End::Unbounded => 0,
            End::Before(end) => end.len(),
        };
        self.from.len() + end
    }

    /// Whether all keys that it can have begin with `prefix`.
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        let ends_in_time = match &self.end {
            End::Single => true,
            End::Before(end) => behind(prefix).is_none_or(|behind| *end <= behind),
            End::Unbounded => behind(prefix).is_none(),
        };
        ends_in_time && self.from.starts_with(prefix)
    }

    /// Whether `rest` is the last part of this range.
    pub(crate) fn ends_with(&self, rest: &Self) -> bool {
        let begins_before_the_end = match &self.end {
            End::Single => false,
            End::Before(end) => rest.from <= *end,
            End::Unbounded => true,
        };
        begins_before_the_end && self.end == rest.end && self.from <= rest.from
    }

    /// The part before `rest`, if `rest` is the last part of this range.
    pub(crate) fn before(&self, rest: &Self) -> Option<Self> {
        self.ends_with(rest).then(|| Self {
            from: self.from.clone(),
            end: End::Before(rest.from.clone()),
        })
    }

    /// The part up to the key `last`, and the part behind it.
    pub(crate) fn split_behind(&self, last: &[u8]) -> (Self, Self) {
        let next = [last, ZERO].concat();
        let until = Self {
            from: self.from.clone(),
            end: End::Before(next.clone()),
        };
        let behind = Self {
            from: next,
            end: self.end.clone(),
        };
        (until, behind)
    }

    /// Whether it has all possible keys.
    pub(crate) fn is_all(&self) -> bool {
        self.end == End::Unbounded && self.from.as_slice() <= ZERO
    }

    /// Bounds of the rows of present keys.
    pub(crate) fn live_rows(&self) -> (Vec<u8>, Vec<u8>) {
        let from = row_key::live(&self.from);
        let to = match &self.end {
            End::Single => [from.as_slice(), ZERO].concat(),
            End::Before(end) => row_key::live(end),
            End::Unbounded => row_key::live_end(),
        };
        (from, to)
    }

    /// The range whose [`live_rows`](Self::live_rows) these are, if they are not of a single key.
    pub(crate) fn of_rows(from: &[u8], to: &[u8]) -> Self {
        let end = if to == row_key::live_end() {
            End::Unbounded
        } else {
            End::Before(row_key::live_key(to).to_vec())
        };
        Self {
            from: row_key::live_key(from).to_vec(),
            end,
        }
    }

    /// Bounds of the rows of past keys.
    pub(crate) fn past_rows(&self) -> (Vec<u8>, Vec<u8>) {
        let to = match &self.end {
            End::Single => row_key::past_behind(&self.from),
            End::Before(end) => row_key::past_from(end),
            End::Unbounded => row_key::past_end(),
        };
        (row_key::past_from(&self.from), to)
    }
}
