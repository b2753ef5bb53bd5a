//! Metrics that a replica records while it is the leader. Names and labels follow Milvus where it has an equivalent.
//! Metrics computed from the state are in `cluster` and its sibling modules.

mod by_collection;
mod cluster;
mod collections;
mod flushes;
mod garbage;

use std::time::Duration;

use quorate_meta::model::compaction::{KINDS, kind_name};
use quorate_meta::pb::SealReason;
use quorate_meta::plan::channel_balance::MoveReason;
use quorate_runtime::metrics::{
    Buckets, Counter, Histogram, JOB_SECONDS, Label, MILLISECONDS, Metric, Publisher, declare,
};

pub use cluster::{declared, record_cluster};
pub use flushes::Flushes;

/// The kinds of job, as labels and log lines name them.
pub(crate) const COMPACTION_JOB: &str = "compaction";
pub(crate) const INDEX_JOB: &str = "index build";
pub(crate) const ANALYSIS_JOB: &str = "analysis";

/// From 64 KiB to 16 GiB.
static SEGMENT_BYTES: Buckets = Buckets {
    of: "bytes of compacted segments",
    bounds: &[
        65_536.0,
        1_048_576.0,
        16_777_216.0,
        67_108_864.0,
        134_217_728.0,
        268_435_456.0,
        536_870_912.0,
        1_073_741_824.0,
        2_147_483_648.0,
        17_179_869_184.0,
    ],
};

static TRIES: Buckets = Buckets {
    of: "tries",
    bounds: &[1.0, 2.0, 3.0, 4.0, 5.0, 10.0],
};

/// The kinds of compactions.
const COMPACTION_TYPE: Label = Label::known(&["compaction_type", "type"], || {
    KINDS.map(kind_name).to_vec()
});

declare! {
    static WHILE_LEADING;

    /// Time that an answered AssignSegmentID took.
    pub(crate) static ASSIGN_MS: Histogram = Histogram::new(&MILLISECONDS, Metric {
        name: "milvus_datacoord_assign_segment_latency",
        text: "AssignSegmentID latency in milliseconds",
        publisher: Publisher::ReplicaThatLed,
        unit: "ms",
        question: "How long does AssignSegmentID take? Failed requests are excluded",
        labels: [],
    });

    /// Segments that were sealed, by `SealReason`.
    static SEGMENTS_SEALED: Counter<1> = Counter::new(Metric {
        name: "milvus_datacoord_seal_total",
        text: "Segments sealed, by reason",
        publisher: Publisher::ReplicaThatLed,
        unit: "segments",
        question: "Why does the leader seal segments? `SEAL_REASON_MANUAL`: a client requested a flush. \
            `SEAL_REASON_IDLE` is always 0",
        labels: [Label::known(&["reason"], seal_reasons)],
    });

    /// Writes that were refused because their sender does not own the channel; by method.
    pub(crate) static WRITES_FENCED: Counter<1> = Counter::new(Metric {
        name: "milvus_datacoord_fenced_requests_total",
        text: "Writes rejected because the data node does not own the channel",
        publisher: Publisher::ReplicaThatLed,
        unit: "calls",
        question: "Do data nodes write to channels they do not own?",
        labels: [Label::known(&["method"], || vec!["SaveBinlogPaths"])],
    });

    /// Channels that were moved away from a working data node, by the name of `MoveReason`.
    pub(crate) static CHANNELS_MOVED: Counter<1> = Counter::new(Metric {
        name: "quorate_channels_moved_total",
        text: "Channels moved off running data nodes, by reason",
        publisher: Publisher::ReplicaThatLed,
        unit: "channels",
        question: "How many channels are moved off running data nodes, for balancing or because the node is \
            [drained](data-nodes.md#adding-and-removing-data-nodes)?",
        labels: [Label::known(&["reason"], || MoveReason::ALL.map(MoveReason::name).to_vec())],
    });

    /// Work that a loop found only in its sweep, because no event had marked it; by loop.
    pub(crate) static SWEEP_FINDINGS: Counter<1> = Counter::new(Metric {
        name: "quorate_sweep_findings_total",
        text: "Work that a leader loop missed and its periodic full scan found, by loop",
        publisher: Publisher::ReplicaThatLed,
        unit: "findings",
        question: "Did a leader loop miss work that its periodic full scan then found? Any value above 0 is a bug; \
            the replica's log has the details",
        labels: [Label::known(&["loop"], || vec!["segments", "channels"])],
    });

    /// Time from planning a compaction to its end.
    static COMPACTION_MS: Histogram<2> = Histogram::new(&MILLISECONDS, Metric {
        name: "milvus_datacoord_compaction_latency",
        text: "Compaction latency in milliseconds, from planning to completion",
        publisher: Publisher::ReplicaThatLed,
        unit: "ms",
        question: "How long does a compaction take from planning to completion?",
        labels: [COMPACTION_TYPE, Label::known(&["compaction_stage"], || vec!["total"])],
    });

    /// The same in seconds.
    static COMPACTION_TOOK: Histogram<1> = Histogram::new(&JOB_SECONDS, Metric {
        name: "milvus_datacoord_compaction_latency_seconds",
        text: "Compaction latency in seconds, from planning to completion",
        publisher: Publisher::ReplicaThatLed,
        unit: "seconds",
        question: "How long does a compaction take from planning to completion, in seconds?",
        labels: [Label { names: &["type"], ..COMPACTION_TYPE }],
    });

    /// Sizes of the segments that compactions made.
    pub(crate) static COMPACTED_SEGMENT_BYTES: Histogram = Histogram::new(&SEGMENT_BYTES, Metric {
        name: "milvus_datacoord_compacted_segment_size",
        text: "Size in bytes of the segments that compactions produce",
        publisher: Publisher::ReplicaThatLed,
        unit: "bytes",
        question: "Do compactions produce full segments?",
        labels: [],
    });

    /// Tries that a job took until it was finished, by `JobKind::NAME`.
    pub(crate) static JOB_TRIES: Histogram<1> = Histogram::new(&TRIES, Metric {
        name: "milvus_datacoord_task_version",
        text: "Attempts per data node job, by kind",
        publisher: Publisher::ReplicaThatLed,
        unit: "tries",
        question: "Do data nodes complete their jobs on the first attempt?",
        labels: [Label::known(&["task_type"], || {
            vec![COMPACTION_JOB, INDEX_JOB, ANALYSIS_JOB]
        })],
    });

    /// Requests to create an index, by outcome.
    static INDEX_REQUESTS: Counter<1> = Counter::new(Metric {
        name: "milvus_datacoord_index_req_count",
        text: "CreateIndex requests, by outcome",
        publisher: Publisher::ReplicaThatLed,
        unit: "calls",
        question: "Does CreateIndex succeed? `total` is the sum of the other two",
        labels: [Label::known(&["status"], || vec!["total", "success", "fail"])],
    });

    /// Rounds of garbage collection that began.
    pub(crate) static GC_ROUNDS: Counter = Counter::new(Metric {
        name: "milvus_datacoord_gc_run_count",
        text: "Garbage collection rounds",
        publisher: Publisher::ReplicaThatLed,
        unit: "rounds",
        question: "Does garbage collection run?",
        labels: [],
    });

    /// Time to look for orphans and to delete them.
    pub(crate) static ORPHANS_MS: Histogram = Histogram::new(&MILLISECONDS, Metric {
        name: "milvus_datacoord_gc_file_scan_duration",
        text: "Duration in milliseconds of an orphan scan of the object store",
        publisher: Publisher::ReplicaThatLed,
        unit: "ms",
        question: "How long does it take to scan the object store for [orphans](rules.md#10-garbage-collection) and \
            delete them?",
        labels: [],
    });

    /// Objects of segments, indexes and orphans that were deleted.
    pub(crate) static GC_OBJECTS_DELETED: Counter = Counter::new(Metric {
        name: "quorate_gc_objects_deleted_total",
        text: "Objects deleted by garbage collection",
        publisher: Publisher::ReplicaThatLed,
        unit: "objects",
        question: "How many objects does garbage collection delete?",
        labels: [],
    });
}

fn seal_reasons() -> Vec<&'static str> {
    (1..)
        .map_while(|number| SealReason::try_from(number).ok())
        .map(|reason| reason.as_str_name())
        .collect()
}

/// A duration in milliseconds, for histograms.
pub(crate) fn ms(took: Duration) -> f64 {
    took.as_secs_f64() * 1e3
}

/// Records that segments were sealed.
pub(crate) fn sealed(reason: SealReason, count: usize) {
    SEGMENTS_SEALED
        .with([reason.as_str_name()])
        .increment(count as u64);
}

/// Records a finished compaction, and the time since it was planned.
pub(crate) fn compacted(kind: &'static str, took_ms: u64) {
    COMPACTION_MS.with([kind, "total"]).record(took_ms as f64);
    COMPACTION_TOOK.with([kind]).record(took_ms as f64 / 1e3);
}

/// Records the outcome of a CreateIndex request.
pub(crate) fn index_requested(status: &'static str) {
    for status in ["total", status] {
        INDEX_REQUESTS.with([status]).increment(1);
    }
}
