//! Compares Quorate's etcd API with an etcd cluster on the same machine, in alternating rounds.
//!
//! Both clusters have three processes on loopback, with their data in adjacent directories. The clients
//! run the same code and share the CPUs with the servers.

pub mod auth;
pub mod churn;
mod cluster;
pub mod deletions;
pub mod keys;
mod load;
mod member;
pub mod milvus;
mod objects;
mod puts;
mod servers;
mod sessions;
mod watchers;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use quorate_local_cluster::Commands;
use quorate_local_cluster::cluster::{Cluster, Options as ClusterOptions};
use quorate_local_cluster::usage::{cpus, load_average};
use quorate_rpc::TlsFiles;
use serde::Serialize;

use super::callers::Called;
use super::median;
use cluster::Etcd;
pub use load::Call;
pub(super) use load::Target;
use member::VALUE_BYTES;
pub(super) use member::open;
use objects::OBJECT_BYTES;
use puts::Written;

/// How long a cluster may take until it accepts writes.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// What is started for a measurement.
#[derive(Clone, Debug)]
pub struct Clusters {
    /// The `etcd` binary.
    pub etcd: PathBuf,
    /// The `quorate` binary whose replicas are measured; none: that of this build.
    pub binary: Option<PathBuf>,
}

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// Both clusters.
    pub clusters: Clusters,
    /// Measurements of each kind, of both in turns.
    pub rounds: u8,
    /// How long each measurement takes, in seconds.
    pub seconds: u64,
    /// Only the measurements with these numbers of clients; empty: all.
    pub clients: Vec<u16>,
}

/// One kind of measurement, and how many times etcd's calls a second Quorate must reach.
struct Case {
    call: Call,
    clients: u16,
    value_bytes: usize,
    at_least: f64,
    /// Upper limit of Quorate's bytes written to disk per byte of value.
    disk_at_most: Option<f64>,
}

const fn case(call: Call, clients: u16, at_least: f64) -> Case {
    Case {
        call,
        clients,
        value_bytes: VALUE_BYTES,
        at_least,
        disk_at_most: None,
    }
}

const fn large_put(value_bytes: usize, clients: u16, disk_at_most: Option<f64>) -> Case {
    Case {
        value_bytes,
        disk_at_most,
        ..case(Call::Put, clients, 1.5)
    }
}

const fn on_objects(call: Call, clients: u16) -> Case {
    Case {
        value_bytes: OBJECT_BYTES,
        ..case(call, clients, 1.0)
    }
}

/// The large puts come last, because they compact the history.
const CASES: [Case; 19] = [
    case(Call::Get, 1, 1.4),
    case(Call::Put, 1, 1.0),
    case(Call::Watch, 3, 1.0),
    case(Call::KeepAlive, 16, 1.4),
    case(Call::Lock, 6, 1.0),
    case(Call::Get, 64, 1.5),
    case(Call::Put, 64, 1.5),
    case(Call::Put, 1000, 1.5),
    case(Call::Watch, 1000, 1.0),
    on_objects(Call::List500, 3),
    on_objects(Call::List10000, 3),
    on_objects(Call::ListKeys, 3),
    on_objects(Call::CatchUp, 3),
    on_objects(Call::Count, 1),
    on_objects(Call::Update, 1),
    on_objects(Call::Update, 64),
    large_put(4 << 10, 64, None),
    large_put(16 << 10, 64, Some(2.5)),
    large_put(256 << 10, 16, None),
];

/// How many times longer a [long](Call::is_long) call is measured.
const LONG: u32 = 3;

/// One side's measurement in one round.
struct Sample {
    called: Called,
    /// Only for puts.
    written: Option<Written>,
}

/// Medians of one side.
#[derive(Debug, Serialize)]
pub struct Side {
    /// Calls a second.
    pub calls_per_s: f64,
    /// What half of the calls took at most.
    pub p50_ms: f64,
    /// What all but the slowest hundredth took at most.
    pub p99_ms: f64,
    /// CPU time of the three servers for each call.
    pub server_us: f64,
    /// CPU time of the clients for each call.
    pub client_us: f64,
    /// Calls that failed, of all rounds.
    pub errors: u64,
    /// For puts: bytes that the member with the most writes wrote to disk per byte of value, over all rounds.
    pub disk_per_value_byte: Option<f64>,
}

/// Both sides of one kind of measurement.
#[derive(Debug, Serialize)]
pub struct Compared {
    /// What the clients did.
    pub call: Call,
    /// How many there were; of `watch`, the watchers of one writer.
    pub clients: u16,
    /// Size of each value.
    pub value_bytes: usize,
    /// Our replicas.
    pub quorate: Side,
    /// Etcd's members.
    pub etcd: Side,
    /// Our calls a second divided by etcd's in the same round: the median over the rounds.
    pub ratio: f64,
    /// The lowest and the highest ratio of any round.
    pub ratio_range: [f64; 2],
    /// What the ratio must be.
    pub at_least: f64,
    /// Upper limit of Quorate's `disk_per_value_byte`, if there is one.
    pub disk_at_most: Option<f64>,
}

impl Compared {
    /// Whether it meets its goals.
    pub fn holds(&self) -> bool {
        let disk = self.quorate.disk_per_value_byte;
        let within = |limit: f64| disk.is_some_and(|disk| disk <= limit);
        self.ratio >= self.at_least && self.disk_at_most.is_none_or(within)
    }
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// CPUs that all of them share.
    pub cpus: usize,
    /// Measurements of each kind.
    pub rounds: u8,
    /// How long each took.
    pub seconds: u64,
    /// Before the first and after the last round, to show whether other processes were at work.
    pub load_average: [String; 2],
    /// One for each kind.
    pub results: Vec<Compared>,
}

impl Report {
    /// Requests that failed, on either side.
    pub fn errors(&self) -> u64 {
        let results = self.results.iter();
        results.map(|it| it.quorate.errors + it.etcd.errors).sum()
    }

    /// The geometric mean of the ratios.
    pub fn mean_ratio(&self) -> f64 {
        let sum: f64 = self.results.iter().map(|it| it.ratio.ln()).sum();
        (sum / self.results.len() as f64).exp()
    }
}

/// Starts both clusters from the same flags, with mTLS on every port, and measures them.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// One of them does not start, or does not accept writes.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(async move {
        let folder = tempfile::tempdir()?;
        let Clusters { etcd, binary } = &options.clusters;
        let binary = binary.clone().unwrap_or_else(quorate_local_cluster::binary);
        let tls = certificate(&binary, &folder.path().join("certs")).await?;
        quorate_runtime::stderr::tell!("starting three replicas and three etcd members …");
        let start = |command: &[&str], name| {
            Etcd::start_with(command, &folder.path().join(name), Some(&tls))
        };
        let quorate = start(&[&binary.display().to_string(), "etcd"], "quorate")?;
        let etcd = start(&[&etcd.display().to_string()], "etcd")?;
        let compared = compare(&[quorate.target(), etcd.target()], &CASES, options).await;
        quorate.stop().await;
        etcd.stop().await;
        compared
    })
}

/// Generates a CA, and one certificate for all members and clients.
async fn certificate(quorate: &Path, directory: &Path) -> Result<TlsFiles> {
    let out = directory.display().to_string();
    let command = [
        "certs",
        "--out",
        &out,
        "--hosts",
        "member",
        "--names",
        "127.0.0.1",
    ];
    Commands::new(quorate).ask(&command).await?;
    let [cert, key, ca] =
        ["member.pem", "member-key.pem", "ca.pem"].map(|it| Some(directory.join(it)));
    Ok(TlsFiles { cert, key, ca })
}

/// Three replicas in a folder of their own.
async fn start_quorate(binary: Option<&Path>, folder: &Path) -> Result<Cluster> {
    let mut wanted = ClusterOptions {
        folder: Some(folder.join("quorate")),
        peer_tls: false,
        ..ClusterOptions::new(3, 0)
    };
    if let Some(binary) = binary {
        wanted.binary = binary.to_owned();
    }
    Cluster::start(wanted).await
}

impl Clusters {
    /// Starts both without TLS, and stops them when this measurement is over. Our replicas are the first target.
    async fn measure<T>(&self, compare: impl AsyncFnOnce(&[Target; 2]) -> Result<T>) -> Result<T> {
        let folder = tempfile::tempdir()?;
        quorate_runtime::stderr::tell!("starting three replicas and three etcd members …");
        let etcd = Etcd::start(&self.etcd, folder.path())?;
        let cluster = start_quorate(self.binary.as_deref(), folder.path()).await?;
        let targets = [Target::of(&cluster), etcd.target()];
        let compared = compare(&targets).await;
        cluster.stop().await;
        etcd.stop().await;
        compared
    }
}

async fn compare(targets: &[Target; 2], cases: &[Case], options: &Options) -> Result<Report> {
    for target in targets {
        target.prepare(START_TIMEOUT).await?;
    }
    let before = load_average();
    let time = Duration::from_secs(options.seconds);
    let asked = &options.clients;
    let wanted = |case: &&Case| asked.is_empty() || asked.contains(&case.clients);
    let cases: Vec<&Case> = cases.iter().filter(wanted).collect();
    anyhow::ensure!(!cases.is_empty(), "no measurement has {asked:?} clients");
    let (mut rounds, mut has_objects) = (Vec::new(), false);
    for (number, case) in (1..).zip(&cases) {
        quorate_runtime::stderr::tell!("measurement {number} of {} …", cases.len());
        if case.call.uses_objects() && !std::mem::replace(&mut has_objects, true) {
            for target in targets {
                objects::fill(target).await?;
            }
        }
        let time = if case.call.is_long() {
            time * LONG
        } else {
            time
        };
        let measure = |target: usize| sample(&targets[target], case, time);
        let mut measured = Vec::new();
        for round in 1..=options.rounds {
            // Who goes first changes from round to round.
            measured.push(if round % 2 == 0 {
                [measure(0).await?, measure(1).await?]
            } else {
                let etcd = measure(1).await?;
                [measure(0).await?, etcd]
            });
        }
        rounds.push(measured);
    }
    let results = cases.iter().zip(&rounds);
    Ok(Report {
        cpus: cpus(),
        rounds: options.rounds,
        seconds: options.seconds,
        load_average: [before, load_average()],
        results: results
            .map(|(case, rounds)| {
                let ratios = rounds
                    .iter()
                    .map(|[ours, etcd]| ours.called.calls_per_s / etcd.called.calls_per_s);
                Compared {
                    call: case.call,
                    clients: case.clients,
                    value_bytes: case.value_bytes,
                    quorate: side(rounds, 0),
                    etcd: side(rounds, 1),
                    ratio: median(ratios.clone()),
                    ratio_range: [f64::min, f64::max]
                        .map(|pick| ratios.clone().fold(f64::NAN, pick)),
                    at_least: case.at_least,
                    disk_at_most: case.disk_at_most,
                }
            })
            .collect(),
    })
}

async fn sample(target: &Target, case: &Case, time: Duration) -> Result<Sample> {
    let clients = usize::from(case.clients);
    let (called, written) = if case.call == Call::Put {
        let (called, written) = puts::measure(target, case.value_bytes, clients, time).await?;
        (called, Some(written))
    } else {
        (target.measure(case.call, clients, time).await?, None)
    };
    Ok(Sample { called, written })
}

fn side(rounds: &[[Sample; 2]], side: usize) -> Side {
    let all = || rounds.iter().map(|round| &round[side].called);
    let written = rounds.iter().filter_map(|round| round[side].written);
    Side {
        calls_per_s: median(all().map(|one| one.calls_per_s)),
        p50_ms: median(all().map(|one| one.latencies.ms(0.50))),
        p99_ms: median(all().map(|one| one.latencies.ms(0.99))),
        server_us: median(all().map(|one| one.server_us)),
        client_us: median(all().map(|one| one.client_us)),
        errors: all().map(|one| one.errors).sum(),
        disk_per_value_byte: puts::disk_per_value_byte(written),
    }
}
