//! Row TTL (`docs/rules.md` §11). Every rewrite of a segment removes expired rows. This planner decides whether expiry
//! alone justifies rewriting or dropping a segment.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::compact::{CompactionGroup, GroupPlan, Packing, PlannedCompaction, SkipReason, planned};
use super::{Measure, PlanPolicy, PlanReason};
use crate::model::Segment;
use crate::pb::{self, CompactionKind, LogKind};
use crate::state::State;
use crate::text::{bytes, format_permille};
use crate::time::Ts;
use crate::validation::latest;

/// How long the rows of a collection live, in seconds; 0 = for ever. Milvus's name.
pub const TTL: &str = "collection.ttl.seconds";

/// When expired rows are worth a rewrite. Their least part of a segment's rows is that of deleted rows:
/// [`delete_ratio_permille`](super::compact::CompactPolicy::delete_ratio_permille).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiryPolicy {
    /// Bytes of expired rows above which a segment is rewritten (`compaction.single.expiredlog.maxsize`).
    pub bytes_max: u64,
}

impl Default for ExpiryPolicy {
    fn default() -> Self {
        Self {
            bytes_max: 10 << 20,
        }
    }
}

/// How long the rows of a collection live; `None`: for ever.
pub fn ttl_ms(row: &pb::CollectionRow) -> Option<u64> {
    let mut own = row.own.as_ref()?.properties.iter();
    let seconds = own.find(|own| own.key == TTL)?.value;
    (seconds > 0).then(|| seconds.saturating_mul(1000))
}

/// A collection's TTL in seconds; 0 = none.
pub fn ttl_seconds(row: &pb::CollectionRow) -> u64 {
    ttl_ms(row).unwrap_or(0) / 1000
}

/// A TTL in seconds, for messages.
pub fn format_ttl(seconds: u64) -> String {
    match seconds {
        0 => "none".to_owned(),
        _ => format!("{seconds} s"),
    }
}

/// The command that gives a collection this TTL; 0 = none.
pub fn set_ttl(id: i64, seconds: u64) -> pb::AlterCollection {
    let key = TTL.to_owned();
    let (set, unset) = match seconds {
        0 => (Vec::new(), vec![key]),
        value => (vec![pb::Property { key, value }], Vec::new()),
    };
    pb::AlterCollection { id, set, unset }
}

/// Estimates how many of the `missing` rows of a compaction had expired, which Milvus's data nodes do not report.
/// `certain` rows had expired by their binlogs' timestamps. `None`: all of them, because there were no deletes.
pub fn estimate_expired(
    inputs: &[&Segment],
    before: Ts,
    certain: i64,
    missing: i64,
) -> Option<i64> {
    let deletes = inputs
        .iter()
        .map(|it| it.delta_rows)
        .fold(0, i64::saturating_add);
    (deletes > 0).then(|| match inputs.iter().any(|it| it.oldest_row() < before) {
        true => missing
            .saturating_sub(deletes)
            .max(certain)
            .min(missing)
            .max(0),
        false => 0,
    })
}

/// Rows of a collection with a lower timestamp have expired at `now`, by agreed time. Zero: none have.
pub fn expiry_cutoff(state: &State, row: &pb::CollectionRow, now: Ts) -> Ts {
    let ttl_ms = ttl_ms(row);
    ttl_ms.map_or(Ts::ZERO, |ttl_ms| {
        Ts::from_ms(state.age_cutoff(now, ttl_ms).ms())
    })
}

/// The part of a segment that has certainly expired, by the first and last timestamps of its files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiredPart {
    /// Rows.
    pub rows: i64,
    /// Bytes of their insert files.
    pub bytes: u64,
}

impl ExpiredPart {
    /// By the log files of the segment.
    pub fn of(files: &[pb::BinlogRef], before: Ts) -> Self {
        let mut rows: BTreeMap<i64, i64> = BTreeMap::new();
        let mut bytes: u64 = 0;
        let files = files.iter().filter(|file| file.kind() == LogKind::Insert);
        for file in files.filter(|file| file.ts_to != 0 && Ts(file.ts_to) < before) {
            let of_field = rows.entry(file.field_id).or_default();
            *of_field = of_field.saturating_add(file.rows);
            bytes = bytes.saturating_add(Segment::file_bytes(file));
        }
        Self {
            // Each field counts the same rows: the least count is certain.
            rows: rows.into_values().min().unwrap_or(0),
            bytes,
        }
    }
}

/// What to do with a segment because of its expired rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryAction {
    /// All rows have expired: it is dropped, and none of its objects is read.
    Dropped,
    /// It is rewritten without them.
    Rewritten,
}

/// Why a segment is left as it is although its rows do not live for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BelowExpiryThreshold {
    /// Part of its rows that has surely expired.
    pub expired_permille: u64,
    /// The part at which it is rewritten.
    pub ratio_permille: u32,
    /// Bytes of those rows.
    pub bytes: u64,
    /// Bytes above which it is rewritten.
    pub bytes_max: u64,
}

impl fmt::Display for BelowExpiryThreshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "at least {} of its rows ({}) have expired; it is rewritten at {} or {}, and dropped when all rows have \
             expired",
            format_permille(self.expired_permille),
            bytes(self.bytes),
            format_permille(self.ratio_permille.into()),
            bytes(self.bytes_max)
        )
    }
}

impl PlanReason for BelowExpiryThreshold {
    fn rules(&self) -> &'static [&'static str] {
        &["11.5", "11.6"]
    }

    fn measures(&self) -> Vec<Measure> {
        vec![
            Measure::new(
                "expired_permille",
                self.expired_permille,
                self.ratio_permille,
            ),
            Measure::new("expired_bytes", self.bytes, self.bytes_max),
        ]
    }
}

/// Segments of a group that may hold expired rows and that compaction leaves alone, by `plan`. There are none while
/// deletes or a task exclude rewriting on the channel.
pub fn expiring_segments<'a>(
    state: &'a State,
    group: &CompactionGroup,
    plan: &GroupPlan,
    before: Ts,
) -> Vec<&'a Segment> {
    let excludes =
        |skip: &SkipReason| matches!(skip, SkipReason::DeletesFirst(_) | SkipReason::Excluded(_));
    let is_excluded = plan.skipped.iter().any(|(_, skip)| excludes(skip))
        || plan
            .tasks
            .iter()
            .any(|task| task.kind == CompactionKind::Level0);
    if before.is_zero() || is_excluded {
        return Vec::new();
    }
    let inputs = plan.tasks.iter().flat_map(|task| &task.inputs);
    let barred = plan.skipped.iter();
    let barred =
        barred.filter(|(_, skip)| matches!(skip, SkipReason::Unindexed | SkipReason::Disabled));
    let taken = inputs.map(|input| input.segment_id);
    let taken: BTreeSet<i64> = taken.chain(barred.map(|(id, _)| id.0)).collect();
    let key = (group.collection, group.partition, group.channel.clone());
    let segments = state.flushed.get(&key).into_iter().flatten();
    segments
        .filter_map(|id| state.healthy_segment(*id))
        .filter(|segment| {
            !taken.contains(&segment.id.0) && state.compaction_holding(segment.id).is_none()
        })
        .filter(|segment| !segment.is_importing && !segment.is_damaged())
        .filter(|segment| segment.dml <= latest(state.now()))
        .filter(|segment| segment.oldest_row() < before)
        .collect()
}

/// The task that rewrites a segment without what has expired.
pub fn rewrite(segment: &Segment, now: Ts, policy: &PlanPolicy) -> PlannedCompaction {
    planned(&CompactionGroup::of(segment), &[segment], now, policy)
}

/// The compaction that wrote a segment kept rows that had expired, and another one would probably keep them again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptExpiredRows;

impl KeptExpiredRows {
    /// Checks a segment with these files, while rows below `before` have expired.
    pub fn of(
        state: &State,
        segment: &Segment,
        files: &[pb::BinlogRef],
        before: Ts,
        policy: &PlanPolicy,
    ) -> Option<Self> {
        let planned = state.made_by(segment)?.plan.expired_before;
        // Milvus's data nodes use their own clocks, which can be behind the leader's. So the next attempt waits as long
        // as the rows had been expired at the last one, which doubles the wait each time.
        let waited = match policy.compact.packing {
            Packing::Milvus => before.0.saturating_sub(planned),
            Packing::Quorate => 0,
        };
        (ExpiredPart::of(files, Ts(planned.saturating_sub(waited))).rows > 0).then_some(Self)
    }
}

impl fmt::Display for KeptExpiredRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "its last compaction kept expired rows, so the next one is delayed; check the clock and the release of \
             the data node",
        )
    }
}

impl PlanReason for KeptExpiredRows {
    fn rules(&self) -> &'static [&'static str] {
        &["11.9"]
    }
}

/// Whether all rows of a segment are older than `before`, by its last position, which every Flushed segment has.
pub(crate) fn has_ended(segment: &Segment, before: Ts) -> bool {
    !segment.dml.is_zero() && segment.dml < before
}

/// What to do with a segment of which this part has expired. `forced` (by hand) ignores the lower limits.
///
/// # Errors
/// The reason why it is left as it is.
pub fn expiry_action(
    segment: &Segment,
    expired: ExpiredPart,
    before: Ts,
    policy: &PlanPolicy,
    forced: bool,
) -> Result<ExpiryAction, BelowExpiryThreshold> {
    // Only a compaction notifies a Milvus data node that a segment is gone.
    let may_drop = policy.compact.packing != Packing::Milvus;
    if may_drop && expired.rows >= segment.rows && has_ended(segment, before) {
        return Ok(ExpiryAction::Dropped);
    }
    let [gone, rows] =
        [expired.rows, segment.rows].map(|rows| u128::try_from(rows).unwrap_or_default());
    let expired_permille = u64::try_from(gone * 1000 / rows.max(1)).unwrap_or(u64::MAX);
    let ratio_permille = policy.compact.delete_ratio_permille;
    let is_worth = forced
        || expired_permille >= ratio_permille.into()
        || expired.bytes > policy.expiry.bytes_max;
    if expired.rows > 0 && is_worth {
        return Ok(ExpiryAction::Rewritten);
    }
    Err(BelowExpiryThreshold {
        expired_permille,
        ratio_permille,
        bytes: expired.bytes,
        bytes_max: policy.expiry.bytes_max,
    })
}

#[cfg(test)]
mod tests;
