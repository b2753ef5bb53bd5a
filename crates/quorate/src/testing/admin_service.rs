//! The `Admin` service of the fake replicas.

use quorate_fakes::FakeServer;
use quorate_rpc::proto::milvus::data;
use quorate_rpc::proto::quorate::admin;
use quorate_rpc::proto::quorate::node::{Speed, Speeds};

use super::State;

/// Serves as the replica with this index.
pub(super) fn serving(replica: FakeServer<State>, index: usize) -> FakeServer<State> {
    let replica = replica
        .on(move |state, _: admin::StatusRequest| Ok(status(state, index)))
        .on(|_, _: admin::WhoAmIRequest| {
            Ok(admin::WhoAmIResponse {
                name: "token ops at 10.0.0.9".to_owned(),
                role: "operator".to_owned(),
                held_by: "token".to_owned(),
                ..Default::default()
            })
        })
        .on(|_, _: admin::InitRequest| {
            Ok(admin::InitResponse {
                cluster_id: "fake".to_owned(),
            })
        })
        .on(|state, request: admin::ListSegmentsRequest| Ok(list_segments(state, &request)))
        .on(|_, request: admin::GetReasonsRequest| Ok(get_reasons(&request)))
        .on(|_, request: admin::ListAuditRequest| Ok(list_audit(&request)))
        .on(|_, request: admin::ListEventsRequest| Ok(list_events(&request)))
        .on(|_, request: admin::GetHistoryRequest| Ok(history(&request)))
        .on(|state, _: admin::ListRunningOutRequest| {
            Ok(admin::ListRunningOutResponse {
                running_out: state.running_out.clone(),
                ..Default::default()
            })
        })
        .on(|_, _: admin::DiagnoseRequest| {
            Ok(admin::DiagnoseResponse {
                log: "INFO started\n".to_owned(),
                metrics: "quorate_ready 1\n".to_owned(),
                ..Default::default()
            })
        })
        .on(move |_, _: admin::ReloadConfigRequest| Ok(reload_config(index)))
        .on(|_, _: admin::AdoptStoreRequest| Ok(admin::AdoptStoreResponse {}))
        .on(|_, _: admin::MarkCheckRequest| Ok(admin::MarkCheckResponse { index: 12 }))
        .on(move |state, request: admin::GetCheckRequest| {
            let corrupt = state.corrupt == Some(index);
            Ok(admin::GetCheckResponse {
                index: request.index,
                digest: "d1".to_owned(),
                state_hash: if corrupt { "other" } else { "same" }.to_owned(),
                rows: 40,
                violations: Vec::new(),
                tables: Vec::new(),
            })
        })
        .on(|state, request: admin::CreateTokenRequest| {
            let secret = format!("secret of {}", request.name);
            let token = admin::Token {
                id: 1,
                name: request.name,
                role: request.role,
                key_prefixes: request.key_prefixes,
                ..Default::default()
            };
            state.tokens.push(token.clone());
            Ok(admin::CreateTokenResponse {
                token: Some(token),
                secret,
            })
        })
        .on(|state, _: admin::ListTokensRequest| {
            let tokens = state.tokens.clone();
            Ok(admin::ListTokensResponse { tokens })
        });
    with_jobs(with_nodes(replica))
}

/// Data nodes, their channels, and the clock.
fn with_nodes(replica: FakeServer<State>) -> FakeServer<State> {
    let jump_ms = 7 * 86_400_000;
    replica
        .on(|_, _: admin::ListChannelsRequest| {
            Ok(admin::ListChannelsResponse {
                channels: vec![admin::Channel {
                    name: "by-dev-docs_1v0".to_owned(),
                    collection_id: 1,
                    state: "Watched".to_owned(),
                    node_id: 7,
                    fail_reason: "data node 7 does not answer".to_owned(),
                    stays: "its data node has its share".to_owned(),
                    ..Default::default()
                }],
                more: false,
            })
        })
        .on(|state, _: admin::ListNodesRequest| {
            // While it is drained, it loses a channel with each listing.
            if state.drained {
                state.channels = state.channels.saturating_sub(1);
            }
            Ok(admin::ListNodesResponse {
                nodes: vec![admin::Node {
                    id: 7,
                    address: "127.0.0.1:1".to_owned(),
                    role: "data".to_owned(),
                    server_id: 5,
                    buffered_bytes: 1024,
                    channels: state.channels,
                    drained_at: state.drained.into(),
                    slow: "412 ms to write a file".to_owned(),
                    speeds: Some(Speeds {
                        store_write: Some(Speed {
                            latency_us: 412_000,
                            ..Default::default()
                        }),
                        ..Default::default()
                    }),
                    ..Default::default()
                }],
                more: false,
            })
        })
        .on(|state, _: admin::DrainNodeRequest| {
            state.drained = true;
            Ok(admin::DrainNodeResponse {})
        })
        .on(|state, _: admin::UndrainNodeRequest| {
            state.drained = false;
            Ok(admin::UndrainNodeResponse {})
        })
        .on(move |_, _: admin::CountClockJumpRequest| Ok(admin::CountClockJumpResponse { jump_ms }))
        .on(move |_, _: admin::HoldClockJumpRequest| Ok(admin::HoldClockJumpResponse { jump_ms }))
        .on(move |_, _: admin::TakeBackClockJumpRequest| {
            Ok(admin::TakeBackClockJumpResponse { jump_ms })
        })
}

/// Compactions and garbage collection.
fn with_jobs(replica: FakeServer<State>) -> FakeServer<State> {
    replica
        .on(|_, request: admin::ListCompactionsRequest| {
            let task = |plan_id, state: &str, fail_reason: &str| admin::Compaction {
                plan_id,
                kind: "merge".to_owned(),
                state: state.to_owned(),
                inputs: vec![100, 101],
                fail_reason: fail_reason.to_owned(),
                ..Default::default()
            };
            let mut compactions = vec![task(1, "executing", "")];
            if request.include_ended {
                compactions.push(task(2, "failed", "disk full"));
            }
            let more = false;
            Ok(admin::ListCompactionsResponse { compactions, more })
        })
        .on(|_, request: admin::PlanCompactionsRequest| {
            // The fake's only collection has something to compact, and the rest of the cluster has nothing.
            let candidates = match request.collection_id {
                0 => Vec::new(),
                _ => vec![candidate()],
            };
            Ok(admin::PlanCompactionsResponse { candidates })
        })
        .on(|state, request: admin::PlanGcRequest| {
            let orphans = match request.orphans {
                true => (0..25).map(|n| format!("insert_log/{n}")).collect(),
                false => Vec::new(),
            };
            Ok(admin::PlanGcResponse {
                segments: vec![admin::GcSegment {
                    segment_id: 100,
                    verdict: "waits: tolerance".to_owned(),
                    dropped_at: 5 << 18,
                }],
                orphans,
                paused: match state.gc_pauses.is_empty() {
                    true => String::new(),
                    false => "paused by an operator".to_owned(),
                },
                ..Default::default()
            })
        })
        .on(|_, _: admin::RunGcRequest| {
            Ok(admin::RunGcResponse {
                segments_forgotten: 2,
                ..Default::default()
            })
        })
        .on(|state, request: admin::PauseGcRequest| {
            let ticket = request.ticket;
            state.gc_pauses.push(ticket.clone());
            Ok(admin::PauseGcResponse {
                ticket,
                until: 5 << 18,
            })
        })
        .on(|state, request: admin::ResumeGcRequest| {
            state.gc_pauses.retain(|pause| *pause != request.ticket);
            Ok(admin::ResumeGcResponse {})
        })
}

fn status(state: &State, index: usize) -> admin::StatusResponse {
    let leads = index == 0 && !state.deposed;
    admin::StatusResponse {
        cluster_id: "fake".to_owned(),
        node_id: index as u64 + 1,
        role: if leads { "leader" } else { "follower" }.to_owned(),
        term: 4,
        applied_index: 10,
        leading: leads,
        replicas: state.replicas.clone(),
        ports: vec![admin::Port {
            purpose: "clients".to_owned(),
            address: "127.0.0.1:13333".to_owned(),
            admits: "everybody".to_owned(),
            open: true,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn list_segments(
    state: &State,
    request: &admin::ListSegmentsRequest,
) -> admin::ListSegmentsResponse {
    let count = state.segments as i64;
    let limit = match request.limit {
        0 => 10_000,
        limit => limit as usize,
    };
    let mut ids = (100..100 + count)
        .filter(|id| *id > request.after_id)
        .filter(|id| request.segment_ids.is_empty() || request.segment_ids.contains(id));
    let segments = ids.by_ref().take(limit).map(segment_of).collect();
    admin::ListSegmentsResponse {
        segments,
        more: ids.next().is_some(),
    }
}

fn get_reasons(request: &admin::GetReasonsRequest) -> admin::GetReasonsResponse {
    let (not_yet, of, text, rules) = match request {
        _ if request.index_id != 0 => ("indexed", "segment 102", "data node 7 is at it", "8.4"),
        _ if request.segment_id != 0 => ("sealed", "", "it has 42 of 900 rows", "3.2 3.3"),
        _ => ("assigned", "", "there is no live data node", "5.4"),
    };
    admin::GetReasonsResponse {
        reasons: vec![admin::Reason {
            not_yet: not_yet.to_owned(),
            of: of.to_owned(),
            text: text.to_owned(),
            rules: rules.split(' ').map(str::to_owned).collect(),
            measures: vec![admin::Measure {
                name: "rows".to_owned(),
                value: 42,
                limit: 900,
            }],
            next_look_ms: Some(1000),
        }],
        more: false,
    }
}

/// Ten entries, at most four at a time.
fn list_audit(request: &admin::ListAuditRequest) -> admin::ListAuditResponse {
    let end = match request.before {
        0 => 10,
        before => before,
    };
    let start = end.saturating_sub(u64::from(request.limit.min(4)));
    let actions = (start..end).rev().map(|number| admin::Action {
        number,
        ..Default::default()
    });
    admin::ListAuditResponse {
        actions: actions.collect(),
        more: start > 0,
        next: 10,
    }
}

/// Two events, which say what was asked for.
fn list_events(request: &admin::ListEventsRequest) -> admin::ListEventsResponse {
    let (kinds, seconds) = (request.kinds.join(","), request.since_seconds);
    let events = (0..2).rev().map(|number| admin::Event {
        number,
        text: format!("{number}: {kinds} within {seconds} s"),
        ..Default::default()
    });
    admin::ListEventsResponse {
        events: events.collect(),
        more: false,
        next: 2,
        leaders: Vec::new(),
    }
}

/// Two series. The age that was asked for is the last value of both.
fn history(request: &admin::GetHistoryRequest) -> admin::GetHistoryResponse {
    let series = |name: &str, label: &str| admin::Series {
        name: name.to_owned(),
        label: label.to_owned(),
        values: vec![f64::NAN, 0.0, request.since_seconds as f64],
    };
    admin::GetHistoryResponse {
        began_ms: 1_767_225_600_000,
        step_ms: 10_000,
        time_ms: vec![1, 2, 3],
        series: vec![series("stored_bytes", ""), series("segments", "Growing")],
    }
}

/// The second replica's file has an error.
fn reload_config(index: usize) -> admin::ReloadConfigResponse {
    let changed = |key: &str, needs_restart| admin::ChangedSetting {
        key: key.to_owned(),
        from: "1".to_owned(),
        to: "2".to_owned(),
        origin: "q.yaml:3".to_owned(),
        needs_restart,
    };
    match index {
        1 => admin::ReloadConfigResponse {
            problems: vec!["q.yaml:3: nonsense".to_owned()],
            ..Default::default()
        },
        _ => admin::ReloadConfigResponse {
            changed: vec![
                changed("quorate.raft.heartbeat", true),
                changed("dataCoord.gc.interval", false),
            ],
            ..Default::default()
        },
    }
}

fn candidate() -> admin::CompactionCandidate {
    let waits = admin::Reason {
        not_yet: "compacted".to_owned(),
        text: "compaction 9 on its channel has to end first".to_owned(),
        rules: vec!["7.6".to_owned()],
        next_look_ms: Some(4000),
        ..Default::default()
    };
    admin::CompactionCandidate {
        kind: "merge".to_owned(),
        channel: "by-dev-docs_1v0".to_owned(),
        inputs: vec![100, 101],
        benefit_permille: Some(335),
        benefit_permille_min: 100,
        priority_permille: 420,
        reasons: vec![waits],
        ..Default::default()
    }
}

fn segment_of(id: i64) -> admin::Segment {
    admin::Segment {
        info: Some(data::SegmentInfo {
            id,
            binlogs: vec![data::FieldBinlog {
                field_id: 100,
                binlogs: vec![data::Binlog {
                    log_id: 9,
                    log_path: format!("insert_log/1/2/{id}/100/9"),
                    ..Default::default()
                }],
            }],
            ..Default::default()
        }),
        state: "Growing".to_owned(),
        ..Default::default()
    }
}
