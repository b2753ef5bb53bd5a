//! `quorate snapshot restore`: creates one member of a new cluster from a backup, offline.

use std::path::PathBuf;

use quorate_backup::{
    self as backup, Backups, Destination, InitialMember, Position, RestorePlan, RestorePoint,
    RestoreSource, RestoreStep, SnapshotFolder, Until,
};
use quorate_objects::ObjectStoreConfig;
use quorate_runtime::stderr::tell;
use serde::Serialize;

use super::existing;
use crate::answer::{CommandOutput, format_pairs};
use crate::cmd::progress::Progress;
use crate::error::CliError;

const ROLLED_BACK: &str = "Everything after that state is rolled back:
  - later rows, collections, keys and tokens are lost
  - deleted rows and keys, dropped collections and revoked tokens come back";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The cluster's quorate.snapshot.target, or a single snapshot file: a path, file:///path or s3://bucket/key
    #[arg(value_name = "TARGET|FILE")]
    file: String,
    /// Restore to this log index, or to a time such as 2026-05-01T14:30:00Z. Default: the latest state
    #[arg(long, value_name = "TIME|INDEX", value_parser = parse_until)]
    until: Option<Until>,
    /// Cluster to restore, if the target contains backups of several clusters
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Data directory for the replica; must be empty or not exist
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Name of this replica in --initial-cluster
    #[arg(long)]
    name: String,
    /// Name, peer address and client address of every replica of the new cluster. Use the same list for every replica
    #[arg(
        long,
        required = true,
        value_delimiter = ',',
        value_name = "NAME=PEER=CLIENT,…",
        value_parser = parse_member
    )]
    initial_cluster: Vec<InitialMember>,
    /// Any string, the same for every replica. It distinguishes clusters restored from the same state to the same
    /// addresses
    #[arg(long, default_value = "", hide_default_value = true)]
    token: String,
    /// Test the restore while the old cluster keeps running: the new cluster does not modify the object store. Set it
    /// for every replica
    #[arg(long)]
    drill: bool,
}

fn parse_member(text: &str) -> Result<InitialMember, String> {
    let parts: Vec<&str> = text.split('=').collect();
    let [name, peer, client] = parts[..] else {
        return Err(
            "expected NAME=PEER=CLIENT, for example a=10.0.0.1:13334=10.0.0.1:13333".to_owned(),
        );
    };
    if name.is_empty() {
        return Err("the name is empty".to_owned());
    }
    Ok(InitialMember {
        name: name.to_owned(),
        peer_addr: peer.to_owned(),
        client_addr: client.to_owned(),
    })
}

fn parse_until(text: &str) -> Result<Until, String> {
    if let Ok(index) = text.parse() {
        return Ok(Until::Index(index));
    }
    let time = chrono::DateTime::parse_from_rfc3339(text).ok();
    let ms = time.and_then(|time| u64::try_from(time.timestamp_millis()).ok());
    ms.map(Until::Time).ok_or_else(|| {
        "expected a log index, or a time with a time zone, such as 2026-05-01T14:30:00Z or \
         2026-05-01T16:30:00+02:00"
            .to_owned()
    })
}

#[derive(Debug, Serialize)]
struct Restored {
    cluster_id: String,
    node_id: u64,
    data_dir: String,
    members: usize,
    drill: bool,
    /// The log index and the cluster of the snapshot.
    snapshot_index: u64,
    snapshot_cluster_id: String,
    snapshot_created_ms: u64,
    /// The restored state: the snapshot's, unless the log was replayed.
    index: u64,
    time_ms: u64,
}

/// What was restored, and from which snapshot.
struct Outcome {
    plan: RestorePlan,
    source: RestoreSource,
    snapshot: Position,
    /// The latest state at the target; `None` for a file.
    latest: Option<Position>,
}

impl Args {
    fn plan(&self, source: &RestoreSource) -> Result<RestorePlan, CliError> {
        backup::plan(
            source,
            &self.initial_cluster,
            &self.name,
            &self.token,
            self.drill,
        )
        .map_err(|error| CliError::usage(error.to_string()))
    }
}

/// The backups at the place that the arguments name; `None` if they name a file.
async fn target(args: &Args) -> Result<Option<(SnapshotFolder, Backups)>, CliError> {
    let config = ObjectStoreConfig::from_url(&args.file);
    let has_choice = args.until.is_some() || args.cluster.is_some();
    match config.folder() {
        Some(path) if path.is_file() && has_choice => {
            return Err(CliError::usage(
                "--until and --cluster require the backup target; pass the directory that contains this file",
            ));
        }
        Some(path) if !path.is_dir() => return Ok(None),
        _ => {}
    }
    let is_target = has_choice
        || config.folder().is_some()
        || config.is_whole_bucket()
        || args.file.ends_with('/');
    let folder = SnapshotFolder::from_config(&config)?;
    match Backups::list(&folder).await {
        Ok(backups) if is_target || !backups.0.is_empty() => Ok(Some((folder, backups))),
        Err(error) if is_target => Err(error.into()),
        // A key in a bucket may be readable by a user who may not list.
        _ => Ok(None),
    }
}

async fn from_target(
    args: &Args,
    folder: &SnapshotFolder,
    backups: &Backups,
) -> Result<Outcome, CliError> {
    let found = RestorePoint::find(folder, backups, args.cluster.as_deref(), args.until).await;
    let point = found.map_err(CliError::failed)?;
    let plan = args.plan(&point.source)?;
    let others = backups
        .0
        .keys()
        .filter(|id| **id != point.source.cluster_id && args.cluster.is_none());
    for other in others {
        tell!(
            "warning: the target also has a backup of cluster {other}; `--cluster {other}` restores that one"
        );
    }
    let mut progress = (
        RestoreStep::Snapshot,
        Some(Progress::new("restoring", "bytes")),
    );
    let each = |step, done, total| {
        if step != progress.0 {
            progress = (step, None);
        }
        progress
            .1
            .get_or_insert_with(|| Progress::new("replaying", "entries"))
            .at(done, total);
    };
    let replayed = point
        .restore(&plan, Destination::Directory(&args.data_dir), each)
        .await;
    drop(progress);
    let replayed = replayed.map_err(CliError::failed)?;
    for problem in &replayed.skipped {
        tell!("warning: used an older snapshot instead of {problem}");
    }
    Ok(Outcome {
        plan,
        source: point.source,
        snapshot: (&replayed.snapshot).into(),
        latest: Some(point.latest),
    })
}

async fn from_file(args: &Args) -> Result<Outcome, CliError> {
    let file = existing(&args.file)?;
    let mut progress = Progress::new("verifying", "bytes");
    let (summary, last) = file.verify(|done, total| progress.at(done, total)).await?;
    drop(progress);
    let source = RestoreSource::from(&summary);
    let plan = args.plan(&source)?;
    let mut progress = Progress::new("restoring", "bytes");
    let restored = backup::restore(&file, &last, &plan, &args.data_dir, |done, total| {
        progress.at(done, total)
    });
    restored.await.map_err(CliError::failed)?;
    Ok(Outcome {
        plan,
        snapshot: source.position,
        source,
        latest: None,
    })
}

pub(super) async fn run(args: Args) -> Result<CommandOutput, CliError> {
    let Outcome {
        plan,
        source,
        snapshot,
        latest,
    } = match target(&args).await? {
        Some((folder, backups)) => from_target(&args, &folder, &backups).await?,
        None => from_file(&args).await?,
    };
    let (state, drill) = (source.position, args.drill);
    let view = Restored {
        cluster_id: plan.cluster_id,
        node_id: plan.node_id.0,
        data_dir: args.data_dir.display().to_string(),
        members: args.initial_cluster.len(),
        drill,
        snapshot_index: snapshot.index,
        snapshot_created_ms: snapshot.ms,
        snapshot_cluster_id: source.cluster_id,
        index: state.index,
        time_ms: state.ms,
    };
    let mut facts = vec![
        ("cluster", view.cluster_id.clone()),
        ("node", format!("{} of {}", view.node_id, view.members)),
        ("directory", view.data_dir.clone()),
        ("snapshot taken", snapshot.to_string()),
    ];
    let mut same_state = String::new();
    if let Some(latest) = latest {
        facts.push(("replayed until", state.to_string()));
        if latest.index > state.index {
            facts.push((
                "not replayed",
                format!("{} log entries, until {latest}", latest.index - state.index),
            ));
        }
        if view.members > 1 {
            same_state = format!(
                "Every member must show the same cluster id. If the backup target may change in the meantime, \
                 restore the others with `--cluster {} --until {}`.\n",
                view.snapshot_cluster_id, state.index
            );
        }
    }
    let facts = format_pairs(facts);
    let old = &view.snapshot_cluster_id;
    let objects = match drill {
        true => format!(
            "This is a drill: cluster {old} still owns the object store. When you are done, delete the data \
             directory."
        ),
        false => format!(
            "Nothing is deleted from the object store until this cluster adopts it. Once cluster {old} is \
             permanently gone, run: quorate gc adopt --from {old}"
        ),
    };
    let text = format!(
        "{facts}\n\n{ROLLED_BACK}\n\n{same_state}Once all members are restored, start `quorate server` with \
         this directory; do not run `quorate init`. Then run `quorate check --objects`.\n{objects}"
    );
    CommandOutput::new(&view, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_a_name_and_two_addresses() {
        assert!(parse_member("a=h:1=h:2").is_ok());
        for text in ["a=h:1", "=h:1=h:2", "h:1=h:2", "a=b=c=d", ""] {
            assert!(parse_member(text).is_err(), "{text}");
        }
    }
}
