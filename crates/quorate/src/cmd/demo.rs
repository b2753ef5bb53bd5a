//! `quorate demo`: takes rows through their whole life cycle while the leader and a data node are killed.

use std::path::PathBuf;

use quorate_local_cluster::demo::{self, Options, Outcome, Report, Tampered};

use crate::answer::{CommandOutput, TableColumn, bytes, format_pairs, format_table};
use crate::error::{CliError, Exit};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Parquet file to load. Default: 3,000 sample rows with embeddings
    #[arg(long)]
    file: Option<PathBuf>,
    /// Rows to load per second; must be low enough that the load is still running when the processes are killed
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Directory for the cluster, kept after the demo. Default: a temporary directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Object store to try: a prefix that no cluster uses, such as s3://bucket/demo. Its objects are kept. Default: a
    /// directory
    #[arg(long, value_name = "URL", conflicts_with = "selftest")]
    object_store: Option<String>,
    /// Afterwards, corrupt the stored data in four ways and check that the demo detects each
    #[arg(long)]
    selftest: bool,
}

pub(crate) async fn run(args: Args) -> Result<CommandOutput, CliError> {
    let options = Options {
        file: args.file,
        rate: args.rate,
        folder: args.data_dir,
        object_store: args.object_store,
        selftest: args.selftest,
    };
    let outcome = demo::run(options).await?;
    let answer = match &outcome {
        Outcome::Played(report) => CommandOutput::new(report, text_of(report)),
        Outcome::Spoilt(tampered) => answer_of(tampered),
    };
    Ok(answer?.exit_unless(outcome.ok(), Exit::Failed))
}

fn text_of(report: &Report) -> String {
    let columns = [
        TableColumn::Text("stage"),
        TableColumn::Text("result"),
        TableColumn::Number("rows"),
        TableColumn::Number("bytes"),
        TableColumn::Number("time"),
    ];
    let stages = report.stages.iter().map(|stage| {
        vec![
            stage.stage.clone(),
            stage.what.clone(),
            stage.rows.map_or(String::new(), |rows| rows.to_string()),
            stage.bytes.map_or(String::new(), bytes),
            format!("{} ms", stage.took_ms),
        ]
    });
    let summary = format_pairs([
        (
            "leader",
            format!(
                "replica {} in term {} → replica {} in term {}",
                report.old_leader, report.old_term, report.new_leader, report.new_term
            ),
        ),
        ("rows loaded", report.rows_in.to_string()),
        ("rows deleted", report.rows_deleted.to_string()),
        ("rows read back", report.rows_out.to_string()),
        ("rows resent", report.rows_sent_again.to_string()),
        (
            "longest client stall",
            format!("{} ms", report.longest_gap_ms),
        ),
        ("recall@10", format!("{:.4}", report.recall)),
        (
            "objects remaining",
            format!(
                "{}; {} orphans, {} missing",
                report.objects, report.orphans, report.missing_objects
            ),
        ),
        (
            "result",
            if report.ok {
                "every row is stored exactly once, unchanged".to_owned()
            } else {
                report.problems.join("; ")
            },
        ),
    ]);
    format!("{}\n\n{summary}", format_table(&columns, stages))
}

fn answer_of(tampered: &Tampered) -> Result<CommandOutput, CliError> {
    let verdict = |named: bool| match named {
        true => "detected",
        false => "NOT detected",
    };
    let text = format!(
        "altered row: {}\n  {}\ndeleted object: {}\n  {}\norphan: {}\n  {}\n\
         deleted index file: {}\n  {}\n\nself-test {}",
        verdict(tampered.row_named),
        tampered.row_problems.join("\n  "),
        verdict(tampered.object_named),
        tampered.object_problems.join("\n  "),
        verdict(tampered.orphan_named),
        tampered.inventory_problems.join("\n  "),
        verdict(tampered.index_named),
        tampered.search_problem,
        match tampered.all_named() {
            true => "passed",
            false => "failed",
        }
    );
    let json = serde_json::json!({
        "altered_row_named": tampered.row_named,
        "deleted_object_named": tampered.object_named,
        "orphan_named": tampered.orphan_named,
        "deleted_index_file_named": tampered.index_named,
        "altered_row": tampered.row_problems,
        "deleted_object": tampered.object_problems,
    });
    CommandOutput::new(&json, text)
}
