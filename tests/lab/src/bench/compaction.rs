//! How fast a data node merges segments, next to reading and writing the same Parquet files with
//! the same crate.

use std::time::Duration;

use anyhow::Result;
use quorate_datanode::bench::{Measured, merge_throughput};
use quorate_local_cluster::usage::cpus;
use serde::Serialize;

pub use quorate_datanode::bench::MergeSpec;

/// One measurement.
#[derive(Debug, Serialize)]
pub struct Run {
    /// Rows of the segments.
    pub rows_in: u64,
    /// Those of them that are not deleted.
    pub rows_out: u64,
    /// Size of the input's values.
    pub memory_bytes: u64,
    /// Size of the input's files.
    pub file_bytes: u64,
    /// Duration of the merge.
    pub merge_ms: u64,
    /// Its throughput, by the size of the values.
    pub merge_mb_per_s: f64,
    /// Duration of the plain copy.
    pub plain_ms: u64,
    /// Its throughput.
    pub plain_mb_per_s: f64,
    /// Throughput of the merge as a part of that of the plain copy.
    pub ratio: f64,
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// CPUs there were.
    pub cpus: usize,
    /// Segments merged into one.
    pub segments: u32,
    /// Dimension of their vectors.
    pub dim: u32,
    /// The measurements, in order.
    pub runs: Vec<Run>,
}

/// Merges segments in temporary folders, `runs` times.
///
/// # Errors
/// A folder cannot be used, or a merge fails.
pub async fn run(spec: MergeSpec, runs: u32) -> Result<Report> {
    let mut report = Report {
        cpus: cpus(),
        segments: spec.segments,
        dim: spec.dim,
        runs: Vec::new(),
    };
    for number in 1..=runs {
        quorate_runtime::stderr::tell!("measurement {number} of {runs} …");
        let folder = tempfile::tempdir()?;
        let measured = merge_throughput(folder.path(), spec).await?;
        report.runs.push(run_of(&measured));
    }
    Ok(report)
}

fn run_of(measured: &Measured) -> Run {
    let mb_per_s = |time: Duration| measured.memory_bytes as f64 / 1e6 / time.as_secs_f64();
    let (merge, plain) = (mb_per_s(measured.merge), mb_per_s(measured.plain));
    Run {
        rows_in: measured.rows_in,
        rows_out: measured.rows_out,
        memory_bytes: measured.memory_bytes,
        file_bytes: measured.file_bytes,
        merge_ms: measured.merge.as_millis() as u64,
        merge_mb_per_s: merge,
        plain_ms: measured.plain.as_millis() as u64,
        plain_mb_per_s: plain,
        ratio: merge / plain,
    }
}
