//! Raft log metrics.

use quorate_runtime::metrics::{COUNTS, Histogram, Metric, Publisher, SECONDS, declare};

declare! {
    pub static METRICS;

    /// Jobs in each group that is written.
    pub(crate) static LOG_GROUP_JOBS: Histogram = Histogram::new(&COUNTS, Metric {
        name: "quorate_raft_log_group_jobs",
        text: "Raft log writes per group commit",
        publisher: Publisher::Replica,
        unit: "writes",
        question: "How many Raft log writes share one fsync?",
        labels: [],
    });

    /// Time to write a group to the log.
    pub(crate) static LOG_WRITE_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "quorate_raft_log_write_seconds",
        text: "Latency of writing a group commit to the Raft log, in seconds",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How long does a write to the Raft log take? Few of these writes are synced",
        labels: [],
    });

    /// Time to write a group to the witness and sync it.
    pub(crate) static LOG_WITNESS_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "quorate_raft_log_witness_seconds",
        text: "Latency of writing and syncing a group commit to the durability marker, in seconds",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How long does it take to write and sync the durability marker? This is the disk's fsync latency",
        labels: [],
    });

    /// The same time under etcd's name.
    pub(crate) static ETCD_FSYNC_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "etcd_disk_wal_fsync_duration_seconds",
        text: "Latency of making Raft log writes durable, in seconds",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How slow is the disk? The same as `quorate_raft_log_witness_seconds`",
        labels: [],
    });
}
