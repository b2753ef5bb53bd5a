//! The cost of `quorate sidecar`, and whether it resets connections to replicas that are only busy or far away.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::LocalBoxFuture;
use quorate_local_cluster::cluster::{self, Cluster, Process, Relay, Spec, own_address};
use quorate_local_cluster::usage::memory;
use quorate_rpc::channel::{ChannelOptions, connect};
use quorate_rpc::proto::etcd::{PutRequest, kv_client::KvClient};
use quorate_runtime::stderr::tell;
use serde::Serialize;
use tonic::transport::Channel;

use super::etcd::{Call, Target};
use super::median;

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long single puts alternate between the two paths.
const LATENCY_TIME: Duration = Duration::from_secs(15);
/// Open connections while memory is measured.
pub const CONNECTIONS: usize = 1000;
/// Writers under load.
pub const CLIENTS: usize = 256;

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long the load lasts.
    pub load_time: Duration,
    /// The round trip that is added between the clients and the replicas.
    pub round_trip: Duration,
}

/// The results.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Median latency of one client's put at the leader.
    pub direct_us: f64,
    /// The same through the sidecar.
    pub sidecar_us: f64,
    /// The sidecar's resident memory with [`CONNECTIONS`] connections, after the load.
    pub resident_bytes: u64,
    /// Throughput under load.
    pub puts_per_s: f64,
    /// Puts that failed under load.
    pub errors: u64,
    /// How often the sidecar stopped using a replica.
    pub resets: usize,
}

/// Measures a sidecar in front of three new replicas.
///
/// # Errors
/// A process does not start, or a put fails without load.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(async {
        quorate_rpc::files::raise_limit();
        let cluster = Cluster::start(cluster::Options::new(3, 0)).await?;
        let report = measure(&cluster, options).await;
        cluster.stop().await;
        report
    })
}

async fn put_us(client: &mut KvClient<Channel>) -> Result<f64> {
    let request = PutRequest {
        key: "key".into(),
        value: vec![7; 300].into(),
        ..Default::default()
    };
    let started = Instant::now();
    client.put(request).await?;
    Ok(started.elapsed().as_secs_f64() * 1e6)
}

/// A connection that has carried a put.
async fn used_connection(address: &str) -> Result<KvClient<Channel>> {
    let options = ChannelOptions {
        connect_timeout: START_TIMEOUT,
        keep_alive_interval: START_TIMEOUT,
        ..Default::default()
    };
    let mut client = KvClient::new(connect(address, &options).await?);
    put_us(&mut client).await?;
    Ok(client)
}

async fn measure(cluster: &Cluster, options: &Options) -> Result<Report> {
    let host = own_address()?;
    let (mut endpoints, mut relays) = (cluster.etcd_endpoints(), Vec::new());
    if !options.round_trip.is_zero() {
        for (port, endpoint) in (2390..).zip(&mut endpoints) {
            let relayed = SocketAddr::from((host, port));
            relays.push(Relay::start(relayed, endpoint.parse()?, options.round_trip).await);
            *endpoint = relayed.to_string();
        }
    }
    let address = format!("{host}:2379");
    let line = format!(
        "sidecar --endpoints {} --etcd-listen {address} --datacoord-listen {host}:0 --health-listen {host}:0",
        endpoints.join(",")
    );
    let sidecar = Process::start(Spec {
        name: "sidecar".to_owned(),
        program: vec![quorate_local_cluster::binary().display().to_string()],
        args: line.split(' ').map(str::to_owned).collect(),
        variables: Vec::new(),
        inherits: false,
        log: cluster.folder().join("sidecar.log"),
    })?;
    let pid = sidecar.pid().context("the sidecar has exited")?;
    let target = Target::new(vec![address.clone()], vec![pid]);
    target.prepare(START_TIMEOUT).await?;

    tell!("one client, alternating between the leader and the sidecar …");
    let leader = &endpoints[cluster.wait_for_leader().await?.0];
    let (mut direct, mut proxied) = (
        used_connection(leader).await?,
        used_connection(&address).await?,
    );
    let (started, mut pairs) = (Instant::now(), Vec::new());
    while started.elapsed() < LATENCY_TIME {
        pairs.push((put_us(&mut direct).await?, put_us(&mut proxied).await?));
    }

    tell!("{CLIENTS} clients for {:?} …", options.load_time);
    let load = target
        .measure(Call::Put, CLIENTS, options.load_time)
        .await?;
    let _open =
        futures::future::try_join_all((0..CONNECTIONS).map(|_| used_connection(&address))).await?;
    Ok(Report {
        direct_us: median(pairs.iter().map(|pair| pair.0)),
        sidecar_us: median(pairs.iter().map(|pair| pair.1)),
        resident_bytes: memory(&[pid])?,
        puts_per_s: load.calls_per_s,
        errors: load.errors,
        resets: std::fs::read_to_string(sidecar.log_path())?
            .matches("reset_connections")
            .count(),
    })
}
