//! Metrics of proposals and leader changes.

use std::time::Duration;

use quorate_runtime::metrics::{
    COUNTS, Counter, Histogram, Label, MILLISECONDS, Metric, Publisher, SECONDS, declare,
};

declare! {
    pub static METRICS;

    static PROPOSE_MS: Histogram = Histogram::new(&MILLISECONDS, Metric {
        name: "milvus_datacoord_raft_propose_latency_ms",
        text: "Latency in milliseconds from proposing a log entry to applying it",
        publisher: Publisher::ReplicaThatLed,
        unit: "ms",
        question: "How long does a log entry take from being proposed until it is applied or fails?",
        labels: [],
    });

    static ENTRY_COMMANDS: Histogram = Histogram::new(&COUNTS, Metric {
        name: "quorate_entry_commands",
        text: "Commands per log entry",
        publisher: Publisher::ReplicaThatLed,
        unit: "commands",
        question: "How many commands share one log entry?",
        labels: [],
    });

    pub(crate) static WRITES_REFUSED: Counter<1> = Counter::new(Metric {
        name: "quorate_writes_refused_total",
        text: "Writes rejected because of overload or low disk space",
        publisher: Publisher::ReplicaThatLed,
        unit: "writes",
        question: "Are writes rejected because they arrive faster than the disks can handle (`overload`, see \
            `quorate.limits.proposals`), or because [disks are nearly full](resources.md#disks) (`read-only`)?",
        labels: [Label::known(&["reason"], || vec!["overload", "read-only"])],
    });

    pub(crate) static PROPOSALS_FAILED: Counter = Counter::new(Metric {
        name: "etcd_server_proposals_failed_total",
        text: "Proposals that failed or whose outcome is unknown",
        publisher: Publisher::ReplicaThatLed,
        unit: "commands",
        question: "Do writes fail because the leader changes or has no quorum?",
        labels: [],
    });

    pub(crate) static LEADER_READY_SECONDS: Histogram = Histogram::new(&SECONDS, Metric {
        name: "milvus_datacoord_leader_ready_seconds",
        text: "Seconds from winning an election to serving",
        publisher: Publisher::ReplicaThatLed,
        unit: "seconds",
        question: "How long after its election does a new leader start serving? `_count` is the number of leader \
            changes",
        labels: [],
    });
}

/// Records the size and latency of a completed proposal.
pub(crate) fn proposed(commands: usize, took: Duration) {
    PROPOSE_MS.record(took.as_secs_f64() * 1e3);
    ENTRY_COMMANDS.record(commands as f64);
}
