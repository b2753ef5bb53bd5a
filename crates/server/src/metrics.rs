//! Metrics for a replica's health, disk, Raft state and rejected requests. Also collects the metrics of all other
//! crates.

pub(crate) mod etcd;
pub(crate) mod process;
pub(crate) mod requests;

use std::path::Path;

use quorate_admin::alarm::Alarm;
use quorate_rpc::proto::quorate::admin::StatusResponse;
use quorate_runtime::metrics::{
    Counter, Declared, Gauge, Histogram, Label, Metric, Publisher, SECONDS, declare,
};

/// The values of the `threads` label: one for each sampled runtime.
pub(crate) const THREADS: [&str; 3] = ["raft", "requests", "background"];

declare! {
    static METRICS;

    /// Measured as the delay with which a timer task wakes up.
    pub(crate) static QUEUE_DELAY_SECONDS: Histogram<1> = Histogram::new(&SECONDS, Metric {
        name: "quorate_queue_delay_seconds",
        text: "Time that a ready task waits for a thread, sampled ten times a second with a timer of 1 ms resolution",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How long does work wait for [a thread or a CPU](resources.md#cpu)?",
        labels: [Label::known(&["threads"], || THREADS.to_vec())],
    });

    static READY: Gauge = Gauge::new(Metric {
        name: "quorate_ready",
        text: "1 if this replica can serve or forward requests",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Can this replica serve or forward requests?",
        labels: [],
    });

    static HAS_LEADER: Gauge = Gauge::new(Metric {
        name: "quorate_has_leader",
        text: "1 if this replica knows of an active leader",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Does this replica know of an active leader?",
        labels: [],
    });

    static ALARM: Gauge<1> = Gauge::new(Metric {
        name: "quorate_alarm",
        text: "1 while an alarm is active; quorate status shows the details",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Which [alarms](monitoring.md#alarms) are active?",
        labels: [Label::open(&["alarm"])],
    });

    pub(crate) static CLIENTS_REJECTED: Counter<1> = Counter::new(Metric {
        name: "quorate_callers_refused_total",
        text: "Requests rejected because the client is unauthenticated or its role does not permit them",
        publisher: Publisher::Replica,
        unit: "requests",
        question: "How many requests are rejected because the client is unauthenticated or its [role](security.md) \
         does not permit them?",
        labels: [Label::known(&["reason"], || vec!["unknown", "role"])],
    });

    pub(crate) static STALE_RESPONSES: Counter = Counter::new(Metric {
        name: "quorate_stale_answers_total",
        text: "Requests served from a replica's local state, without a leader",
        publisher: Publisher::Replica,
        unit: "requests",
        question: "Are stale reads being served because there is [no leader](monitoring.md#without-a-leader)?",
        labels: [],
    });

    static CERTIFICATE_DAYS: Gauge<1> = Gauge::new(Metric {
        name: "quorate_certificate_days_left",
        text: "Days until the first certificate in a file expires",
        publisher: Publisher::Replica,
        unit: "days",
        question: "When does the first certificate in the file expire? Negative if one has expired",
        labels: [Label::open(&["file"])],
    });

    static DISK_FREE_BYTES: Gauge = Gauge::new(Metric {
        name: "quorate_disk_free_bytes",
        text: "Free disk space in the data directory",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How much disk space is free in the data directory?",
        labels: [],
    });

    static DISK_LOW: Gauge = Gauge::new(Metric {
        name: "quorate_disk_low",
        text: "1 while free disk space is low",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Is free disk space [low](resources.md#disks)?",
        labels: [],
    });

    static DISK_SLOW: Gauge = Gauge::new(Metric {
        name: "quorate_disk_slow",
        text: "1 while WAL syncs are slow",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Are WAL syncs slow?",
        labels: [],
    });

    static LOG_ENTRIES: Gauge = Gauge::new(Metric {
        name: "quorate_raft_log_entries",
        text: "Entries in the Raft log",
        publisher: Publisher::Replica,
        unit: "entries",
        question: "How long is the Raft log?",
        labels: [],
    });

    static LOG_BYTES: Gauge = Gauge::new(Metric {
        name: "quorate_raft_log_bytes",
        text: "Size of the Raft log in bytes",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How large is the Raft log? It is compacted above `quorate.raft.logBytes`",
        labels: [],
    });

    static RAFT_ROLE: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_role",
        text: "1 active leader, 0 follower, 2 learner",
        publisher: Publisher::Replica,
        unit: "1 active leader, 0 follower, 2 learner",
        question: "Which replica is the leader?",
        labels: [Label::open(&["node_id"])],
    });

    static RAFT_TERM: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_term",
        text: "Current Raft term",
        publisher: Publisher::Replica,
        unit: "term",
        question: "How often are leader elections held?",
        labels: [Label::open(&["node_id"])],
    });

    static RAFT_COMMIT_INDEX: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_commit_index",
        text: "Index of the last committed entry",
        publisher: Publisher::Replica,
        unit: "log index",
        question: "Is the Raft log advancing? `deriv(…[5m])` gives entries per second",
        labels: [Label::open(&["node_id"])],
    });

    static RAFT_APPLY_LAG: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_apply_lag",
        text: "Entries committed but not yet applied",
        publisher: Publisher::Replica,
        unit: "entries",
        question: "How many committed entries has this replica not applied yet?",
        labels: [Label::open(&["node_id"])],
    });
}

/// All declared metrics.
pub(crate) fn declared() -> impl Iterator<Item = &'static Declared> {
    [
        METRICS,
        requests::METRICS,
        etcd::METRICS,
        process::METRICS,
        quorate_replica::METRICS,
        quorate_rpc::traffic::METRICS,
        quorate_runtime::tasks::METRICS,
        quorate_runtime::stderr::METRICS,
        quorate_raft_store::METRICS,
        quorate_leadership::METRICS,
        quorate_etcd_server::METRICS,
        quorate_backup::METRICS,
    ]
    .into_iter()
    .flatten()
    .chain(quorate_coord::metrics::declared())
}

/// Installs the metrics recorder. Values recorded before this are lost.
pub(crate) fn begin() {
    let declared: Vec<&Declared> = declared().collect();
    quorate_rpc::health::start_recording(&declared);
    // Otherwise this gauge would appear only after its first change.
    disk_slow(false);
    process::record();
}

/// Publishes the free disk space in the data directory, and whether it is low.
pub(crate) fn disk_space(free_bytes: u64, low: bool) {
    DISK_FREE_BYTES.set(free_bytes as f64);
    DISK_LOW.set(flag(low));
}

/// Publishes whether WAL syncs are slow.
pub(crate) fn disk_slow(slow: bool) {
    DISK_SLOW.set(flag(slow));
}

/// Publishes the days until the first certificate in `file` expires; negative if one has expired.
pub(crate) fn certificate_days(file: &Path, days: i64) {
    CERTIFICATE_DAYS
        .with([file.display().to_string()])
        .set(days as f64);
}

pub(crate) fn log_size(entries: u64, bytes: u64) {
    LOG_ENTRIES.set(entries as f64);
    LOG_BYTES.set(bytes as f64);
}

/// Publishes the health of a replica.
pub(crate) fn health(is_ready: bool, has_leader: bool, alarms: &[(Alarm, String)]) {
    READY.set(flag(is_ready));
    HAS_LEADER.set(flag(has_leader));
    for alarm in Alarm::ALL {
        let is_on = alarms.iter().any(|(on, _)| on == alarm);
        ALARM.with([alarm.name()]).set(flag(is_on));
    }
}

/// Publishes this member's Raft state. A leader that is not serving is reported as a follower.
pub(crate) fn raft(status: &StatusResponse) {
    let role = match status.role.as_str() {
        _ if status.leading => 1.0,
        "learner" => 2.0,
        _ => 0.0,
    };
    let behind = status.committed_index.saturating_sub(status.applied_index);
    let node = || [status.node_id.to_string()];
    RAFT_ROLE.with(node()).set(role);
    RAFT_TERM.with(node()).set(status.term as f64);
    RAFT_COMMIT_INDEX
        .with(node())
        .set(status.committed_index as f64);
    RAFT_APPLY_LAG.with(node()).set(behind as f64);
}

fn flag(is_on: bool) -> f64 {
    f64::from(u8::from(is_on))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use quorate_runtime::metrics::Kind;

    use super::*;
    use crate::config::tests::with_rows;

    const ALERTS: &str = "../../cluster/prometheus/alerts.yml";
    const DASHBOARD: &str = "../../cluster/grafana/quorate.json";
    const DOCUMENTATION: &str = "../../docs/metrics.md";
    const BY_COLLECTION: &str = "\n### By collection\n";
    /// The label that identifies per-collection metrics.
    const COLLECTION: &str = "collection";

    /// The metrics of replicas, data nodes and sidecars.
    fn published() -> impl Iterator<Item = &'static Declared> {
        declared()
            .chain(quorate_datanode::METRICS)
            .chain(quorate_sidecar::METRICS)
    }

    /// The metric names in `text`, without the suffixes of histogram series.
    fn named(text: &str) -> BTreeSet<&str> {
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
        text.split(|c| !is_part(c))
            .filter(|word| word.starts_with("milvus_datacoord_") || word.starts_with("quorate_"))
            .map(|word| {
                let endings = ["_bucket", "_sum", "_count"];
                let name = endings.iter().find_map(|end| word.strip_suffix(end));
                name.unwrap_or(word)
            })
            .collect()
    }

    #[test]
    fn alerts_and_panels_ask_for_metrics_there_are() {
        let declared: BTreeSet<&str> = published().map(|it| it.metric.name).collect();
        for file in [ALERTS, DASHBOARD] {
            let text = std::fs::read_to_string(file).unwrap();
            let named = named(&text);
            assert!(named.len() > 10, "{file}: {named:?}");
            for name in named {
                // A metric's own name may end in `_count`, which `named` has stripped.
                let is_there =
                    declared.contains(name) || declared.contains(&*format!("{name}_count"));
                assert!(is_there, "{file} names {name}, which nobody records");
            }
        }
    }

    #[test]
    fn no_two_metrics_have_the_same_name() {
        let mut names = BTreeSet::new();
        for name in published().map(|it| it.metric.name) {
            assert!(names.insert(name), "{name} is declared twice");
        }
    }

    fn is_by_collection(metric: &Metric) -> bool {
        metric
            .labels
            .iter()
            .any(|label| label.names.contains(&COLLECTION))
    }

    /// Formats a label's names and values, as in "`a` and `b`: `1`, `2`".
    fn label(label: &Label) -> String {
        let quoted = |words: &[&str], between: &str| {
            let words: Vec<String> = words.iter().map(|word| format!("`{word}`")).collect();
            words.join(between)
        };
        let names = quoted(label.names, " and ");
        match label.values {
            Some(values) => format!("{names}: {}", quoted(&values(), ", ")),
            None => names,
        }
    }

    fn row(declared: &Declared) -> String {
        let Declared { kind, metric } = declared;
        // The labels common to all per-collection metrics are described above their table.
        let labels = metric.labels.iter().filter(|label| {
            !is_by_collection(metric)
                || !label.names.iter().all(|name| name.starts_with(COLLECTION))
        });
        let labels: Vec<String> = labels.map(label).collect();
        let labels = match labels.join("; ") {
            none if none.is_empty() => none,
            labels => format!("{labels} "),
        };
        format!(
            "| `{}` | {} | {labels}| {} | {} |\n",
            metric.name,
            kind.name(),
            metric.unit,
            metric.question
        )
    }

    /// Returns `text` with the rows of the first table below `title` replaced by `rows`.
    fn with_table(text: &str, title: &str, rows: impl Iterator<Item = String>) -> String {
        let (before, below) = text.split_once(title).expect("the title of the table");
        let heading = below.lines().find(|line| line.starts_with('|'));
        let heading = format!("{}\n", heading.expect("a table"));
        [before, title, &with_rows(below, &heading, rows)].concat()
    }

    /// The tables of metrics and buckets are generated from the declarations; `UPDATE_DOCS=1` regenerates them. The
    /// tables of alerts are not generated.
    #[test]
    fn the_documentation_has_every_metric_and_every_alert() {
        let mut text = std::fs::read_to_string(DOCUMENTATION).unwrap();
        for (title, publisher) in [
            ("\n## Replica metrics\n", Publisher::Replica),
            ("\n## Leader metrics\n", Publisher::ReplicaThatLed),
            ("\n## Cluster metrics\n", Publisher::Leader),
            (BY_COLLECTION, Publisher::Leader),
            ("\n## Data node metrics\n", Publisher::DataNode),
            ("\n## Sidecar metrics\n", Publisher::Sidecar),
        ] {
            let of_table = published().filter(|it| {
                it.metric.publisher == publisher
                    && is_by_collection(it.metric) == (title == BY_COLLECTION)
            });
            text = with_table(&text, title, of_table.map(row));
        }
        let mut buckets = BTreeMap::new();
        for declared in published() {
            if let Kind::Histogram(of_it) = declared.kind {
                let bounds: Vec<String> = of_it.bounds.iter().map(f64::to_string).collect();
                buckets.insert(of_it.of, bounds.join(", "));
            }
        }
        let rows = buckets
            .iter()
            .map(|(of, bounds)| format!("| {of} | {bounds} |\n"));
        text = with_table(&text, "\n## Histograms\n", rows);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(DOCUMENTATION, &text).unwrap();
        }
        let written = std::fs::read_to_string(DOCUMENTATION).unwrap();
        assert_eq!(written, text, "run this test with UPDATE_DOCS=1");

        let alerts = std::fs::read_to_string(ALERTS).unwrap();
        for line in alerts.lines() {
            if let Some((_, name)) = line.split_once("- alert: ") {
                let row = format!("\n| `{name}` |");
                assert!(
                    written.contains(&row),
                    "{DOCUMENTATION} has no row for the alert {name}"
                );
            }
        }
    }
}
