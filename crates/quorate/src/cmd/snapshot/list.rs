//! `quorate snapshot list`: lists the snapshots at a backup target, and the states that can be restored from it.

use std::time::{Duration, UNIX_EPOCH};

use quorate_backup::{Backups, ClusterBackup, KeptSnapshot, SnapshotFolder, Window};
use quorate_objects::ObjectStoreConfig;
use serde::Serialize;

use super::at_ms;
use crate::answer::{CommandOutput, TableColumn, bytes, format_table, or_dash};
use crate::error::CliError;

/// The default of `dataCoord.gc.dropTolerance`.
const DROP_TOLERANCE: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Backup location: a directory, file:///directory or s3://bucket/prefix
    url: String,
    /// How long deleted files are retained; older snapshots are listed as "metadata only". Default: the value recorded
    /// in the archive, or 24h
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    drop_tolerance: Option<Duration>,
}

#[derive(Debug, Serialize)]
struct KeptView {
    name: String,
    bytes: u64,
    /// Only scheduled snapshots have this and the other optional fields.
    cluster_id: Option<String>,
    index: Option<u64>,
    created_ms: Option<u64>,
    /// Garbage collection may have deleted files that it names.
    metadata_only: bool,
    /// The last state to which the archive leads from this snapshot.
    restorable_until_index: Option<u64>,
    restorable_until_ms: Option<u64>,
    /// States from this time on have their files.
    files_since_ms: Option<u64>,
}

/// What can be restored of one cluster.
struct Restorable {
    cluster_id: String,
    windows: Vec<Window>,
    files_since_ms: u64,
    /// The last index in the archive.
    archived: u64,
}

impl Restorable {
    async fn of(
        folder: &SnapshotFolder,
        cluster_id: String,
        backup: &ClusterBackup,
        tolerance: Option<Duration>,
    ) -> Self {
        let mut promised = None;
        if let Some(piece) = backup.newest_piece().filter(|_| tolerance.is_none()) {
            match folder.files_since_ms(&cluster_id, piece).await {
                Ok(since_ms) => promised = since_ms,
                Err(error) => quorate_runtime::stderr::tell!("warning: {error}"),
            }
        }
        let by_age = UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .saturating_sub(tolerance.unwrap_or(DROP_TOLERANCE));
        Self {
            cluster_id,
            windows: backup.windows(),
            files_since_ms: promised
                .unwrap_or(u64::try_from(by_age.as_millis()).unwrap_or(u64::MAX)),
            archived: backup.newest_piece().map_or(0, |piece| piece.last),
        }
    }

    /// Lines about the archive; none if the cluster has only snapshots.
    fn lines(&self) -> Vec<String> {
        if self.archived == 0 {
            return Vec::new();
        }
        let mut lines = vec![
            String::new(),
            format!("cluster {} can be restored to any point", self.cluster_id),
        ];
        lines.extend(self.windows.iter().map(|window| {
            let files = match self.files_since_ms {
                ms if ms <= window.from.ms => String::new(),
                ms if ms <= window.until.ms => format!("; metadata only before {}", at_ms(ms)),
                _ => "; metadata only".to_owned(),
            };
            format!("  from {} to {}{files}", window.from, window.until)
        }));
        if self
            .windows
            .last()
            .is_none_or(|window| window.until.index < self.archived)
        {
            lines.push(format!(
                "  The archive continues to log index {}, but a piece or a snapshot before that \
             index is missing.",
                self.archived
            ));
        }
        lines
    }
}

impl KeptView {
    fn new(kept: KeptSnapshot, clusters: &[Restorable]) -> Self {
        let of = kept.of;
        let cluster = of
            .as_ref()
            .and_then(|of| clusters.iter().find(|it| it.cluster_id == of.cluster_id));
        let window = cluster
            .zip(of.as_ref())
            .and_then(|(cluster, of)| cluster.windows.iter().find(|it| it.snapshots.contains(of)));
        Self {
            metadata_only: cluster
                .zip(of.as_ref())
                .is_some_and(|(cluster, of)| of.created_ms < cluster.files_since_ms),
            restorable_until_index: window.map(|it| it.until.index),
            restorable_until_ms: window.map(|it| it.until.ms),
            files_since_ms: cluster.map(|it| it.files_since_ms),
            name: kept.name,
            bytes: kept.bytes,
            index: of.as_ref().map(|of| of.index),
            created_ms: of.as_ref().map(|of| of.created_ms),
            cluster_id: of.map(|of| of.cluster_id),
        }
    }
}

pub(super) async fn run(args: Args) -> Result<CommandOutput, CliError> {
    let config = ObjectStoreConfig::from_url(&args.url);
    if config.folder().is_some_and(|folder| !folder.is_dir()) {
        return Err(CliError::failed(anyhow::anyhow!(
            "directory {} does not exist",
            config.redacted_url()
        )));
    }
    let folder = SnapshotFolder::from_config(&config)?;
    let kept = folder.list().await?;
    let mut clusters = Vec::new();
    for (cluster_id, backup) in Backups::with_snapshots(&folder, &kept).await?.0 {
        clusters.push(Restorable::of(&folder, cluster_id, &backup, args.drop_tolerance).await);
    }
    let views: Vec<KeptView> = kept
        .into_iter()
        .map(|kept| KeptView::new(kept, &clusters))
        .collect();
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
    let lines: Vec<String> = [text]
        .into_iter()
        .chain(clusters.iter().flat_map(Restorable::lines))
        .collect();
    CommandOutput::new(&views, lines.join("\n"))
}
