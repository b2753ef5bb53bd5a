//! A large etcd keyspace in Kubernetes's layout: how fast it fills, and how work on it affects other clients.

mod client;
mod fill;
mod layout;
mod maintenance;
mod others;
mod report;
mod traffic;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::LocalBoxFuture;
use quorate_local_cluster::cluster::{self, Cluster};
use quorate_local_cluster::usage::cpus;
use quorate_runtime::stderr::tell;

use layout::Values;
use others::Others;
pub use report::{Filled, GOALS, Goals, Latency, Phase, Report};

/// How long a replica may take to serve after its start.
const START_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// Total size of the values, in units of 10⁹ bytes.
    pub gigabytes: f64,
    /// Number of replicas: 1 or 3.
    pub replicas: usize,
    /// Duration of the rest, update and listing phases, in seconds.
    pub seconds: u64,
    /// Directory for the replacement replica and the snapshot file; none: beside the cluster.
    pub other_disk: Option<PathBuf>,
    /// The `quorate` binary to measure; none: that of this build.
    pub binary: Option<PathBuf>,
}

impl Options {
    fn binary(&self) -> PathBuf {
        let binary = self.binary.clone();
        binary.unwrap_or_else(quorate_local_cluster::binary)
    }

    /// Default settings suffice: there is no quota, and `historyBytesMax` limits only the history.
    fn cluster(&self, replicas: usize, directory: &Path) -> cluster::Options {
        cluster::Options {
            binary: self.binary(),
            folder: Some(directory.to_owned()),
            peer_tls: false,
            start_timeout: START_TIMEOUT,
            ..cluster::Options::new(replicas, 0)
        }
    }
}

/// Starts a cluster, fills it, and runs all phases.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// The cluster does not start, an operation fails, or the restored keyspace differs.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(fill_and_measure(options))
}

async fn fill_and_measure(options: &Options) -> Result<Report> {
    let own = tempfile::tempdir()?;
    let other = options.other_disk.as_deref().unwrap_or(own.path());
    let other = tempfile::tempdir_in(other)
        .with_context(|| format!("cannot create a directory in {}", other.display()))?;
    let directory = own.path().join("cluster");
    let (spare, file) = (other.path().join("spare"), other.path().join("snapshot"));

    tell!("starting {} replicas …", options.replicas);
    let mut cluster = Cluster::start(options.cluster(options.replicas, &directory)).await?;
    let measured = measure(&mut cluster, options, &spare, &file).await;
    cluster.stop().await;
    let (fill, mut phases) = measured?;

    // Frees the space for the restored member.
    maintenance::delete(&directory).await?;
    if spare.exists() {
        maintenance::delete(&spare).await?;
    }
    let restored = own.path().join("restored");
    let phase = maintenance::restore(options, &file, &restored, fill.keys).await?;
    record(&mut phases, phase);
    Ok(Report {
        replicas: options.replicas,
        cpus: cpus(),
        requests_per_s: others::RATE,
        goals: GOALS,
        fill,
        phases,
    })
}

/// The fill, and all phases that need the running cluster.
async fn measure(
    cluster: &mut Cluster,
    options: &Options,
    spare: &Path,
    file: &Path,
) -> Result<(Filled, Vec<Phase>)> {
    let values = Values::generate();
    let fill = fill::run(cluster, &values, (options.gigabytes * 1e9) as u64).await?;
    tell!("{fill}");

    // The follower that is restarted and replaced, or the only replica. The other clients avoid it in every phase, so
    // that their latencies are comparable.
    let (leader, _) = cluster.wait_for_leader().await?;
    let victim = (leader + 1) % options.replicas;
    let alone = options.replicas == 1;
    let staying = (0..options.replicas).filter(|index| alone || *index != victim);
    let staying: Vec<usize> = staying.collect();
    let endpoint = cluster.ports(leader).etcd().to_string();
    let time = Duration::from_secs(options.seconds);
    let mut phases = Vec::new();

    let others = Others::start(cluster, &staying).await?;
    tokio::time::sleep(time).await;
    let phase = Phase::new("rest", time);
    record(&mut phases, others.stop(cluster, phase).await?);

    let others = Others::start(cluster, &staying).await?;
    let phase = traffic::update(&endpoint, &values, fill.keys, time).await?;
    record(&mut phases, others.stop(cluster, phase).await?);

    let others = Others::start(cluster, &staying).await?;
    let phase = traffic::list(&endpoint, time).await?;
    record(&mut phases, others.stop(cluster, phase).await?);

    // The replacement replica runs until this is dropped.
    let _replacement = if alone {
        record(&mut phases, maintenance::restart(cluster, victim).await?);
        None
    } else {
        let others = Others::start(cluster, &staying).await?;
        let phase = maintenance::restart(cluster, victim).await?;
        record(&mut phases, others.stop(cluster, phase).await?);

        let others = Others::start(cluster, &staying).await?;
        let (phase, process) =
            maintenance::replace(options, cluster, victim, leader, spare).await?;
        record(&mut phases, others.stop(cluster, phase).await?);
        Some(process)
    };

    let follower = staying.iter().copied().find(|index| *index != leader);
    let others = Others::start(cluster, &staying).await?;
    let phase = maintenance::save(options, cluster, follower.unwrap_or(leader), file).await?;
    record(&mut phases, others.stop(cluster, phase).await?);
    Ok((fill, phases))
}

/// Compares a phase with the first one, which is the baseline, then prints and appends it.
fn record(phases: &mut Vec<Phase>, mut phase: Phase) {
    let baseline = phases.first().unwrap_or(&phase).others;
    let both = phase.others.zip(baseline);
    phase.p99_ratio = both.map(|(own, baseline)| own.p99_ms / baseline.p99_ms);
    tell!("{phase}");
    phases.push(phase);
}
