//! Many keys in Quorate and in etcd, one after the other: memory, a restart, a snapshot.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use quorate_local_cluster::usage::{self, cpus};
use quorate_rpc::proto::etcd::StatusRequest;
use quorate_rpc::proto::etcd::maintenance_client::MaintenanceClient;
use serde::Serialize;
use tokio::time::{Instant, timeout};

use super::START_TIMEOUT;
use super::cluster::Etcd;
use super::load::Target;
use super::member::{Member, open};
use super::servers::Servers;

/// Writes in flight while keys are written.
const WRITERS: usize = 256;
const PROGRESS: Duration = Duration::from_secs(10);
/// How long a member may take to serve after its start.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);
/// Time limit of one check whether it does.
const LOOK: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(10);
/// Most memory that may be used, as a part of etcd's.
const MEMORY_AT_MOST: f64 = 0.5;

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// The `etcd` binary.
    pub etcd: PathBuf,
    /// The `quorate` binary whose replicas are measured; none: that of this build.
    pub binary: Option<PathBuf>,
    /// Keys, each with 300 bytes.
    pub keys: u32,
}

/// What one side needs for the keys.
#[derive(Debug, Serialize)]
pub struct Stored {
    /// Time it took to write them.
    pub fill_s: f64,
    /// Resident memory of the largest member, at rest.
    pub memory_mb: f64,
    /// The same without mapped files.
    pub anonymous_mb: f64,
    /// A killed follower, from its start until it answers a linearizable read.
    pub restart_ms: f64,
    /// Size of a snapshot, as it is sent.
    pub snapshot_mb: f64,
    /// Time it took to receive it.
    pub snapshot_ms: f64,
}

/// Both sides.
#[derive(Debug, Serialize)]
pub struct Report {
    /// CPUs that servers and clients share.
    pub cpus: usize,
    /// Keys that were written.
    pub keys: u32,
    /// Our replicas.
    pub quorate: Stored,
    /// Etcd's members.
    pub etcd: Stored,
    /// Ratio of our memory to etcd's, without mapped files.
    pub memory_ratio: f64,
    /// Highest ratio allowed.
    pub memory_at_most: f64,
}

impl Report {
    /// Whether the memory is within its bound.
    pub fn holds(&self) -> bool {
        self.memory_ratio <= self.memory_at_most
    }
}

/// Measures one cluster after the other, each started for it.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// One of them does not start, or refuses something.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(measure_both(options))
}

async fn measure_both(options: &Options) -> Result<Report> {
    let etcd = {
        let folder = tempfile::tempdir()?;
        quorate_runtime::stderr::tell!("starting three etcd members …");
        let mut servers = Servers::Etcd(Etcd::start(&options.etcd, folder.path())?);
        let stored = measure(&mut servers, options.keys).await;
        servers.stop().await;
        stored?
    };
    let quorate = {
        let folder = tempfile::tempdir()?;
        quorate_runtime::stderr::tell!("starting three replicas …");
        let mut servers = Servers::quorate(options.binary.as_deref(), folder.path()).await?;
        let stored = measure(&mut servers, options.keys).await;
        servers.stop().await;
        stored?
    };
    Ok(Report {
        cpus: cpus(),
        keys: options.keys,
        memory_ratio: quorate.anonymous_mb / etcd.anonymous_mb,
        memory_at_most: MEMORY_AT_MOST,
        quorate,
        etcd,
    })
}

async fn measure(servers: &mut Servers, keys: u32) -> Result<Stored> {
    let target = servers.target();
    target.prepare(START_TIMEOUT).await?;
    let started = Instant::now();
    fill(&target, keys).await?;
    let fill = started.elapsed();
    usage::rest(&target.pids).await?;
    let memory = usage::memory(&target.pids)?;
    let anonymous = usage::anonymous_memory(&target.pids)?;

    let follower = follower(&target).await?;
    let started = Instant::now();
    let snapshot = servers.snapshot(follower).await?;
    let snapshot_time = started.elapsed();

    let last = keys.checked_sub(1).context("there are no keys")?;
    let restart = restart(servers, follower, last).await?;
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    Ok(Stored {
        fill_s: fill.as_secs_f64(),
        memory_mb: memory as f64 / 1e6,
        anonymous_mb: anonymous as f64 / 1e6,
        restart_ms: ms(restart),
        snapshot_mb: snapshot as f64 / 1e6,
        snapshot_ms: ms(snapshot_time),
    })
}

fn name(key: u32) -> String {
    format!("keys/{key:09}")
}

/// Writes every key once.
pub(in crate::bench) async fn fill(target: &Target, keys: u32) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..WRITERS.div_ceil(super::load::CLIENTS_PER_CONNECTION) {
        connections.extend(target.connect().await?);
    }
    let started = Instant::now();
    let mut told = started;
    let members = connections.iter().cycle().cloned();
    let mut puts = stream::iter((0..keys).zip(members))
        .map(|(key, mut member)| async move { member.put(name(key)).await })
        .buffer_unordered(WRITERS);
    let mut written = 0_u32;
    while puts.try_next().await?.is_some() {
        written += 1;
        if told.elapsed() >= PROGRESS {
            told = Instant::now();
            let rate = f64::from(written) / started.elapsed().as_secs_f64();
            quorate_runtime::stderr::tell!("  {written} of {keys} keys, {rate:.0} per second");
        }
    }
    Ok(())
}

/// A member that does not lead, as it says itself.
async fn follower(target: &Target) -> Result<usize> {
    for (index, endpoint) in target.endpoints.iter().enumerate() {
        let mut member = MaintenanceClient::new(open(endpoint).await?);
        let status = member.status(StatusRequest {}).await?.into_inner();
        let own = status.header.map_or(0, |header| header.member_id);
        if status.leader != 0 && status.leader != own {
            return Ok(index);
        }
    }
    bail!("found no follower: every member reports itself as leader, or no leader")
}

/// Kills a member and starts it again. Returns how long it took until it answered a linearizable read of this key.
async fn restart(servers: &mut Servers, index: usize, key: u32) -> Result<Duration> {
    let endpoint = servers.target().endpoints[index].clone();
    servers.restart(index).await?;
    let started = Instant::now();
    while started.elapsed() < RESTART_TIMEOUT {
        let read = async {
            Member::new(open(&endpoint).await?, None)
                .get(name(key))
                .await
                .map_err(anyhow::Error::from)
        };
        if matches!(timeout(LOOK, read).await, Ok(Ok(()))) {
            return Ok(started.elapsed());
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("a member was not serving {RESTART_TIMEOUT:?} after it started")
}
