//! Random commands.

use proptest::prelude::*;

use super::*;
use crate::command::{decode_entry, decode_outcomes, encode_entry, encode_outcomes};
use crate::feature::SUPPORTED;
use crate::plan::new_files::new_files;
use crate::state::files::is_rewritable;

fn any_command() -> impl Strategy<Value = Command> {
    let id = FIRST_ID..FIRST_ID + 12;
    let channel = prop_oneof![Just("ch"), Just("ch2"), Just("nowhere")];
    let node = 1i64..4;
    prop_oneof![
        (1u64..3, 0u64..3).prop_map(|(term, node_id)| {
            Command::BeginEpoch(pb::BeginEpoch {
                term,
                node_id,
                epoch_id: node_id,
                ..Default::default()
            })
        }),
        (0u64..1 << 40).prop_map(|bound| Command::AdvanceClock(pb::AdvanceClock { bound })),
        (0..=SUPPORTED).prop_map(raise),
        (0u64..9000, 0u64..9000, 0u64..1 << 40).prop_map(|(since, more, ahead_ms)| {
            Command::JumpTime(pb::JumpTime {
                since: Ts::from_ms(since).0,
                from: Ts::from_ms(since + more).0,
                ahead_ms,
            })
        }),
        (0u64..1 << 40).prop_map(|passed_ms| Command::CountTime(pb::CountTime { passed_ms })),
        (0u64..1 << 40).prop_map(|behind_ms| Command::TakeTimeBack(pb::TakeTimeBack { behind_ms })),
        Just(Command::HoldTime(pb::HoldTime {})),
        (0u64..50).prop_map(|count| Command::ReserveIds(pb::ReserveIds { count })),
        (id.clone(), "[ab]").prop_map(|(id, name)| create(id, &name, &["ch", "ch2"])),
        id.clone()
            .prop_map(|id| Command::DropCollection(pb::DropCollection { id })),
        (id.clone(), id.clone(), "[pq]").prop_map(|(collection_id, id, name)| {
            Command::CreatePartition(pb::CreatePartition {
                collection_id,
                id,
                name,
            })
        }),
        (id.clone(), "[pq]").prop_map(|(collection_id, name)| {
            Command::DropPartition(pb::DropPartition {
                collection_id,
                name,
            })
        }),
        (id.clone(), id.clone(), channel.clone(), any::<bool>()).prop_map(
            |(id, collection_id, channel, importing)| {
                Command::OpenSegment(pb::OpenSegment {
                    id,
                    collection_id,
                    partition_id: collection_id + 1,
                    channel: channel.into(),
                    max_rows: 100_000,
                    seal_rows: 90,
                    max_size_bytes: 1000,
                    importing,
                })
            }
        ),
        id.clone().prop_map(|id| Command::EndImport(pb::EndImport {
            segment_ids: vec![id]
        })),
        (0i64..3, node.clone()).prop_map(|(task_id, node_id)| {
            Command::GiveImport(pb::GiveImport {
                task_id,
                node_id,
                expires_at: Ts::from_ms(5000).0,
            })
        }),
        (id.clone(), 0u64..1 << 40).prop_map(|(segment_id, ts)| {
            Command::SealSegments(pb::SealSegments {
                seals: vec![pb::Seal {
                    segment_id,
                    last_expire_ts: ts,
                    reason: 1,
                }],
                flush_ts: ts,
                flush_channels: vec!["ch".into()],
            })
        }),
        (
            id.clone(),
            node.clone(),
            0i64..6,
            0u64..4,
            0u64..40,
            0u64..9,
            0i64..4,
            any::<(bool, bool)>()
        )
            .prop_map(
                |(segment, node, log, rev, from, len, stats, (flushed, l0))| {
                    let mut save = save(segment, node, log, rev, from..from + len);
                    if stats > 0 {
                        save.refs.push(merged_stats(stats));
                    }
                    save.flushed = flushed;
                    save.level = if l0 { 1 } else { 2 };
                    // Readers get no segment without a position.
                    let position = pb::SegmentPosition {
                        segment_id: segment,
                        position: Some(pb::Position {
                            channel: "ch".into(),
                            msg_id: Bytes::from_static(b"m"),
                            ts: Ts::from_ms(1).0,
                            ..Default::default()
                        }),
                    };
                    save.start_positions = vec![position.clone()];
                    save.checkpoints = vec![position];
                    Command::SaveBinlogs(save)
                }
            ),
        id.clone()
            .prop_map(|segment_id| Command::FinishFlush(pb::FinishFlush { segment_id })),
        id.prop_map(|id| Command::RewriteDropped(pb::RewriteDropped {
            segment_ids: vec![id]
        })),
        (channel.clone(), node.clone(), 1i64..5).prop_map(|(channel, node_id, op_id)| {
            Command::AssignChannels(pb::AssignChannels {
                assignments: vec![pb::ChannelAssignment {
                    channel: channel.into(),
                    node_id,
                    op_id,
                }],
            })
        }),
        (channel.clone(), 0i64..5, any::<bool>()).prop_map(|(c, op, ok)| step(c, op, ok)),
        (channel.clone(), 1i64..5).prop_map(|(channel, op_id)| {
            Command::ReleaseChannel(pb::ReleaseChannel {
                channel: channel.into(),
                op_id,
            })
        }),
        channel.clone().prop_map(|channel| {
            Command::RemoveChannel(pb::RemoveChannel {
                channel: channel.into(),
            })
        }),
        (channel, node.clone(), 0u64..1 << 40).prop_map(|(channel, node_id, ts)| {
            Command::UpdateCheckpoints(pb::UpdateCheckpoints {
                node_id,
                positions: vec![pb::Position {
                    channel: channel.into(),
                    msg_id: Bytes::from_static(b"m"),
                    ts,
                    ..Default::default()
                }],
            })
        }),
        (0u8..3, 0u8..3).prop_map(|(a, s)| register(&format!("n:{a}"), &format!("s{s}"))),
        (node.clone(), 0u8..3).prop_map(|(node_id, s)| {
            Command::ExpireNode(pb::ExpireNode {
                node_id,
                session: format!("s{s}"),
            })
        }),
        (node.clone(), 0u8..3).prop_map(|(node_id, s)| {
            Command::ExcuseNode(pb::ExcuseNode {
                node_id,
                session: format!("s{s}"),
            })
        }),
        (0u64..3).prop_map(|since_ms| {
            let update = Some(pb::update_backup::Update::BehindSinceMs(since_ms));
            Command::UpdateBackup(pb::UpdateBackup { update })
        }),
        (0u64..4, 0u8..2).prop_map(|(node_id, name)| {
            let members = vec![pb::MemberAttributes {
                node_id,
                name: format!("m{name}"),
                etcd_url: String::new(),
                ..Default::default()
            }];
            Command::PublishMembers(pb::PublishMembers {
                members: Some(pb::MembersRow { members }),
            })
        }),
        (0i64..4, 0i64..4).prop_map(|(store_id, instead_of)| {
            Command::SetStore(pb::SetStore {
                store_id,
                instead_of,
            })
        }),
        (node, any::<bool>()).prop_map(|(node_id, drained)| match drained {
            true => Command::DrainNode(pb::DrainNode { node_id }),
            false => Command::UndrainNode(pb::UndrainNode { node_id }),
        }),
        lifecycle_command(),
        restoring_command(),
        own_command(),
        access_command(),
        milvus_move_command(),
        Just(etcd::change(b"whatever")),
        (1u64..4, "[ab]", any::<bool>(), "[xy]?")
            .prop_map(|(id, address, voter, alarm)| events::note(id, &address, voter, &alarm)),
        ("[kl]", 0u64..2000).prop_map(|(key, revision)| {
            Command::CompareAndSetAnnotation(pb::CompareAndSetAnnotation {
                key,
                expected: Some(pb::compare_and_set_annotation::Expected::Revision(revision)),
                new_value: (revision % 2 == 0).then(|| Bytes::from_static(b"v")),
                ..Default::default()
            })
        }),
    ]
}

/// Drops of the other commands are taken back, or can't be from then on.
fn restoring_command() -> impl Strategy<Value = Command> {
    let id = FIRST_ID..FIRST_ID + 12;
    prop_oneof![
        (id.clone(), "[ab]?").prop_map(|(id, name)| {
            Command::RestoreCollection(pb::RestoreCollection {
                id,
                name,
                ..Default::default()
            })
        }),
        (id.clone(), id.clone(), "[pq]?").prop_map(|(collection_id, id, name)| {
            Command::RestorePartition(pb::RestorePartition {
                collection_id,
                id,
                name,
            })
        }),
        (id.clone(), "[vw]?").prop_map(|(index_id, name)| {
            Command::RestoreIndex(pb::RestoreIndex { index_id, name })
        }),
        (id.clone(), id).prop_map(|(collection_id, id)| {
            Command::EndRestorable(pb::EndRestorable {
                collection_ids: vec![id],
                partitions: vec![pb::PartitionRef { collection_id, id }],
                index_ids: vec![id],
            })
        }),
    ]
}

/// Settings of the collection that the other commands use, and its expired rows.
fn own_command() -> impl Strategy<Value = Command> {
    let ids = prop::collection::vec(FIRST_ID..FIRST_ID + 12, 0..3);
    let ttl = crate::plan::expiry::TTL;
    prop_oneof![
        (0u64..3).prop_map(move |value| Command::AlterCollection(pb::AlterCollection {
            id: FIRST_ID,
            set: vec![pb::Property {
                key: ttl.into(),
                value,
            }],
            unset: Vec::new(),
        })),
        (ids, 0u64..4).prop_map(|(segment_ids, before)| {
            Command::DropExpired(pb::DropExpired {
                collection_id: FIRST_ID,
                segment_ids,
                before: Ts::from_ms(before).0,
            })
        }),
    ]
}

/// Tokens and actions with so few ids that commands meet.
fn access_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (1i64..5, "[xy]?", 0i32..6, 0u8..3, 0u64..3000, 0usize..3).prop_map(
            |(id, name, role, hash, until, prefixes)| {
                Command::CreateAccessToken(pb::CreateAccessToken {
                    id,
                    name,
                    role,
                    hash: vec![hash; 32].into(),
                    created_by: "ops".into(),
                    expires_at: Ts::from_ms(until).0,
                    key_prefixes: vec!["k".into(); prefixes],
                })
            }
        ),
        (1i64..5).prop_map(|id| Command::RevokeAccessToken(pb::RevokeAccessToken { id })),
        "[ab]".prop_map(|who| Command::RecordAction(pb::RecordAction {
            by_program: who == "b",
            who,
            what: "drop".into()
        })),
        (0u64..5).prop_map(|number| Command::EndAction(pb::EndAction {
            number,
            outcome: "done".into(),
        })),
    ]
}

/// The metadata of a Milvus begins to move, or ends that.
fn milvus_move_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (0i32..5, 0i64..3000).prop_map(|(to, ids_below)| {
            Command::StepMilvusMove(pb::StepMilvusMove { to, ids_below })
        }),
        (0u32..3).prop_map(|most| Command::ForgetMilvus(pb::ForgetMilvus { most })),
        (FIRST_ID..FIRST_ID + 12, "[ab]").prop_map(|(id, name)| {
            let database = "default".into();
            let milvus = Some(pb::MilvusCollection {
                database,
                name,
                ..Default::default()
            });
            Command::SyncCollection(pb::SyncCollection {
                id,
                milvus,
                partitions: Vec::new(),
                dropped_partition_ids: vec![id + 1],
            })
        }),
        (FIRST_ID..FIRST_ID + 12, 0u64..2, 0u64..3).prop_map(|(id, revision, ttl_seconds)| {
            let properties = Some(pb::MilvusProperties {
                revision,
                ..Default::default()
            });
            Command::SetMilvusProperties(pb::SetMilvusProperties {
                id,
                properties,
                ttl_seconds,
            })
        }),
    ]
}

/// Commands of compaction, index and collection over the same few ids.
fn lifecycle_command() -> impl Strategy<Value = Command> {
    let id = FIRST_ID..FIRST_ID + 12;
    let some = prop::collection::vec(id.clone(), 0..3);
    let node = 0i64..3;
    prop_oneof![
        (id.clone(), 0i32..10, some.clone(), some.clone(), 0u64..6).prop_map(
            |(plan, kind, inputs, targets, expired_ms)| {
                Command::StartCompaction(pb::StartCompaction {
                    plan_id: plan,
                    kind,
                    collection_id: FIRST_ID,
                    partition_id: FIRST_ID + 1,
                    channel: "ch".into(),
                    inputs: inputs
                        .into_iter()
                        .map(|segment_id| pb::SegmentRev {
                            segment_id,
                            files_rev: 1,
                        })
                        .collect(),
                    targets,
                    max_rows: 100,
                    clustering_field: 101,
                    preferred_rows: 10,
                    // Only clusterings by a vector field have centroids.
                    centroids: if kind == 8 { plan as u32 % 2 } else { 0 },
                    expired_before: Ts::from_ms(expired_ms.saturating_sub(4)).0,
                    ..Default::default()
                })
            }
        ),
        (id.clone(), node.clone(), 0u32..2, id.clone()).prop_map(
            |(plan_id, node_id, attempt, begin)| {
                let ids = Some(pb::IdRange {
                    begin,
                    end: begin + 4,
                });
                Command::AssignCompaction(pb::AssignCompaction {
                    plan_id,
                    node_id,
                    attempt,
                    segment_ids: ids,
                    log_ids: ids,
                })
            }
        ),
        (id.clone(), some.clone(), id.clone(), 0i64..40).prop_map(
            |(plan_id, inputs, output, rows)| {
                Command::FinishCompaction(pb::FinishCompaction {
                    plan_id,
                    attempt: 1,
                    inputs: inputs
                        .into_iter()
                        .map(|segment_id| pb::SegmentRev {
                            segment_id,
                            files_rev: 1,
                        })
                        .collect(),
                    outputs: vec![pb::CompactionOutput {
                        segment_id: output,
                        rows,
                        refs: vec![insert(output, rows)],
                        is_sorted: rows % 2 == 0,
                    }],
                    ..Default::default()
                })
            }
        ),
        (id.clone(), node.clone(), 0u32..3).prop_map(|(plan_id, node_id, version)| {
            Command::AssignAnalysis(pb::AssignAnalysis {
                plan_id,
                node_id,
                version,
            })
        }),
        (id.clone(), 0u32..3, any::<bool>()).prop_map(|(plan_id, version, success)| {
            Command::FinishAnalysis(pb::FinishAnalysis {
                plan_id,
                version,
                success,
                fail_reason: String::new(),
            })
        }),
        id.clone().prop_map(|plan_id| {
            Command::FailCompaction(pb::FailCompaction {
                plan_id,
                reason: "r".into(),
            })
        }),
        some.clone()
            .prop_map(|plan_ids| Command::ForgetCompactions(pb::ForgetCompactions { plan_ids })),
        (id.clone(), 100i64..102, "[vw]")
            .prop_map(|(id, field, name)| Command::CreateIndex(create_index(id, field, &name))),
        ("[vw]?", any::<bool>()).prop_map(|(name, all)| {
            Command::DropIndex(pb::DropIndex {
                collection_id: FIRST_ID,
                name,
                all,
            })
        }),
        (id.clone(), id.clone(), id.clone()).prop_map(|(b, s, i)| open_build(b, s, i)),
        (id.clone(), node, 0u32..3).prop_map(|(build_id, node_id, version)| {
            Command::AssignIndexBuild(pb::AssignIndexBuild {
                build_id,
                node_id,
                version,
            })
        }),
        (id.clone(), 0u32..3).prop_map(|(b, v)| Command::FinishIndexBuild(finish_build(b, v))),
        (some.clone(), some.clone()).prop_map(|(build_ids, index_ids)| {
            Command::ForgetIndexes(pb::ForgetIndexes {
                build_ids,
                index_ids,
            })
        }),
        some.clone().prop_map(|ids| condemn(&ids)),
        some.clone().prop_map(|ids| forget(&ids)),
        some.prop_map(
            |collection_ids| Command::ForgetCollections(pb::ForgetCollections { collection_ids })
        ),
        (0i64..2, "[tu]?", 0u64..1 << 40).prop_map(|(collection_id, ticket, until)| {
            Command::PauseGc(pb::PauseGc {
                ticket,
                collection_id,
                until,
            })
        }),
        (0i64..2, "[tu]?").prop_map(|(collection_id, ticket)| {
            Command::ResumeGc(pb::ResumeGc {
                ticket,
                collection_id,
            })
        }),
    ]
}

impl Store {
    /// A save that brings merged statistics again says what they take the place of.
    fn as_proposed(&self, command: Command) -> Command {
        let mut save = match command {
            Command::SaveBinlogs(save) => save,
            other => return other,
        };
        let mut known = self.files(save.segment_id);
        known.retain(is_rewritable);
        let (told, mut refs): (Vec<_>, Vec<_>) = save.refs.into_iter().partition(is_rewritable);
        let new = new_files(&known, told, self.state.feature_level()).unwrap();
        refs.extend(new.refs);
        save.refs = refs;
        save.replaced = new.replaced;
        Command::SaveBinlogs(save)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    /// After any commands the invariants hold, a refusal has changed no row but the time, memory agrees with the rows,
    /// and the same log gives the same state.
    #[test]
    fn any_log_keeps_the_invariants(commands in prop::collection::vec(any_command(), 1..120)) {
        let mut store = Store::new();
        let mut twin = Store::new();
        for command in commands {
            let command = store.as_proposed(command);
            let before = store.state.clone();
            let outcome = store.run(command.clone());
            prop_assert_eq!(&outcome, &twin.run(command.clone()));
            if matches!(outcome, CommandOutcome::Rejected(..)) {
                let mut after = store.state.clone();
                after.singleton.now = before.singleton.now;
                prop_assert_eq!(&after, &before, "refused {:?}", command);
            }
            prop_assert_eq!(violations(&store.state), Vec::<String>::new(), "after {:?}", command);
        }
        prop_assert_eq!(&store.rows, &twin.rows);
        prop_assert_eq!(&store.reloaded(), &store.state);
        for segment in store.state.segments_after(SegmentId(0)) {
            let files = store.files(segment.id.0);
            let bytes: i64 = files.iter().map(|file| file.log_size_bytes).sum();
            let counted = (segment.files as usize, segment.size_bytes as i64);
            prop_assert_eq!(counted, (files.len(), bytes), "files of {}", segment.id);
        }
    }

    #[test]
    fn entries_and_outcomes_round_trip(commands in prop::collection::vec(any_command(), 0..10), at: u64) {
        let stamped: Vec<_> = commands.into_iter().map(|c| fenced(at, Ts(at), c)).collect();
        prop_assert_eq!(&decode_entry(&encode_entry(stamped.clone())).unwrap().commands, &stamped);
        prop_assert_eq!(&crate::command::decode_shared_entry(&encode_entry(stamped.clone())).unwrap().commands, &stamped);
        let mut store = Store::new();
        let outcomes: Vec<_> = stamped.iter().map(|s| store.apply(s)).collect();
        prop_assert_eq!(decode_outcomes(&encode_outcomes(&outcomes)).unwrap(), outcomes);
    }

    #[test]
    fn any_bytes_are_a_row_or_an_error(
        table in 0u8..32,
        key in prop::collection::vec(any::<u8>(), 0..24),
        value in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let key = [vec![table], key].concat();
        // A row that loads can be read.
        let mut state = State::default();
        if state.load_row(&key, &value).is_ok() {
            state.counts();
        }
    }

    #[test]
    fn any_bytes_are_an_entry_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode_entry(&bytes);
        let bytes = bytes::Bytes::from(bytes);
prop_assert_eq!(crate::command::decode_shared_entry(&bytes).ok(), decode_entry(&bytes).ok());
let _ = decode_outcomes(&bytes);
        let _ = State::new().load_row(&bytes, &bytes);
    }
}
