//! The text of every reason.

use crate::model::channel::WatchState;
use crate::pb::ChannelState;
use crate::plan::allocate::NotGrantable;
use crate::plan::channel_assign::Unassigned;
use crate::plan::channel_balance::StayReason;
use crate::plan::compact::{
    Fit, IdleReason, LevelZeroDeletes, SegmentFill, SkipReason, Unclustered, Unsorted,
};
use crate::plan::flush::{Behind, NotFlushable};
use crate::plan::gc::{GcWait, Waited};
use crate::plan::index_build::Unbuilt;
use crate::plan::node_shortage::NodeShortage;
use crate::plan::schedule::NotDispatched;
use crate::plan::seal::{Age, NotSealable};
use crate::time::Ts;
use crate::{DataNodeId, SegmentId};

use super::*;

const SECOND: u64 = 1000;
const HOUR: u64 = 3_600_000;

fn at(ms: u64) -> Ts {
    Ts::from_ms(ms)
}

/// Every kind of reason with its text.
fn reasons() -> Vec<(Box<dyn PlanReason>, &'static str)> {
    let open = NotSealable {
        rows: 42,
        full_rows: 900,
        size_bytes: 1536,
        full_size_bytes: 512 << 20,
        age: Age {
            ms: 14 * SECOND,
            ms_max: 24 * HOUR,
        },
        is_scarce: false,
    };
    let deletes = LevelZeroDeletes {
        segment: SegmentId(7),
        files: 3,
        files_min: 10,
        bytes: 2048,
        bytes_min: 8 << 20,
        idle_ms: 60 * SECOND,
    };
    let waited = Waited {
        ms: 14 * SECOND,
        ms_min: 24 * HOUR,
    };
    vec![
        (
            Box::new(open),
            "it has 42 of 900 rows and 1.5 KiB of 512.0 MiB; it will be sealed by age in 24 h",
        ),
        (
            Box::new(NotSealable {
                is_scarce: true,
                ..open
            }),
            "it has 42 of 900 rows and 1.5 KiB of 512.0 MiB; it will be sealed by age in 24 h; the limits are lower \
             while there are too few data nodes",
        ),
        (Box::new(NotGrantable::Sealing), "it is being sealed"),
        (
            Box::new(NotGrantable::Inherited {
                floor: at(5000),
                tick: at(3500),
            }),
            "an earlier leader may have granted rows in it; the channel's time tick must advance 1.5 s more for \
             those grants to expire",
        ),
        (
            Box::new(NotGrantable::AlmostFull {
                used_rows: 950,
                rows_max: 900,
                seal_permille: 900,
            }),
            "950 rows are stored or granted; no more are added above 900 (90 % of its capacity)",
        ),
        (
            Box::new(NotFlushable::GrantsLive {
                last_expire: at(5000),
                tick: at(3500),
            }),
            "writers may still add rows: the channel's time tick must advance 1.5 s more for their grants to expire",
        ),
        (
            Box::new(NotFlushable::GrantsLive {
                last_expire: at(5000),
                tick: Ts::ZERO,
            }),
            "writers may still add rows, and this leader has received no current time tick from its channel's owner",
        ),
        (
            Box::new(NotFlushable::Empty),
            "it has no rows; it is dropped when the channel's checkpoint passes its last grant",
        ),
        (
            Box::new(NotFlushable::Unwatched(ChannelState::ToWatch)),
            "no data node can flush it: its channel is in state ToWatch",
        ),
        (
            Box::new(NotFlushable::Unannounced),
            "its channel is not registered",
        ),
        (
            Box::new(Behind {
                checkpoint: at(1000),
                flush: at(3000),
            }),
            "the channel's checkpoint is 2 s behind the requested flush",
        ),
        (
            Box::new(SkipReason::Importing),
            "its bulk insert has not finished",
        ),
        (Box::new(SkipReason::Held(9)), "it is part of compaction 9"),
        (
            Box::new(SkipReason::Clustered(SegmentFill {
                fill_permille: 20,
                small_permille: 500,
                deleted_permille: 50,
                delete_ratio_permille: 200,
            })),
            "it is clustered, so it is not merged with other segments; 5 % of its rows are deleted (rewritten at 20 %)",
        ),
        (
            Box::new(Unclustered::Blocked(SkipReason::Excluded(9))),
            "compaction 9 on its channel must finish first",
        ),
        (
            Box::new(Unclustered::Pauses {
                ms: 14 * SECOND,
                ms_min: HOUR,
            }),
            "its group was clustered 14 s ago; the next clustering is in 60 min at the earliest",
        ),
        (
            Box::new(Unclustered::TooLittle {
                bytes: 1536,
                bytes_min: 512 << 20,
                ms: 14 * SECOND,
                ms_max: 24 * HOUR,
            }),
            "too little unclustered data: 1.5 KiB of the required 512.0 MiB; it will be clustered in 24 h \
             regardless of size",
        ),
        (
            Box::new(SkipReason::Excluded(9)),
            "compaction 9 on its channel must finish first",
        ),
        (
            Box::new(SkipReason::DeletesFirst(deletes)),
            "L0 deletes on its channel are compacted first: 3 files totaling 2.0 KiB, starting at segment 7",
        ),
        (
            Box::new(SkipReason::WithinLimits(SegmentFill {
                fill_permille: 620,
                small_permille: 500,
                deleted_permille: 25,
                delete_ratio_permille: 200,
            })),
            "it is 62 % full (merged below 50 %), and 2.5 % of its rows are deleted (rewritten at 20 %)",
        ),
        (
            Box::new(SkipReason::TooFew(Fit {
                segments: 3,
                segments_min: 4,
                fill_permille: 120,
                fill_permille_min: 850,
            })),
            "too few small segments: 3, totaling 12 % of a full segment; a merge needs 4 totaling 85 %, or 11 of \
             any size",
        ),
        (
            Box::new(SkipReason::NotEnough(deletes)),
            "too few deletes: 3 files totaling 2.0 KiB; an L0 compaction starts at 10 files or 8.0 MiB, or if no \
             more arrive for 9 min",
        ),
        (
            Box::new(SkipReason::CheckpointBehind {
                checkpoint: at(1000),
                position: at(3000),
            }),
            "rows it deletes may not be saved: its channel's checkpoint is 2 s behind it",
        ),
        (
            Box::new(SkipReason::Growing(SegmentId(7))),
            "segment 7 may hold rows it deletes, and is not flushed",
        ),
        (
            Box::new(SkipReason::TooManyTargets(200_000)),
            "200000 segments may hold rows it deletes, too many for one compaction; they are merged first",
        ),
        (
            Box::new(SkipReason::LowBenefit {
                benefit_permille: 140,
                benefit_permille_min: 200,
            }),
            "its compaction benefit is 14 %, below the threshold of 20 %",
        ),
        (
            Box::new(IdleReason::TooFewNodes(NodeShortage {
                working: 1,
                known: 3,
                needed: 2,
            })),
            "too few data nodes are available: 1 of 3, but 2 are needed",
        ),
        (
            Box::new(Unsorted::Early),
            "sort compaction is not available until every replica supports it; upgrade the older replicas",
        ),
        (
            Box::new(Unsorted::Off),
            "segments are sorted only on request (dataCoord.sortCompaction.enable)",
        ),
        (
            Box::new(Unsorted::Rewritten),
            "another compaction is about to rewrite it",
        ),
        (
            Box::new(Unsorted::Skipped(SkipReason::Held(9))),
            "it is part of compaction 9",
        ),
        (
            Box::new(Unsorted::Full {
                sorts: 100,
                sorts_max: 100,
            }),
            "100 segments of its collection are queued for sorting, which is the configured limit",
        ),
        (
            Box::new(IdleReason::Off),
            "compactions are planned only on request (dataCoord.enableCompaction, \
             dataCoord.compaction.enableAutoCompaction)",
        ),
        (Box::new(IdleReason::NoNodes), "no data node is available"),
        (
            Box::new(IdleReason::Pauses {
                failures: 3,
                left_ms: 4000,
            }),
            "compactions of its group have failed, 3 in a row; the next one is planned in 4 s",
        ),
        (
            Box::new(IdleReason::QueueFull {
                tasks: 12,
                tasks_max: 12,
            }),
            "12 compactions are queued or running, which is the configured limit",
        ),
        (Box::new(NotDispatched::NoNodes), "no node can run it"),
        (
            Box::new(NotDispatched::Pauses { left_ms: 4000 }),
            "it was revoked from a node and will be reassigned in 4 s",
        ),
        (
            Box::new(NotDispatched::Busy { nodes: 2 }),
            "it is waiting for a free slot; 2 nodes are eligible",
        ),
        (
            Box::new(NotDispatched::Runs {
                node: DataNodeId(7),
                ms: 14 * SECOND,
                ms_max: 900 * SECOND,
            }),
            "node 7 has been running it for 14 s (timeout: 15 min)",
        ),
        (
            Box::new(Unbuilt::NotOpened),
            "its build has not been created yet",
        ),
        (
            Box::new(Unbuilt::Undone(NotDispatched::NoNodes)),
            "no node can run it",
        ),
        (
            Box::new(Unbuilt::Failed),
            "its build failed permanently; drop the index and create it again",
        ),
        (
            Box::new(GcWait::Tolerance(waited)),
            "it was dropped 14 s ago and is kept for 24 h more",
        ),
        (
            Box::new(GcWait::Restorable),
            "its collection or partition can still be restored",
        ),
        (
            Box::new(GcWait::Grace(waited)),
            "readers may still use it for 24 h more",
        ),
        (Box::new(GcWait::Held(9)), "compaction 9 is reading it"),
        (
            Box::new(GcWait::ChildNotReady(SegmentId(7))),
            "readers use it until segment 7, which was compacted from it, is indexed",
        ),
        (
            Box::new(GcWait::CheckpointBehind {
                checkpoint: at(1000),
                last_row: at(3000),
            }),
            "its channel's checkpoint is 2 s behind its last row",
        ),
        (
            Box::new(GcWait::Paused { left_ms: 90_000 }),
            "garbage collection is paused for 90 s more",
        ),
        (Box::new(Unassigned::NoNodes), "no data node is available"),
        (
            Box::new(Unassigned::Dropped),
            "it is dropped, and will be removed once it has no owner and its segments are marked as dropped",
        ),
        (
            Box::new(Unassigned::Watched {
                node: DataNodeId(7),
            }),
            "data node 7 owns it",
        ),
        (
            Box::new(Unassigned::Moving {
                node: DataNodeId(7),
                state: WatchState::Watching,
            }),
            "data node 7 is starting to watch it",
        ),
        (
            Box::new(Unassigned::Moving {
                node: DataNodeId(7),
                state: WatchState::ToRelease,
            }),
            "data node 7 is releasing it; it will then be reassigned",
        ),
        (
            Box::new(Unassigned::Pauses { left_ms: 4000 }),
            "its last data node failed; it will be reassigned in 4 s",
        ),
        (Box::new(StayReason::Moves), "it is being moved"),
        (
            Box::new(StayReason::NowhereToGo),
            "its data node is drained, but no other data node can take it",
        ),
        (
            Box::new(StayReason::NotItsTurn),
            "its data node releases one channel at a time",
        ),
        (
            Box::new(StayReason::OutOfReach),
            "its data node is unreachable",
        ),
        (
            Box::new(StayReason::Off),
            "balancing is disabled (dataCoord.autoBalance)",
        ),
        (
            Box::new(StayReason::Unsettled(1)),
            "a channel is being moved",
        ),
        (
            Box::new(StayReason::Unsettled(12)),
            "12 channels are being moved",
        ),
        (
            Box::new(StayReason::TooSoon { left_ms: 14_000 }),
            "assignments changed recently; balancing can start in 14 s (dataCoord.channel.balanceSilentDuration)",
        ),
        (
            Box::new(StayReason::LookedAt { left_ms: 14_000 }),
            "channels were balanced at the last check; the next check is in 14 s (dataCoord.channel.balanceInterval)",
        ),
        (
            Box::new(StayReason::Hindered),
            "it has a problem that must be resolved first",
        ),
        (
            Box::new(StayReason::Even),
            "its data node has no more than its share of channels",
        ),
    ]
}

#[test]
fn each_reason_says_how_much_there_is_and_how_much_it_takes() {
    for (why, words) in reasons() {
        assert_eq!(why.to_string(), words);
    }
}

#[test]
fn each_reason_names_rules_that_there_are() {
    let documented = include_str!("../../../../../docs/rules.md");
    for (why, words) in reasons() {
        assert!(!why.rules().is_empty(), "{words}");
        for rule in why.rules() {
            assert!(
                documented.contains(&format!("\n| {rule} |")),
                "{rule}: {words}"
            );
        }
    }
}
