//! The coordinator at its capacity goals: many channels that each tick every second, many data nodes, many segments and
//! many concurrent compactions.
//!
//! The replicas are real processes. The data nodes are stubs in this process that respond immediately: they register,
//! watch channels, send heartbeats and time ticks, and report plausible flush and compaction results. `GOALS` lists the
//! targets.

mod apart;
mod cold;
mod compaction;
mod fleet;
mod life;
mod load;
mod stand_in;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::LocalBoxFuture;
use quorate_local_cluster::cluster::{self, Cluster, Process};
use quorate_local_cluster::usage::{self, cpu_time, cpus};
use quorate_rpc::{Client, ClientOptions};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::callers::{self, Caller};
use super::latencies::Latencies;
use super::paced::Paced;
use apart::Apart;
use fleet::Fleet;
use load::{Echo, Reader, Writer};
use stand_in::StandIn;

const REPLICAS: usize = 3;
/// Connections that writers and readers are spread over.
const CONNECTIONS: usize = 8;
/// Writers, and so the most of their calls in flight. Each calls once a second. With fewer of them, a slow call would
/// delay its writer's next one, which would count as latency of the coordinator.
const WRITERS: usize = 500;
/// Calls for segments a second, over all writers.
const ASSIGNS: u32 = 500;
/// Requests a second to the bare server, at the same time.
const PROBES: u32 = 100;
/// If the bare server misses a latency goal too, the goal is this many times its P99.
const PROBE_FACTOR: f64 = 3.0;
/// Readers that wait for their answers.
const READERS: usize = 64;

/// The goals, at the sizes of [`Options::default`].
const GOALS: Goals = Goals {
    assigned_s: 10.0,
    dispatch_p99_ms: 100.0,
    assign_p50_ms: 5.0,
    assign_p99_ms: 20.0,
    reads_per_s: 10_000.0,
    memory_mb: 550.0,
};

/// Upper limits; for reads the lower limit.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Goals {
    /// Until all channels have data nodes.
    pub assigned_s: f64,
    /// From a time tick to the flush it makes possible.
    pub dispatch_p99_ms: f64,
    /// AssignSegmentID, half of the calls.
    pub assign_p50_ms: f64,
    /// AssignSegmentID, all but the slowest hundredth.
    pub assign_p99_ms: f64,
    /// Reads of metadata.
    pub reads_per_s: f64,
    /// Resident memory of a replica.
    pub memory_mb: f64,
}

/// Sizes of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Collections.
    pub collections: usize,
    /// Channels, spread over the collections.
    pub channels: usize,
    /// Data nodes.
    pub nodes: usize,
    /// Flushed segments, spread over the channels.
    pub segments: usize,
    /// How long each measurement takes, in seconds.
    pub seconds: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            collections: 1000,
            channels: 10_000,
            nodes: 1000,
            segments: 1_000_000,
            seconds: 30,
        }
    }
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Number of replicas.
    pub replicas: usize,
    /// CPUs that replicas, data nodes and callers share.
    pub cpus: usize,
    /// Collections there were.
    pub collections: usize,
    /// Their channels.
    pub channels: usize,
    /// Data nodes.
    pub nodes: usize,
    /// Flushed segments at the beginning.
    pub segments: usize,
    /// How long each measurement took.
    pub seconds: u64,
    /// What is asked for.
    pub goals: Goals,
    /// From the first WatchChannels call of the cold cluster until a data node had each channel.
    pub assigned_s: f64,
    /// CPU time with nothing but heartbeats.
    pub resting: Processor,
    /// CPU time while all channels tick, without other calls.
    pub ticking: Processor,
    /// Time ticks of single channels that were accepted in a second.
    pub ticks_per_s: f64,
    /// Processor time of the leader for one such tick, in microseconds.
    pub tick_us: f64,
    /// Results while all channels tick, segments are flushed and compacted, and writers ask for others.
    pub work: Work,
    /// GetSegmentInfo calls a second, with 64 in flight.
    pub reads_per_s: f64,
    /// The same of a gRPC server that only answers.
    pub echoes_per_s: f64,
    /// `reads_per_s` as a part of `echoes_per_s`.
    pub reads_ratio: f64,
    /// Resident memory of the largest replica, after the measurements.
    pub memory_mb: f64,
    /// Calls of data nodes that failed; each was logged.
    pub failed: u64,
    /// Whether one replica led all the time. Otherwise the figures are those of a cluster that lost its leader.
    pub one_leader: bool,
}

impl Report {
    /// The goals that were missed.
    pub fn missed(&self) -> Vec<&'static str> {
        let (goals, work) = (&self.goals, &self.work);
        let is_fast = |ms, goal, probe| meets_goal(ms, goal, probe, work.probe_p99_ms);
        let checks = [
            ("channel assignment", self.assigned_s <= goals.assigned_s),
            (
                "tick to flush P99",
                is_fast(
                    work.dispatch_p99_ms,
                    goals.dispatch_p99_ms,
                    work.probe_p99_ms,
                ),
            ),
            (
                "AssignSegmentID P50",
                is_fast(work.assign_p50_ms, goals.assign_p50_ms, work.probe_p50_ms),
            ),
            (
                "AssignSegmentID P99",
                is_fast(work.assign_p99_ms, goals.assign_p99_ms, work.probe_p99_ms),
            ),
            ("GetSegmentInfo", self.reads_per_s >= goals.reads_per_s),
            ("memory", self.memory_mb <= goals.memory_mb),
            ("no failed request", self.failed == 0),
            ("one leader", self.one_leader),
        ];
        let missed = checks.into_iter().filter(|(_, is_met)| !is_met);
        missed.map(|(goal, _)| goal).collect()
    }
}

/// Whether a latency meets its goal. `probe` is the same percentile of the bare server: if that misses the goal too,
/// a multiple of its P99 is the limit.
fn meets_goal(ms: f64, goal: f64, probe: f64, probe_p99: f64) -> bool {
    ms <= goal || (probe > goal && ms <= probe_p99 * PROBE_FACTOR)
}

/// CPU time that the leader needs.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Processor {
    /// Milliseconds on a CPU in a second.
    pub leader_ms_per_s: f64,
}

/// What was done while everything ticked.
#[derive(Debug, Serialize)]
pub struct Work {
    /// What the leader needed for it.
    pub processor: Processor,
    /// Flushes that a time tick made possible.
    pub flushes: u64,
    /// From that time tick to the FlushSegments call, half of them.
    pub dispatch_p50_ms: f64,
    /// All but the slowest hundredth.
    pub dispatch_p99_ms: f64,
    /// AssignSegmentID calls.
    pub assigns: u64,
    /// What half of them took at most.
    pub assign_p50_ms: f64,
    /// What all but the slowest hundredth took at most.
    pub assign_p99_ms: f64,
    /// P50 of a bare gRPC server, with the priority of the replicas' requests, at the same time.
    pub probe_p50_ms: f64,
    /// Its P99.
    pub probe_p99_ms: f64,
    /// Compactions that data nodes were given.
    pub compactions: u64,
    /// The most they had at a time.
    pub compactions_max: usize,
}

/// Measures a cluster that is started for it.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// It does not start, refuses something, or takes much too long.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(load_and_measure(options))
}

async fn load_and_measure(options: &Options) -> Result<Report> {
    quorate_runtime::stderr::tell!("starting {REPLICAS} replicas …");
    let cluster = Cluster::start(cluster::Options::new(REPLICAS, 0)).await?;
    // All stand-ins end with these tasks.
    let mut tasks = JoinSet::new();
    let measured = measure(&cluster, options, &mut tasks).await;
    tasks.shutdown().await;
    cluster.stop().await;
    measured
}

async fn measure(cluster: &Cluster, options: &Options, tasks: &mut JoinSet<()>) -> Result<Report> {
    let clients = connect(&cluster.endpoints())?;
    let client = &clients[0];
    let collections = cold::collections(client, options.collections, options.channels).await?;
    let fleet = Arc::new(Fleet::new(&collections)?);
    quorate_runtime::stderr::tell!("starting {} data nodes …", options.nodes);
    // A real data node does not receive a request behind the heartbeats and ticks of a thousand others.
    let ports = Apart::start("stub-ports")?;
    let nodes = cold::data_nodes(cluster, &fleet, options.nodes, &ports, tasks).await?;
    quorate_runtime::stderr::tell!("assigning {} channels …", options.channels);
    let assigned = cold::assign(client, &fleet).await?;
    quorate_runtime::stderr::tell!("filling up to {} segments …", options.segments);
    cold::fill(&nodes, &fleet, options.segments).await?;
    tasks.spawn(cold::keep_time(client.clone(), fleet.clone()));

    let (index, leader) = cluster.wait_for_leader().await?;
    let pid = cluster.replicas().nth(index).and_then(Process::pid);
    let pid = pid.context("the leader has exited")?;
    let time = Duration::from_secs(options.seconds);
    quorate_runtime::stderr::tell!("measuring heartbeats …");
    let resting = processor(pid, time).await;
    quorate_runtime::stderr::tell!("measuring time ticks …");
    fleet.ticks.store(true, Ordering::Relaxed);
    // Each data node has sent one then.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = fleet.counts.ticks.load(Ordering::Relaxed);
    let ticking = processor(pid, time).await;
    let ticks = fleet.counts.ticks.load(Ordering::Relaxed) - before;
    let ticks_per_s = ticks as f64 / time.as_secs_f64();
    quorate_runtime::stderr::tell!("measuring flushes, compactions and segment assignments …");
    let bare = Apart::start("bare-server")?;
    let bare_address = serve_bare(cluster, &fleet, client, &bare).await?;
    let work = work(cluster, &fleet, &bare_address, pid, time).await?;
    fleet.ticks.store(false, Ordering::Relaxed);
    quorate_runtime::stderr::tell!("measuring reads …");
    let (reads_per_s, echoes_per_s) = reads(&fleet, &clients, &bare_address, time).await?;
    let (_, last) = cluster.wait_for_leader().await?;
    let more_ms = ticking.leader_ms_per_s - resting.leader_ms_per_s;
    Ok(Report {
        replicas: REPLICAS,
        cpus: cpus(),
        collections: options.collections,
        channels: options.channels,
        nodes: options.nodes,
        segments: options.segments,
        seconds: options.seconds,
        goals: GOALS,
        assigned_s: assigned.as_secs_f64(),
        resting,
        ticking,
        ticks_per_s,
        tick_us: more_ms.max(0.0) * 1000.0 / ticks_per_s.max(1.0),
        work,
        reads_per_s,
        echoes_per_s,
        reads_ratio: reads_per_s / echoes_per_s.max(1.0),
        memory_mb: usage::memory(&cluster.replica_pids())? as f64 / 1e6,
        failed: fleet.counts.failed.load(Ordering::Relaxed),
        one_leader: last.term == leader.term,
    })
}

/// CPU time that a process needs, measured for `time`.
async fn processor(pid: u32, time: Duration) -> Processor {
    let (before, started) = (cpu_time(&[pid]), Instant::now());
    tokio::time::sleep(time).await;
    let used = cpu_time(&[pid]).saturating_sub(before);
    Processor {
        leader_ms_per_s: used.as_secs_f64() * 1000.0 / started.elapsed().as_secs_f64(),
    }
}

fn connect(endpoints: &[String]) -> Result<Vec<Client>> {
    let connect = |_| Client::new(endpoints.to_vec(), ClientOptions::default());
    Ok((0..CONNECTIONS).map(connect).collect::<Result<_, _>>()?)
}

/// Starts a server that only responds, and returns its address.
async fn serve_bare(
    cluster: &Cluster,
    fleet: &Arc<Fleet>,
    client: &Client,
    on: &Apart,
) -> Result<String> {
    let binding = TcpListener::bind((cluster.address().to_owned(), 0));
    let listener = on.handle().spawn(binding).await??;
    let address = listener.local_addr()?.to_string();
    let server = Arc::new(StandIn::new(fleet.clone(), client.clone()));
    on.handle().spawn(server.serve(listener));
    Ok(address)
}

/// Assigns segments and probes the bare server for `time`. Returns the latencies of both.
async fn write(
    endpoints: Vec<String>,
    bare: String,
    fleet: Arc<Fleet>,
    time: Duration,
) -> Result<(Latencies, Latencies)> {
    let (clients, probes) = (connect(&endpoints)?, connect(&[bare])?);
    let next = Arc::new(AtomicUsize::new(0));
    let writer = |client: &Client| Writer {
        fleet: fleet.clone(),
        client: client.clone(),
        next: next.clone(),
    };
    // The first request opens the connection and finds the leader.
    for (client, probe) in clients.iter().zip(&probes) {
        writer(client).call(0).await?;
        Echo(probe.clone()).call(0).await?;
    }
    let writers = clients.iter().cycle().take(WRITERS).map(writer);
    let writers = Paced::start(writers.collect(), ASSIGNS);
    let probes = probes.iter().cycle().take(PROBES as usize);
    let probes = Paced::start(probes.cloned().map(Echo).collect(), PROBES);
    tokio::time::sleep(time).await;
    tokio::try_join!(writers.stop(), probes.stop())
}

async fn work(
    cluster: &Cluster,
    fleet: &Arc<Fleet>,
    bare: &str,
    pid: u32,
    time: Duration,
) -> Result<Work> {
    // Writers must not queue behind a thousand stubs.
    let writers = Apart::start("writers")?;
    let writing = write(cluster.endpoints(), bare.to_owned(), fleet.clone(), time);
    let writing = writers.handle().spawn(writing);
    fleet.fills.store(true, Ordering::Relaxed);
    let processor = processor(pid, time).await;
    fleet.fills.store(false, Ordering::Relaxed);
    let (assigns, probes) = writing.await??;
    // Flushes in flight must end before reads are measured.
    fleet.flushes.close();
    fleet.flushes.wait().await;
    let dispatches = fleet.dispatches()?;
    Ok(Work {
        processor,
        flushes: dispatches.count(),
        dispatch_p50_ms: dispatches.ms(0.50),
        dispatch_p99_ms: dispatches.ms(0.99),
        assigns: assigns.count(),
        assign_p50_ms: assigns.ms(0.50),
        assign_p99_ms: assigns.ms(0.99),
        probe_p50_ms: probes.ms(0.50),
        probe_p99_ms: probes.ms(0.99),
        compactions: fleet.counts.compactions.load(Ordering::Relaxed),
        compactions_max: fleet.compactions_max(),
    })
}

/// Reads a second, and calls a second to a server that only answers.
async fn reads(
    fleet: &Arc<Fleet>,
    clients: &[Client],
    bare: &str,
    time: Duration,
) -> Result<(f64, f64)> {
    let echoing = connect(&[bare.to_owned()])?;
    let readers = clients.iter().cycle().take(READERS).map(|client| Reader {
        fleet: fleet.clone(),
        client: client.clone(),
    });
    let reads = callers::measure(readers, &[], time).await?;
    let echoes = echoing.iter().cycle().take(READERS).cloned().map(Echo);
    let echoes = callers::measure(echoes, &[], time).await?;
    Ok((reads.calls_per_s, echoes.calls_per_s))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bare_server_excuses_a_latency_only_if_it_misses_the_goal_itself() {
        assert!(meets_goal(20.0, 20.0, 7.0, 7.0));
        assert!(!meets_goal(21.0, 20.0, 19.0, 19.0));
        assert!(meets_goal(75.0, 20.0, 25.0, 25.0));
        assert!(!meets_goal(76.0, 20.0, 25.0, 25.0));
    }
}
