//! `quorate-lab bench cost`.

use std::path::PathBuf;

use quorate::CliError;
use quorate::answer::{CommandAnswer, TableColumn, format_table};

use crate::bench::cost::{self, Options, Report};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// How often to repeat each measurement; medians are shown
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=100))]
    rounds: u8,
    /// Name of what is measured, such as a commit
    #[arg(long, default_value = "this build", value_name = "NAME")]
    commit: String,
    /// File with the figures of earlier commits. Those of the last one are compared, and the new ones are added
    #[arg(long, value_name = "FILE")]
    figures: Option<PathBuf>,
}

pub(crate) async fn run(args: Args) -> Result<CommandAnswer, CliError> {
    let report = cost::run(&Options {
        rounds: args.rounds,
        commit: args.commit,
        figures: args.figures,
    })
    .await?;
    CommandAnswer::new(&report, text_of(&report))
}

fn text_of(report: &Report) -> String {
    let columns = [
        TableColumn::Text("call"),
        TableColumn::Number("replicas' CPU µs"),
        TableColumn::Number("before"),
        TableColumn::Text(""),
    ];
    let rows = report.costs.iter().map(|cost| {
        let growth = if cost.has_grown { "has grown" } else { "" };
        vec![
            cost.call.to_owned(),
            format!("{:.1}", cost.server_us),
            cost.before_us
                .map_or_else(|| "-".to_owned(), |us| format!("{us:.1}")),
            growth.to_owned(),
        ]
    });
    let before = match &report.before {
        Some(commit) => format!(
            "before: {commit}, on the machine as fast as it is now; has grown: by more than a tenth"
        ),
        None => "before: nothing is known of an earlier commit".to_owned(),
    };
    format!(
        "{}: time of all three replicas on a CPU for each call; medians of {} rounds on {} CPUs\n{before}\n\n{}",
        report.commit,
        report.rounds,
        report.cpus,
        format_table(&columns, rows)
    )
}
