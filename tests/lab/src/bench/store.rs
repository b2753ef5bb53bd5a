//! How many entries a second a replica's log takes, next to how often this disk can sync.

use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use quorate_local_cluster::usage::load_average;
use quorate_raft_store::bench::{LogBench, sync_rate};
use serde::Serialize;

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long each measurement takes, in seconds.
    pub seconds: u64,
    /// Entries that wait for the disk at a time, one measurement for each number.
    pub outstanding: Vec<u16>,
    /// Size of an entry.
    pub bytes: u32,
}

/// One line of the measurement.
#[derive(Debug, Serialize)]
pub struct Measured {
    /// Entries that waited for the disk at a time.
    pub outstanding: u16,
    /// Entries written a second.
    pub appends_per_s: f64,
    /// Syncs a second of this disk just before and after, one write and fdatasync after the other.
    pub syncs_per_s: f64,
    /// Appends for each sync.
    pub ratio: f64,
    /// What half of the appends took at most.
    pub p50_ms: f64,
    /// What all but the slowest hundredth took at most.
    pub p99_ms: f64,
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// How long each measurement took.
    pub seconds: u64,
    /// Size of an entry.
    pub bytes: u32,
    /// Processes that wanted a CPU over the last minute.
    pub load_average: String,
    /// One for each number of entries that waited.
    pub results: Vec<Measured>,
}

/// Measures the log of a replica in a temporary folder.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// The folder cannot be written to.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(measure(options))
}

async fn measure(options: &Options) -> Result<Report> {
    let folder = tempfile::tempdir()?;
    let bytes = options.bytes as usize;
    let time = Duration::from_secs(options.seconds);
    let mut log = LogBench::open(&folder.path().join("store"), bytes)?;
    let mut results = Vec::new();
    for &outstanding in &options.outstanding {
        quorate_runtime::stderr::tell!("{outstanding} outstanding …");
        let before = sync_rate(folder.path(), bytes, time / 4)?;
        let mut latencies = log.append(usize::from(outstanding), time).await?;
        let after = sync_rate(folder.path(), bytes, time / 4)?;
        latencies.sort_unstable();
        let at = |permille: usize| {
            let latency = latencies.get(latencies.len() * permille / 1000);
            latency.map_or(0.0, |latency| latency.as_secs_f64() * 1000.0)
        };
        let appends_per_s = latencies.len() as f64 / time.as_secs_f64();
        let syncs_per_s = f64::midpoint(before, after);
        results.push(Measured {
            outstanding,
            appends_per_s,
            syncs_per_s,
            ratio: appends_per_s / syncs_per_s,
            p50_ms: at(500),
            p99_ms: at(990),
        });
    }
    Ok(Report {
        seconds: options.seconds,
        bytes: options.bytes,
        load_average: load_average(),
        results,
    })
}
