//! The phases of an operator's work: restarting and replacing a replica, saving a snapshot and restoring it.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_local_cluster::cluster::{Cluster, Process};
use quorate_rpc::proto::etcd::RangeRequest;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::client::{Kv, below};
use super::others::status;
use super::report::RESTART;
use super::{Options, POLL_INTERVAL, Phase, START_TIMEOUT, layout};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
const CATCH_UP_TIMEOUT: &str = "110m";
/// Time limit of one check whether a replica serves.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of values whose length is checked after the restore.
const SAMPLES: u64 = 100;

/// Kills a replica, and measures the time from its start until it serves a linearizable read.
pub(super) async fn restart(cluster: &mut Cluster, index: usize) -> Result<Phase> {
    cluster.kill_replica(index).await?;
    let started = Instant::now();
    start_and_wait(cluster, index).await?;
    Ok(Phase::new(RESTART, started.elapsed()))
}

/// Replaces a follower by an empty replica in `directory`, which gets only idle CPU time. Returns its process too.
pub(super) async fn replace(
    options: &Options,
    cluster: &mut Cluster,
    index: usize,
    leader: usize,
    directory: &Path,
) -> Result<(Phase, Process)> {
    let node = status(cluster, index).await?.node_id.to_string();
    let endpoint = cluster.ports(leader).client.to_string();
    let started = Instant::now();
    cluster.kill_replica(index).await?;
    let remove = ["--endpoints", &endpoint, "member", "remove", &node];
    execute(options, &remove).await?;
    delete(&cluster.replica_folder(index)).await?;

    std::fs::create_dir_all(directory)?;
    let process = cluster.start_spare(directory, true).await?;
    status(cluster, options.replicas).await?;
    let ports = cluster.ports(options.replicas);
    let member = format!("{}={}", ports.peer, ports.client);
    let add = [
        "--endpoints",
        &endpoint,
        "member",
        "add",
        &member,
        "--catch-up-timeout",
        CATCH_UP_TIMEOUT,
    ];
    let join = execute(options, &add).await?;
    let phase = Phase::new("replacement", started.elapsed()).with("join_s", join.as_secs_f64());
    Ok((phase, process))
}

/// Saves a snapshot of one replica to a file.
pub(super) async fn save(
    options: &Options,
    cluster: &Cluster,
    index: usize,
    file: &Path,
) -> Result<Phase> {
    let endpoint = cluster.ports(index).client.to_string();
    let path = file.display().to_string();
    let save = ["--endpoints", &endpoint, "snapshot", "save", &path];
    let took = execute(options, &save).await?;
    let bytes = std::fs::metadata(file)?.len();
    Ok(Phase::new("snapshot", took).with("file_mb", bytes as f64 / 1e6))
}

/// Restores a single-node cluster in `directory`, starts it, and checks its keys.
pub(super) async fn restore(
    options: &Options,
    file: &Path,
    directory: &Path,
    keys: u64,
) -> Result<Phase> {
    let mut cluster = Cluster::prepare(options.cluster(1, directory))?;
    let ports = cluster.ports(0);
    let file = file.display().to_string();
    let data_dir = cluster.replica_folder(0).display().to_string();
    let members = format!("restored={}={}", ports.peer, ports.client);
    let restore = [
        "snapshot",
        "restore",
        &file,
        "--data-dir",
        &data_dir,
        "--name",
        "restored",
        "--initial-cluster",
        &members,
    ];
    let took = execute(options, &restore).await?;
    let started = Instant::now();
    let kv = start_and_wait(&mut cluster, 0).await?;
    let phase = Phase::new("restore", took).with("start_s", started.elapsed().as_secs_f64());
    let checked = check(kv, keys).await;
    cluster.stop().await;
    checked.with_context(|| format!("the check failed after {phase}"))?;
    Ok(phase)
}

async fn check(mut kv: Kv, keys: u64) -> Result<()> {
    let all = RangeRequest {
        count_only: true,
        ..below("/registry")
    };
    let count = u64::try_from(kv.range(all).await?.count)?;
    ensure!(count == keys, "found {count} keys instead of {keys}");
    for sample in 0..SAMPLES {
        let number = layout::mix(sample) % keys;
        let (key, expected) = (layout::key(number), layout::size(number));
        let found = kv.get(key.clone()).await?.kvs;
        let found = found.first().with_context(|| format!("{key} is missing"))?;
        let size = found.value.len();
        ensure!(size == expected, "{key} has {size} bytes, not {expected}");
    }
    Ok(())
}

/// Starts a replica, and waits until it serves a linearizable read.
async fn start_and_wait(cluster: &mut Cluster, index: usize) -> Result<Kv> {
    let endpoint = cluster.ports(index).etcd().to_string();
    let deadline = Instant::now() + START_TIMEOUT;
    cluster.start_replica(index)?;
    loop {
        let read = async {
            let mut kv = Kv::connect(&endpoint).await?;
            kv.get(layout::key(0)).await?;
            anyhow::Ok(kv)
        };
        if let Ok(Ok(kv)) = timeout(PROBE_TIMEOUT, read).await {
            return Ok(kv);
        }
        let running = cluster.replica(index).ended().is_none();
        ensure!(
            running && Instant::now() < deadline,
            "a replica exited or did not serve within {START_TIMEOUT:?}; its log ends with: {}",
            cluster.replica_log(index).lines().last().unwrap_or("")
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Deletes a directory without blocking the clients' threads.
pub(super) async fn delete(directory: &Path) -> Result<()> {
    let path = directory.to_owned();
    let deleting = tokio::task::spawn_blocking(move || std::fs::remove_dir_all(path));
    let deleted = timeout(COMMAND_TIMEOUT, deleting).await??;
    deleted.with_context(|| format!("cannot delete {}", directory.display()))
}

/// Runs a `quorate` command and returns its duration. `Commands` allows 15 minutes, too few for a large store.
async fn execute(options: &Options, args: &[&str]) -> Result<Duration> {
    let mut command = Command::new(options.binary());
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(&name);
        }
    }
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let line = format!("`quorate {}`", args.join(" "));
    let started = Instant::now();
    let output = timeout(COMMAND_TIMEOUT, command.output())
        .await
        .with_context(|| format!("{line} did not exit"))?
        .with_context(|| format!("cannot run {line}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{line} failed: {}", stderr.trim());
    Ok(started.elapsed())
}
