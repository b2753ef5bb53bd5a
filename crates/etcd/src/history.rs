//! Retention and compaction of MVCC history.

use std::io;
use std::ops::ControlFlow;

use crate::api::{CompactionRequest, CompactionResponse};
use crate::draft::Draft;
use crate::log::{Changes, Head, KeyMetadata, Skip, Trim};
use crate::refusal::{DecideResult, EtcdRefusal};
use crate::rows::{Rows, decode, scan};
use crate::versions::{self, odd_key};
use crate::{range, row_key};

/// Highest revision that can be skipped to. There is always a next one, because no store gets here by its own changes.
pub(crate) const REVISION_MAX: i64 = 1 << 62;

/// Most rows that [`outdated`] reads.
const ROWS_LOOKED_AT: usize = 10_000;

/// How much history is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryRetention {
    /// Changes before this time are forgotten, in milliseconds since the Unix epoch.
    pub oldest_ms: u64,
    /// Most bytes of history; see `Head.past_bytes`.
    pub bytes_max: u64,
    /// Changes before this revision are forgotten; 0 = no limit.
    pub oldest_revision: i64,
}

/// Forgets the history before a revision. The keys and changes of that revision can still be read.
pub(crate) fn compact(
    draft: &mut Draft<'_>,
    request: &CompactionRequest,
) -> DecideResult<CompactionResponse> {
    if request.revision <= versions::compacted(&draft.head) {
        return Err(EtcdRefusal::Compacted.into());
    }
    if request.revision > draft.head.revision {
        return Err(EtcdRefusal::FutureRevision.into());
    }
    draft.head.compacted = request.revision;
    Ok(CompactionResponse {
        header: range::header(&draft.head),
    })
}

/// The revision to compact to, so that history is no older and no larger than `keep` allows; `None`: nothing to do.
///
/// It reads a limited number of rows: call it again after compacting. While `Trim` has work left, which still counts as
/// history, it returns `None`.
pub fn outdated(rows: &dyn Rows, keep: &HistoryRetention) -> io::Result<Option<i64>> {
    let head = versions::head(rows)?;
    if !is_trimmed(&head) {
        return Ok(None);
    }
    let mut too_much = head.past_bytes.saturating_sub(keep.bytes_max);
    let undated_ms = first_time_after(rows, &head)?;
    let mut last = 0;
    let mut left = ROWS_LOOKED_AT;
    let from = row_key::changes_from(head.compacted);
    scan(rows, &from, &row_key::changes_end(), |at, row| {
        let changes: Changes = decode(row)?;
        let revision = row_key::changes_revision(at).ok_or_else(|| odd_key(at))?;
        let at_ms = if revision <= head.undated {
            undated_ms
        } else {
            changes.at_ms
        };
        let is_kept = at_ms >= keep.oldest_ms && revision >= keep.oldest_revision;
        if left == 0 || (is_kept && too_much == 0) {
            return Ok(ControlFlow::Break(()));
        }
        left -= 1;
        too_much = too_much.saturating_sub(changes.past_bytes);
        last = revision;
        Ok(ControlFlow::Continue(()))
    })?;
    // A compacted revision keeps its own changes, so compact to the next one, if there is one.
    let revision = last.saturating_add(1).min(head.revision);
    Ok((last > 0 && revision > head.compacted).then_some(revision))
}

/// The time that counts for history that was imported without one: that of the next change, if there is any yet.
fn first_time_after(rows: &dyn Rows, head: &Head) -> io::Result<u64> {
    let mut at_ms = u64::MAX;
    if head.undated > 0 && head.undated >= head.compacted {
        let from = row_key::changes_from(head.undated + 1);
        scan(rows, &from, &row_key::changes_end(), |_, row| {
            at_ms = decode::<Changes>(row)?.at_ms;
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok(at_ms)
}

/// Whether `Trim` has no work left.
pub fn is_trimmed(head: &Head) -> bool {
    head.trimmed >= head.compacted && head.tombstones == 0
}

/// Moves keys that tombstones hide to the past. After that it deletes history before the compacted revision, the oldest
/// first.
pub(crate) fn trim(draft: &mut Draft<'_>, trim: &Trim) -> io::Result<()> {
    let mut left = trim.changes.max(1) as usize;
    if draft.head.tombstones > 0 {
        return draft.move_some(left);
    }
    let mut rows = Vec::new();
    let mut trimmed = draft.head.compacted;
    let from = row_key::changes_from(draft.head.trimmed);
    let to = row_key::changes_from(draft.head.compacted);
    scan(&draft.rows, &from, &to, |at, row| {
        if left == 0 {
            trimmed = row_key::changes_revision(at).ok_or_else(|| odd_key(at))?;
            return Ok(ControlFlow::Break(()));
        }
        let revision = row_key::changes_revision(at).ok_or_else(|| odd_key(at))?;
        let changes: Changes = decode(row)?;
        left = left.saturating_sub(changes.changes.len());
        rows.push((at.to_vec(), revision, changes));
        Ok(ControlFlow::Continue(()))
    })?;
    for (at, revision, changes) in rows {
        draft.rows.delete(at);
        for change in changes.changes {
            if change.replaced == 0 {
                continue;
            }
            if change.value_row != 0 {
                draft.rows.delete(row_key::value(change.value_row));
            }
            let past = row_key::past(&change.key, change.replaced);
            if revision >= draft.head.copied || is_until(&draft.rows, &past, revision)? {
                draft.rows.delete(past);
            }
        }
        draft.head.past_bytes = draft.head.past_bytes.saturating_sub(changes.past_bytes);
    }
    draft.head.trimmed = trimmed.max(draft.head.trimmed);
    Ok(())
}

/// Whether a past row still holds the version that `revision` replaced. An imported key may have been put at the same
/// revision and replaced later.
fn is_until(rows: &dyn Rows, past: &[u8], revision: i64) -> io::Result<bool> {
    match rows.get(past)? {
        Some(row) => Ok(decode::<KeyMetadata>(&row[..])?.until == revision),
        None => Ok(false),
    }
}

/// Skips revisions. History before them counts as compacted.
pub(crate) fn skip(draft: &mut Draft<'_>, skip: &Skip) {
    let revisions = i64::try_from(skip.revisions).unwrap_or(REVISION_MAX);
    let revision = draft.head.revision.saturating_add(revisions);
    draft.head.revision = revision.min(REVISION_MAX).max(draft.head.revision);
    draft.head.compacted = draft.head.revision;
}
