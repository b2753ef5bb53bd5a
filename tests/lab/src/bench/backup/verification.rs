//! What a cluster's own test restore costs its clients.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_local_cluster::cluster::{Cluster, Options as ClusterOptions, Signal};
use quorate_local_cluster::usage;
use serde::Serialize;
use tokio::time::Instant;

use super::{PATIENCE, three, wait_until_backed_up};
use crate::bench::etcd::{Call, Target, keys};
use crate::bench::latencies::Latencies;

const CLIENTS: usize = 8;
/// Latencies are recorded in slices of this length, until the verification ends.
const SLICE: Duration = Duration::from_secs(2);
/// Slices without a verification, before it and again after it.
const CALM_SLICES: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(1800);

/// One verification, in which all keys are replayed from the log archive.
#[derive(Debug, Serialize)]
pub struct Verified {
    /// Keys in the cluster.
    pub keys: u32,
    /// How long it took.
    pub seconds: f64,
    /// The P99 of puts without a verification.
    pub calm_p99_ms: f64,
    /// The P99 of puts during it.
    pub p99_ms: f64,
    /// The peak resident memory of the verifying process.
    pub memory_mb: f64,
}

pub(super) async fn measure(sizes: [u32; 2]) -> Result<Vec<Verified>> {
    let mut all = Vec::new();
    for keys in sizes {
        quorate_runtime::stderr::tell!("verifying {keys} keys …");
        all.push(measure_one(keys).await?);
    }
    Ok(all)
}

async fn measure_one(keys: u32) -> Result<Verified> {
    let directory = tempfile::tempdir()?;
    let config = directory.path().join("quorate.yaml");
    std::fs::write(&config, "quorate.snapshot.verify: false")?;
    let options = ClusterOptions {
        config: Some(config.clone()),
        ..three()
    };
    let backup = directory.path().join("backup");
    let options = options
        .set("quorate.snapshot.target", backup.display())
        .set("quorate.snapshot.verifyInterval", "10s");
    let cluster = Cluster::start(options).await?;
    let enable = |verify: bool| -> Result<()> {
        std::fs::write(&config, format!("quorate.snapshot.verify: {verify}"))?;
        let mut replicas = cluster.replicas();
        Ok(replicas.try_for_each(|it| it.signal(Signal::SIGHUP))?)
    };
    let target = Target::of(&cluster);
    target.prepare(PATIENCE).await?;
    wait_until_backed_up(&cluster).await?;
    keys::fill(&target, keys).await?;
    wait_until_backed_up(&cluster).await?;
    usage::rest(&target.pids).await?;

    let slice = async |into: &mut Latencies| {
        let called = target.measure(Call::Put, CLIENTS, SLICE).await?;
        ensure!(called.errors == 0, "{} puts failed", called.errors);
        into.add(called.latencies)
    };
    let (mut calm, mut during) = (Latencies::new()?, Latencies::new()?);
    for _ in 0..CALM_SLICES {
        slice(&mut calm).await?;
    }
    enable(true)?;
    let (started, mut memory) = (Instant::now(), 0);
    loop {
        slice(&mut during).await?;
        // The child may have just ended.
        memory = memory.max(usage::peak_memory(&children(&target.pids)).unwrap_or(0));
        let (_, status) = cluster.wait_for_leader().await?;
        let backup = status.backup.unwrap_or_default();
        let problem = backup.verification_problem;
        ensure!(problem.is_empty(), "the verification failed: {problem}");
        ensure!(started.elapsed() < TIMEOUT, "the verification did not end");
        if backup.verified_ms > 0 {
            break;
        }
    }
    let seconds = started.elapsed().as_secs_f64();
    enable(false)?;
    for _ in 0..CALM_SLICES {
        slice(&mut calm).await?;
    }
    cluster.stop().await;
    Ok(Verified {
        keys,
        seconds,
        calm_p99_ms: calm.ms(0.99),
        p99_ms: during.ms(0.99),
        memory_mb: memory as f64 / 1e6,
    })
}

/// The child processes of all threads of these processes.
fn children(pids: &[u32]) -> Vec<u32> {
    let threads = pids.iter().flat_map(|pid| {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
        threads.into_iter().flatten().flatten()
    });
    let lists = threads.filter_map(|it| std::fs::read_to_string(it.path().join("children")).ok());
    let all: String = lists.collect();
    let pids = all.split_whitespace();
    pids.filter_map(|pid| pid.parse().ok()).collect()
}
