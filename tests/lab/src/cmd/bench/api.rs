//! `quorate-lab bench api`.

use quorate::answer::{CommandAnswer, TableColumn, format_table};
use quorate::{CliError, Exit};

use crate::bench::api::{self, Options, Report};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of replicas
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    replicas: u8,
    /// Seconds for each measurement
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Measure with these numbers of calls at a time, one after the other
    #[arg(
        long,
        default_values_t = [1, 64, 128],
        value_delimiter = ',',
        value_parser = clap::value_parser!(u16).range(1..=10_000)
    )]
    in_flight: Vec<u16>,
}

pub(crate) async fn run(args: Args) -> Result<CommandAnswer, CliError> {
    let report = api::run(&Options {
        replicas: args.replicas,
        seconds: args.seconds,
        in_flight: args.in_flight,
    })
    .await?;
    let clean = report.errors() == 0;
    Ok(CommandAnswer::new(&report, text_of(&report))?.exit_unless(clean, Exit::Failed))
}

fn text_of(report: &Report) -> String {
    let columns = [
        TableColumn::Text("method"),
        TableColumn::Number("in flight"),
        TableColumn::Number("calls"),
        TableColumn::Number("errors"),
        TableColumn::Number("calls/s"),
        TableColumn::Number("P50 ms"),
        TableColumn::Number("P99 ms"),
        TableColumn::Number("max ms"),
    ];
    let rows = report.results.iter().map(|result| {
        vec![
            result.method.to_owned(),
            result.in_flight.to_string(),
            result.calls.to_string(),
            result.errors.to_string(),
            format!("{:.0}", result.calls_per_s),
            format!("{:.2}", result.p50_ms),
            format!("{:.2}", result.p99_ms),
            format!("{:.2}", result.max_ms),
        ]
    });
    format!(
        "{} replicas and the callers together on {} CPUs, {} s for each line\n\n{}\n\n{}",
        report.replicas,
        report.cpus,
        report.seconds,
        format_table(&columns, rows),
        goals_of(report)
    )
}

/// What is asked for, beside what was measured.
fn goals_of(report: &Report) -> String {
    let (goals, reads) = (&report.goals, &report.reads);
    let columns = [
        TableColumn::Text("what"),
        TableColumn::Number("measured"),
        TableColumn::Number("goal"),
    ];
    let row = |what: &str, measured: String, goal: String| vec![what.to_owned(), measured, goal];
    let mut rows = Vec::new();
    let assigned = report
        .results
        .iter()
        .find(|result| (result.method, result.in_flight) == ("AssignSegmentID", goals.in_flight));
    if let Some(assigned) = assigned {
        for (part, measured, goal) in [
            ("P50", assigned.p50_ms, goals.assign_p50_ms),
            ("P99", assigned.p99_ms, goals.assign_p99_ms),
        ] {
            let what = format!("AssignSegmentID with {} in flight, {part}", goals.in_flight);
            rows.push(row(
                &what,
                format!("{measured:.1} ms"),
                format!("{goal:.0} ms"),
            ));
        }
    }
    let what = format!("GetSegmentInfo with {} in flight", reads.in_flight);
    let (leader, all) = (&reads.at_leader, &reads.at_all);
    let none = String::new;
    rows.extend([
        row(
            &format!("{what}, a second at the leader"),
            format!("{:.0}", leader.calls_per_s),
            none(),
        ),
        row(
            "the same at all replicas",
            format!("{:.0}", all.calls_per_s),
            none(),
        ),
        row(
            "as a multiple of those at the leader",
            format!("{:.2}", reads.ratio),
            format!("{:.0}", goals.reads_ratio),
        ),
        row(
            "processor time of the leader for such a call",
            format!("{:.0} µs", leader.busiest_us),
            none(),
        ),
        row(
            "of the busiest replica when all are asked",
            format!("{:.0} µs", all.busiest_us),
            none(),
        ),
        row(
            "the ratio if each replica had a machine of its own",
            format!("{:.2}", reads.ratio_by_cpu),
            none(),
        ),
    ]);
    format_table(&columns, rows)
}
