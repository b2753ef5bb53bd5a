//! Metrics of the backup.

use quorate_runtime::metrics::{Counter, Gauge, Metric, Publisher, declare};

declare! {
    pub static METRICS;

    pub(crate) static SNAPSHOT_FAILURES: Counter = Counter::new(Metric {
        name: "quorate_snapshot_failures_total",
        text: "Scheduled snapshots that could not be saved",
        publisher: Publisher::ReplicaThatLed,
        unit: "snapshots",
        question: "Are scheduled snapshots saved? Counts every failed attempt",
        labels: [],
    });

    pub(crate) static ARCHIVE_BYTES: Counter = Counter::new(Metric {
        name: "quorate_backup_archived_bytes_total",
        text: "Bytes of log pieces written to the backup target",
        publisher: Publisher::ReplicaThatLed,
        unit: "bytes",
        question: "How fast does the log archive grow?",
        labels: [],
    });

    pub(crate) static ARCHIVE_FAILURES: Counter = Counter::new(Metric {
        name: "quorate_backup_failures_total",
        text: "Failed attempts to archive the log",
        publisher: Publisher::ReplicaThatLed,
        unit: "attempts",
        question: "Does the backup target reject requests? The leader retries every second",
        labels: [],
    });

    pub(crate) static ARCHIVE_GAPS: Counter = Counter::new(Metric {
        name: "quorate_backup_gaps_total",
        text: "Gaps in the log archive",
        publisher: Publisher::ReplicaThatLed,
        unit: "gaps",
        question: "How often did the archive restart with a new snapshot? States inside a gap cannot be restored",
        labels: [],
    });

    pub(crate) static SNAPSHOT_SAVED_SECONDS: Gauge = Gauge::new(Metric {
        name: "quorate_snapshot_saved_timestamp_seconds",
        text: "Time of the newest scheduled snapshot",
        publisher: Publisher::Leader,
        unit: "Unix time",
        question: "When was the newest scheduled snapshot taken? Absent before the first snapshot",
        labels: [],
    });

    pub(crate) static BACKUP_LAG_SECONDS: Gauge = Gauge::new(Metric {
        name: "quorate_backup_lag_seconds",
        text: "Age of the oldest write that is not in the backup",
        publisher: Publisher::Leader,
        unit: "seconds",
        question: "How many seconds of writes would be lost if all disks failed (RPO)? Normally below 5 s. Absent \
            without a backup target",
        labels: [],
    });

    pub(crate) static BACKUP_VERIFIED_SECONDS: Gauge = Gauge::new(Metric {
        name: "quorate_backup_verified_timestamp_seconds",
        text: "Time of the last successful test restore of the backup",
        publisher: Publisher::Leader,
        unit: "Unix time",
        question: "When was the backup last restored successfully as a test? Absent before the first test",
        labels: [],
    });
}
