//! Removes expired rows (`docs/rules.md` §11). Scanning a group finds the segments that may contain some. Their binlog
//! metadata gives the count, so no object is read.

use std::time::Duration;

use quorate_meta::command::Command;
use quorate_meta::plan::compact::{CompactionGroup, GroupPlan, PlannedCompaction};
use quorate_meta::plan::expiry::{
    self, ExpiredPart, ExpiryAction, KeptExpiredRows, expiry_action, ttl_ms,
};
use quorate_meta::{CollectionId, SegmentId, State, Ts, pb};

use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::leader::Scope;
use crate::loops::gc::judges_ages;

/// Segments dropped by one command.
const SLICE: usize = 1000;

/// Segments of a group that may hold expired rows.
pub(crate) struct Aging {
    pub group: CompactionGroup,
    /// Rows with a lower timestamp have expired.
    pub before: Ts,
    pub segments: Vec<SegmentId>,
}

/// What is to be done with such segments.
pub(crate) struct Judged {
    /// Segments in which every row has expired.
    pub over: Vec<SegmentId>,
    /// Tasks that rewrite other segments without their expired rows.
    pub tasks: Vec<PlannedCompaction>,
}

/// The timestamp below which a collection's rows have expired, and their lifetime in ms; zeros: no limit. Recent short
/// jumps of the clock are added to it. Nothing has expired while the clocks are behind agreed time.
fn limit_of(scope: &Scope, state: &State, row: &pb::CollectionRow) -> (Ts, u64) {
    let Some(ttl_ms) = ttl_ms(row) else {
        return (Ts::ZERO, 0);
    };
    let now = scope.clock.stamp();
    if judges_ages(state.time(), now, scope.clock.wall_clocks()).is_err() {
        return (Ts::ZERO, ttl_ms);
    }
    let jumped_ms = scope.clock.jumped_ms(Duration::from_millis(ttl_ms));
    let before = state.age_cutoff(now, ttl_ms.saturating_add(jumped_ms));
    (Ts::from_ms(before.ms()), ttl_ms)
}

/// The same two numbers, for a task.
pub(super) fn limits(
    coordinator: &Coordinator,
    scope: &Scope,
    collection: CollectionId,
) -> (u64, u64) {
    let state = coordinator.state();
    let row = state.live_collection(collection);
    row.map_or((0, 0), |row| {
        let (before, ttl_ms) = limit_of(scope, &state, row);
        (before.0, ttl_ms)
    })
}

/// Segments of a group that may hold expired rows, and for which nothing else was planned.
pub(crate) fn aging(
    state: &State,
    group: &CompactionGroup,
    plan: &GroupPlan,
    scope: &Scope,
) -> Option<Aging> {
    let (before, _) = limit_of(scope, state, state.live_collection(group.collection)?);
    let segments = expiry::expiring_segments(state, group, plan, before);
    let segments: Vec<SegmentId> = segments.iter().map(|segment| segment.id).collect();
    (!segments.is_empty()).then(|| Aging {
        group: group.clone(),
        before,
        segments,
    })
}

/// Decides by the files of each segment. `forced` (by hand) rewrites every segment from which rows can be removed.
///
/// # Errors
/// The disk failed.
pub(crate) async fn rewrite_or_drop(
    coordinator: &Coordinator,
    scope: &Scope,
    aging: &Aging,
    forced: bool,
) -> Result<Judged> {
    let (settings, now) = (coordinator.settings(), scope.clock.stamp());
    let mut judged = Judged {
        over: Vec::new(),
        tasks: Vec::new(),
    };
    for &id in &aging.segments {
        let files = coordinator.files_of(id)?;
        let expired = ExpiredPart::of(&files, aging.before);
        {
            let state = coordinator.state();
            let policy = settings.policy.plan.of(&state, aging.group.collection);
            let segment = state.healthy_segment(id);
            match segment
                .map(|segment| expiry_action(segment, expired, aging.before, &policy, forced))
            {
                Some(Ok(ExpiryAction::Dropped)) => judged.over.push(id),
                Some(Ok(ExpiryAction::Rewritten)) => {
                    let kept = |segment| {
                        KeptExpiredRows::of(&state, segment, &files, aging.before, &policy)
                    };
                    let segment = segment.filter(|&segment| forced || kept(segment).is_none());
                    let task = segment.map(|segment| expiry::rewrite(segment, now, &policy));
                    judged.tasks.extend(task);
                }
                Some(Err(_)) | None => {}
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(judged)
}

/// Drops segments of which every row has expired.
///
/// # Errors
/// No quorum, leadership is gone, or the collection's rows live longer now.
pub(crate) async fn drop_expired(scope: &Scope, aging: &Aging, over: &[SegmentId]) -> Result<()> {
    for slice in over.chunks(SLICE) {
        let command = Command::DropExpired(pb::DropExpired {
            collection_id: aging.group.collection.0,
            segment_ids: slice.iter().map(|id| id.0).collect(),
            before: aging.before.0,
        });
        scope.propose_fenced(command).await?;
        let (segments, channel) = (slice.len(), &*aging.group.channel);
        tracing::info!(
            segments,
            channel,
            "segments dropped: all their rows have expired"
        );
    }
    Ok(())
}
