//! `quorate snapshot list`: the snapshot files in one place.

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
}

#[derive(Debug, Serialize)]
struct KeptView {
    name: String,
    bytes: u64,
    /// Only the names of scheduled snapshots have these three.
    cluster_id: Option<String>,
    index: Option<u64>,
    created_ms: Option<u64>,
}

impl From<KeptSnapshot> for KeptView {
    fn from(kept: KeptSnapshot) -> Self {
        let of = kept.of;
        Self {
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
    let views: Vec<KeptView> = kept.into_iter().map(KeptView::from).collect();
    let columns = [
        TableColumn::Text("name"),
        TableColumn::Text("taken"),
        TableColumn::Number("log index"),
        TableColumn::Number("size"),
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
        ]
    });
    let text = match views.is_empty() {
        true => format!("no snapshots in {}", config.redacted_url()),
        false => format_table(&columns, rows),
    };
    CommandAnswer::new(&views, text)
}
