//! `quorate delete`: deletes rows by primary key.

use std::time::Duration;

use quorate_ingest::{DeleteError, DeleteKeys, DeleteOptions};
use serde::Serialize;

use crate::answer::CommandOutput;
use crate::context::Context;
use crate::error::CliError;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Collection name
    #[arg(long)]
    collection: String,
    /// Delete only from this partition. Default: all partitions
    #[arg(long)]
    partition: Option<String>,
    /// Integer primary keys of the rows to delete
    #[arg(
        long,
        value_delimiter = ',',
        required_unless_present = "keys",
        conflicts_with = "keys",
        allow_hyphen_values = true,
        value_name = "N,…"
    )]
    ids: Vec<i64>,
    /// String primary key of a row to delete; can be repeated
    #[arg(long = "key", value_name = "TEXT")]
    keys: Vec<String>,
    /// Fail if a channel makes no progress for this long: seconds, or a duration such as 5m
    #[arg(long, default_value_t = 60, value_parser = crate::cli::duration::seconds(1..=u64::MAX))]
    stall_timeout: u64,
}

#[derive(Debug, Serialize)]
struct DeleteView {
    keys: u64,
    channels: u64,
    keys_sent_again: u64,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let keys = if args.keys.is_empty() {
        DeleteKeys::Ids(args.ids)
    } else {
        DeleteKeys::Strings(args.keys)
    };
    let options = DeleteOptions {
        partition: args.partition,
        stall_timeout: Duration::from_secs(args.stall_timeout),
        ..DeleteOptions::new(args.collection, keys)
    };
    let report = quorate_ingest::delete(&context.client()?, options)
        .await
        .map_err(error_of)?;
    // Which keys had rows is not known until these rows are read.
    let text = format!(
        "deleted any rows with these {} keys; the deletes are stored on {} channels",
        report.keys, report.channels
    );
    let view = DeleteView {
        keys: report.keys,
        channels: report.channels,
        keys_sent_again: report.keys_sent_again,
    };
    CommandOutput::new(&view, text)
}

/// Deletes that are not known to be stored, as an error of the command.
pub(super) fn error_of(error: DeleteError) -> CliError {
    match error {
        DeleteError::Stalled { .. } => CliError::unavailable(error),
        DeleteError::Collection(error) => super::collection_error(error),
        error => CliError::failed(error),
    }
}
