//! Allocates rows to the fullest open segment that fits them, or to a new one (`docs/rules.md` §2).

use std::fmt;

use quorate_planted::planted;

use super::{Measure, PlanReason};
use crate::id::SegmentId;
use crate::text::{format_duration, format_permille};
use crate::time::Ts;

/// Size limits of segments. A segment keeps those that it was opened with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentPolicy {
    /// Capacity in bytes (`segment.maxSize`).
    pub size_bytes_max: u64,
    /// Capacity in rows (`segment.maxRows`).
    pub rows_max: i64,
    /// Part of the capacity at which a segment is sealed (`segment.sealProportion`).
    pub seal_permille: u32,
    /// Random part taken off the seal point (`segment.sealProportionJitter`).
    pub seal_jitter_permille: u32,
}

impl Default for SegmentPolicy {
    fn default() -> Self {
        Self {
            size_bytes_max: 512 << 20,
            rows_max: 1_000_000,
            seal_permille: 900,
            seal_jitter_permille: 100,
        }
    }
}

impl SegmentPolicy {
    /// How many rows of this estimated size a segment holds (`docs/rules.md` §2.1).
    pub fn capacity(&self, row_size_bytes: u32) -> i64 {
        let by_size = self.size_bytes_max.checked_div(row_size_bytes.into());
        let by_size = by_size.and_then(|rows| i64::try_from(rows).ok());
        by_size.unwrap_or(i64::MAX).min(self.rows_max).max(1)
    }

    /// Rows at which a segment of this capacity is sealed. `jitter_permille` is drawn by the caller, up to
    /// [`seal_jitter_permille`](Self::seal_jitter_permille).
    pub fn seal_rows(&self, capacity_rows: i64, jitter_permille: u32) -> i64 {
        let left = i64::from(1000_u32.saturating_sub(jitter_permille));
        let permille = i64::from(self.seal_permille) * left / 1000;
        (capacity_rows.saturating_mul(permille) / 1000).max(1)
    }
}

/// Why no more rows of a Growing segment are granted. Writers may still use the grants that they hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotGrantable {
    /// It is being sealed.
    Sealing,
    /// An earlier leader opened it and may have promised rows of it up to the floor, which the channel's time tick
    /// has not reached.
    Inherited {
        /// The last expiry that an earlier leader can have given out.
        floor: Ts,
        /// The channel's time tick; zero = none has come to this leader.
        tick: Ts,
    },
    /// The rest of its capacity is reserved for rows that arrive before it is sealed.
    AlmostFull {
        /// Rows in it and promised.
        used_rows: i64,
        /// Rows above which none are granted.
        rows_max: i64,
        /// The same limit as a part of the capacity.
        seal_permille: u32,
    },
}

impl fmt::Display for NotGrantable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Sealing => f.write_str("it is being sealed"),
            Self::Inherited { tick, .. } if tick.is_zero() => f.write_str(
                "an earlier leader may have granted rows in it, and its channel has reported no time tick since",
            ),
            Self::Inherited { floor, tick } => write!(
                f,
                "an earlier leader may have granted rows in it; the channel's time tick must advance {} more for \
                 those grants to expire",
                format_duration(floor.ms_since(tick))
            ),
            Self::AlmostFull {
                used_rows,
                rows_max,
                seal_permille,
            } => write!(
                f,
                "{used_rows} rows are stored or granted; no more are added above {rows_max} ({} of its capacity)",
                format_permille(seal_permille.into())
            ),
        }
    }
}

impl PlanReason for NotGrantable {
    fn rules(&self) -> &'static [&'static str] {
        match self {
            Self::Sealing => &["3.9"],
            Self::Inherited { .. } => &["2.8"],
            Self::AlmostFull { .. } => &["2.4"],
        }
    }

    fn measures(&self) -> Vec<Measure> {
        match *self {
            Self::Sealing => Vec::new(),
            Self::Inherited { floor, tick } => vec![Measure::new("time_tick_ts", tick.0, floor.0)],
            Self::AlmostFull {
                used_rows,
                rows_max,
                ..
            } => vec![Measure::new("used_rows", used_rows, rows_max)],
        }
    }
}

/// Whether rows of a Growing segment may be granted. `own`: this leader opened it; `sealing`: its seal is on the way to
/// the log.
///
/// # Errors
/// The reason why none are granted.
pub fn may_grant(own: bool, sealing: bool, tick: Ts, floor: Ts) -> Result<(), NotGrantable> {
    if sealing {
        return Err(NotGrantable::Sealing);
    }
    if planted("inherited-grants") {
        return Ok(());
    }
    if !own && tick < floor {
        return Err(NotGrantable::Inherited { floor, tick });
    }
    Ok(())
}

/// An open segment of the group the rows belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantableSegment {
    /// The segment.
    pub segment: SegmentId,
    /// Capacity in rows.
    pub max_rows: i64,
    /// Rows in it, and rows promised to writers whose grant has not expired.
    pub used_rows: i64,
}

impl GrantableSegment {
    /// Whether rows may be granted in it, if they fit. Above `seal_permille` of its capacity none are: the rest is
    /// reserved for rows that arrive before it is sealed (Milvus #37387).
    ///
    /// # Errors
    /// The reason why none are granted.
    pub fn is_open(&self, seal_permille: u32) -> Result<(), NotGrantable> {
        let limit = i128::from(self.max_rows) * i128::from(seal_permille);
        if i128::from(self.used_rows) * 1000 <= limit {
            return Ok(());
        }
        Err(NotGrantable::AlmostFull {
            used_rows: self.used_rows,
            rows_max: i64::try_from(limit / 1000).unwrap_or(i64::MAX),
            seal_permille,
        })
    }
}

/// Where a part of the rows goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowAllocation {
    /// Into an open segment.
    Existing {
        /// The segment.
        segment: SegmentId,
        /// How many rows.
        rows: i64,
    },
    /// Into a segment to be opened.
    New {
        /// How many rows.
        rows: i64,
    },
}

/// Allocates `rows` rows. Each full capacity gets a segment of its own; the rest goes to the fullest segment that [is
/// open](GrantableSegment::is_open) and has room for it.
pub fn allocate_rows(
    candidates: &[GrantableSegment],
    rows: i64,
    capacity_rows: i64,
    seal_permille: u32,
) -> Vec<RowAllocation> {
    let mut placements = Vec::new();
    if rows <= 0 || capacity_rows <= 0 {
        return placements;
    }
    let mut left = rows;
    while left >= capacity_rows {
        placements.push(RowAllocation::New {
            rows: capacity_rows,
        });
        left -= capacity_rows;
    }
    if left == 0 {
        return placements;
    }
    let room =
        |candidate: &GrantableSegment| candidate.max_rows.saturating_sub(candidate.used_rows);
    let fits = |candidate: &&GrantableSegment| {
        candidate.is_open(seal_permille).is_ok() && room(candidate) >= left
    };
    // Fullest = least room left; the smallest id among equals.
    let fullest = candidates
        .iter()
        .filter(fits)
        .min_by_key(|candidate| (room(candidate), candidate.segment));
    placements.push(match fullest {
        Some(candidate) => RowAllocation::Existing {
            segment: candidate.segment,
            rows: left,
        },
        None => RowAllocation::New { rows: left },
    });
    placements
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn candidate(id: i64, used: i64) -> GrantableSegment {
        GrantableSegment {
            segment: SegmentId(id),
            max_rows: 100,
            used_rows: used,
        }
    }

    // Rule 2.3
    #[test]
    fn the_fullest_fitting_segment_is_taken() {
        let open = [candidate(1, 10), candidate(2, 60), candidate(3, 95)];
        assert_eq!(
            allocate_rows(&open, 30, 100, 900),
            [RowAllocation::Existing {
                segment: SegmentId(2),
                rows: 30
            }]
        );
        assert_eq!(
            allocate_rows(&open, 95, 100, 900),
            [RowAllocation::New { rows: 95 }]
        );
    }

    // Rule 2.4
    #[test]
    fn a_segment_above_the_seal_point_takes_nothing() {
        assert_eq!(
            allocate_rows(&[candidate(1, 91)], 5, 100, 900),
            [RowAllocation::New { rows: 5 }]
        );
    }

    // Rule 2.3
    #[test]
    fn whole_capacities_open_segments_of_their_own() {
        assert_eq!(
            allocate_rows(&[candidate(1, 0)], 250, 100, 900),
            [
                RowAllocation::New { rows: 100 },
                RowAllocation::New { rows: 100 },
                RowAllocation::Existing {
                    segment: SegmentId(1),
                    rows: 50
                }
            ]
        );
    }

    // Rule 3.6
    #[test]
    fn a_seal_point_is_the_proportion_less_its_jitter() {
        let policy = SegmentPolicy::default();
        assert_eq!(policy.seal_rows(1000, 0), 900);
        assert_eq!(policy.seal_rows(1000, 100), 810);
        assert_eq!(
            policy.seal_rows(1, 100),
            1,
            "an empty segment is never full"
        );
    }

    // Rule 2.8
    #[test]
    fn an_inherited_segment_takes_rows_once_all_old_grants_are_over() {
        let (tick, floor) = (Ts(5), Ts(9));
        assert_eq!(may_grant(true, false, tick, floor), Ok(()));
        assert_eq!(
            may_grant(true, true, tick, floor),
            Err(NotGrantable::Sealing)
        );
        let inherited = Err(NotGrantable::Inherited { floor, tick });
        assert_eq!(may_grant(false, false, tick, floor), inherited);
        assert_eq!(may_grant(false, false, floor, floor), Ok(()));
    }

    proptest! {
        // Rule 2.5
        #[test]
        fn all_rows_are_placed_and_nothing_overflows(
            used in prop::collection::vec(0i64..=100, 0..8),
            rows in 0i64..1000,
            seal in 100u32..=1000,
        ) {
            let open: Vec<_> = used.iter().enumerate().map(|(i, &u)| candidate(i as i64, u)).collect();
            let placed = allocate_rows(&open, rows, 100, seal);
            let mut sum = 0;
            for placement in &placed {
                match *placement {
                    RowAllocation::New { rows } => { prop_assert!(rows > 0 && rows <= 100); sum += rows; }
                    RowAllocation::Existing { segment, rows } => {
                        let c = open[segment.0 as usize];
                        prop_assert!(c.used_rows + rows <= c.max_rows);
                        prop_assert!(c.used_rows * 1000 <= c.max_rows * i64::from(seal));
                        sum += rows;
                    }
                }
            }
            prop_assert_eq!(sum, rows);
        }
    }
}
