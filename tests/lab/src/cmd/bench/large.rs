//! `quorate-lab bench large`.

use std::path::PathBuf;

use quorate::answer::{CommandOutput, TableColumn, format_table};
use quorate::{CliError, Exit};

use crate::bench::large::{self, Options, Phase, Report};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Total size of the values, in gigabytes; fractions such as 0.2 are allowed
    #[arg(long, default_value_t = 10.0, value_parser = gigabytes)]
    gigabytes: f64,
    /// Number of replicas: 1 or 3
    #[arg(long, default_value_t = 3, value_parser = replicas)]
    replicas: usize,
    /// Duration of the rest, update and listing phases, in seconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Existing directory for the replacement replica and the snapshot file. Default: beside the cluster
    #[arg(long, value_name = "DIR")]
    other_disk: Option<PathBuf>,
    /// The `quorate` binary to measure. Default: the one next to this binary
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

fn gigabytes(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(gigabytes) if (0.01..=10_000.0).contains(&gigabytes) => Ok(gigabytes),
        _ => Err("expected a number from 0.01 to 10000".to_owned()),
    }
}

fn replicas(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("expected 1 or 3".to_owned()),
    }
}

pub(crate) async fn run(args: Args) -> Result<CommandOutput, CliError> {
    let report = large::run(&Options {
        gigabytes: args.gigabytes,
        replicas: args.replicas,
        seconds: args.seconds,
        other_disk: args.other_disk,
        binary: args.binary,
    })
    .await?;
    let output = CommandOutput::new(&report, text_of(&report))?;
    Ok(output.exit_unless(!report.has_errors(), Exit::Failed))
}

fn text_of(report: &Report) -> String {
    let columns = [
        TableColumn::Text("phase"),
        TableColumn::Number("seconds"),
        TableColumn::Number("P50 ms"),
        TableColumn::Number("P99 ms"),
        TableColumn::Number("P99 / rest"),
        TableColumn::Text("election"),
        TableColumn::Number("failed"),
        TableColumn::Text("figures"),
    ];
    let number = |it: Option<f64>| it.map_or_else(|| "-".to_owned(), |it| format!("{it:.2}"));
    let row = |phase: &Phase| {
        let election = match phase.election {
            Some(true) => "yes",
            Some(false) => "no",
            None => "-",
        };
        vec![
            phase.name.to_owned(),
            format!("{:.2}", phase.seconds),
            number(phase.others.map(|others| others.p50_ms)),
            number(phase.others.map(|others| others.p99_ms)),
            number(phase.p99_ratio),
            election.to_owned(),
            phase.failed.to_string(),
            phase.figures_text(),
        ]
    };
    let missed = report.missed();
    let verdict = match missed.is_empty() {
        true => "all goals met".to_owned(),
        false => format!("missed goals: {}", missed.join(", ")),
    };
    format!(
        "{} replicas and the clients share {} CPUs. Keys are in Kubernetes's layout.\n\
         Values have 200 bytes to 100 kB, log-uniform; half of each is random, so they compress to about half.\n\
         P50, P99: other clients' small puts and linearizable gets, {} per second.\n\n\
         {}\n\n\
         {}\n\n\
         goals: no election, no failed request, P99 at most {:.0} times that at rest, restart in {:.0} s\n\
         {verdict}",
        report.replicas,
        report.cpus,
        report.requests_per_s,
        report.fill,
        format_table(&columns, report.phases.iter().map(row)),
        report.goals.p99_ratio,
        report.goals.restart_s,
    )
}
