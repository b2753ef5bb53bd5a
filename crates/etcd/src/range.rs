//! Range.

mod cursor;
mod gathered;
mod memory;
mod wire;

use std::io;
use std::ops::ControlFlow;

use crate::api::{RangeRequest, RangeResponse, ResponseHeader};
use crate::counts::RangeCounts;
use crate::key_range::KeyRange;
use crate::log::Head;
use crate::refusal::{DecideResult, EtcdRefusal, into_refusal};
use crate::rows::{Rows, VisibleRows};
use crate::versions::{self, each_live, each_past};

use gathered::RangeCollector;

pub use cursor::RangeCursor;
pub(crate) use gathered::AnswerSize;
pub use memory::{RESPONSE_MEMORY_MAX, response_memory};
pub(crate) use wire::WireKey;

/// Present keys that are read before the past keys between them are.
const PART_KEYS: usize = 1000;
/// Most bytes of keys in a response that is built whole. Apply rejects a transaction by it, so it must not change.
pub const ANSWER_BYTES_MAX: usize = 256 << 20;

/// The keys of a range, at the newest revision or an earlier one. `counts` belong to the same store.
pub fn range(
    rows: &dyn Rows,
    counts: &RangeCounts,
    request: &RangeRequest,
) -> io::Result<Result<RangeResponse, EtcdRefusal>> {
    let head = versions::head(rows)?;
    let rows = &VisibleRows::new(rows, &head)?;
    let count = |revision, keys: &KeyRange| counts.count(rows, &head, revision, keys);
    into_refusal(answer(rows, &head, request, &count, ANSWER_BYTES_MAX))
}

/// The header of an answer from a store with this head.
pub(crate) fn header(head: &Head) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision: head.revision,
        ..ResponseHeader::default()
    })
}

/// How many keys a range has at a revision.
pub(crate) type Count<'a> = &'a dyn Fn(i64, &KeyRange) -> io::Result<u64>;

/// The same as [`range`], for rows with this head. `count` is called when not all keys of the range were read. The keys
/// in the answer may have `bytes_max` bytes.
pub(crate) fn answer(
    rows: &dyn Rows,
    head: &Head,
    request: &RangeRequest,
    count: Count<'_>,
    bytes_max: usize,
) -> DecideResult<RangeResponse> {
    let revision = revision(head, request)?;
    let keys = KeyRange::new(&request.key, &request.range_end);
    let mut gathered = RangeCollector::new(request, bytes_max);
    let whole = gather(rows, head, revision, &keys, &mut gathered)?;
    let (kvs, more) = gathered.answer()?;
    let count = match whole {
        Some(count) => count,
        None => count(revision, &keys)?,
    };
    Ok(RangeResponse {
        header: header(head),
        kvs,
        more,
        count: count as i64,
    })
}

/// The size of the keys in the result of [`answer`]. It refuses the same requests.
pub(crate) fn size(
    rows: &dyn Rows,
    head: &Head,
    request: &RangeRequest,
    bytes_max: usize,
) -> DecideResult<AnswerSize> {
    let revision = revision(head, request)?;
    let keys = KeyRange::new(&request.key, &request.range_end);
    let mut gathered = RangeCollector::measured(request, bytes_max);
    gather(rows, head, revision, &keys, &mut gathered)?;
    Ok(gathered.size()?)
}

/// The revision that a request asks for.
fn revision(head: &Head, request: &RangeRequest) -> DecideResult<i64> {
    if request.revision > head.revision {
        return Err(EtcdRefusal::FutureRevision.into());
    }
    if request.revision > 0 && request.revision < head.compacted {
        return Err(EtcdRefusal::Compacted.into());
    }
    Ok(match request.revision {
        ..=0 => head.revision,
        revision => revision,
    })
}

/// Collects keys until no further one can be in the answer. Returns the number of keys if it has read all.
fn gather(
    rows: &dyn Rows,
    head: &Head,
    revision: i64,
    keys: &KeyRange,
    gathered: &mut RangeCollector<'_>,
) -> io::Result<Option<u64>> {
    if gathered.is_full() {
        Ok(None)
    } else if revision == head.revision {
        gather_live(rows, keys, gathered)
    } else {
        gather_past(rows, revision, keys, gathered)
    }
}

/// The same as [`gather`], for present keys.
fn gather_live(
    rows: &dyn Rows,
    keys: &KeyRange,
    gathered: &mut RangeCollector<'_>,
) -> io::Result<Option<u64>> {
    let mut count = 0;
    each_live(rows, keys, |row| {
        count += 1;
        gathered.add(row)?;
        Ok(if gathered.is_full() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    Ok((!gathered.is_full()).then_some(count))
}

/// The same for keys as they were at `revision`. Replaced and deleted versions must be merged with present keys, and
/// both may be many, so this goes on part by part.
fn gather_past(
    rows: &dyn Rows,
    revision: i64,
    keys: &KeyRange,
    gathered: &mut RangeCollector<'_>,
) -> io::Result<Option<u64>> {
    let mut replaced = gathered.another();
    let mut count = 0;
    let mut rest = Some(keys.clone());
    while let Some(range) = rest {
        let (mut looked_at, mut last) = (0, None);
        each_live(rows, &range, |row| {
            looked_at += 1;
            if row.metadata()?.mod_revision <= revision {
                count += 1;
                gathered.add(row)?;
            }
            if gathered.is_full() || looked_at == PART_KEYS {
                last = Some(row.key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let (part, behind) = match last {
            Some(last) => {
                let (part, behind) = range.split_behind(&last);
                (part, Some(behind))
            }
            None => (range, None),
        };
        each_past(rows, &part, revision, |row| {
            count += 1;
            replaced.add(row)?;
            Ok(if replaced.is_full() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        rest = behind.filter(|_| !gathered.is_full() && !replaced.is_full());
    }
    let is_whole = !gathered.is_full() && !replaced.is_full();
    gathered.join(replaced);
    Ok(is_whole.then_some(count))
}
