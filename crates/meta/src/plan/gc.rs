//! Plans garbage collection: when a dropped segment can be condemned, when its objects can be deleted, and which
//! objects are referenced (`docs/rules.md` §10).

use std::fmt;

use quorate_planted::planted;

use super::{Measure, PlanReason};
use crate::feature::CHECKED_FACTS;
use crate::id::SegmentId;
use crate::model::{JobStage, Segment, SegmentState};
use crate::state::{FIRST_ID, State};
use crate::text::format_duration;
use crate::time::Ts;
use crate::validation::latest;

/// How long garbage waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GcPolicy {
    /// From the drop of a segment to its condemnation (`gc.dropTolerance`).
    pub drop_tolerance_ms: u64,
    /// From its condemnation to the deletion of its objects, so that readers can finish (`quorate.gc.condemnGrace`).
    pub condemn_grace_ms: u64,
}

impl Default for GcPolicy {
    fn default() -> Self {
        Self {
            drop_tolerance_ms: 86_400_000,
            condemn_grace_ms: 60_000,
        }
    }
}

/// What garbage waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GcWait {
    /// It is no garbage.
    Alive,
    /// It was dropped a short time ago.
    Tolerance(Waited),
    /// It can still be restored with its collection or partition.
    Restorable,
    /// It is condemned, and readers may still use it.
    Grace(Waited),
    /// This segment has rows that it or its children have, too, and is not condemned yet.
    Relative(SegmentId),
    /// This compaction task names it.
    Held(i64),
    /// Readers use it instead of this segment, which is not indexed yet.
    ChildNotReady(SegmentId),
    /// The channel's checkpoint has not passed its rows.
    CheckpointBehind {
        /// The checkpoint; zero = there is none.
        checkpoint: Ts,
        /// Where the last row is.
        last_row: Ts,
    },
    /// An operator paused garbage collection.
    Paused {
        /// How much longer.
        left_ms: u64,
    },
}

impl GcWait {
    /// What garbage can wait for, as metrics name it.
    pub const NAMES: [&'static str; 6] = [
        "tolerance",
        "grace",
        "compaction",
        "index",
        "checkpoint",
        "pause",
    ];

    /// The one of these names that fits. `None`: it is no garbage.
    pub fn name(self) -> Option<&'static str> {
        let [tolerance, grace, compaction, index, checkpoint, pause] = Self::NAMES;
        match self {
            Self::Alive => None,
            Self::Tolerance(_) | Self::Restorable => Some(tolerance),
            Self::Grace(_) | Self::Relative(_) => Some(grace),
            Self::Held(_) => Some(compaction),
            Self::ChildNotReady(_) => Some(index),
            Self::CheckpointBehind { .. } => Some(checkpoint),
            Self::Paused { .. } => Some(pause),
        }
    }
}

/// How much of a period has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waited {
    /// Milliseconds that have passed.
    pub ms: u64,
    /// Milliseconds that have to pass.
    pub ms_min: u64,
}

impl Waited {
    fn left(self) -> String {
        format_duration(self.ms_min.saturating_sub(self.ms).max(1))
    }
}

impl fmt::Display for GcWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Alive => f.write_str("it is not dropped"),
            Self::Tolerance(waited) => write!(
                f,
                "it was dropped {} ago and is kept for {} more",
                format_duration(waited.ms),
                waited.left()
            ),
            Self::Restorable => f.write_str("its collection or partition can still be restored"),
            Self::Grace(waited) => {
                write!(f, "readers may still use it for {} more", waited.left())
            }
            Self::Relative(relative) => write!(
                f,
                "segment {relative}, which has the same rows, must be condemned first"
            ),
            Self::Held(plan) => write!(f, "compaction {plan} is reading it"),
            Self::ChildNotReady(child) => write!(
                f,
                "readers use it until segment {child}, which was compacted from it, is indexed"
            ),
            Self::CheckpointBehind { checkpoint, .. } if checkpoint.is_zero() => {
                f.write_str("its channel has no checkpoint past its last row")
            }
            Self::CheckpointBehind {
                checkpoint,
                last_row,
            } => write!(
                f,
                "its channel's checkpoint is {} behind its last row",
                format_duration(last_row.ms_since(checkpoint).max(1))
            ),
            Self::Paused { left_ms } => {
                write!(
                    f,
                    "garbage collection is paused for {} more",
                    format_duration(left_ms)
                )
            }
        }
    }
}

impl PlanReason for GcWait {
    fn rules(&self) -> &'static [&'static str] {
        match self {
            Self::Grace(_) | Self::Relative(_) => &["10.3"],
            Self::Paused { .. } => &["10.8"],
            Self::Restorable => &["12.4"],
            _ => &["10.2"],
        }
    }

    fn measures(&self) -> Vec<Measure> {
        match *self {
            Self::Tolerance(waited) => {
                vec![Measure::new("dropped_for_ms", waited.ms, waited.ms_min)]
            }
            Self::Grace(waited) => {
                vec![Measure::new("condemned_for_ms", waited.ms, waited.ms_min)]
            }
            Self::CheckpointBehind {
                checkpoint,
                last_row,
            } => vec![Measure::new("checkpoint_ts", checkpoint.0, last_row.0)],
            _ => Vec::new(),
        }
    }
}

/// Whether a segment may be condemned. For a condemned one the answer stays the same.
///
/// # Errors
/// What it waits for.
pub fn may_condemn(
    state: &State,
    segment: &Segment,
    now: Ts,
    policy: &GcPolicy,
) -> Result<(), GcWait> {
    if state.effective_state(segment) != SegmentState::Dropped {
        return Err(GcWait::Alive);
    }
    paused(state, segment, now)?;
    let dropped_at = state.dropped_at(segment);
    over(state, dropped_at, policy.drop_tolerance_ms, now).map_err(GcWait::Tolerance)?;
    check_unneeded(state, segment)
}

/// Whether the tolerance is over for something that was dropped.
pub fn is_tolerance_over(state: &State, dropped_at: Ts, now: Ts, policy: &GcPolicy) -> bool {
    over(state, dropped_at, policy.drop_tolerance_ms, now).is_ok()
}

/// Whether the objects of a segment may be deleted: it is condemned and its grace is over.
///
/// # Errors
/// What it waits for. One that is not condemned waits for at least the grace from now on.
pub fn may_delete(
    state: &State,
    segment: &Segment,
    now: Ts,
    policy: &GcPolicy,
) -> Result<(), GcWait> {
    if segment.condemned_at.is_zero() {
        may_condemn(state, segment, now, policy)?;
        return Err(GcWait::Grace(Waited {
            ms: 0,
            ms_min: policy.condemn_grace_ms,
        }));
    }
    paused(state, segment, now)?;
    let condemned_at = segment.condemned_at;
    over(state, condemned_at, policy.condemn_grace_ms, now).map_err(GcWait::Grace)?;
    match kept_relative(state, segment.id) {
        Some(relative) => Err(GcWait::Relative(relative)),
        None => Ok(()),
    }
}

/// A segment that readers may get again, and whose rows are also in this one or its children.
///
/// When a segment is forgotten, so is what it and its children were made from. If such a relative were listed again
/// later, because another output of it has lost its indexes, readers would get the same rows from it and from the
/// children.
fn kept_relative(state: &State, segment: SegmentId) -> Option<SegmentId> {
    let children = state.children_of(segment).iter();
    let mut open: Vec<SegmentId> = children
        .chain([&segment])
        .flat_map(|id| state.parents_of(*id))
        .copied()
        .collect();
    let mut seen = std::collections::BTreeSet::new();
    while let Some(id) = open.pop() {
        if !seen.insert(id) {
            continue;
        }
        let relative = state.segment(id);
        if relative.is_some_and(|relative| relative.condemned_at.is_zero()) {
            return Some(id);
        }
        open.extend(state.parents_of(id));
    }
    None
}

fn paused(state: &State, segment: &Segment, now: Ts) -> Result<(), GcWait> {
    match state.gc_pause(segment.collection, now) {
        Some(until) => Err(GcWait::Paused {
            left_ms: until.ms_since(now),
        }),
        None => Ok(()),
    }
}

/// Whether more than `ms_min` of agreed time have passed since `since`.
fn over(state: &State, since: Ts, ms_min: u64, now: Ts) -> Result<(), Waited> {
    if planted("gc-without-grace") {
        return Ok(());
    }
    if since < state.age_cutoff(now, ms_min) {
        Ok(())
    } else {
        let ms = state.age_ms(since, now);
        Err(Waited { ms, ms_min })
    }
}

/// What still needs a segment, apart from tolerances. Apply checks this when it is condemned.
pub(crate) fn check_unneeded(state: &State, segment: &Segment) -> Result<(), GcWait> {
    if state.effective_state(segment) != SegmentState::Dropped {
        return Err(GcWait::Alive);
    }
    if state.can_return(segment) {
        return Err(GcWait::Restorable);
    }
    if let Some(plan) = state.compaction_holding(segment.id) {
        return Err(GcWait::Held(plan));
    }
    if let Some(child) = unready_descendant(state, segment.id) {
        return Err(GcWait::ChildNotReady(child));
    }
    let Some(row) = state.channel(&segment.channel) else {
        return Ok(());
    };
    let checkpoint = state.checkpoint_of(row).map(|position| Ts(position.ts));
    let last_row = last_row(state, segment);
    if row.is_dropped() || checkpoint.is_some_and(|checkpoint| checkpoint >= last_row) {
        Ok(())
    } else {
        Err(GcWait::CheckpointBehind {
            checkpoint: checkpoint.unwrap_or_default(),
            last_row,
        })
    }
}

/// A timestamp that no row of a dropped segment exceeds. A last position in the future is not used: the segment would
/// be kept for ever.
fn last_row(state: &State, segment: &Segment) -> Ts {
    let believed = state.feature_level() < CHECKED_FACTS || segment.dml <= latest(state.now());
    if believed {
        segment.dml
    } else {
        state.dropped_at(segment)
    }
}

/// The first living segment made of this one, over any number of generations, that is not ready. Readers need no
/// replacement for one that is gone, condemned, or dropped with its collection, partition or channel.
fn unready_descendant(state: &State, segment: SegmentId) -> Option<SegmentId> {
    let mut open: Vec<SegmentId> = state.children_of(segment).to_vec();
    let mut seen = std::collections::BTreeSet::new();
    while let Some(id) = open.pop() {
        if !seen.insert(id) {
            continue;
        }
        let Some(child) = state.segment(id) else {
            continue;
        };
        if state.effective_state(child) != SegmentState::Dropped {
            if !state.is_ready(child) {
                return Some(id);
            }
        } else if child.condemned_at.is_zero() {
            open.extend(state.children_of(id));
        }
    }
    None
}

/// What an object is, by its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectRef {
    /// A log file.
    Log {
        /// The segment in whose folder it lies.
        segment: SegmentId,
        /// Its log id.
        log_id: i64,
    },
    /// A file of an index.
    Index {
        /// Its build.
        build_id: i64,
        /// The build's version.
        version: u32,
    },
    /// The centroids of a clustering.
    Centroids {
        /// The plan id of the clustering.
        plan_id: i64,
        /// The version of the search for them.
        version: u32,
    },
}

/// Whether the metadata knows an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectStatus {
    /// It is in use, or a live task may be writing it.
    Yes,
    /// Nothing knows it: it is an orphan once it is old enough.
    SegmentUnknown,
    /// Nothing knows it, and this cluster never gave out such an id, or has given the object to a Milvus: it belongs to
    /// somebody else.
    Foreign,
    /// Its segment is there; the segment's file list says whether the object belongs to it.
    AskSegment,
}

/// Whether an object is known. The answer counts only for objects listed before the state was
/// read (Milvus #27202).
pub fn object_status(state: &State, object: &ObjectRef) -> ObjectStatus {
    match *object {
        ObjectRef::Log { segment, log_id } => {
            // What a data node of a Milvus writes is foreign until its result is in the state.
            let mut tries = state
                .live_compactions()
                .filter_map(|task| task.current_attempt())
                .filter(|current| !current.is_of_milvus());
            let in_live_task =
                tries.any(|current| current.makes_segment(segment) || current.writes_log(log_id));
            if in_live_task || state.carried(log_id).is_some() {
                ObjectStatus::Yes
            } else if state.segment(segment).is_some() {
                ObjectStatus::AskSegment
            } else {
                unknown(state, segment.0)
            }
        }
        ObjectRef::Index { build_id, version } => match state.build(build_id) {
            Some(build)
                if build.version == version
                    && matches!(
                        build.stage,
                        JobStage::Running(_) | JobStage::Finished { .. }
                    ) =>
            {
                ObjectStatus::Yes
            }
            _ => unknown(state, build_id),
        },
        ObjectRef::Centroids { plan_id, version } => {
            let analysis = state.analysis(plan_id);
            let is_current = analysis.is_some_and(|row| {
                row.version == version
                    && matches!(row.stage, JobStage::Running(_) | JobStage::Finished { .. })
            });
            // The clustering needs them only while it is live.
            match is_current && state.compaction(plan_id).is_some_and(|task| task.is_live()) {
                true => ObjectStatus::Yes,
                false => unknown(state, plan_id),
            }
        }
    }
}

/// The status of an object whose segment or build is unknown.
fn unknown(state: &State, id: i64) -> ObjectStatus {
    let first = FIRST_ID.max(state.shared_ids_below());
    match (first..state.id_bound()).contains(&id) {
        true => ObjectStatus::SegmentUnknown,
        false => ObjectStatus::Foreign,
    }
}
