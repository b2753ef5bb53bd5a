//! The keys of a large Milvus deployment in Quorate and in etcd, one after the other: what a coordinator's start and
//! `quorate doctor` cost.

mod layout;
mod listing;

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use quorate_local_cluster::usage::{self, cpus};
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::etcd::{PutRequest, RequestOp, TxnRequest, request_op};
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, sleep};
use tonic::{Code, Status};

use super::cluster::Etcd;
use super::load::Target;
use super::member::open;
use super::servers::Servers;
use super::{Clusters, START_TIMEOUT};
use crate::bench::latencies::Latencies;
pub use listing::Listing;

/// Segments in a transaction; etcd accepts 128 operations.
const SEGMENTS_AT_ONCE: usize = 16;
/// With more, transactions wait longer than etcd's request timeout.
const WRITERS: usize = 8;
/// With millions of keys, some of etcd's requests time out.
const ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MEMORY_INTERVAL: Duration = Duration::from_millis(50);
/// Another client puts a key and reads it at this interval.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
const CALM: Duration = Duration::from_secs(10);
/// The goals on Quorate.
const SECONDS_MAX: f64 = 120.0;
const MEMORY_MB_MAX: f64 = 1000.0;
const P99_FACTOR_MAX: f64 = 2.0;
/// Milvus's `etcd.requestTimeout`.
const PAGE_SECONDS_MAX: f64 = 10.0;
/// The listing's time and memory, as a share of etcd's.
const LISTING_SHARE_MAX: f64 = 0.5;

/// The doctor on one side, without the file check.
#[derive(Debug, Serialize)]
pub struct Doctor {
    /// Its duration.
    pub seconds: f64,
    /// Its peak resident memory.
    pub memory_mb: f64,
    /// P99 of another client's requests before it ran.
    pub calm_p99_ms: f64,
    /// The same while it ran.
    pub busy_p99_ms: f64,
}

/// One cluster.
#[derive(Debug, Serialize)]
pub struct Side {
    /// The coordinator's listing.
    pub listing: Listing,
    /// The doctor.
    pub doctor: Doctor,
}

/// Both sides.
#[derive(Debug, Serialize)]
pub struct Report {
    /// CPUs that servers and clients share.
    pub cpus: usize,
    /// Segments, each with seven keys.
    pub segments: u32,
    /// Our replicas.
    pub quorate: Side,
    /// Etcd's members.
    pub etcd: Side,
}

impl Report {
    /// Whether the listing meets its goals.
    pub fn listing_holds(&self) -> bool {
        let (ours, theirs) = (&self.quorate.listing, &self.etcd.listing);
        ours.page_seconds <= PAGE_SECONDS_MAX
            && ours.seconds <= theirs.seconds * LISTING_SHARE_MAX
            && ours.memory_mb <= theirs.memory_mb * LISTING_SHARE_MAX
    }

    /// Whether the doctor meets its goals.
    pub fn doctor_holds(&self) -> bool {
        let Doctor {
            seconds,
            memory_mb,
            calm_p99_ms,
            busy_p99_ms,
        } = self.quorate.doctor;
        seconds <= SECONDS_MAX
            && memory_mb < MEMORY_MB_MAX
            && busy_p99_ms <= calm_p99_ms * P99_FACTOR_MAX
    }
}

/// Measures one cluster after the other.
///
/// # Errors
/// One of them does not start or rejects a request, or the doctor reports a problem.
pub fn run(clusters: &Clusters, segments: u32) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(async move {
        let binary = clusters
            .binary
            .clone()
            .unwrap_or_else(quorate_local_cluster::binary);
        let folder = tempfile::tempdir()?;
        quorate_runtime::stderr::tell!("filling three replicas …");
        let servers = Servers::quorate(Some(&binary), folder.path()).await?;
        let quorate = measure(&servers.target(), &binary, segments).await;
        servers.stop().await;
        let quorate = quorate?;
        quorate_runtime::stderr::tell!("filling three etcd members …");
        let servers = Servers::Etcd(Etcd::start(&clusters.etcd, folder.path())?);
        let etcd = measure(&servers.target(), &binary, segments).await;
        servers.stop().await;
        Ok(Report {
            cpus: cpus(),
            segments,
            quorate,
            etcd: etcd?,
        })
    })
}

async fn measure(target: &Target, binary: &Path, segments: u32) -> Result<Side> {
    target.prepare(START_TIMEOUT).await?;
    fill(target, segments).await.context("the fill failed")?;
    usage::rest(&target.pids).await?;
    quorate_runtime::stderr::tell!("listing …");
    let listing = listing::measure(target, segments).await;
    let listing = listing.context("the listing failed")?;
    quorate_runtime::stderr::tell!(
        "listed in {:.1} s with {:.0} MB; running the doctor …",
        listing.seconds,
        listing.memory_mb
    );
    usage::rest(&target.pids).await?;
    let (calm_p99_ms, ()) = p99_during(target, sleep(CALM)).await?;
    let began = Instant::now();
    let (busy_p99_ms, memory) = p99_during(target, doctor(target, binary, segments)).await?;
    let doctor = Doctor {
        seconds: began.elapsed().as_secs_f64(),
        memory_mb: memory? as f64 / 1e6,
        calm_p99_ms,
        busy_p99_ms,
    };
    quorate_runtime::stderr::tell!(
        "the doctor took {:.1} s and {:.0} MB",
        doctor.seconds,
        doctor.memory_mb
    );
    Ok(Side { listing, doctor })
}

async fn fill(target: &Target, segments: u32) -> Result<()> {
    let client = KvClient::new(open(&target.endpoints[0]).await?);
    let numbers = stream::iter(0..segments).chunks(SEGMENTS_AT_ONCE);
    let batches = numbers.map(|it| it.into_iter().flat_map(layout::segment_keys).collect());
    let writes = stream::iter(layout::catalog_keys())
        .chain(batches)
        .map(|keys| {
            let puts = keys.into_iter().map(|(key, value)| RequestOp {
                request: Some(request_op::Request::RequestPut(PutRequest {
                    key: key.into(),
                    value: value.into(),
                    ..PutRequest::default()
                })),
            });
            let request = TxnRequest {
                success: puts.collect(),
                ..TxnRequest::default()
            };
            let client = &client;
            retried(move || {
                let (mut client, request) = (client.clone(), request.clone());
                async move { client.txn(request).await.map(drop) }
            })
        });
    Ok(writes.buffer_unordered(WRITERS).try_collect().await?)
}

/// Repeats a request that timed out in the server.
async fn retried<T, F>(request: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    for _ in 1..ATTEMPTS {
        match request().await {
            Err(error) if error.code() == Code::Unavailable => sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
    request().await
}

/// The peak resident memory of the largest of these processes while some work runs, in bytes, and its result.
async fn peak_memory_during<T>(pids: &[u32], work: impl Future<Output = T>) -> (u64, T) {
    let mut work = std::pin::pin!(work);
    let mut peak = 0;
    loop {
        // A process that has exited has no memory, and the work reports why.
        peak = peak.max(usage::memory(pids).unwrap_or(0));
        tokio::select! {
            result = &mut work => return (peak, result),
            () = sleep(MEMORY_INTERVAL) => {}
        }
    }
}

/// The P99 latency of puts and reads at all members in turn while some work runs, and its result.
async fn p99_during<T>(target: &Target, work: impl Future<Output = T>) -> Result<(f64, T)> {
    let mut latencies = Latencies::new()?;
    let members = target.connect().await?;
    let probing = async {
        let mut ticks = tokio::time::interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for member in members.into_iter().cycle() {
            ticks.tick().await;
            let began = Instant::now();
            retried(|| async { member.clone().put("probe".to_owned()).await }).await?;
            let written = Instant::now();
            retried(|| async { member.clone().get("probe".to_owned()).await }).await?;
            latencies.record(written - began);
            latencies.record(written.elapsed());
        }
        anyhow::bail!("the cluster has no members")
    };
    let result = tokio::select! {
        result = work => result,
        failed = probing => return failed,
    };
    Ok((latencies.ms(0.99), result))
}

/// Runs the doctor, and returns its peak memory in bytes.
async fn doctor(target: &Target, binary: &Path, segments: u32) -> Result<u64> {
    let mut command = tokio::process::Command::new(binary);
    command.args([
        "doctor",
        "-o",
        "json",
        "--from",
        &target.endpoints.join(","),
    ]);
    let child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let pid = child.id().context("the doctor has ended")?;
    let (peak, output) = peak_memory_during(&[pid], child.wait_with_output()).await;
    let report: serde_json::Value =
        serde_json::from_slice(&output?.stdout).context("the doctor failed")?;
    ensure!(
        report["ok"] == true && report["milvus"][0]["live_segments"] == segments,
        "unexpected report: {report}"
    );
    Ok(peak)
}
