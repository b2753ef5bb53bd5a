//! `quorate snapshot list`: the snapshot files in one place.

use std::time::{Duration, UNIX_EPOCH};

use quorate_coord::backup::{KeptSnapshot, SnapshotFolder};
use quorate_objects::ObjectStoreConfig;
use serde::Serialize;

use super::at_ms;
use crate::answer::{CommandAnswer, TableColumn, bytes, format_table, or_dash};
use crate::error::CliError;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Where the files are: a folder, file:///folder or s3://bucket/prefix
    url: String,
    /// The cluster's dataCoord.gc.dropTolerance. Older snapshots may name deleted files, and are listed as "metadata only"
    #[arg(long, default_value = "24h", value_name = "TIME", value_parser = humantime::parse_duration)]
    drop_tolerance: Duration,
}

#[derive(Debug, Serialize)]
struct KeptView {
    name: String,
    bytes: u64,
    /// Only the names of scheduled snapshots have these three.
    cluster_id: Option<String>,
    index: Option<u64>,
    created_ms: Option<u64>,
    /// Garbage collection may have deleted files that it names.
    metadata_only: bool,
}

impl KeptView {
    /// Files that were live at `kept_since_ms` or later still exist.
    fn new(kept: KeptSnapshot, kept_since_ms: u128) -> Self {
        let of = kept.of;
        Self {
            metadata_only: of
                .as_ref()
                .is_some_and(|of| u128::from(of.created_ms) < kept_since_ms),
            name: kept.name,
            bytes: kept.bytes,
            index: of.as_ref().map(|of| of.index),
            created_ms: of.as_ref().map(|of| of.created_ms),
            cluster_id: of.map(|of| of.cluster_id),
        }
    }
}

pub(super) async fn run(args: Args) -> Result<CommandAnswer, CliError> {
    let config = ObjectStoreConfig::from_url(&args.url);
    if config.folder().is_some_and(|folder| !folder.is_dir()) {
        return Err(CliError::failed(anyhow::anyhow!(
            "there is no folder {}",
            config.redacted_url()
        )));
    }
    let kept = SnapshotFolder::from_config(&config)?.list().await?;
    let kept_since = UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .saturating_sub(args.drop_tolerance);
    let views = kept
        .into_iter()
        .map(|kept| KeptView::new(kept, kept_since.as_millis()));
    let views: Vec<KeptView> = views.collect();
    let columns = [
        TableColumn::Text("name"),
        TableColumn::Text("taken"),
        TableColumn::Number("log index"),
        TableColumn::Number("size"),
        TableColumn::Text("restores"),
    ];
    let rows = views.iter().map(|view| {
        vec![
            view.name.clone(),
            or_dash(view.created_ms.map_or_else(String::new, at_ms)),
            or_dash(
                view.index
                    .map_or_else(String::new, |index| index.to_string()),
            ),
            bytes(view.bytes),
            match (view.created_ms, view.metadata_only) {
                (None, _) => "-",
                (_, true) => "metadata only",
                (_, false) => "metadata and files",
            }
            .to_owned(),
        ]
    });
    let text = match views.is_empty() {
        true => format!("no snapshots in {}", config.redacted_url()),
        false => format_table(&columns, rows),
    };
    CommandAnswer::new(&views, text)
}
