//! `quorate-lab bench scale`.

use std::path::PathBuf;

use quorate::answer::{CommandAnswer, TableColumn, format_table};
use quorate::{CliError, Exit};

use crate::bench::scale::{self, Measured, Options, Report, SAVES};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Measure with these numbers of segments, one after the other
    #[arg(
        long,
        default_values_t = [10_000, 100_000, 1_000_000],
        value_delimiter = ',',
        value_parser = clap::value_parser!(u32).range(1..=10_000_000)
    )]
    segments: Vec<u32>,
    /// Writes per second while their latency is measured
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    writes: u32,
    /// Folder for the cluster, kept afterwards, so that the next run has fewer segments to make. Default: a temporary
    /// one
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

pub(crate) async fn run(args: Args) -> Result<CommandAnswer, CliError> {
    let report = scale::run(&Options {
        segments: args.segments,
        writes: args.writes,
        folder: args.data_dir,
    })
    .await?;
    Ok(CommandAnswer::new(&report, text_of(&report))?.exit_unless(report.holds, Exit::Failed))
}

fn text_of(report: &Report) -> String {
    let columns = [
        TableColumn::Number("segments"),
        TableColumn::Number("filled in s"),
        TableColumn::Number("memory MB"),
        TableColumn::Number("restart ms"),
        TableColumn::Number("save ms"),
        TableColumn::Number("file MB"),
        TableColumn::Number("P99 ms"),
        TableColumn::Number("P99 ms saving"),
        TableColumn::Number("saving here"),
        TableColumn::Number("restore ms"),
        TableColumn::Number("join ms"),
        TableColumn::Number("P99 ms joining"),
    ];
    let row = |result: &Measured| {
        vec![
            result.segments.to_string(),
            format!("{:.0}", result.fill_s),
            format!("{:.0}", result.memory_mb),
            format!("{:.0}", result.restart_ms),
            format!("{:.0}", result.save_ms),
            format!("{:.0}", result.snapshot_mb),
            format!("{:.1}", result.p99_ms),
            format!("{:.1}", result.p99_saving_ms),
            format!("{:.1}", result.p99_saving_here_ms),
            format!("{:.0}", result.restore_ms),
            format!("{:.0}", result.join_ms),
            format!("{:.1}", result.p99_joining_ms),
        ]
    };
    let growth = match (report.results.first(), report.results.last()) {
        (Some(first), Some(last)) if first.segments < last.segments => growth(first, last),
        _ => String::new(),
    };
    let verdict = if report.holds {
        "holds"
    } else {
        "does NOT hold"
    };
    format!(
        "{} replicas and the callers together on {} CPUs; each segment has 10 to 20 log files. Measured\n\
         when merges and disk writes that the filling left behind have ended.\n\
         memory: resident, of the largest replica. restart: of a killed follower until it serves.\n\
         save: of a snapshot, online, to a file, the slowest of {SAVES} or more.\n\
         P99: of {} writes a second, the median of the turns: without a save; while one is saved\n\
         for a reader with another disk; and to the disk that all replicas share here.\n\
         restore: of a member out of that file. join: of a fourth replica with an empty folder until it\n\
         has its vote; while writes are measured it has the processors' spare time and a disk in memory.\n\n\
         {}\n\n{growth}\
         asked for: restart in {:.0} ms, {:.0} MB, save in {:.0} ms, P99 while saving within {:.0} ms: \
         {verdict}",
        report.replicas,
        report.cpus,
        report.writes,
        format_table(&columns, report.results.iter().map(row)),
        report.bars.restart_ms,
        report.bars.memory_mb,
        report.bars.save_ms,
        report.bars.p99_growth_ms,
    )
}

/// What each segment adds, and what of it that is.
fn growth(first: &Measured, last: &Measured) -> String {
    let more = (last.segments - first.segments) as f64;
    let each = |from: f64, to: f64, unit: f64| (to - from) * unit / more;
    format!(
        "each segment adds\n\
         {:>8.0} bytes of memory: its row in the index, and what the databases cache\n\
         {:>8.2} µs to a restart: its row is read, the index is built\n\
         {:>8.2} µs to a save: its part of the tables is copied\n\n",
        each(first.memory_mb, last.memory_mb, 1e6),
        each(first.restart_ms, last.restart_ms, 1e3),
        each(first.save_ms, last.save_ms, 1e3),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_told_for_each_segment() {
        let measured = |segments: u64, memory_mb: f64| Measured {
            segments,
            fill_s: 1.0,
            memory_mb,
            restart_ms: 500.0,
            save_ms: 100.0,
            snapshot_mb: 1.0,
            p99_ms: 5.0,
            p99_saving_ms: 5.0,
            p99_saving_here_ms: 50.0,
            restore_ms: 900.0,
            join_ms: 3000.0,
            p99_joining_ms: 60.0,
        };
        let text = growth(&measured(0, 100.0), &measured(1_000_000, 400.0));
        assert!(text.contains("300 bytes of memory"), "{text}");
    }
}
