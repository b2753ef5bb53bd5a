//! The standard `process_*` metrics of Prometheus's client libraries.

use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;
use quorate_runtime::memory;
use quorate_runtime::metrics::{Gauge, Metric, Publisher, declare};

declare! {
    pub(super) static METRICS;

    static CPU_SECONDS: Gauge = Gauge::new(Metric {
        name: "process_cpu_seconds_total",
        text: "User and system CPU time of this process, in seconds",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "How much CPU does this replica use? It only grows, so `rate` applies",
        labels: [],
    });

    static RESIDENT_BYTES: Gauge = Gauge::new(Metric {
        name: "process_resident_memory_bytes",
        text: "Resident memory of this process",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How much memory does this replica use?",
        labels: [],
    });

    static VIRTUAL_BYTES: Gauge = Gauge::new(Metric {
        name: "process_virtual_memory_bytes",
        text: "Virtual memory of this process",
        publisher: Publisher::Replica,
        unit: "bytes",
        question: "How much address space has this replica mapped?",
        labels: [],
    });
    static OPEN_FDS: Gauge = Gauge::new(Metric {
        name: "process_open_fds",
        text: "Open file descriptors",
        publisher: Publisher::Replica,
        unit: "descriptors",
        question: "How many files and connections are open?",
        labels: [],
    });

    static MAX_FDS: Gauge = Gauge::new(Metric {
        name: "process_max_fds",
        text: "Limit on open file descriptors",
        publisher: Publisher::Replica,
        unit: "descriptors",
        question: "How many files and connections may be open?",
        labels: [],
    });

    static START_SECONDS: Gauge = Gauge::new(Metric {
        name: "process_start_time_seconds",
        text: "Start time of this process, in seconds since the Unix epoch",
        publisher: Publisher::Replica,
        unit: "seconds",
        question: "When did this replica last restart?",
        labels: [],
    });
}

/// The time of the first call of [`record`], which is part of the startup.
static STARTED: LazyLock<f64> =
    LazyLock::new(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64());

/// Publishes the figures that the operating system has.
pub(crate) fn record() {
    START_SECONDS.set(*STARTED);
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        CPU_SECONDS.set((usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6);
    }
    if let Some(bytes) = memory::resident_bytes() {
        RESIDENT_BYTES.set(bytes as f64);
    }
    if let Some(bytes) = memory::virtual_bytes() {
        VIRTUAL_BYTES.set(bytes as f64);
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        OPEN_FDS.set(open.count() as f64);
    }
    if let Ok((limit, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
        MAX_FDS.set(limit as f64);
    }
}
