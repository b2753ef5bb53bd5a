//! How long a large Milvus deployment waits for its DataCoord (the Raft leader) after the leader is killed, and after
//! all replicas are.
//!
//! The replicas are real processes. This process stands in for all Milvus components and sends their requests.

mod metadata;
mod parts;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::LocalBoxFuture;
use quorate_local_cluster::cluster::{self, Cluster};
use quorate_local_cluster::usage::{self, cpus};
use quorate_rpc::proto::etcd::kv_client::KvClient;
use quorate_rpc::proto::milvus::data::GetRecoveryInfoRequestV2;
use quorate_rpc::proto::milvus::data::data_coord_client::DataCoordClient;
use quorate_rpc::status::reply_to_result;
use quorate_rpc::{ChannelOptions, Client, ClientOptions, MAX_DECODE_BYTES, Retry, channel};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::median;
use super::segments::{BenchChannel, ROWS};
use parts::{Parts, ROOT_PATH};

const REPLICAS: usize = 3;
/// Connections that the calls are spread over while the replicas are filled.
const CONNECTIONS: usize = 8;
/// Index builds that the index node has at a time. It is done at once, so they only fill the coordinator's rounds.
const BUILDS: u32 = 2000;
/// How long the replicas may take to serve again.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
/// Longest wait between two tries of a call.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What to measure.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Flushed segments, each with an index.
    pub segments: u32,
    /// Measurements of each kind.
    pub rounds: u32,
}

/// How long callers waited, in seconds: the median and the longest of all rounds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Waited {
    /// The median.
    pub median_s: f64,
    /// The longest.
    pub longest_s: f64,
}

impl Waited {
    fn of(seconds: &[f64]) -> Self {
        Self {
            median_s: median(seconds.iter().copied()),
            longest_s: seconds.iter().copied().fold(0.0, f64::max),
        }
    }
}

/// How long the DataCoord was away for each call.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Outage {
    /// Until GetRecoveryInfoV2 tells of all segments of a collection.
    pub recovery_info: Waited,
    /// Until AssignSegmentID gives out rows.
    pub assign: Waited,
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Number of replicas.
    pub replicas: usize,
    /// CPUs that replicas and callers share.
    pub cpus: usize,
    /// Collections of the Milvus.
    pub collections: usize,
    /// Their channels.
    pub channels: usize,
    /// Flushed segments, each with an index.
    pub segments: u32,
    /// Measurements of each kind.
    pub rounds: u32,
    /// Time it took to get there.
    pub fill_s: f64,
    /// Resident memory of the largest replica.
    pub memory_mb: f64,
    /// The leader is killed; from then on.
    pub leader_killed: Outage,
    /// All replicas were killed, and are started again; from their start on.
    pub all_restarted: Outage,
}

/// Fills a cluster that is started for it, and measures it.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// It does not start, refuses something, or takes much too long.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(fill_and_measure(options))
}

async fn fill_and_measure(options: &Options) -> Result<Report> {
    quorate_runtime::stderr::tell!("starting {REPLICAS} replicas …");
    let mut wanted = cluster::Options::new(REPLICAS, 0)
        .set("quorate.milvus.rootPath", ROOT_PATH)
        // Milvus's default has no row limit, but the fill expects segments of this size.
        .set("dataCoord.segment.maxRows", ROWS)
        .set("quorate.node.indexBuilds", BUILDS);
    // They would log every index build.
    let log = ("QUORATE_LOG".to_owned(), "warn".to_owned());
    wanted.variables.push(log);
    let mut cluster = Cluster::start(wanted).await?;
    // The parts of the Milvus end with these tasks.
    let mut tasks = JoinSet::new();
    let measured = measure(&mut cluster, options, &mut tasks).await;
    tasks.shutdown().await;
    cluster.stop().await;
    measured
}

async fn measure(
    cluster: &mut Cluster,
    options: &Options,
    tasks: &mut JoinSet<()>,
) -> Result<Report> {
    cluster.wait_for_features(OUTAGE_MAX).await?;
    let collections = metadata::collections();
    let parts = Parts::new(&collections);
    // As in a Milvus, no two nodes have the same address.
    let mut addresses = [String::new(), String::new()];
    for address in &mut addresses {
        let listener = TcpListener::bind((cluster.address(), 0)).await?;
        *address = listener.local_addr()?.to_string();
        tasks.spawn(parts.clone().serve(listener));
    }
    let endpoint = cluster.etcd_endpoints().swap_remove(0);
    let etcd = channel::connect(&endpoint, &ChannelOptions::default()).await?;
    let mut etcd = KvClient::new(etcd);
    parts::register(&mut etcd, &addresses).await?;

    let (segments, started) = (options.segments, Instant::now());
    quorate_runtime::stderr::tell!("filling up to {segments} segments …");
    let clients: Vec<Client> = (0..CONNECTIONS)
        .map(|_| Client::new(cluster.endpoints(), ClientOptions::default()))
        .collect::<Result<_, _>>()?;
    let channels = metadata::fill(&clients, etcd, &collections, segments as usize).await?;
    let fill_s = started.elapsed().as_secs_f64();

    // Segments that are asked for must all be there again.
    let place = channels.first().context("there are no channels")?;
    let known = told_segments(place).await?;
    let (mut killed, mut restarted) = (Vec::new(), Vec::new());
    let mut memory_bytes = 0;
    for round in 1..=options.rounds {
        quorate_runtime::stderr::tell!("round {round} of {} …", options.rounds);
        usage::rest(&cluster.replica_pids()).await?;
        memory_bytes = usage::memory(&cluster.replica_pids())?.max(memory_bytes);
        let (leader, _) = cluster.wait_for_leader().await?;
        let started = Instant::now();
        cluster.kill_replica(leader).await?;
        killed.push(served(cluster, place, known, started).await?);
        cluster.start_replica(leader)?;
        cluster.wait_for_replicas().await?;

        usage::rest(&cluster.replica_pids()).await?;
        cluster.kill_all();
        let started = Instant::now();
        for replica in 0..REPLICAS {
            cluster.start_replica(replica)?;
        }
        restarted.push(served(cluster, place, known, started).await?);
        cluster.wait_for_replicas().await?;
    }
    Ok(Report {
        replicas: REPLICAS,
        cpus: cpus(),
        collections: collections.len(),
        channels: channels.len(),
        segments,
        rounds: options.rounds,
        fill_s,
        memory_mb: memory_bytes as f64 / 1e6,
        leader_killed: outage(&killed),
        all_restarted: outage(&restarted),
    })
}

/// Waits until the replicas serve the Milvus again. Returns the seconds since `started` at which GetRecoveryInfoV2 told of
/// at least `known` segments, and AssignSegmentID gave out rows.
async fn served(
    cluster: &Cluster,
    place: &BenchChannel,
    known: usize,
    started: Instant,
) -> Result<[f64; 2]> {
    let options = ClientOptions {
        backoff_max: POLL_INTERVAL,
        backoff_initial: POLL_INTERVAL,
        ..ClientOptions::default()
    };
    // A client of its own, which knows no leader yet.
    let client = Client::new(cluster.endpoints(), options)?;
    let place = &BenchChannel {
        client,
        ..place.clone()
    };
    let recovery_info = answered(started, async || {
        let told = told_segments(place).await?;
        ensure!(
            told >= known,
            "only {told} of {known} segments were returned"
        );
        Ok(())
    });
    let assign = answered(started, async || place.assign(1).await.map(drop));
    let (recovery_info, assign) = tokio::try_join!(recovery_info, assign)?;
    Ok([recovery_info, assign])
}

/// Repeats a call until it succeeds. Returns the seconds since `started`.
async fn answered(started: Instant, call: impl AsyncFn() -> Result<()>) -> Result<f64> {
    let mut last = None;
    let trying = async {
        while let Err(error) = call().await {
            last = Some(error);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let ended = timeout(OUTAGE_MAX, trying).await;
    match ended {
        Ok(()) => Ok(started.elapsed().as_secs_f64()),
        Err(late) => Err(last.unwrap_or_else(|| late.into())),
    }
}

/// How many segments GetRecoveryInfoV2 tells of in the collection of a channel.
async fn told_segments(place: &BenchChannel) -> Result<usize> {
    let collection_id = place.collection.id;
    let told = place
        .client
        .call(Retry::Idempotent, |leader| async move {
            let request = GetRecoveryInfoRequestV2 {
                collection_id,
                ..Default::default()
            };
            let mut leader =
                DataCoordClient::new(leader).max_decoding_message_size(MAX_DECODE_BYTES);
            reply_to_result(leader.get_recovery_info_v2(request).await?)
        })
        .await?;
    Ok(told.segments.len())
}

/// Sums up the rounds.
fn outage(rounds: &[[f64; 2]]) -> Outage {
    let [recovery_info, assign] = [0, 1].map(|call| {
        let seconds: Vec<f64> = rounds.iter().map(|round| round[call]).collect();
        Waited::of(&seconds)
    });
    Outage {
        recovery_info,
        assign,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_summed_up_for_each_call() {
        let outage = outage(&[[1.0, 4.0], [3.0, 5.0], [2.0, 9.0]]);
        let told = [outage.recovery_info, outage.assign].map(|it| (it.median_s, it.longest_s));
        assert_eq!(format!("{told:?}"), "[(2.0, 3.0), (5.0, 9.0)]");
    }
}
