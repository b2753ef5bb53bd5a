//! A cache of key counts for paginated range reads.
//!
//! Every response includes the number of keys in its range, regardless of its limit. Without a cache, paging through a
//! million keys would count all remaining keys for every page. The remaining range always has the same end, so its
//! count can be derived from an earlier page's count and the keys and changes in between.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::key_range::KeyRange;
use crate::limited_rows::scan_limited;
use crate::log::{Change, Changes, Head};
use crate::row_key;
use crate::rows::{Rows, decode, scan};
use crate::versions::{each_at, each_live};

/// Ranges with fewer keys are not remembered: counting them again is quick.
const KEYS_MIN: u64 = 1000;
/// Most counts that are remembered, the newest ones.
const COUNTS_MAX: usize = 128;
/// Most bytes that the bounds of a remembered range may have together.
const BOUNDS_BYTES_MAX: usize = 4096;
/// Rows that are read in the first attempt to derive a count from an earlier one, and then to count again.
const ROWS_AT_FIRST: u64 = 1000;

/// Counts of long ranges, for [`range()`](crate::range()). They only save time: the rows give the same counts.
#[derive(Debug)]
pub struct RangeCounts {
    keys_min: u64,
    newest: Mutex<VecDeque<Counted>>,
}

#[derive(Clone, Debug)]
struct Counted {
    keys: KeyRange,
    revision: i64,
    /// `Head.copies` at that time. Until this changes, the keys of a revision stay the same.
    copies: u64,
    count: u64,
}

impl Default for RangeCounts {
    fn default() -> Self {
        Self::remembering(KEYS_MIN)
    }
}

impl RangeCounts {
    /// Remembers ranges with at least `keys_min` keys.
    pub(crate) fn remembering(keys_min: u64) -> Self {
        Self {
            keys_min,
            newest: Mutex::default(),
        }
    }

    /// The same as [`count`], but faster if a range with the same end was counted recently.
    pub(crate) fn count(
        &self,
        rows: &dyn Rows,
        head: &Head,
        revision: i64,
        keys: &KeyRange,
    ) -> io::Result<u64> {
        let near = match is_whole(head, revision, keys) {
            true => None,
            false => self.nearest(head, revision, keys),
        };
        let count = match near {
            Some(near) => near.count_rest(rows, head, revision, keys)?,
            None => count(rows, head, revision, keys)?,
        };
        self.remember(head, revision, keys, count);
        Ok(count)
    }

    fn newest(&self) -> MutexGuard<'_, VecDeque<Counted>> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The remembered count to start from: of the same revision if possible, then the one with the fewest keys in
    /// between.
    fn nearest(&self, head: &Head, revision: i64, keys: &KeyRange) -> Option<Counted> {
        let newest = self.newest();
        // These rows may be older than those that others have counted.
        let known = newest
            .iter()
            .filter(|it| it.copies == head.copies && it.revision <= head.revision);
        let leading = known.filter(|it| it.keys.ends_with(keys));
        let nearest = leading.max_by(|one, other| {
            let is_same = |it: &Counted| it.revision == revision;
            let by_revision = is_same(one).cmp(&is_same(other));
            by_revision.then_with(|| one.keys.first().cmp(other.keys.first()))
        });
        nearest.cloned()
    }

    /// Remembers the number of keys that a range has at a revision, unless it is quick to count them again.
    pub(crate) fn remember(&self, head: &Head, revision: i64, keys: &KeyRange, count: u64) {
        if count < self.keys_min || keys.bounds_bytes() > BOUNDS_BYTES_MAX {
            return;
        }
        let mut newest = self.newest();
        newest.retain(|it| it.keys != *keys);
        if newest.len() >= COUNTS_MAX {
            newest.pop_front();
        }
        newest.push_back(Counted {
            keys: keys.clone(),
            revision,
            copies: head.copies,
            count,
        });
    }
}

impl Counted {
    /// The number of keys in a range with the same end: from the difference, or by counting again if that is faster.
    fn count_rest(
        &self,
        rows: &dyn Rows,
        head: &Head,
        revision: i64,
        keys: &KeyRange,
    ) -> io::Result<u64> {
        let mut rows_max = ROWS_AT_FIRST;
        loop {
            let by_difference = |rows: &dyn Rows| self.subtract(rows, head, revision, keys);
            if let Some(Some(count)) = scan_limited(rows, rows_max, by_difference)? {
                return Ok(count);
            }
            let anew = |rows: &dyn Rows| count(rows, head, revision, keys);
            if let Some(count) = scan_limited(rows, rows_max, anew)? {
                return Ok(count);
            }
            rows_max = rows_max.saturating_mul(8);
        }
    }

    /// The same from the difference only. `None`: changes in between are no longer stored.
    fn subtract(
        &self,
        rows: &dyn Rows,
        head: &Head,
        revision: i64,
        keys: &KeyRange,
    ) -> io::Result<Option<u64>> {
        let Some(passed) = self.keys.before(keys) else {
            return Ok(None);
        };
        let Some(growth) = growth(rows, head, self.revision, revision, &self.keys)? else {
            return Ok(None);
        };
        let passed = count(rows, head, revision, &passed)?;
        let there = self.count.checked_add_signed(growth);
        Ok(there.and_then(|there| there.checked_sub(passed)))
    }
}

/// Whether the range is all present keys, whose number is in the head.
fn is_whole(head: &Head, revision: i64, keys: &KeyRange) -> bool {
    revision == head.revision && keys.is_all()
}

/// How many keys a range had at a revision, which is not compacted. It reads each key, but not its value.
pub(crate) fn count(
    rows: &dyn Rows,
    head: &Head,
    revision: i64,
    keys: &KeyRange,
) -> io::Result<u64> {
    if is_whole(head, revision, keys) {
        return Ok(head.keys);
    }
    let mut count = 0;
    if revision == head.revision {
        each_live(rows, keys, |_| {
            count += 1;
            Ok(ControlFlow::Continue(()))
        })?;
    } else {
        each_at(rows, keys, revision, |_| {
            count += 1;
            Ok(())
        })?;
    }
    Ok(count)
}

/// By how many keys a change increases their number.
pub(crate) fn growth_by(change: &Change) -> i64 {
    match (change.is_delete, change.replaced) {
        (true, _) => -1,
        (false, 0) => 1,
        (false, _) => 0,
    }
}

/// By how many keys the number in a range grows between two revisions, of which `to` may be the earlier. `None`:
/// changes in between are no longer stored.
fn growth(
    rows: &dyn Rows,
    head: &Head,
    from: i64,
    to: i64,
    keys: &KeyRange,
) -> io::Result<Option<i64>> {
    let (earlier, later) = (from.min(to), from.max(to));
    if earlier == later {
        return Ok(Some(0));
    }
    // The changes of the compacted revision itself are still stored.
    let first = earlier.saturating_add(1);
    if first < head.compacted {
        return Ok(None);
    }
    let mut growth = 0;
    let first = row_key::changes_from(first);
    let end = row_key::changes_from(later.saturating_add(1));
    scan(rows, &first, &end, |_, row| {
        let changes: Changes = decode(row)?;
        for change in changes.changes {
            if keys.holds(&change.key) {
                growth += growth_by(&change);
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Some(if to < from { -growth } else { growth }))
}
