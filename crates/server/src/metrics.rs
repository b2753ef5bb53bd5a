//! Metrics of a replica's health, its disk, its Raft state and refused callers. The metrics of all crates are collected
//! here.

use std::path::Path;

use quorate_coord::alarm::Alarm;
use quorate_rpc::proto::quorate::admin::StatusResponse;
use quorate_runtime::metrics::{Counter, Declared, Gauge, Label, Metric, Publisher, declare};

use crate::watch::HealthReport;

declare! {
    static METRICS;

    static READY: Gauge = Gauge::new(Metric {
        name: "quorate_ready",
        text: "1 while callers are served by way of this replica",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Are callers served through this replica?",
        labels: [],
    });

    static HAS_LEADER: Gauge = Gauge::new(Metric {
        name: "quorate_has_leader",
        text: "1 while this replica knows of a leader that serves",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Does it know of a leader that serves?",
        labels: [],
    });

    static ALARM: Gauge<1> = Gauge::new(Metric {
        name: "quorate_alarm",
        text: "1 while an alarm is on; quorate status says what it means",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Which [alarms](operations.md#health) are on?",
        labels: [Label::open(&["alarm"])],
    });

    /// Refused calls: the caller is `unknown`, or its `role` does not allow the call.
    pub(crate) static CALLERS_REFUSED: Counter<1> = Counter::new(Metric {
        name: "quorate_callers_refused_total",
        text: "Calls refused to those who are unknown, or whose role does not allow them",
        publisher: Publisher::Replica,
        unit: "calls",
        question: "Who is kept out: callers that nobody knows, or callers whose [role](security.md) does not allow \
            the call?",
        labels: [Label::known(&["reason"], || vec!["unknown", "role"])],
    });

    /// Calls that were answered from this replica's own state.
    pub(crate) static STALE_ANSWERS: Counter = Counter::new(Metric {
        name: "quorate_stale_answers_total",
        text: "Calls answered from a replica's own state, without a leader",
        publisher: Publisher::Replica,
        unit: "calls",
        question: "Is anybody answered from a replica's own state because \
            [nobody leads](operations.md#without-a-leader)?",
        labels: [],
    });

    static CERTIFICATE_DAYS: Gauge<1> = Gauge::new(Metric {
        name: "quorate_certificate_days_left",
        text: "Days for which the certificates in a file are valid yet",
        publisher: Publisher::Replica,
        unit: "days",
        question: "When does a certificate expire? The earliest in the file counts; below 0: one has expired",
        labels: [Label::open(&["file"])],
    });

    static DISK_FREE_BYTES: Gauge = Gauge::new(Metric {
        name: "quorate_disk_free_bytes",
        text: "Room left on the disk below the data folder",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How much room is left on the disk of the data folder?",
        labels: [],
    });

    static DISK_LOW: Gauge = Gauge::new(Metric {
        name: "quorate_disk_low",
        text: "1 while that is too little",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Is that [too little](operations.md#disks)?",
        labels: [],
    });

    static DISK_SLOW: Gauge = Gauge::new(Metric {
        name: "quorate_disk_slow",
        text: "1 while syncs of the log take too long",
        publisher: Publisher::Replica,
        unit: "0 or 1",
        question: "Do syncs of the log take too long?",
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
        text: "Bytes of these entries",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How large is it? Above `quorate.raft.logBytes` it is cut",
        labels: [],
    });

    static RAFT_ROLE: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_role",
        text: "1 leader that serves, 0 follower, 2 learner",
        publisher: Publisher::Replica,
        unit: "1 leader that serves, 0 follower, 2 learner",
        question: "Who leads?",
        labels: [Label::open(&["node_id"])],
    });

    static RAFT_TERM: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_term",
        text: "Current term",
        publisher: Publisher::Replica,
        unit: "term",
        question: "Are there elections?",
        labels: [Label::open(&["node_id"])],
    });

    static RAFT_COMMIT_INDEX: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_commit_index",
        text: "Last committed entry",
        publisher: Publisher::Replica,
        unit: "log index",
        question: "Does the log go on? `deriv(…[5m])` has the entries a second",
        labels: [Label::open(&["node_id"])],
    });

    static RAFT_APPLY_LAG: Gauge<1> = Gauge::new(Metric {
        name: "milvus_datacoord_raft_apply_lag",
        text: "Entries committed and not applied yet",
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
        quorate_runtime::tasks::METRICS,
        quorate_runtime::stderr::METRICS,
        quorate_raft_store::METRICS,
    ]
    .into_iter()
    .flatten()
    .chain(quorate_coord::metrics::declared())
}

/// Begins to record. What is counted before is lost.
pub(crate) fn begin() {
    let declared: Vec<&Declared> = declared().collect();
    quorate_rpc::health::start_recording(&declared);
    // Otherwise it would appear only after its first change.
    disk_slow(false);
}

/// Room on the disk below the data folder, and whether that is too little.
pub(crate) fn disk_room(free_bytes: u64, low: bool) {
    DISK_FREE_BYTES.set(free_bytes as f64);
    DISK_LOW.set(flag(low));
}

/// Whether the log's syncs take too long.
pub(crate) fn disk_slow(slow: bool) {
    DISK_SLOW.set(flag(slow));
}

/// Days for which the certificates in a file are still valid; below 0 once one has expired.
pub(crate) fn certificate_days(file: &Path, days: i64) {
    CERTIFICATE_DAYS
        .with([file.display().to_string()])
        .set(days as f64);
}

/// How much the Raft log holds.
pub(crate) fn log_size(entries: u64, bytes: u64) {
    LOG_ENTRIES.set(entries as f64);
    LOG_BYTES.set(bytes as f64);
}

/// Publishes the health of a replica.
pub(crate) fn health(health: &HealthReport) {
    READY.set(flag(health.is_ready()));
    HAS_LEADER.set(flag(health.has_leader));
    for alarm in Alarm::ALL {
        let is_on = health.alarms.iter().any(|(on, _)| *on == alarm);
        ALARM.with([alarm.name()]).set(flag(is_on));
    }
}

/// Publishes the Raft state of a member. A leader that does not serve does not count as one.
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
    /// The label by which metrics of single collections are known.
    const COLLECTION: &str = "collection";

    /// The metrics of replicas and data nodes.
    fn published() -> impl Iterator<Item = &'static Declared> {
        declared().chain(quorate_datanode::METRICS)
    }

    /// The metrics that a text names, histograms without the endings of their series.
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
                // The name of a counter may end like a series of a histogram.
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

    /// Names and values of a label, as in "`a` and `b`: `1`, `2`".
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
        // Labels that all metrics by collection have are described above their table.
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

    /// The same text with these rows in the first table below a title.
    fn with_table(text: &str, title: &str, rows: impl Iterator<Item = String>) -> String {
        let (before, below) = text.split_once(title).expect("the title of the table");
        let heading = below.lines().find(|line| line.starts_with('|'));
        let heading = format!("{}\n", heading.expect("a table"));
        [before, title, &with_rows(below, &heading, rows)].concat()
    }

    /// The tables of metrics and buckets are written from the declarations; UPDATE_DOCS=1 writes them again. Those of
    /// alerts are written by hand.
    #[test]
    fn the_documentation_has_every_metric_and_every_alert() {
        let mut text = std::fs::read_to_string(DOCUMENTATION).unwrap();
        for (title, publisher) in [
            ("\n## Each replica about itself\n", Publisher::Replica),
            ("\n## Work of the leader\n", Publisher::ReplicaThatLed),
            ("\n## The cluster\n", Publisher::Leader),
            (BY_COLLECTION, Publisher::Leader),
            ("\n## Each data node about itself\n", Publisher::DataNode),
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
