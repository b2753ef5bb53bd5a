//! Metrics that a data node publishes at its health port.

use quorate_rpc::proto::milvus::data::CompactionPlanResult;
use quorate_rpc::proto::milvus::index::{AnalyzeResult, IndexTaskInfo};
use quorate_runtime::metrics::{
    Counter, Declared, Gauge, Histogram, JOB_SECONDS as JOB_BUCKETS, Label, Metric, Publisher,
    SECONDS, declare,
};

use crate::node::Node;
use crate::worker::jobs::JobReport;

declare! {
    pub static METRICS;

    static REGISTERED: Gauge = Gauge::new(Metric {
        name: "quorate_datanode_registered",
        text: "1 while the cluster knows this data node and answers it",
        publisher: Publisher::DataNode,
        unit: "0 or 1",
        question: "Does the cluster know this data node, and answer it?",
        labels: [],
    });

    static CHANNELS: Gauge = Gauge::new(Metric {
        name: "quorate_datanode_channels",
        text: "Channels that this data node has",
        publisher: Publisher::DataNode,
        unit: "channels",
        question: "How many channels does it have?",
        labels: [],
    });

    static BUFFERED_ROWS: Gauge = Gauge::new(Metric {
        name: "quorate_datanode_buffered_rows",
        text: "Rows in memory that are not stored yet",
        publisher: Publisher::DataNode,
        unit: "rows",
        question: "How many rows does it hold that are not stored yet?",
        labels: [],
    });

    static BUFFERED_BYTES: Gauge = Gauge::new(Metric {
        name: "quorate_datanode_buffered_bytes",
        text: "Bytes of these rows",
        publisher: Publisher::DataNode,
        unit: "bytes",
        question: "How much memory do they take? `--buffer-mib` bounds it",
        labels: [],
    });

    /// Inserts and deletes for which there was no memory.
    pub(crate) static WRITES_HELD_UP: Counter = Counter::new(Metric {
        name: "quorate_datanode_writes_held_up_total",
        text: "Inserts and deletes refused for now since the buffers are full",
        publisher: Publisher::DataNode,
        unit: "writes",
        question: "Do writers have to wait because its buffers are full? Then rows come faster than it can store them",
        labels: [],
    });

    /// Time from the read request to its answer; refused inserts do not count.
    pub(crate) static INSERT_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "quorate_datanode_insert_seconds",
        text: "Seconds that an insert takes",
        publisher: Publisher::DataNode,
        unit: "seconds",
        question: "How long does it take to accept an insert?",
        labels: [],
    });

    /// Time to write a file, with all tries; those that were given up do not count.
    pub(crate) static STORE_WRITE_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "quorate_datanode_store_write_seconds",
        text: "Seconds that writing a file to the object store takes",
        publisher: Publisher::DataNode,
        unit: "seconds",
        question: "How long does it take to write a file to the object store?",
        labels: [],
    });

    /// Bytes of these files.
    pub(crate) static STORE_WRITTEN_BYTES: Counter = Counter::new(Metric {
        name: "quorate_datanode_store_written_bytes_total",
        text: "Bytes written to the object store",
        publisher: Publisher::DataNode,
        unit: "bytes",
        question: "How much does it write there?",
        labels: [],
    });

    /// Time that a job took once it ran, by `JobReport::JOB`; those that failed do not count.
    pub(crate) static JOB_SECONDS: Histogram<1> = Histogram::new(&JOB_BUCKETS, Metric {
        name: "quorate_datanode_job_seconds",
        text: "Seconds that a job takes, without its wait for a turn",
        publisher: Publisher::DataNode,
        unit: "seconds",
        question: "How long do its jobs take, once they run?",
        labels: [Label::known(&["job"], || {
            vec![CompactionPlanResult::JOB, IndexTaskInfo::JOB, AnalyzeResult::JOB]
        })],
    });
}

/// All metrics that a data node records.
pub(crate) fn declared() -> Vec<&'static Declared> {
    [
        METRICS,
        quorate_runtime::tasks::METRICS,
        quorate_runtime::stderr::METRICS,
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Publishes what the node has at the moment.
pub(crate) fn of_node(node: &Node) {
    let (rows, bytes) = node.buffered_totals();
    let is_registered = node.absence().is_none();
    REGISTERED.set(f64::from(u8::from(is_registered)));
    CHANNELS.set(node.all_channels().len() as f64);
    BUFFERED_ROWS.set(rows as f64);
    BUFFERED_BYTES.set(bytes as f64);
}
