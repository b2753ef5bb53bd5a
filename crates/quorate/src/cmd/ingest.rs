//! `quorate ingest`: loads Parquet files into a collection.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_binlog::ObjectStoreConfig;
use quorate_ingest::{
    DeleteOptions, IngestError, IngestOptions, IngestProgress, IngestReport, SlowestChannel,
    SourceFile, WaitedFor, keys_of_fraction,
};
use quorate_rpc::Client;
use quorate_runtime::millis;
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::answer::{CommandOutput, bytes, format_pairs};
use crate::context::Context;
use crate::error::CliError;
use crate::shutdown;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Parquet files, loaded in order; one column must contain float lists of equal length
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Collection name
    #[arg(long)]
    collection: String,
    /// Create the collection if it does not exist
    #[arg(long)]
    create: bool,
    /// Number of channels, if the collection is created
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    channels: u32,
    /// Load the rows into this partition. Default: the collection's default partition
    #[arg(long)]
    partition: Option<String>,
    /// Primary key column. Default: `id`, or the first int64 or string column
    #[arg(long, value_name = "COLUMN")]
    primary_key: Option<String>,
    /// Comma-separated columns to skip
    #[arg(long, value_name = "COLUMNS")]
    skip_columns: Vec<String>,
    /// Load at most this many rows per second
    #[arg(long, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// After loading, delete this fraction of the rows (0 to 1); the same file always selects the same rows
    #[arg(long, value_name = "F", value_parser = fraction)]
    delete_fraction: Option<f64>,
    /// Object store to use instead of the cluster's: a path, or s3://, az:// or gs://bucket/prefix
    ///
    /// It is read only if the file was loaded before and some of its rows have since been deleted or expired.
    #[arg(long, env = "QUORATE_OBJECT_STORE", value_name = "URL")]
    object_store: Option<String>,
    /// Do not reload rows that were deleted or expired since an earlier load of the file
    #[arg(long)]
    skip_deleted: bool,
    /// Rows per request
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    batch: u32,
    /// Fail if a channel makes no progress for this long: seconds, or a duration such as 5m
    #[arg(long, default_value_t = 60, value_parser = crate::cli::duration::seconds(1..=u64::MAX))]
    stall_timeout: u64,
}

/// The result for one file, or the total for several.
#[derive(Debug, Default, Serialize)]
struct IngestView {
    collection: String,
    collection_id: i64,
    created: bool,
    rows: u64,
    rows_accepted: u64,
    rows_already_stored: u64,
    rows_sent_again: u64,
    bytes_sent: u64,
    leader_changes: u64,
    owner_changes: u64,
    longest_gap_ms: u64,
    elapsed_ms: u64,
    /// Keys deleted afterwards.
    deleted: u64,
    /// The channel that took longest; `None`: there was nothing to do.
    slowest_channel: Option<SlowestView>,
}

impl IngestView {
    /// Adds the result of another file to this total.
    fn include(&mut self, next: Self) {
        self.collection = next.collection;
        self.collection_id = next.collection_id;
        self.created |= next.created;
        self.rows += next.rows;
        self.rows_accepted += next.rows_accepted;
        self.rows_already_stored += next.rows_already_stored;
        self.rows_sent_again += next.rows_sent_again;
        self.bytes_sent += next.bytes_sent;
        self.leader_changes += next.leader_changes;
        self.owner_changes += next.owner_changes;
        self.longest_gap_ms = self.longest_gap_ms.max(next.longest_gap_ms);
        self.elapsed_ms += next.elapsed_ms;
        self.deleted += next.deleted;
        let channels = self
            .slowest_channel
            .take()
            .into_iter()
            .chain(next.slowest_channel);
        self.slowest_channel = channels.max_by_key(|slow| (slow.much_slower, slow.elapsed_ms));
    }
}

#[derive(Debug, Serialize)]
struct SlowestView {
    channel: String,
    /// The data node that has it; 0 and empty: none was needed.
    node_id: i64,
    node_address: String,
    elapsed_ms: u64,
    /// The time of the middle one of the others.
    others_ms: Option<u64>,
    much_slower: bool,
    /// What it waited for longest: `file`, `leader`, `owner`, `insert`, `room` or `store`.
    waited_for: &'static str,
    waited_ms: u64,
    /// The same for people.
    reason: String,
}

/// A share of something, from 0 to 1.
pub(super) fn fraction(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(fraction) if (0.0..=1.0).contains(&fraction) => Ok(fraction),
        _ => Err("must be a number from 0 to 1".to_owned()),
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<CommandOutput, CliError> {
    let client = context.client()?;
    let cancel = shutdown::token(false)?;
    let count = args.files.len();
    if count > 1 {
        // Report an unusable file before any rows are loaded.
        for file in &args.files {
            SourceFile::open_without(file, args.primary_key.as_deref(), &args.skip_columns)
                .map_err(CliError::failed)?;
        }
    }
    let mut total = IngestView::default();
    for (index, file) in args.files.iter().enumerate() {
        if count > 1 {
            quorate_runtime::stderr::tell!("loading {} ({} of {count})", file.display(), index + 1);
        }
        total.include(load(&client, &args, file, cancel.clone()).await?);
    }
    let text = text_of(&total);
    CommandOutput::new(&total, text)
}

/// Loads one file, then deletes the requested fraction of its rows.
async fn load(
    client: &Client,
    args: &Args,
    file: &Path,
    cancel: CancellationToken,
) -> Result<IngestView, CliError> {
    let stall_timeout = Duration::from_secs(args.stall_timeout);
    // The keys are read first, so that a mistake shows before the load.
    let to_delete = match args.delete_fraction {
        None => None,
        Some(share) => {
            let keys = keys_of_fraction(file, args.primary_key.as_deref(), share);
            Some(DeleteOptions {
                partition: args.partition.clone(),
                stall_timeout,
                ..DeleteOptions::new(&args.collection, keys.map_err(CliError::failed)?)
            })
        }
    };
    let options = IngestOptions {
        file: file.to_owned(),
        collection: args.collection.clone(),
        channels: args.channels,
        create: args.create,
        rate_rows_per_s: args.rate,
        batch_rows: args.batch,
        partition: args.partition.clone(),
        primary_key: args.primary_key.clone(),
        skip_columns: args.skip_columns.clone(),
        object_store: super::store::store_argument(args.object_store.as_deref())
            .map(ObjectStoreConfig::from_url),
        skip_deleted: args.skip_deleted,
        stall_timeout,
    };
    let (sender, receiver) = watch::channel(IngestProgress::default());
    let bar = tokio::spawn(quorate_ingest::run_progress_bar(receiver));
    let result = quorate_ingest::ingest(client, options, sender, cancel).await;
    // The bar ends with its sender; it never fails.
    let _ = bar.await;
    let report = result.map_err(error_of)?;
    let collection_id = report.collection_id;
    let mut view = view_of(report);
    // The metadata says which rows are stored, and may name files that are gone.
    if view.rows_already_stored > 0
        && let Some((id, problem)) = super::segments::first_damaged(client, collection_id).await?
    {
        let error = anyhow::anyhow!("previously stored rows may be lost; segment {id}: {problem}");
        let hint = "`quorate check --objects` lists the affected segments; repair or abandon them, then run \
         ingest again";
        return Err(CliError::failed(error).hint(hint));
    }
    if let Some(options) = to_delete {
        let report = quorate_ingest::delete(client, options)
            .await
            .map_err(super::delete::error_of)?;
        view.deleted = report.keys;
    }
    Ok(view)
}

fn error_of(error: IngestError) -> CliError {
    match error {
        IngestError::Stalled { .. } => CliError::unavailable(error),
        IngestError::Collection(error) => super::collection_error(error),
        error => CliError::failed(error),
    }
}

fn slowest_view(slow: SlowestChannel) -> SlowestView {
    let reason = reason_of(&slow);
    let (waited_for, waited) = slow.waited_for;
    let (node_id, node_address) = slow.owner.unwrap_or_default();
    SlowestView {
        channel: slow.channel,
        node_id,
        node_address,
        elapsed_ms: millis(slow.took),
        others_ms: slow.others_took.map(millis),
        much_slower: slow.is_much_slower,
        waited_for: waited_for.name(),
        waited_ms: millis(waited),
        reason,
    }
}

/// What a channel waited for longest, as in "data node 7 at host:21124 took 9.1 s to store rows".
fn reason_of(slow: &SlowestChannel) -> String {
    let node = match &slow.owner {
        Some((id, address)) => format!("data node {id} at {address}"),
        None => "its data node".to_owned(),
    };
    let (what, waited) = slow.waited_for;
    let time = format!("{:.1} s", waited.as_secs_f64());
    match what {
        WaitedFor::File | WaitedFor::Rate => format!("reading its rows took {time}"),
        WaitedFor::Leader => format!("the leader took {time} to respond"),
        WaitedFor::Owner => format!("its data node was unreachable for {time}"),
        WaitedFor::Insert => format!("{node} took {time} to accept rows"),
        WaitedFor::Room => format!("the buffers of {node} were full for {time}"),
        WaitedFor::Store => format!("{node} took {time} to store rows"),
    }
}

fn view_of(report: IngestReport) -> IngestView {
    let slowest_channel = report.slowest_channel().map(slowest_view);
    let progress = report.progress;
    IngestView {
        collection: report.collection,
        collection_id: report.collection_id,
        created: report.created,
        rows: progress.rows_total,
        rows_accepted: progress.rows_accepted,
        rows_already_stored: progress.rows_already_stored,
        rows_sent_again: progress.rows_sent_again,
        bytes_sent: progress.bytes_sent,
        leader_changes: progress.leader_changes,
        owner_changes: progress.owner_changes,
        longest_gap_ms: millis(progress.longest_gap),
        elapsed_ms: millis(report.elapsed),
        deleted: 0,
        slowest_channel,
    }
}

fn text_of(view: &IngestView) -> String {
    let seconds = view.elapsed_ms as f64 / 1000.0;
    let rate = if view.elapsed_ms == 0 {
        0.0
    } else {
        view.rows_accepted as f64 / seconds
    };
    let mut pairs = vec![
        (
            "collection",
            format!(
                "{} ({}){}",
                view.collection,
                view.collection_id,
                if view.created { ", created" } else { "" }
            ),
        ),
        ("input rows", view.rows.to_string()),
        ("stored by this run", view.rows_accepted.to_string()),
        ("already stored", view.rows_already_stored.to_string()),
        ("deleted afterwards", view.deleted.to_string()),
        ("resent", view.rows_sent_again.to_string()),
        ("bytes sent", bytes(view.bytes_sent)),
        ("time", format!("{seconds:.1} s, {rate:.0} rows/s")),
        ("longest stall", format!("{} ms", view.longest_gap_ms)),
        ("leader changes", view.leader_changes.to_string()),
    ];
    if let Some(slow) = view
        .slowest_channel
        .as_ref()
        .filter(|slow| slow.much_slower)
    {
        let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1000.0);
        let others = slow.others_ms.map_or_else(String::new, seconds);
        pairs.push((
            "slowest channel",
            format!(
                "{} took {} (median of the others: {others}): {}",
                slow.channel,
                seconds(slow.elapsed_ms),
                slow.reason
            ),
        ));
    }
    format_pairs(pairs)
}
