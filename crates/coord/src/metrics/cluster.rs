//! Cluster-wide metrics. Only the leader publishes them, and it computes them from the state on each scrape. So no
//! series is duplicated, and none remains from a former leader or a deleted object.

use std::collections::BTreeMap;

use quorate_meta::DataNodeId;
use quorate_meta::model::DataNode;
use quorate_meta::model::compaction::{KINDS, kind_name, state_name};
use quorate_meta::pb::CompactionState;
use quorate_runtime::metrics::Declared;
use quorate_runtime::metrics::{Gauge, Label, Metric, Publisher, declare};

use super::{COMPACTION_TYPE, collections};
use crate::coordinator::Coordinator;
use crate::leader::Scope;
use crate::loops::jobs::TIMED_OUT;

/// Most channels whose checkpoint or time tick is published: those that lag most.
const CHANNELS_MAX: usize = 100;

declare! {
    pub(super) static METRICS;

    static DATA_NODES: Gauge = Gauge::new(Metric {
        name: "milvus_datacoord_datanode_num",
        text: "Registered data nodes",
        publisher: Publisher::Leader,
        unit: "data nodes",
        question: "How many data nodes are registered? Excludes nodes with an expired lease and Milvus index nodes",
        labels: [],
    });

    static DATA_NODES_DRAINED: Gauge = Gauge::new(Metric {
        name: "quorate_datanodes_drained",
        text: "Drained data nodes",
        publisher: Publisher::Leader,
        unit: "data nodes",
        question: "How many data nodes are drained? They get no work until `quorate nodes undrain`",
        labels: [],
    });

    static DATA_NODES_MISSING: Gauge = Gauge::new(Metric {
        name: "quorate_datanodes_missing",
        text: "Data nodes whose lease expired and that have not been replaced",
        publisher: Publisher::Leader,
        unit: "data nodes",
        question: "How many data nodes disappeared without being drained or stopped?",
        labels: [],
    });

    static INDEX_NODES: Gauge = Gauge::new(Metric {
        name: "milvus_datacoord_index_node_num",
        text: "Data nodes that build indexes",
        publisher: Publisher::Leader,
        unit: "data nodes",
        question: "How many nodes can build indexes? All Quorate data nodes can; with Milvus, only its index nodes",
        labels: [],
    });

    static COLLECTIONS: Gauge = Gauge::new(Metric {
        name: "milvus_datacoord_collection_num",
        text: "Collections",
        publisher: Publisher::Leader,
        unit: "collections",
        question: "How many collections are there?",
        labels: [],
    });

    static CHANNELS: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_watched_dml_chanel_num",
        text: "Channels per data node",
        publisher: Publisher::Leader,
        unit: "channels",
        question: "How many channels does each data node have? The name is spelled as in Milvus",
        labels: [Label::open(&["node_id"])],
    });

    static CHECKPOINT_SECONDS: Gauge<2> = Gauge::new(Metric {
        name: "milvus_datacoord_channel_checkpoint_unix_seconds",
        text: "Channel checkpoint time, for the channels furthest behind",
        publisher: Publisher::Leader,
        unit: "Unix time",
        question: "Up to what time are a channel's rows durable? Covers the 100 channels that are furthest behind",
        labels: [Label::open(&["node_id"]), Label::open(&["channel_name"])],
    });

    static TICK_LAG_MS: Gauge<2> = Gauge::new(Metric {
        name: "milvus_datacoord_consume_datanode_tt_lag_ms",
        text: "Milliseconds since a channel's last time tick, for the channels furthest behind",
        publisher: Publisher::Leader,
        unit: "ms",
        question: "Do data nodes keep up? Time since a channel's last time tick, for the 100 channels that are \
            furthest behind",
        labels: [Label::open(&["node_id"]), Label::open(&["channel_name"])],
    });

    static COMPACTIONS: Gauge<3> = Gauge::new(Metric {
        name: "milvus_datacoord_compaction_task_num",
        text: "Compaction tasks, by kind and state, including retained finished tasks",
        publisher: Publisher::Leader,
        unit: "tasks",
        question: "Do compactions keep up? Finished tasks count while they are retained \
            (`dataCoord.compaction.dropTolerance`)",
        labels: [
            COMPACTION_TYPE,
            Label::known(&["status"], || TASKS.map(|(_, status)| status).to_vec()),
            Label::known(&["state"], || TASKS.map(|(state, _)| state).to_vec()),
        ],
    });
}

/// All of the DataCoord's metrics.
pub fn declared() -> impl Iterator<Item = &'static Declared> {
    [
        super::WHILE_LEADING,
        METRICS,
        collections::METRICS,
        super::flushes::METRICS,
        super::garbage::METRICS,
    ]
    .into_iter()
    .flatten()
}

/// Sets the gauges that are computed from the state, if this replica is the leader. Returns the flush histograms as
/// text, because they are not kept in a recorder.
pub fn record_cluster(coordinator: &Coordinator) -> String {
    let Ok(scope) = coordinator.scope() else {
        return String::new();
    };
    totals(coordinator);
    collections::tell(coordinator, &scope);
    channels(coordinator);
    ticks(coordinator, &scope);
    compactions(coordinator);
    scope.flushes.render(&coordinator.state())
}

fn totals(coordinator: &Coordinator) {
    let state = coordinator.state();
    let count = |is_counted: fn(&DataNode) -> bool| {
        let counted = state.nodes().filter(|node| is_counted(node));
        counted.count() as f64
    };
    DATA_NODES.set(count(DataNode::takes_channels));
    INDEX_NODES.set(count(DataNode::builds_indexes));
    DATA_NODES_DRAINED.set(count(|node| node.drained_at().is_some()));
    DATA_NODES_MISSING.set(
        state
            .missing_nodes()
            .filter(|node| node.takes_channels())
            .count() as f64,
    );
    COLLECTIONS.set(state.counts().collections as f64);
}

/// Which data node has how many channels, and how far the channels are durable.
fn channels(coordinator: &Coordinator) {
    let state = coordinator.state();
    let mut owned: BTreeMap<DataNodeId, usize> = state.nodes().map(|node| (node.id, 0)).collect();
    let mut behind = Vec::new();
    for row in state.channels().filter(|row| !row.is_dropped()) {
        if let Some(count) = row.node().and_then(|node| owned.get_mut(&node)) {
            *count += 1;
        }
        let durable = state.checkpoint_ts(row);
        if !durable.is_zero() {
            behind.push((durable, row));
        }
    }
    for (node, count) in owned {
        CHANNELS.with([node.to_string()]).set(count as f64);
    }
    if behind.len() > CHANNELS_MAX {
        behind.select_nth_unstable_by_key(CHANNELS_MAX, |(durable, _)| *durable);
        behind.truncate(CHANNELS_MAX);
    }
    for (durable, row) in behind {
        CHECKPOINT_SECONDS
            .with([
                DataNodeId::or_zero(row.node()).to_string(),
                row.name.to_string(),
            ])
            .set(durable.ms() as f64 / 1e3);
    }
}

/// How far behind the time ticks of channels are.
fn ticks(coordinator: &Coordinator, scope: &Scope) {
    let now = scope.clock.stamp();
    let mut behind = scope.grants.ticks();
    behind.sort_unstable_by_key(|(_, tick)| *tick);
    let state = coordinator.state();
    let watched = behind.iter().filter_map(|(name, tick)| {
        let row = state.channel(name)?;
        (row.watcher().is_some() && !row.is_dropped()).then_some((row, *tick))
    });
    for (row, tick) in watched.take(CHANNELS_MAX) {
        TICK_LAG_MS
            .with([
                DataNodeId::or_zero(row.node()).to_string(),
                row.name.to_string(),
            ])
            .set(now.ms_since(tick) as f64);
    }
}

/// The states of a task: their names here, and those in Milvus.
const TASKS: [(&str, &str); 5] = [
    ("pending", "pending"),
    ("executing", "executing"),
    ("completed", "done"),
    ("failed", "failed"),
    ("timeout", "timeout"),
];

/// Counts tasks, including ended ones that are still remembered.
fn compactions(coordinator: &Coordinator) {
    let mut counts: BTreeMap<&str, [usize; TASKS.len()]> = BTreeMap::new();
    for kind in KINDS {
        counts.insert(kind_name(kind), [0; TASKS.len()]);
    }
    for row in coordinator.state().compactions() {
        let name = match row.state() {
            CompactionState::Failed if row.fail_reason().starts_with(TIMED_OUT) => "timeout",
            state => state_name(state),
        };
        if let Some(at) = TASKS.iter().position(|(known, _)| *known == name) {
            counts.entry(kind_name(row.kind())).or_default()[at] += 1;
        }
    }
    for (kind, counts) in counts {
        for ((state, status), count) in TASKS.into_iter().zip(counts) {
            COMPACTIONS.with([kind, status, state]).set(count as f64);
        }
    }
}
