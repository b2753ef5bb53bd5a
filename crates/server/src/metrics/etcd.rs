//! Metrics under etcd's names, for its alerts and dashboards. The crates that measure disk and peer latency declare
//! those, and `requests` declares `grpc_server_*`.

use quorate_etcd_server::EtcdServer;
use quorate_leadership::Node;
use quorate_rpc::proto::quorate::admin::StatusResponse;
use quorate_runtime::metrics::{Counter, Gauge, Label, Metric, Publisher, declare};

use super::flag;
use crate::config::etcd::VERSION;

declare! {
    pub(super) static METRICS;

    static HAS_LEADER: Gauge = Gauge::new(Metric {
        name: "etcd_server_has_leader",
        text: "1 if this replica knows of an active leader",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Is there a leader? The same as `quorate_has_leader`",
        labels: [],
    });

    static IS_LEADER: Gauge = Gauge::new(Metric {
        name: "etcd_server_is_leader",
        text: "1 if this replica is the active leader",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Which replica is the leader?",
        labels: [],
    });

    static IS_LEARNER: Gauge = Gauge::new(Metric {
        name: "etcd_server_is_learner",
        text: "1 if this replica has no vote",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Which replicas are learners?",
        labels: [],
    });

    static ID: Gauge<1> = Gauge::new(Metric {
        name: "etcd_server_id",
        text: "Always 1, with this member's ID in the etcd API in hexadecimal",
        publisher: Publisher::Replica,
        unit: "1",
        question: "Which member is this?",
        labels: [Label::open(&["server_id"])],
    });

    static SERVER_VERSION: Gauge<1> = Gauge::new(Metric {
        name: "etcd_server_version",
        text: "Always 1, with the etcd version that this replica reports",
        publisher: Publisher::Replica,
        unit: "1",
        question: "Which etcd version do clients see?",
        labels: [Label::open(&["server_version"])],
    });

    static CLUSTER_VERSION: Gauge<1> = Gauge::new(Metric {
        name: "etcd_cluster_version",
        text: "Always 1, with the cluster version that this replica reports",
        publisher: Publisher::Replica,
        unit: "1",
        question: "Which cluster version do clients see?",
        labels: [Label::open(&["cluster_version"])],
    });

    pub(crate) static LEADER_CHANGES: Counter = Counter::new(Metric {
        name: "etcd_server_leader_changes_seen_total",
        text: "Leaders that this replica has seen since it started",
        publisher: Publisher::Replica,
        unit: "leaders",
        question: "How often does the leader change?",
        labels: [],
    });

    static COMMITTED: Gauge = Gauge::new(Metric {
        name: "etcd_server_proposals_committed_total",
        text: "Index of the last committed log entry",
        publisher: Publisher::Replica,
        unit: "log index",
        question: "Is the log advancing? One entry holds many writes",
        labels: [],
    });

    static APPLIED: Gauge = Gauge::new(Metric {
        name: "etcd_server_proposals_applied_total",
        text: "Index of the last applied log entry",
        publisher: Publisher::Replica,
        unit: "log index",
        question: "Does apply keep up with the committed entries?",
        labels: [],
    });

    static PENDING: Gauge = Gauge::new(Metric {
        name: "etcd_server_proposals_pending",
        text: "Proposed commands that wait for their outcome",
        publisher: Publisher::Replica,
        unit: "commands",
        question: "Are writes queuing up on the leader?",
        labels: [],
    });

    static QUOTA_BYTES: Gauge = Gauge::new(Metric {
        name: "etcd_server_quota_backend_bytes",
        text: "Quota of all keys; infinite if there is none",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How much may the keyspace hold?",
        labels: [],
    });

    static SIZE_BYTES: Gauge = Gauge::new(Metric {
        name: "etcd_mvcc_db_total_size_in_bytes",
        text: "Size of the keys, values and history, as the quota of all keys counts it",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How close is the keyspace to its quota? This is not the size on disk",
        labels: [],
    });

    static USED_BYTES: Gauge = Gauge::new(Metric {
        name: "etcd_mvcc_db_total_size_in_use_in_bytes",
        text: "The same as etcd_mvcc_db_total_size_in_bytes",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "Is defragmentation needed? Never, so both sizes are equal",
        labels: [],
    });

    static KEYS: Gauge = Gauge::new(Metric {
        name: "etcd_debugging_mvcc_keys_total",
        text: "Keys in the etcd keyspace",
        publisher: Publisher::Replica,
        unit: "keys",
        question: "How many keys does this replica have?",
        labels: [],
    });

    static REVISION: Gauge = Gauge::new(Metric {
        name: "etcd_debugging_mvcc_current_revision",
        text: "Current revision of the etcd keyspace",
        publisher: Publisher::Replica,
        unit: "revision",
        question: "Which revision has this replica applied?",
        labels: [],
    });

    static COMPACTED: Gauge = Gauge::new(Metric {
        name: "etcd_debugging_mvcc_compact_revision",
        text: "Revision to which history is compacted",
        publisher: Publisher::Replica,
        unit: "revision",
        question: "How far back does history reach?",
        labels: [],
    });

    static WATCHERS: Gauge = Gauge::new(Metric {
        name: "etcd_debugging_mvcc_watcher_total",
        text: "etcd watches served by this replica",
        publisher: Publisher::Replica,
        unit: "watches",
        question: "How many watches are open? The same as `quorate_etcd_watches`",
        labels: [],
    });

    static PUTS: Counter = Counter::new(Metric {
        name: "etcd_mvcc_put_total",
        text: "Puts that this replica has applied",
        publisher: Publisher::Replica,
        unit: "operations",
        question: "How many puts are there, including those in transactions?",
        labels: [],
    });

    static DELETES: Counter = Counter::new(Metric {
        name: "etcd_mvcc_delete_total",
        text: "Deletions that this replica has applied",
        publisher: Publisher::Replica,
        unit: "operations",
        question: "How many deletions are there, including those in transactions?",
        labels: [],
    });

    static TXNS: Counter = Counter::new(Metric {
        name: "etcd_mvcc_txn_total",
        text: "Transactions that this replica has applied",
        publisher: Publisher::Replica,
        unit: "operations",
        question: "How many transactions may write?",
        labels: [],
    });
}

/// Publishes what a replica reports even before it is a member.
pub(crate) fn record_status(status: &StatusResponse, has_leader: bool) {
    HAS_LEADER.set(flag(has_leader));
    IS_LEADER.set(flag(status.leading));
    IS_LEARNER.set(flag(status.role == "learner"));
    SERVER_VERSION.with([VERSION]).set(1.0);
    CLUSTER_VERSION
        .with([VERSION.rsplit_once('.').map_or(VERSION, |(minor, _)| minor)])
        .set(1.0);
    COMMITTED.set(status.committed_index as f64);
    APPLIED.set(status.applied_index as f64);
}

/// Publishes the metrics of a member's keyspace. `id` is its ID in the etcd API.
pub(crate) fn record_member(id: u64, node: &Node, etcd: &EtcdServer) {
    ID.with([format!("{id:x}")]).set(1.0);
    PENDING.set(node.proposer().times().pending() as f64);
    let machine = node.consensus().store().machine();
    WATCHERS.set(machine.events().watches() as f64);
    for (counter, count) in [&PUTS, &DELETES, &TXNS]
        .into_iter()
        .zip(machine.applied_counts().etcd_operations())
    {
        counter.with::<&str>([]).absolute(count);
    }
    // There are alarms for a disk that cannot be read.
    let (Ok(head), Ok(quotas)) = (etcd.head(), etcd.quotas()) else {
        return;
    };
    let quota = quotas.iter().find(|quota| quota.prefix.is_empty());
    let size = quota.map_or(head.live_bytes + head.past_bytes, |quota| quota.used_bytes);
    QUOTA_BYTES.set(quota.map_or(f64::INFINITY, |quota| quota.limit_bytes as f64));
    SIZE_BYTES.set(size as f64);
    USED_BYTES.set(size as f64);
    KEYS.set(head.keys as f64);
    REVISION.set(head.revision as f64);
    COMPACTED.set(head.compacted as f64);
}
