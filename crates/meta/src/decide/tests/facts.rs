//! Impossible values are refused, and harmless where an earlier release stored them.

use super::*;
use crate::feature::{CHECKED_FACTS, COUNTED_DELETES, OWN_CHANNELS, SEEN_NAMES};
use crate::plan::allocate::SegmentPolicy;
use crate::plan::compact::{self, CompactionGroup, SkipReason};
use crate::plan::{PlanPolicy, recovery};
use crate::validation::{AHEAD_MS_MAX, ROWS_MAX};

/// The first millisecond of the year 2200.
const YEAR_2200: Ts = Ts(7_258_118_400_000 << 18);

fn checkpoint(ts: Ts) -> Command {
    Command::UpdateCheckpoints(pb::UpdateCheckpoints {
        node_id: 1,
        positions: vec![position(ts)],
    })
}

fn position(ts: Ts) -> pb::Position {
    pb::Position {
        channel: "ch".into(),
        msg_id: Bytes::from_static(&[1]),
        ts: ts.0,
        ..Default::default()
    }
}

/// A save as the earliest releases accepted it, unchecked: `rows` rows in one log of 10 bytes.
fn save_of(store: &Store, segment: i64, rows: i64) -> pb::SaveBinlogs {
    let rev = store
        .state
        .segment(SegmentId(segment))
        .map_or(0, |s| s.files_rev.into());
    let mut save = save(segment, 1, segment + rev as i64 * 100, rev, 0..0);
    save.refs[0].rows = rows;
    save.added_rows = rows;
    save.row_ranges.clear();
    save
}

fn level0_of(store: &Store, segment: i64, rows: i64) -> pb::SaveBinlogs {
    let at = vec![pb::SegmentPosition {
        segment_id: segment,
        position: Some(position(Ts::from_ms(800))),
    }];
    pb::SaveBinlogs {
        level: 1,
        refs: vec![delta(segment, rows)],
        added_rows: 0,
        start_positions: at.clone(),
        checkpoints: at,
        ..save_of(store, segment, 0)
    }
}

// Rule 1.7
#[test]
fn planners_go_on_with_a_state_that_believed_everything() {
    let mut store = Store::with_watched_channel();
    store.done(raise(COUNTED_DELETES));
    let good: Vec<i64> = (0..4).map(|n| FIRST_ID + 100 + n).collect();
    for &id in &good {
        store.flushed(id, 10, 1);
    }
    let absurd = [FIRST_ID + 200, FIRST_ID + 201];
    for id in absurd {
        store.done(open(id));
        let mut save = save_of(&store, id, i64::MAX);
        save.refs[0].memory_size_bytes = i64::MAX;
        save.start_positions = vec![pb::SegmentPosition {
            segment_id: id,
            position: Some(position(YEAR_2200)),
        }];
        save.flushed = true;
        store.done(Command::SaveBinlogs(save));
        store.done(Command::FinishFlush(pb::FinishFlush { segment_id: id }));
    }
    store.checkpoint(1000);
    let policy = PlanPolicy {
        segment: SegmentPolicy {
            rows_max: 100,
            size_bytes_max: 1 << 20,
            ..SegmentPolicy::default()
        },
        ..PlanPolicy::default()
    };
    let plan = |store: &Store, partition: i64| {
        let group = CompactionGroup {
            collection: CollectionId(FIRST_ID),
            partition: crate::PartitionId(partition),
            channel: "ch".into(),
        };
        compact::plan_group(&store.state, &group, store.state.now(), &policy, true)
    };
    let merges = plan(&store, FIRST_ID + 1);
    let inputs = merges.tasks[0].inputs.iter().map(|input| input.segment_id);
    assert_eq!(inputs.collect::<Vec<_>>(), good);
    for id in absurd {
        assert!(
            merges
                .skipped
                .contains(&(SegmentId(id), SkipReason::Damaged))
        );
    }

    // Two times 2^63 - 1 deletes are handed out like others.
    for id in [FIRST_ID + 300, FIRST_ID + 301] {
        let save = level0_of(&store, id, i64::MAX);
        store.done(Command::SaveBinlogs(save));
    }
    let deletes = plan(&store, FIRST_ID + 1);
    assert_eq!(deletes.tasks[0].rows, i64::MAX);
    assert_eq!(deletes.tasks[0].inputs.len(), 2);
    let targets = deletes.tasks[0].targets.iter().map(|target| target.0);
    assert_eq!(targets.collect::<Vec<_>>(), good);

    let views = recovery::recovery_view(&store.state, CollectionId(FIRST_ID), &[]);
    assert_eq!(views[0].flushed.len(), good.len() + absurd.len());
    // And all of it can be dropped.
    store.done(Command::DropCollection(pb::DropCollection { id: FIRST_ID }));
    assert_eq!(store.state_of(absurd[0]), SegmentState::Dropped);
    assert_eq!(store.reloaded(), store.state);
}

// Rule 9.7
#[test]
fn a_checkpoint_of_the_year_2200_is_taken_back() {
    let mut store = Store::with_watched_channel();
    let ts = |store: &Store| {
        let row = store.state.channel("ch").unwrap();
        store.state.checkpoint_ts(row)
    };
    let began = ts(&store);
    store.done(checkpoint(YEAR_2200));
    assert_eq!(ts(&store), YEAR_2200, "the release before believes it");
    store.done(raise(CHECKED_FACTS));
    assert_eq!(ts(&store), began, "the channel is read from where it began");
    let now = store.state.now();
    store.done(checkpoint(now));
    assert_eq!(ts(&store), now);
    assert_eq!(store.run(checkpoint(YEAR_2200)), CommandOutcome::already());
    assert_eq!(ts(&store), now);
    // The clocks of other machines may be slightly ahead.
    let ahead = now.plus_ms(AHEAD_MS_MAX / 2);
    store.done(checkpoint(ahead));
    assert_eq!(ts(&store), ahead);
}

// Rule 1.7
#[test]
fn numbers_and_times_that_cannot_be_are_refused() {
    let mut store = Store::with_watched_channel();
    store.done(raise(CHECKED_FACTS));
    let id = FIRST_ID + 100;
    store.done(open(id));
    let good = save_of(&store, id, 10);
    let with = |change: fn(&mut pb::SaveBinlogs)| {
        let mut save = good.clone();
        change(&mut save);
        Command::SaveBinlogs(save)
    };
    let bad = [
        with(|save| save.refs[0].rows = ROWS_MAX + 1),
        with(|save| save.added_rows = i64::MAX),
        with(|save| save.added_rows = -1),
        with(|save| save.refs[0].log_size_bytes = i64::MAX),
        with(|save| save.refs[0].memory_size_bytes = -1),
        with(|save| save.refs[0].field_id = i64::MAX),
        with(|save| save.refs[0].log_id = -1),
        with(|save| save.refs[0].ts_to = YEAR_2200.0),
        with(|save| save.refs[0].path = "../../etc/insert_log/1000/1001/1100/100/1100".into()),
        with(|save| save.refs[0].path = "files/insert_log/1/1001/1100/100/1100".into()),
        with(|save| {
            save.checkpoints = vec![pb::SegmentPosition {
                segment_id: save.segment_id,
                position: Some(position(YEAR_2200)),
            }];
        }),
        with(|save| {
            save.row_ranges = vec![pb::RowRange {
                stream: Bytes::from_static(b"s"),
                from: 0,
                to: u64::MAX,
            }];
        }),
        Command::WatchChannels(pb::WatchChannels {
            collection_id: FIRST_ID,
            channels: vec!["other".into()],
            create_ts: YEAR_2200.0,
            ..Default::default()
        }),
        register("n:2", "s\u{1b}[2J"),
        register("n:2", &"s".repeat(1000)),
    ];
    for command in bad {
        assert_eq!(
            store.refused(command.clone()),
            RejectReason::Invalid,
            "{command:?}"
        );
    }
    let mut named = good.clone();
    named.refs[0].path = format!("files/insert_log/{FIRST_ID}/{}/{id}/100/{id}", FIRST_ID + 1);
    store.done(Command::SaveBinlogs(named));
}

/// Whether the leader refuses a command before it proposes it.
fn is_refused_ahead(store: &Store, command: Command) -> bool {
    let pos = LogPos {
        term: store.term,
        index: store.index + 1,
        ordinal: 0,
        wall_ms: 0,
    };
    let outcome = store
        .state
        .dry_run(pos, &unfenced(Ts::from_ms(2000), command));
    matches!(outcome, CommandOutcome::Rejected(RejectReason::Invalid, _))
}

#[test]
fn names_that_only_look_alike_are_refused() {
    let mut store = Store::with_watched_channel();
    store.done(raise(SEEN_NAMES - 1));
    let pause = |ticket: &str| {
        Command::PauseGc(pb::PauseGc {
            ticket: ticket.into(),
            until: Ts::from_ms(1 << 30).0,
            ..Default::default()
        })
    };
    let token = |id: i64, name: &str| {
        Command::CreateAccessToken(pb::CreateAccessToken {
            id,
            name: name.into(),
            role: pb::AccessRole::Reader.into(),
            hash: vec![id as u8; 32].into(),
            expires_at: Ts::from_ms(1 << 30).0,
            ..Default::default()
        })
    };
    let unseen = [token(1, "ops\u{200b}"), pause("\u{feff}backup")];
    for command in &unseen {
        assert!(is_refused_ahead(&store, command.clone()), "{command:?}");
        // Replicas of the earlier release accept it.
        store.done(command.clone());
    }
    store.done(raise(SEEN_NAMES));
    for command in [token(2, "o\u{200d}ps"), pause("backup\u{2060}")] {
        assert_eq!(store.refused(command), RejectReason::Invalid);
    }
    store.done(token(3, "\u{645}\u{6cc}\u{200c}\u{62e}"));
    store.done(pause("Stra\u{df}e 5 \u{2764}\u{fe0f}"));
}

// Rule 9.9
#[test]
fn what_an_older_replica_would_believe_is_not_proposed() {
    let mut store = Store::with_watched_channel();
    let endless = register("n:2", &"s".repeat(1000));
    assert!(is_refused_ahead(&store, endless.clone()));
    store.done(endless);

    // A save without data and without a channel.
    let nothing = |id| {
        Command::SaveBinlogs(pb::SaveBinlogs {
            segment_id: id,
            collection_id: FIRST_ID,
            partition_id: FIRST_ID + 1,
            level: 1,
            ..Default::default()
        })
    };
    let id = FIRST_ID + 300;
    for level in [0, CHECKED_FACTS] {
        store.run(raise(level));
        let id = id + i64::from(level);
        assert!(is_refused_ahead(&store, nothing(id)));
        store.done(nothing(id));
    }
    store.done(raise(OWN_CHANNELS));
    assert_eq!(store.refused(nothing(id + 10)), RejectReason::Invalid);
}

#[test]
fn a_segment_is_changed_only_by_the_owner_of_its_channel() {
    let mut store = Store::with_watched_channel();
    store.done(raise(CHECKED_FACTS));
    store.done(create(FIRST_ID + 10, "other", &["ch2"]));
    let neighbour = store.done(register("n:2", "s2")).id;
    store.assign("ch2", neighbour, 9);
    let id = FIRST_ID + 100;
    store.done(open(id));
    let good = save_of(&store, id, 10);
    let through_another_channel = pb::SaveBinlogs {
        channel: "ch2".into(),
        node_id: neighbour,
        ..good.clone()
    };
    let by_nobody = pb::SaveBinlogs {
        channel: String::new(),
        node_id: 0,
        dropped: true,
        refs: Vec::new(),
        ..good.clone()
    };
    let of_another_collection = pb::SaveBinlogs {
        collection_id: FIRST_ID + 10,
        ..good.clone()
    };
    let deletes_for_another_collection = pb::SaveBinlogs {
        collection_id: FIRST_ID + 10,
        ..level0_of(&store, FIRST_ID + 300, 1)
    };
    for (save, reason) in [
        (through_another_channel, RejectReason::Invalid),
        (by_nobody, RejectReason::ChannelNotFound),
        (of_another_collection, RejectReason::Invalid),
        (deletes_for_another_collection, RejectReason::Invalid),
    ] {
        assert_eq!(store.refused(Command::SaveBinlogs(save)), reason);
    }
    assert_eq!(store.state_of(id), SegmentState::Growing);
    // The owner need not name the channel.
    store.done(Command::SaveBinlogs(pb::SaveBinlogs {
        channel: String::new(),
        ..good
    }));
}

// Rule 9.1
#[test]
fn a_timestamp_has_milliseconds_above_18_bits_that_count() {
    let ts = Ts((5 << 18) + 7);
    assert_eq!((ts.ms(), ts.logical()), (5, 7));
    assert_eq!(ts.plus_ms(2), Ts((7 << 18) + 7));
    assert_eq!(Ts::from_ms(5), Ts(5 << 18));
}
