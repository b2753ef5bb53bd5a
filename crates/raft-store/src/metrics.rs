//! What the log measures.

use quorate_runtime::metrics::{COUNTS, Histogram, Metric, Publisher, SECONDS, declare};

declare! {
    pub static METRICS;

    /// Jobs in each group that is written.
    pub(crate) static LOG_GROUP_JOBS: Histogram = Histogram::new(&COUNTS, Metric {
        name: "quorate_raft_log_group_jobs",
        text: "Writes to the Raft log that share a sync",
        publisher: Publisher::Replica,
        unit: "writes",
        question: "How many writes to the log share one sync?",
        labels: [],
    });

    /// Time to write a group to the log.
    pub(crate) static LOG_WRITE_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "quorate_raft_log_write_seconds",
        text: "Seconds that writing a group to the log takes",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How long does it take to write a group to the log? Few of these writes are synced",
        labels: [],
    });

    /// Time to write a group to the witness and sync it.
    pub(crate) static LOG_WITNESS_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "quorate_raft_log_witness_seconds",
        text: "Seconds that writing and syncing a group to the witness takes",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How long does it take to write and sync a group to the witness? This is the pace of the disk",
        labels: [],
    });
}
