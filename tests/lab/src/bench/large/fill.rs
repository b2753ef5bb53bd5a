//! Writes every key of the large store once.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use futures::stream::{self, StreamExt, TryStreamExt};
use quorate_local_cluster::{Cluster, usage};
use quorate_runtime::stderr::tell;
use tokio::time::Instant;

use super::Filled;
use super::client::Kv;
use super::layout::{self, Values};
use super::others::term;

const CLIENTS: usize = 64;
const CONNECTIONS: usize = 8;
/// A failed put is counted and retried, so that an election does not abort the run.
const RETRIES: u64 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Writes at least `bytes` of values, and waits until the replicas are idle.
pub(super) async fn run(cluster: &Cluster, values: &Values, bytes: u64) -> Result<Filled> {
    let (keys, total) = layout::keys_for(bytes);
    tell!("writing {keys} keys …");
    let (endpoints, pids) = (cluster.etcd_endpoints(), cluster.replica_pids());
    let replicas: Vec<usize> = (0..endpoints.len()).collect();
    let mut connections = Vec::new();
    for endpoint in endpoints.iter().cycle().take(CONNECTIONS) {
        connections.push(Kv::connect(endpoint).await?);
    }
    let first_term = term(cluster, &replicas).await?;
    let mut puts = stream::iter((0..keys).zip(connections.into_iter().cycle()))
        .map(|(number, kv)| put(kv, values, number))
        .buffer_unordered(CLIENTS);

    let started = Instant::now();
    let (mut written, mut failed) = (0_u64, 0_u64);
    let (mut tenth_started, mut before_tenth) = (started, 0_u64);
    let mut tenths: Vec<f64> = Vec::new();
    while let Some((size, failures)) = puts.try_next().await? {
        written += size;
        failed += failures;
        if written * 10 >= total * (tenths.len() as u64 + 1) {
            let rate = mb(written - before_tenth) / tenth_started.elapsed().as_secs_f64();
            tenths.push(rate);
            let (done, memory) = (mb(written), mb(usage::memory(&pids)?));
            tell!("  {done:.0} MB, {rate:.1} MB/s, largest replica {memory:.0} MB");
            (tenth_started, before_tenth) = (Instant::now(), written);
        }
    }
    let seconds = started.elapsed().as_secs_f64();
    let memory_mb = mb(usage::memory(&pids)?);
    usage::rest(&pids).await?;
    Ok(Filled {
        keys,
        values_mb: mb(total),
        seconds,
        mb_per_s: mb(total) / seconds,
        first_tenth_mb_per_s: tenths.first().copied().unwrap_or(f64::NAN),
        last_tenth_mb_per_s: tenths.last().copied().unwrap_or(f64::NAN),
        disk_mb: mb(disk_bytes(
            &cluster.replica_folder(0),
            &mut BTreeSet::new(),
        )?),
        memory_mb,
        peak_memory_mb: mb(usage::peak_memory(&pids)?),
        election: term(cluster, &replicas).await? != first_term,
        failed,
    })
}

fn mb(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// Returns the size of the value and the number of failed attempts.
async fn put(mut kv: Kv, values: &Values, number: u64) -> Result<(u64, u64)> {
    let mut failed = 0;
    while let Err(error) = kv.put(layout::key(number), values.of(number)).await {
        if failed == RETRIES {
            return Err(error.context("cannot fill the cluster"));
        }
        tracing::warn!(%error, "request failed");
        failed += 1;
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Ok((layout::size(number) as u64, failed))
}

/// The space allocated to the files in a directory, without those that are deleted meanwhile.
fn disk_bytes(directory: &Path, inodes: &mut BTreeSet<u64>) -> io::Result<u64> {
    let mut total = 0;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let bytes = entry.metadata().and_then(|file| match file.is_dir() {
            true => disk_bytes(&entry.path(), inodes),
            false if inodes.insert(file.ino()) => Ok(file.blocks() * 512),
            // A snapshot has hard links to the files of the state.
            false => Ok(0),
        });
        match bytes {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            bytes => total += bytes?,
        }
    }
    Ok(total)
}
