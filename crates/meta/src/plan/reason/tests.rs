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
        age: Some(Age {
            ms: 14 * SECOND,
            ms_max: 24 * HOUR,
        }),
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
            "it has 42 of 900 rows and 1.5 KiB of 512.0 MiB; its age seals it in 24 h",
        ),
        (
            Box::new(NotSealable { age: None, ..open }),
            "it has 42 of 900 rows and 1.5 KiB of 512.0 MiB; its age counts once rows of it are saved",
        ),
        (
            Box::new(NotSealable {
                is_scarce: true,
                ..open
            }),
            "it has 42 of 900 rows and 1.5 KiB of 512.0 MiB; its age seals it in 24 h; the limits are lower while \
             there are too few data nodes",
        ),
        (Box::new(NotGrantable::Sealing), "it is being sealed"),
        (
            Box::new(NotGrantable::Inherited {
                floor: at(5000),
                tick: at(3500),
            }),
            "an earlier leader may have promised rows of it; the channel's time tick is 1.5 s short of the end of \
             such promises",
        ),
        (
            Box::new(NotGrantable::AlmostFull {
                used_rows: 950,
                rows_max: 900,
                seal_permille: 900,
            }),
            "950 rows are in it or promised; above 900, 90 % of the capacity, none are added",
        ),
        (
            Box::new(NotFlushable::GrantsLive {
                last_expire: at(5000),
                tick: at(3500),
            }),
            "writers may still add rows: the channel's time tick is 1.5 s short of the end of their grants",
        ),
        (
            Box::new(NotFlushable::GrantsLive {
                last_expire: at(5000),
                tick: Ts::ZERO,
            }),
            "writers may still add rows, and no time tick of its channel has come to this leader",
        ),
        (
            Box::new(NotFlushable::Empty),
            "it has no rows; it is dropped when the channel's checkpoint passes its last grant",
        ),
        (
            Box::new(NotFlushable::Unwatched(ChannelState::ToWatch)),
            "no data node can write it out: its channel is in state ToWatch",
        ),
        (
            Box::new(NotFlushable::Unannounced),
            "nobody announced its channel",
        ),
        (
            Box::new(Behind {
                checkpoint: at(1000),
                flush: at(3000),
            }),
            "the channel's checkpoint is 2 s short of the flush that was asked for",
        ),
        (
            Box::new(SkipReason::Importing),
            "the bulk insert that fills it has not ended",
        ),
        (Box::new(SkipReason::Held(9)), "compaction 9 has it"),
        (
            Box::new(SkipReason::Clustered(SegmentFill {
                fill_permille: 20,
                small_permille: 500,
                deleted_permille: 50,
                delete_ratio_permille: 200,
            })),
            "its rows are clustered, so it is merged with no other; 5 % of them are deleted, and it is rewritten from \
             20 % on",
        ),
        (
            Box::new(Unclustered::Blocked(SkipReason::Excluded(9))),
            "compaction 9 on its channel has to end first",
        ),
        (
            Box::new(Unclustered::Pauses {
                ms: 14 * SECOND,
                ms_min: HOUR,
            }),
            "its group was clustered 14 s ago, and is again in 60 min at the earliest",
        ),
        (
            Box::new(Unclustered::TooLittle {
                bytes: 1536,
                bytes_min: 512 << 20,
                ms: 14 * SECOND,
                ms_max: 24 * HOUR,
            }),
            "too little is not clustered: 1.5 KiB of 512.0 MiB; in 24 h it is, however little it is",
        ),
        (
            Box::new(SkipReason::Excluded(9)),
            "compaction 9 on its channel has to end first",
        ),
        (
            Box::new(SkipReason::DeletesFirst(deletes)),
            "deletes on its channel go first: 3 files with 2.0 KiB, from segment 7 on",
        ),
        (
            Box::new(SkipReason::WithinLimits(SegmentFill {
                fill_permille: 620,
                small_permille: 500,
                deleted_permille: 25,
                delete_ratio_permille: 200,
            })),
            "it is 62 % full, and merged below 50 %; 2.5 % of its rows are deleted, and it is rewritten from 20 % on",
        ),
        (
            Box::new(SkipReason::TooFew(Fit {
                segments: 3,
                segments_min: 4,
                fill_permille: 120,
                fill_permille_min: 850,
            })),
            "too few small segments: 3 with 12 % of a whole one; a merge takes 4 with 85 %, or 11 in all",
        ),
        (
            Box::new(SkipReason::NotEnough(deletes)),
            "too few deletes: 3 files with 2.0 KiB; 10 files or 8.0 MiB are handed out at once, fewer if none come \
             for 9 min",
        ),
        (
            Box::new(SkipReason::CheckpointBehind {
                checkpoint: at(1000),
                position: at(3000),
            }),
            "rows it deletes may not be saved: its channel's checkpoint is 2 s short of it",
        ),
        (
            Box::new(SkipReason::Growing(SegmentId(7))),
            "segment 7 may hold rows it deletes, and is not flushed",
        ),
        (
            Box::new(SkipReason::TooManyTargets(200_000)),
            "200000 segments may hold rows it deletes, more than one compaction can name; merges come first",
        ),
        (
            Box::new(SkipReason::LowBenefit {
                benefit_permille: 140,
                benefit_permille_min: 200,
            }),
            "the benefit of its compaction is 14 %, and one is started from 20 % on",
        ),
        (
            Box::new(IdleReason::TooFewNodes(NodeShortage {
                working: 1,
                known: 3,
                needed: 2,
            })),
            "too few data nodes take work: 1 of 3, and 2 are needed",
        ),
        (
            Box::new(Unsorted::Early),
            "segments are sorted when every replica is of a release that knows how; upgrade the others",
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
            "compaction 9 has it",
        ),
        (
            Box::new(Unsorted::Full {
                sorts: 100,
                sorts_max: 100,
            }),
            "100 segments of its collection wait to be sorted, as many as the settings allow",
        ),
        (
            Box::new(IdleReason::Off),
            "compactions are planned only on request (dataCoord.enableCompaction, \
             dataCoord.compaction.enableAutoCompaction)",
        ),
        (
            Box::new(IdleReason::NoNodes),
            "there is no data node that takes work",
        ),
        (
            Box::new(IdleReason::Pauses {
                failures: 3,
                left_ms: 4000,
            }),
            "the last compactions of its group failed, 3 in a row; the next one is planned in 4 s",
        ),
        (
            Box::new(IdleReason::QueueFull {
                tasks: 12,
                tasks_max: 12,
            }),
            "12 compactions wait or run, as many as the settings allow",
        ),
        (
            Box::new(NotDispatched::NoNodes),
            "there is no node that can run it",
        ),
        (
            Box::new(NotDispatched::Pauses { left_ms: 4000 }),
            "it was taken back from a node; another one gets it in 4 s",
        ),
        (
            Box::new(NotDispatched::Busy { nodes: 2 }),
            "it waits for a free slot; 2 nodes may get it",
        ),
        (
            Box::new(NotDispatched::Runs {
                node: DataNodeId(7),
                ms: 14 * SECOND,
                ms_max: 900 * SECOND,
            }),
            "node 7 has been at it for 14 s, of at most 15 min",
        ),
        (Box::new(Unbuilt::NotOpened), "its build is not opened yet"),
        (
            Box::new(Unbuilt::Undone(NotDispatched::NoNodes)),
            "there is no node that can run it",
        ),
        (
            Box::new(Unbuilt::Failed),
            "its build failed for good; drop the index and create it again",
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
            "readers have 24 h more to finish with it",
        ),
        (Box::new(GcWait::Held(9)), "compaction 9 reads it"),
        (
            Box::new(GcWait::ChildNotReady(SegmentId(7))),
            "readers use it until segment 7, which was made from it, has its indexes",
        ),
        (
            Box::new(GcWait::CheckpointBehind {
                checkpoint: at(1000),
                last_row: at(3000),
            }),
            "its channel's checkpoint is 2 s short of its last row",
        ),
        (
            Box::new(GcWait::Paused { left_ms: 90_000 }),
            "garbage collection is paused for 90 s more",
        ),
        (
            Box::new(Unassigned::NoNodes),
            "there is no data node that takes work",
        ),
        (
            Box::new(Unassigned::Dropped),
            "it is dropped, and forgotten once no data node has it and its segments are marked as dropped",
        ),
        (
            Box::new(Unassigned::Watched {
                node: DataNodeId(7),
            }),
            "data node 7 has it",
        ),
        (
            Box::new(Unassigned::Moving {
                node: DataNodeId(7),
                state: WatchState::Watching,
            }),
            "data node 7 is taking it up",
        ),
        (
            Box::new(Unassigned::Moving {
                node: DataNodeId(7),
                state: WatchState::ToRelease,
            }),
            "data node 7 is giving it back; then another one gets it",
        ),
        (
            Box::new(Unassigned::Pauses { left_ms: 4000 }),
            "its last data node failed; another one gets it in 4 s",
        ),
        (Box::new(StayReason::Moves), "it is on its way"),
        (
            Box::new(StayReason::NowhereToGo),
            "its data node is drained, and no other one can take it",
        ),
        (
            Box::new(StayReason::NotItsTurn),
            "its data node gives away one channel at a time",
        ),
        (
            Box::new(StayReason::OutOfReach),
            "its data node is out of reach",
        ),
        (
            Box::new(StayReason::Off),
            "balancing is switched off (dataCoord.autoBalance)",
        ),
        (
            Box::new(StayReason::Unsettled(1)),
            "a channel is on its way",
        ),
        (
            Box::new(StayReason::Unsettled(12)),
            "12 channels are on their way",
        ),
        (
            Box::new(StayReason::TooSoon { left_ms: 14_000 }),
            "something moved a moment ago; balancing can begin in 14 s (dataCoord.channel.balanceSilentDuration)",
        ),
        (
            Box::new(StayReason::LookedAt { left_ms: 14_000 }),
            "every data node had its share; the next look is in 14 s (dataCoord.channel.balanceInterval)",
        ),
        (
            Box::new(StayReason::Hindered),
            "it has a problem, which comes first",
        ),
        (Box::new(StayReason::Even), "its data node has its share"),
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
