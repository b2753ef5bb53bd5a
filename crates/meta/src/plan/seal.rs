//! Decides when a Growing segment is sealed (`docs/rules.md` §3). The first matching rule wins.

use std::fmt;

use super::{Measure, PlanReason};
use crate::model::Segment;
use crate::pb::SealReason;
use crate::text::{bytes, format_duration};
use crate::time::Ts;

/// When to seal. Capacity is in the segment itself, as configured when it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealPolicy {
    /// Insert files of one field at which a segment is sealed (`segment.maxBinlogFileNumber`).
    pub binlog_files_max: u32,
    /// Age at which a segment is sealed whatever its size (`segment.maxLife`).
    pub life_ms_max: u64,
    /// Age at which a segment of at least `idle_size_bytes_min` is sealed (`flush.maxIdleDuration`).
    pub idle_ms_max: u64,
    /// The least size for that (`flush.minSizeToFlush`).
    pub idle_size_bytes_min: u64,
    /// Factor for all limits except `life_ms_max` while there are too few data nodes (`quorate.node.scarceSealFactor`).
    pub scarce_permille: u32,
}

impl Default for SealPolicy {
    fn default() -> Self {
        Self {
            binlog_files_max: 32,
            life_ms_max: 86_400_000,
            idle_ms_max: 600_000,
            idle_size_bytes_min: 1 << 20,
            scarce_permille: 500,
        }
    }
}

impl SealPolicy {
    /// A limit, lowered while data nodes are scarce.
    fn limit(&self, limit: u64, is_scarce: bool) -> u64 {
        if !is_scarce {
            return limit;
        }
        let part = u128::from(limit) * u128::from(self.scarce_permille) / 1000;
        // A limit of 0 would seal empty segments.
        u64::try_from(part).unwrap_or(limit).max(1).min(limit)
    }
}

/// A Growing segment as the leader knows it: its row, and what its data node has reported since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrowingView<'a> {
    /// The stored row.
    pub segment: &'a Segment,
    /// Rows saved and buffered.
    pub rows: i64,
    /// Bytes saved and buffered.
    pub size_bytes: u64,
    /// There are too few data nodes, so fewer segments should stay open.
    pub is_scarce: bool,
}

/// Why a segment stays open: it is neither full nor old enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotSealable {
    /// Rows in it.
    pub rows: i64,
    /// Rows at which it is full.
    pub full_rows: i64,
    /// Bytes in it.
    pub size_bytes: u64,
    /// Bytes at which it is full; 0 = there is no such limit.
    pub full_size_bytes: u64,
    /// Its age, and the age at which it is sealed at its present size.
    pub age: Age,
    /// The limits are lower than usual, because there are too few data nodes.
    pub is_scarce: bool,
}

/// An age, and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Age {
    /// Milliseconds that have passed.
    pub ms: u64,
    /// Milliseconds at which the limit is reached.
    pub ms_max: u64,
}

impl fmt::Display for NotSealable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it has {} of {} rows", self.rows, self.full_rows)?;
        if self.full_size_bytes > 0 {
            let [there, full] = [self.size_bytes, self.full_size_bytes].map(bytes);
            write!(f, " and {there} of {full}")?;
        }
        let left = format_duration(self.age.ms_max.saturating_sub(self.age.ms));
        write!(f, "; it will be sealed by age in {left}")?;
        match self.is_scarce {
            false => Ok(()),
            true => f.write_str("; the limits are lower while there are too few data nodes"),
        }
    }
}

impl PlanReason for NotSealable {
    fn rules(&self) -> &'static [&'static str] {
        match self.is_scarce {
            false => &["3.2", "3.3", "3.4"],
            true => &["3.2", "3.3", "3.4", "3.10"],
        }
    }

    fn measures(&self) -> Vec<Measure> {
        vec![
            Measure::new("rows", self.rows, self.full_rows),
            Measure::new("size_bytes", self.size_bytes, self.full_size_bytes),
            Measure::new("age_ms", self.age.ms, self.age.ms_max),
        ]
    }
}

/// Whether to seal one segment at channel time `now`.
///
/// # Errors
/// The reason why it stays open.
pub fn seal_reason(
    view: &GrowingView<'_>,
    now: Ts,
    policy: &SealPolicy,
) -> Result<SealReason, NotSealable> {
    let segment = view.segment;
    let limit = |limit: u64| policy.limit(limit, view.is_scarce);
    if u64::from(segment.insert_files) >= limit(policy.binlog_files_max.into()) {
        return Ok(SealReason::BinlogCount);
    }
    let age = now.ms_since(segment.first_row(now));
    if age >= policy.life_ms_max {
        return Ok(SealReason::Lifetime);
    }
    let seal_rows = u64::try_from(segment.seal_rows.min(segment.max_rows)).unwrap_or(0);
    let full_rows = i64::try_from(limit(seal_rows)).unwrap_or(i64::MAX);
    let full_size_bytes = match segment.max_size_bytes {
        0 => 0,
        bytes => limit(bytes),
    };
    if view.rows >= full_rows || (full_size_bytes > 0 && view.size_bytes >= full_size_bytes) {
        return Ok(SealReason::Capacity);
    }
    let ms_max = if view.size_bytes >= limit(policy.idle_size_bytes_min) {
        limit(policy.idle_ms_max).min(policy.life_ms_max)
    } else {
        policy.life_ms_max
    };
    if age >= ms_max {
        return Ok(SealReason::Age);
    }
    Err(NotSealable {
        rows: view.rows,
        full_rows,
        size_bytes: view.size_bytes,
        full_size_bytes,
        age: Age { ms: age, ms_max },
        is_scarce: view.is_scarce,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::id::{CollectionId, PartitionId, SegmentId};
    use std::sync::Arc;

    fn growing() -> Segment {
        Segment {
            max_rows: 1000,
            seal_rows: 900,
            max_size_bytes: 1 << 20,
            start: Ts::from_ms(1000),
            ..Segment::new(
                SegmentId(1),
                CollectionId(1),
                PartitionId(1),
                Arc::from("c"),
                Ts::from_ms(1000),
            )
        }
    }

    const POLICY: SealPolicy = SealPolicy {
        binlog_files_max: 32,
        life_ms_max: 86_400_000,
        idle_ms_max: 600_000,
        idle_size_bytes_min: 4096,
        scarce_permille: 500,
    };

    fn ask(
        segment: &Segment,
        rows: i64,
        size_bytes: u64,
        now_ms: u64,
    ) -> Result<SealReason, NotSealable> {
        let view = GrowingView {
            segment,
            rows,
            size_bytes,
            is_scarce: false,
        };
        seal_reason(&view, Ts::from_ms(now_ms), &POLICY)
    }

    // Rule 3.3
    #[test]
    fn capacity_in_rows_or_bytes_seals() {
        let segment = growing();
        let open = NotSealable {
            rows: 899,
            full_rows: 900,
            size_bytes: 0,
            full_size_bytes: 1 << 20,
            age: Age {
                ms: 1000,
                ms_max: 86_400_000,
            },
            is_scarce: false,
        };
        assert_eq!(ask(&segment, 899, 0, 2000), Err(open));
        assert_eq!(ask(&segment, 900, 0, 2000), Ok(SealReason::Capacity));
        assert_eq!(ask(&segment, 1, 1 << 20, 2000), Ok(SealReason::Capacity));
    }

    // Rules 3.2, 3.4
    #[test]
    fn age_seals_only_what_is_large_enough_until_its_life_ends() {
        let segment = growing();
        let sealed_at = |size_bytes, now_ms| {
            let open = ask(&segment, 1, size_bytes, now_ms).unwrap_err();
            open.age.ms_max
        };
        assert_eq!(sealed_at(100, 700_000), 86_400_000);
        assert_eq!(sealed_at(5000, 600_000), 600_000);
        assert_eq!(ask(&segment, 1, 5000, 700_000), Ok(SealReason::Age));
        assert_eq!(ask(&segment, 1, 100, 90_000_000), Ok(SealReason::Lifetime));
    }

    // Rules 3.1, 3.10
    #[test]
    fn limits_go_down_by_a_factor_while_there_are_too_few_data_nodes() {
        let mut segment = growing();
        let ask = |segment: &Segment, rows, size_bytes, now_ms| {
            let view = GrowingView {
                segment,
                rows,
                size_bytes,
                is_scarce: true,
            };
            seal_reason(&view, Ts::from_ms(now_ms), &POLICY).map_err(|open| open.full_rows)
        };
        assert_eq!(ask(&segment, 449, 0, 2000), Err(450));
        assert_eq!(ask(&segment, 450, 0, 2000), Ok(SealReason::Capacity));
        assert_eq!(ask(&segment, 1, 1 << 19, 2000), Ok(SealReason::Capacity));
        assert_eq!(ask(&segment, 1, 2048, 300_999), Err(450));
        assert_eq!(ask(&segment, 1, 2048, 301_000), Ok(SealReason::Age));
        // The limit for its life stays as it is.
        assert_eq!(ask(&segment, 1, 100, 80_000_000), Err(450));
        segment.insert_files = 15;
        assert_eq!(ask(&segment, 1, 0, 2000), Err(450));
        segment.insert_files = 16;
        assert_eq!(ask(&segment, 1, 0, 2000), Ok(SealReason::BinlogCount));
    }

    // Rule 3.7
    #[test]
    fn a_segment_without_a_position_ages_from_its_opening() {
        let mut segment = growing();
        segment.start = Ts::ZERO;
        assert_eq!(ask(&segment, 0, 0, 3000).unwrap_err().age.ms, 2000);
        assert_eq!(ask(&segment, 0, 0, 90_000_000), Ok(SealReason::Lifetime));
    }
}
