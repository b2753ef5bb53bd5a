//! `quorate-lab bench backup`.

use quorate::CliError;
use quorate::answer::{CommandOutput, TableColumn, format_table};

use crate::bench::backup;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of rounds of each put measurement, alternating between no backup, a backup and an encrypted one; medians are shown
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u8).range(1..=100))]
    rounds: u8,
    /// Verify a backup of a tenth of this many keys, then of all of them
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(10..=100_000_000))]
    keys: u32,
    /// Check the files of this many segments, then of ten times as many
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    segments: u32,
}

pub(crate) async fn run(args: &Args) -> Result<CommandOutput, CliError> {
    let report = backup::run(args.rounds, args.keys, args.segments as usize).await?;
    let columns = [
        "clients",
        "puts/s",
        "with backup",
        "ratio",
        "encrypted",
        "replay speed",
    ]
    .map(TableColumn::Number);
    let rows = report.archived.iter().map(|it| {
        vec![
            it.clients.to_string(),
            format!("{:.0}", it.plain_per_s),
            format!("{:.0}", it.archived_per_s),
            format!("{:.3}", it.ratio),
            format!("{:.3}", it.encrypted_ratio),
            format!("{:.1}×", it.replay_speed),
        ]
    });
    let archived = format_table(&columns, rows);
    let columns = [
        "keys",
        "verification s",
        "put P99 ms",
        "during it",
        "memory MB",
    ]
    .map(TableColumn::Number);
    let rows = report.verified.iter().map(|it| {
        vec![
            it.keys.to_string(),
            format!("{:.0}", it.seconds),
            format!("{:.1}", it.calm_p99_ms),
            format!("{:.1}", it.p99_ms),
            format!("{:.0}", it.memory_mb),
        ]
    });
    let verified = format_table(&columns, rows);
    let columns =
        ["segments", "files", "check --objects s", "extra memory MB"].map(TableColumn::Number);
    let rows = report.checked.iter().map(|it| {
        vec![
            it.segments.to_string(),
            it.files.to_string(),
            format!("{:.2}", it.seconds),
            format!("{:.0}", it.memory_mb),
        ]
    });
    CommandOutput::new(
        &report,
        format!(
            "{archived}\n\n{verified}\n\n{}",
            format_table(&columns, rows)
        ),
    )
}
