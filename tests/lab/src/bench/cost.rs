//! CPU time per request on the replicas, compared with an earlier commit.
//!
//! Every round sends the same number of requests, and the result is the median of the rounds. The speed of a shared
//! machine can vary by a factor of two, so each round also runs a fixed calibration workload. Commits are compared by
//! the cost of a request relative to that workload.

mod kept;

use std::collections::BTreeMap;
use std::hint::black_box;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use quorate_local_cluster::cluster::{self, Cluster};
use quorate_local_cluster::usage::{cpu_time, cpus};
use serde::Serialize;

use super::etcd::{Call, Target};
use super::{api, callers, median};
use kept::Figures;

const REPLICAS: usize = 3;
/// How long the replicas may take until they accept writes.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Calls in flight.
const IN_FLIGHT: u16 = 64;
/// Calls of each kind in a round: many, because the system tells processor time in steps of 10 ms.
const PUTS: usize = 10_000;
const GETS: usize = 15_000;
const ASSIGNMENTS: usize = 20_000;
const WATCHERS: usize = 500;
const WATCHED_PUTS: usize = 40;
/// What is measured, in the order of each round's figures.
const CALLS: [&str; 4] = ["put", "get", "AssignSegmentID", "event to a watcher"];
/// Growth from which on a call is said to cost more than before.
const GROWTH: f64 = 1.1;
/// Rows that the fixed piece of work writes: many for the same reason.
const ROWS: u32 = 1_000_000;

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// Measurements of each kind, without the first one, which fills caches.
    pub rounds: u8,
    /// The commit that is measured.
    pub commit: String,
    /// The file with the figures of earlier commits, which gets those of this one. None: they are compared with nothing.
    pub figures: Option<PathBuf>,
}

/// What a kind of call costs.
#[derive(Debug, Serialize)]
pub struct Cost {
    /// The call.
    pub call: &'static str,
    /// Time on a CPU of all replicas together for each call, in microseconds.
    pub server_us: f64,
    /// What it was at the earlier commit, on the machine as fast as it is now.
    pub before_us: Option<f64>,
    /// Whether it grew by more than a tenth.
    pub has_grown: bool,
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// CPUs that replicas and callers share.
    pub cpus: usize,
    /// Measurements of each kind.
    pub rounds: u8,
    /// The commit that was measured.
    pub commit: String,
    /// The commit that was measured before, if its figures are known.
    pub before: Option<String>,
    /// One for each kind of call.
    pub costs: Vec<Cost>,
}

/// Measures replicas that are started for it.
///
/// Boxed, or every crate that calls it would compile all of it again.
///
/// # Errors
/// They do not start, a call fails, or the figures cannot be written.
pub fn run(options: &Options) -> LocalBoxFuture<'_, Result<Report>> {
    Box::pin(measure(options))
}

async fn measure(options: &Options) -> Result<Report> {
    quorate_runtime::stderr::tell!("starting three replicas …");
    let cluster = Cluster::start(cluster::Options::new(REPLICAS, 1)).await?;
    let rounds = measure_rounds(&cluster, options.rounds).await;
    cluster.stop().await;
    let rounds = rounds?;
    let figures = Figures {
        commit: options.commit.clone(),
        costs: medians(&rounds, |round, us| us / round.work_us),
    };
    let before = match &options.figures {
        Some(file) => kept::replace(file, &figures)?,
        None => None,
    };
    let work_us = median(rounds.iter().map(|round| round.work_us));
    let server_us = medians(&rounds, |_, us| us);
    let cost = |call: &'static str| {
        let known = before.as_ref().and_then(|before| before.costs.get(call));
        let now = figures.costs.get(call).copied().unwrap_or_default();
        Cost {
            call,
            server_us: server_us.get(call).copied().unwrap_or_default(),
            before_us: known.map(|known| known * work_us),
            has_grown: known.is_some_and(|known| now > known * GROWTH),
        }
    };
    Ok(Report {
        cpus: cpus(),
        rounds: options.rounds,
        commit: options.commit.clone(),
        costs: CALLS.into_iter().map(cost).collect(),
        before: before.map(|before| before.commit),
    })
}

/// The figures of a round, in microseconds.
struct Round {
    /// The fixed piece of work.
    work_us: f64,
    /// For each of [`CALLS`].
    calls_us: [f64; CALLS.len()],
}

/// For each call the median of what `figure` makes of a round and its figure there.
fn medians(rounds: &[Round], figure: impl Fn(&Round, f64) -> f64) -> BTreeMap<String, f64> {
    let of_call = |at: usize| median(rounds.iter().map(|round| figure(round, round.calls_us[at])));
    let named = CALLS.iter().enumerate();
    named
        .map(|(at, call)| ((*call).to_owned(), of_call(at)))
        .collect()
}

async fn measure_rounds(cluster: &Cluster, rounds: u8) -> Result<Vec<Round>> {
    let target = Target::of(cluster);
    target.prepare(START_TIMEOUT).await?;
    let assigners = api::assigners(cluster, IN_FLIGHT).await?;
    let mut measured = Vec::new();
    for round in 0..=rounds {
        match round {
            0 => quorate_runtime::stderr::tell!("warming up …"),
            _ => quorate_runtime::stderr::tell!("round {round} of {rounds} …"),
        }
        let figures = Round {
            work_us: tokio::task::spawn_blocking(fixed_work_us).await?,
            calls_us: [
                target.cost(Call::Put, IN_FLIGHT.into(), PUTS).await?,
                target.cost(Call::Get, IN_FLIGHT.into(), GETS).await?,
                callers::cost(assigners.clone(), &target.pids, ASSIGNMENTS).await?,
                target.cost(Call::Watch, WATCHERS, WATCHED_PUTS).await?,
            ],
        };
        if round > 0 {
            measured.push(figures);
        }
    }
    Ok(measured)
}

/// Does a fixed piece of work, and returns the time that it took on a CPU. Nothing else may run in this process.
fn fixed_work_us() -> f64 {
    let own = [std::process::id()];
    let before = cpu_time(&own);
    black_box(write_rows());
    let used = cpu_time(&own).saturating_sub(before);
    // Where the system tells no times, all of them are zero.
    (used.as_secs_f64() * 1e6).max(1.0)
}

/// Writes rows into memory and replaces them, as replicas do. Returns how many there are in the end.
fn write_rows() -> usize {
    const VALUE_BYTES: usize = 300;
    let mut rows = BTreeMap::new();
    let mut random = 1_u32;
    for row in 0..ROWS {
        // Numerical Recipes' generator; its upper bits are the better ones.
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let key = (random >> 16).to_be_bytes().to_vec();
        rows.insert(key, vec![row as u8; VALUE_BYTES]);
    }
    rows.len()
}
