//! Tests the backup regularly. The leader chooses a replica, which runs `quorate snapshot verify`. As a child process,
//! the test has a low priority, releases all its memory on exit, and cannot crash the replica on a corrupt file.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use quorate_raft_store::MemberId;
use quorate_raft_store::runtime::run_blocking;
use quorate_rpc::proto::quorate::peer::verify_backup_response::Outcome;
use quorate_runtime::memory::available_bytes;
use tokio::process::Command;
use tokio::time::sleep;

use crate::config::variable;
use crate::monitor::Monitor;
use crate::replica::Replica;
use crate::replica::host::Host;
use crate::replica::resources::test_restore_memory;

const POLL: Duration = Duration::from_secs(1);
/// The longest delay before a retry when no replica could run the test.
const DECLINED_PAUSE: Duration = Duration::from_secs(600);
const TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The subdirectory of the data directory that the test restores into.
const SCRATCH: &str = "verify";
/// The free space that must remain above the threshold at which the disk counts as nearly full.
const DISK_MARGIN: u64 = 64 << 20;

/// While this replica is the leader, assigns each due test to a replica and records the outcome.
pub(super) async fn schedule(monitor: &Monitor, replica: &Replica) -> Infallible {
    let backup = replica.backup();
    // Delete any scratch directory that a crash during a test left behind.
    drop(Scratch::of(&monitor.host));
    loop {
        sleep(POLL).await;
        let Some(expected) = backup.verification_due() else {
            continue;
        };
        let deposed = async {
            while replica.node().is_leading() {
                sleep(POLL).await;
            }
        };
        let tested = tokio::select! {
            tested = run_anywhere(monitor, replica) => tested,
            () = deposed => continue,
        };
        let (id, outcome) = match tested {
            Ok(tested) => tested,
            Err(reasons) => {
                tracing::warn!("no replica can verify the backup: {reasons}");
                backup.note_verification_declined(reasons);
                sleep(DECLINED_PAUSE.min(backup.settings().snapshot.verify_interval)).await;
                continue;
            }
        };
        let outcome = outcome.and_then(|index| match index >= expected {
            true => Ok(index),
            false => Err(format!(
                "it restored log index {index}, but the leader had archived {expected}"
            )),
        });
        match &outcome {
            Ok(index) => tracing::info!(replica = id.0, index, "verified the backup"),
            Err(problem) => {
                tracing::error!(replica = id.0, "the backup failed verification: {problem}")
            }
        }
        if let Err(error) = backup.record_verification(id, outcome).await {
            tracing::info!(%error, "failed to record the verification; it will be repeated");
        }
    }
}

/// Tries the followers in order of free disk space, and this replica last. Returns the first outcome, or the reasons
/// why all replicas declined.
async fn run_anywhere(
    monitor: &Monitor,
    replica: &Replica,
) -> Result<(MemberId, Result<u64, String>), String> {
    let mut followers: Vec<_> = replica.health().peer_reports().into_iter().collect();
    followers.sort_by_key(|(_, (_, report))| std::cmp::Reverse(report.disk_free_bytes));
    let own = replica.identity().node_id;
    let mut reasons = Vec::new();
    for id in followers.into_iter().map(|(id, _)| id).chain([own]) {
        let outcome = match id == own {
            true => Ok(Some(run_here(monitor, replica).await)),
            false => {
                async {
                    Ok(replica
                        .links()
                        .connected(id)?
                        .verify_backup(TIMEOUT + POLL)
                        .await?
                        .outcome)
                }
                .await
            }
        };
        let why = match outcome.map_err(|status: tonic::Status| status.message().to_owned()) {
            Ok(Some(Outcome::RestoredIndex(index))) => return Ok((id, Ok(index))),
            Ok(Some(Outcome::Failed(problem))) => return Ok((id, Err(problem))),
            Ok(Some(Outcome::Declined(why))) | Err(why) => why,
            Ok(None) => "it sent no outcome".to_owned(),
        };
        reasons.push(format!("replica {id}: {why}"));
    }
    Err(reasons.join("; "))
}

/// Restores the backup on this replica, if it has the resources.
pub(crate) async fn run_here(monitor: &Monitor, replica: &Replica) -> Outcome {
    let host = &monitor.host;
    let Ok(_running) = monitor.verifying.try_lock() else {
        return Outcome::Declined("a verification is already running".to_owned());
    };
    if let Some(why) = obstacle(host, replica).await {
        return Outcome::Declined(why);
    }
    let scratch = Scratch::of(host);
    let disk_fills = async {
        while spare_bytes(host, replica) >= DISK_MARGIN {
            sleep(POLL / 4).await;
        }
    };
    tokio::select! {
        output = run_child(replica, &scratch.0) => match output {
            Ok(output) => outcome_of(&output),
            Err(error) => Outcome::Declined(format!("cannot run `quorate snapshot verify`: {error}")),
        },
        () = disk_fills => Outcome::Declined("it ran out of disk space".to_owned()),
        () = sleep(TIMEOUT) => Outcome::Failed(format!("it did not finish within {TIMEOUT:?}")),
    }
}

/// Deletes the restored state on drop, which also covers a request that the leader cancels.
struct Scratch(PathBuf);

impl Scratch {
    fn of(host: &Host) -> Self {
        Self(host.data_dir().path().join(SCRATCH))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        match run_blocking(|| std::fs::remove_dir_all(&self.0)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, path = %self.0.display(), "failed to delete a test restore");
            }
            _ => {}
        }
    }
}

fn spare_bytes(host: &Host, replica: &Replica) -> u64 {
    replica
        .health()
        .free_bytes()
        .saturating_sub(host.config().disk.read_only_below)
}

/// Why this replica should not run the test.
async fn obstacle(host: &Host, replica: &Replica) -> Option<String> {
    // Decline instead of failing: the backup may be intact, and the `backup-target` alarm reports this problem.
    if let Err(error) = replica.backup().check_target().await {
        return Some(error.to_string());
    }
    // The test needs space for the state and for a snapshot of it.
    let disk = replica.consensus().store().disk_bytes() * 2 + DISK_MARGIN;
    let memory = test_restore_memory(replica);
    let resources = [
        ("disk space", disk, spare_bytes(host, replica)),
        ("memory", memory, available_bytes().unwrap_or(u64::MAX)),
    ];
    let (what, needed, spare) = resources
        .into_iter()
        .find(|(_, needed, spare)| needed > spare)?;
    Some(format!(
        "it needs {} MiB of {what}, and has {} MiB to spare",
        needed >> 20,
        spare >> 20
    ))
}

async fn run_child(replica: &Replica, scratch: &Path) -> io::Result<Output> {
    let settings = replica.backup().settings();
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("quorate")
        .args(["snapshot", "verify", "--background", "--output", "json"])
        .args(["--cluster", &replica.identity().cluster_id])
        .arg("--scratch-dir")
        .arg(scratch);
    // Pass the effective settings to the child, because files and environment variables may differ from them.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in
        names.filter(|name| name.starts_with("QUORATE_") && !name.starts_with("QUORATE_S3_"))
    {
        command.env_remove(name);
    }
    let store = &settings.store;
    let values = [
        ("quorate.snapshot.target", store.url.clone()),
        ("quorate.objectStore.endpoint", store.endpoint.clone()),
        ("quorate.objectStore.region", store.region.clone()),
        ("quorate.objectStore.accessKey", store.access_key.clone()),
        (
            "quorate.objectStore.secretKey",
            store.secret_key.reveal().to_owned(),
        ),
        (
            "quorate.objectStore.allowHttp",
            store.allow_http.to_string(),
        ),
        ("minio.useVirtualHost", store.virtual_host.to_string()),
        (
            "quorate.objectStore.timeout",
            format!("{}ms", store.timeout.as_millis()),
        ),
    ];
    for (key, value) in values.into_iter().filter(|(_, value)| !value.is_empty()) {
        command.env(variable(key), value);
    }
    if let Some(file) = &settings.snapshot.encryption_key_file {
        command.arg("--encryption-key-file").arg(file);
    }
    let command = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    // The child exits when its stdin closes, so it does not outlive a killed replica.
    let _stdin = child.stdin.take();
    child.wait_with_output().await
}

fn outcome_of(output: &Output) -> Outcome {
    let report = serde_json::from_slice::<serde_json::Value>(&output.stdout).ok();
    let index = report.and_then(|report| report["index"].as_u64());
    if let Some(index) = index.filter(|_| output.status.success()) {
        return Outcome::RestoredIndex(index);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let mut messages = stderr.lines().filter_map(|line| {
        line.strip_prefix("error: ")
            .or(line.strip_prefix("warning: "))
    });
    Outcome::Failed(match messages.next_back() {
        Some(message) => message.to_owned(),
        None => format!("`quorate snapshot verify` ended with {}", output.status),
    })
}
