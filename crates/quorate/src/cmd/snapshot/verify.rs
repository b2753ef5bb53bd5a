//! `quorate snapshot verify`: restores a target's latest state into a temporary directory.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_backup::{BackupRestoreError, Catalog, RestorePoint, Target, Verification, verify};
use quorate_runtime::millis;
use quorate_runtime::stderr::tell;
use serde::Serialize;

use super::restore::progress_by_step;
use super::{access, hex};
use crate::answer::{CommandOutput, bytes, format_pairs};
use crate::error::{CliError, Exit};
use crate::shutdown;

/// In the background, each step is followed by a pause this many times as long.
const REST: u32 = 3;
/// A long step has mostly waited for the target.
const REST_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Backup location: a directory, or s3://, az:// or gs://bucket/prefix. Default: the replica's
    /// quorate.snapshot.target
    #[arg(value_name = "TARGET")]
    url: Option<String>,
    /// Cluster to verify. Default: the one that a restore chooses
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Where the temporary directory is created; it needs space for the state. Default: TMPDIR
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// As a replica runs it: works a quarter of the time, and exits when stdin closes
    #[arg(long, hide = true)]
    background: bool,
    #[command(flatten)]
    access: access::Args,
}

#[derive(Debug, Serialize)]
struct Verified {
    cluster_id: String,
    /// The restored state.
    index: u64,
    time_ms: u64,
    snapshot_index: u64,
    /// Up to here, the replayed state had the hash that the cluster recorded.
    compared_index: u64,
    rows: u64,
    row_bytes: u64,
    /// As `check --full` has it at this index.
    state_hash: String,
    took_ms: u64,
    /// Why newer snapshots could not be used.
    corrupt_snapshots: Vec<String>,
}

fn failed(error: BackupRestoreError) -> CliError {
    let choices = match &error {
        BackupRestoreError::Unrestorable(error) => &error.choices[..],
        _ => &[],
    };
    let lines = choices
        .iter()
        .map(|it| format!("The target still has {}.", it.description))
        .collect();
    CliError::failed(error).details(lines)
}

async fn attempt(
    args: &Args,
    target: &Target,
    catalog: &Catalog,
) -> Result<(RestorePoint, Verification), CliError> {
    let point = RestorePoint::find(target, catalog, args.cluster.as_deref(), None)
        .await
        .map_err(failed)?;
    let parent = args.scratch_dir.clone().unwrap_or_else(std::env::temp_dir);
    let scratch = std::fs::create_dir_all(&parent).and_then(|()| tempfile::tempdir_in(&parent));
    let unusable =
        |error| CliError::failed(error).context(format!("cannot use {}", parent.display()));
    let scratch = scratch.map_err(unusable)?;
    let (mut progress, mut began) = (progress_by_step(), Instant::now());
    let each = move |step, done, total| match args.background {
        true => {
            std::thread::sleep((began.elapsed() * REST).min(REST_MAX));
            began = Instant::now();
        }
        false => progress(step, done, total),
    };
    let verification = verify(&point, &scratch.path().join("replica"), each)
        .await
        .map_err(failed)?;
    Ok((point, verification))
}

/// Verifies a target. A running leader may delete the files meanwhile, because it has saved a newer snapshot.
async fn verify_latest(
    args: &Args,
    target: &Target,
) -> Result<(RestorePoint, Verification), CliError> {
    let catalog = Catalog::read(target).await?;
    let first = attempt(args, target, &catalog).await;
    if first
        .as_ref()
        .is_ok_and(|(_, it)| it.replayed.skipped.is_empty())
    {
        return first;
    }
    match Catalog::read(target).await {
        Ok(again) if again.snapshots() != catalog.snapshots() => {
            attempt(args, target, &again).await
        }
        _ => first,
    }
}

pub(super) async fn run(
    args: Args,
    options: &BTreeSet<OsString>,
) -> Result<CommandOutput, CliError> {
    let access = args.access.load(options)?;
    let target = access
        .target(&access.url_or_target(args.url.as_deref())?)
        .await?;
    let (began, stop) = (Instant::now(), shutdown::token(args.background)?);
    let verified = stop
        .run_until_cancelled(verify_latest(&args, &target))
        .await;
    let (point, Verification { replayed, hash }) =
        verified.ok_or_else(|| CliError::failed(anyhow::anyhow!("interrupted")))??;
    let (state, took) = (point.source.position, began.elapsed());
    for problem in &replayed.skipped {
        tell!("warning: used an older snapshot instead of {problem}");
    }
    let view = Verified {
        cluster_id: point.source.cluster_id,
        index: state.index,
        time_ms: state.ms,
        snapshot_index: replayed.snapshot.index,
        compared_index: replayed.compared.index,
        rows: hash.rows,
        row_bytes: hash.bytes,
        state_hash: hex(&hash.hash),
        took_ms: millis(took),
        corrupt_snapshots: replayed.skipped,
    };
    let compared = match (
        view.index - view.snapshot_index,
        view.index - view.compared_index,
    ) {
        (0, _) => "no entries follow the snapshot, whose checksums match".to_owned(),
        (entries, 0) => {
            format!("{entries} entries; the result has the hash that the cluster recorded")
        }
        (entries, rest) => {
            format!("{entries} entries; the cluster recorded no hash for the last {rest}")
        }
    };
    let text = format_pairs(vec![
        ("cluster", view.cluster_id.clone()),
        ("restored", state.to_string()),
        ("snapshot", replayed.snapshot.to_string()),
        ("replayed", compared),
        ("rows", format!("{}, {}", view.rows, bytes(view.row_bytes))),
        ("state hash", view.state_hash.clone()),
        ("took", format!("{:.1} s", took.as_secs_f64())),
    ]);
    Ok(CommandOutput::new(&view, text)?
        .exit_unless(view.corrupt_snapshots.is_empty(), Exit::Attention))
}
