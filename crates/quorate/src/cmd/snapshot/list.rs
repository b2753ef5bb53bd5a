//! `quorate snapshot list`: lists the snapshots at a backup target, and the states that can be restored from it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::{Duration, UNIX_EPOCH};

use quorate_backup::{Catalog, ClusterBackup, ListedSnapshot, Position, Target};
use quorate_runtime::millis;
use serde::Serialize;

use super::{access, at_ms};
use crate::answer::{CommandOutput, TableColumn, bytes, format_table, or_dash};
use crate::error::{CliError, Exit};

/// The default of `dataCoord.gc.dropTolerance`.
const DROP_TOLERANCE: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Backup location: a directory, or s3://, az:// or gs://bucket/prefix. Default: the replica's
    /// quorate.snapshot.target
    url: Option<String>,
    /// How long deleted files are retained; older snapshots are listed as "metadata only". Default: the value recorded
    /// in the archive, or 24h
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    drop_tolerance: Option<Duration>,
    #[command(flatten)]
    access: access::Args,
}

#[derive(Debug, Serialize)]
struct SnapshotRow {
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
    /// States from this time on have their files; 0 if the cluster has no object store.
    files_since_ms: Option<u64>,
    /// That last state is the one that a restore without options delivers.
    latest: bool,
}

/// A cluster's backup, and which of its states still have their files.
struct Listed<'a> {
    cluster: &'a ClusterBackup,
    successors: Vec<&'a ClusterBackup>,
    files_since_ms: u64,
}

impl<'a> Listed<'a> {
    async fn of(
        target: &Target,
        catalog: &'a Catalog,
        cluster: &'a ClusterBackup,
        tolerance: Option<Duration>,
    ) -> Self {
        let now_ms = millis(UNIX_EPOCH.elapsed().unwrap_or_default());
        let mut promised = None;
        if tolerance.is_none() {
            match catalog.files_since_ms(target, cluster, now_ms).await {
                Ok(since_ms) => promised = since_ms,
                Err(error) => quorate_runtime::stderr::tell!(
                    "warning: assuming that files are kept for a day: {error}"
                ),
            }
        }
        let by_age = now_ms.saturating_sub(millis(tolerance.unwrap_or(DROP_TOLERANCE)));
        Self {
            cluster,
            successors: catalog.successors(cluster).collect(),
            files_since_ms: promised.unwrap_or(by_age.max(1)),
        }
    }

    /// The index after which a successor has rolled this cluster back. Later files are orphans for the successor.
    fn rolled_back_after(&self) -> Option<u64> {
        let origins = self.successors.iter().filter_map(|it| it.restored_from());
        let own = origins.filter(|(id, _)| *id == self.cluster.id && self.files_since_ms > 0);
        own.map(|(_, index)| *index).min()
    }

    fn has_files(&self, state: Position) -> bool {
        state.ms >= self.files_since_ms
            && self
                .rolled_back_after()
                .is_none_or(|index| state.index <= index)
    }

    /// Why the cluster's last files cannot be restored, unless another cluster has replaced it or it has just begun.
    fn problem(&self) -> Option<String> {
        let matters = self.successors.is_empty() && self.cluster.last_index() > 0;
        self.cluster
            .latest()
            .err()
            .filter(|_| matters)
            .map(|it| it.problem)
    }

    fn lines(&self) -> Vec<String> {
        let mut heading = format!("cluster {}", self.cluster.id);
        heading.extend(
            self.cluster
                .restored_from()
                .map(|(id, index)| format!(", restored from {id} at log index {index},")),
        );
        heading.push_str(match self.cluster.windows() {
            [] => " cannot be restored",
            _ => " can be restored to any point",
        });
        let mut lines = vec![String::new(), heading];
        lines.extend(self.cluster.windows().iter().map(|window| {
            let mut line = format!("  from {} to {}", window.from, window.until);
            let cut = self
                .rolled_back_after()
                .filter(|index| *index < window.until.index);
            if self.files_since_ms > window.until.ms
                || cut.is_some_and(|index| index < window.from.index)
            {
                return line + "; metadata only";
            }
            if self.files_since_ms > window.from.ms {
                line.push_str(&format!(
                    "; metadata only before {}",
                    at_ms(self.files_since_ms)
                ));
            }
            line.extend(cut.map(|index| format!("; metadata only after log index {index}")));
            line
        }));
        lines.extend(self.cluster.ambiguous_times().iter().map(|times| {
            let (from, to) = (at_ms(times.start), at_ms(times.end));
            format!("  A clock was set back: between {from} and {to}, restore by log index.")
        }));
        lines.extend(
            self.successors
                .iter()
                .map(|it| format!("  Cluster {} has replaced it.", it.id)),
        );
        lines.extend(
            self.problem()
                .map(|problem| format!("  Broken: {problem}.")),
        );
        lines
    }
}

impl SnapshotRow {
    fn new(
        file: &ListedSnapshot,
        clusters: &[Listed<'_>],
        latest: Option<(&str, Position)>,
    ) -> Self {
        let of = file.of.as_ref();
        let listed = of.and_then(|of| clusters.iter().find(|it| it.cluster.id == of.cluster_id));
        let windows = listed.map_or(&[][..], |it| it.cluster.windows());
        let until = of
            .and_then(|of| windows.iter().find(|it| it.snapshots.contains(of)))
            .map(|it| it.until);
        Self {
            name: file.name.clone(),
            bytes: file.bytes,
            cluster_id: of.map(|of| of.cluster_id.clone()),
            index: of.map(|of| of.index),
            created_ms: of.map(|of| of.created_ms),
            metadata_only: listed
                .zip(of)
                .is_some_and(|(listed, of)| !listed.has_files(of.into())),
            restorable_until_index: until.map(|it| it.index),
            restorable_until_ms: until.map(|it| it.ms),
            files_since_ms: listed.map(|it| it.files_since_ms),
            latest: latest.is_some() && latest == of.map(|of| of.cluster_id.as_str()).zip(until),
        }
    }

    fn cells(&self) -> Vec<String> {
        let restores = match (self.files_since_ms, self.metadata_only) {
            (None, _) => "-",
            (Some(0), _) => "everything",
            (_, true) => "metadata only",
            (_, false) => "metadata and files",
        };
        vec![
            self.name.clone(),
            or_dash(self.created_ms.map_or_else(String::new, at_ms)),
            or_dash(
                self.index
                    .map_or_else(String::new, |index| index.to_string()),
            ),
            bytes(self.bytes),
            restores.to_owned(),
        ]
    }
}

pub(super) async fn run(
    args: Args,
    options: &BTreeSet<OsString>,
) -> Result<CommandOutput, CliError> {
    let mut access = args.access.load(options)?;
    // A listing restores nothing, so it needs no authentication.
    access.keys = access.keys.allowing_unencrypted();
    let target = access
        .target(&access.url_or_target(args.url.as_deref())?)
        .await?;
    let catalog = Catalog::read(&target).await?;
    let mut clusters = Vec::new();
    for cluster in catalog.clusters() {
        clusters.push(Listed::of(&target, &catalog, cluster, args.drop_tolerance).await);
    }
    let latest = catalog
        .latest_cluster()
        .and_then(|it| Ok((it.id.as_str(), it.latest()?)));
    let row = |file| SnapshotRow::new(file, &clusters, latest.as_ref().ok().copied());
    let rows: Vec<SnapshotRow> = catalog.snapshots().iter().map(row).collect();
    let columns = [
        TableColumn::Text("name"),
        TableColumn::Text("taken"),
        TableColumn::Number("log index"),
        TableColumn::Number("size"),
        TableColumn::Text("restores"),
    ];
    let mut lines = vec![match rows.is_empty() {
        true => format!("no snapshots in {}", target.display_name()),
        false => format_table(&columns, rows.iter().map(SnapshotRow::cells)),
    }];
    lines.extend(clusters.iter().flat_map(Listed::lines));
    if !clusters.is_empty() {
        lines.push(match &latest {
            Ok((id, position)) => {
                format!("\nA restore without options delivers cluster {id} at {position}.")
            }
            Err(error) => format!("\nA restore without options fails: {error}."),
        });
    }
    let is_whole = clusters.iter().all(|it| it.problem().is_none());
    Ok(CommandOutput::new(&rows, lines.join("\n"))?.exit_unless(is_whole, Exit::Failed))
}
