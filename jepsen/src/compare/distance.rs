//! Measures both products with their members far apart, with peer TLS and default settings. Clients are close to every
//! member, and use etcd's API.

mod outcome;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_rpc::proto::etcd::RangeRequest;
use quorate_rpc::proto::etcd::kv_client::KvClient;

use super::clients::{Clients, Habits};
use super::system::{Layout, System};
use super::{Place, Places, block_on};
use crate::product::{Product, channel};
use crate::run::duration;
use crate::stall::Stall;
use crate::summary::{median, seconds};
use crate::wait::until;
use outcome::{Outcome, Speed};

/// The load whose throughput is measured. Its clients are spread over all members.
const FULL: Habits = Habits {
    clients: 256,
    pause: Duration::ZERO,
    patience_ms: 5_000..6_000,
};
/// A load that leaves CPU time for several clusters.
const LIGHT: Habits = Habits {
    clients: 6,
    pause: Duration::from_millis(100),
    ..FULL
};
/// Time in which clients connect and TCP opens its windows.
const WARM_UP: Duration = Duration::from_secs(3);
/// Time in which throughput is measured.
const WINDOW: Duration = Duration::from_secs(10);
/// Lone puts, gets and pings, of which the median is taken.
const SAMPLES: usize = 50;
const PUT_TIMEOUT: Duration = Duration::from_secs(5);

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct DistanceArgs {
    /// How long writes must cause no election: 90, 90s or 10m; 0 skips this part
    #[arg(long, default_value = "10m", value_parser = duration)]
    duration: Duration,
    /// Round trips between the members, in milliseconds
    #[arg(long, value_delimiter = ',', default_value = "30,100,200", value_name = "MS,…", value_parser = clap::value_parser!(u64).range(1..=1000))]
    round_trips: Vec<u64>,
    /// Measure only one product, and do not compare throughput
    #[arg(long, value_parser = Product::ALL.map(Product::name))]
    only: Option<String>,
    /// Count the elections of all round trips at the same time, under a light load instead of 256 clients
    #[arg(long)]
    together: bool,
    /// The `etcd` binary
    #[arg(long, default_value = "etcd", value_name = "FILE")]
    etcd: PathBuf,
    #[command(flatten)]
    places: Places,
}

/// Runs the measurements, prints and saves the result. Returns whether Quorate met every goal.
///
/// # Errors
/// It cannot be run here, a cluster does not serve, or it was interrupted.
pub fn distance(args: DistanceArgs) -> Result<bool> {
    let place = Place::new(args.places, 0)?;
    let binaries = [&place.lab.programs.quorate, &args.etcd];
    let (at_once, habits) = match args.together {
        true => (args.round_trips.len(), LIGHT),
        false => (1, FULL),
    };
    block_on(async {
        let mut outcomes = Vec::new();
        for (product, binary) in Product::ALL.into_iter().zip(binaries) {
            if args
                .only
                .as_ref()
                .is_some_and(|only| only != product.name())
            {
                continue;
            }
            for round_trips in args.round_trips.chunks(at_once) {
                let mut clusters = Vec::new();
                for ms in round_trips {
                    let round_trip = Duration::from_millis(*ms);
                    let name = format!("{}-{ms}ms", product.name());
                    let started =
                        System::start(&place, &name, product, binary, Layout::Apart(round_trip));
                    let system = started.await.with_context(|| name.clone())?;
                    let term = term(&system).await?;
                    let speed = speed(&system).await.with_context(|| name.clone())?;
                    println!("{name}: {speed}");
                    clusters.push(Measured {
                        name,
                        system,
                        round_trip,
                        term,
                        speed,
                    });
                }
                keep_writing(&clusters, &habits, args.duration).await?;
                for cluster in clusters {
                    outcomes.push(Outcome {
                        product,
                        round_trip: cluster.round_trip,
                        speed: cluster.speed,
                        elections: term(&cluster.system).await? - cluster.term,
                    });
                }
            }
        }
        let table = outcome::table(&outcomes);
        let result = place.logs.join("result.md");
        std::fs::write(&result, &table)
            .with_context(|| format!("cannot write {}", result.display()))?;
        println!("\n{table}\nresult: {}, logs beside it", result.display());
        let missed = outcome::missed(&outcomes);
        for what in &missed {
            println!("FAILED: {what}");
        }
        Ok(missed.is_empty())
    })
}

/// A cluster whose speed has been measured.
struct Measured {
    name: String,
    system: System,
    round_trip: Duration,
    /// Its term before the first measurement.
    term: u64,
    speed: Speed,
}

async fn term(system: &System) -> Result<u64> {
    let leader = until("a leader", async || Ok(system.leader().await)).await?;
    Ok(leader.term)
}

async fn speed(system: &System) -> Result<Speed> {
    let addresses = system.etcd_addresses();
    let leader = system.calm().await?.index;
    let mut writer = Product::Etcd.writer(&addresses[leader])?;
    let mut put = async || writer.put("lone", &[b'v'; 100], PUT_TIMEOUT).await;
    until("the leader takes a put", async || Ok(put().await.ok())).await?;

    let mut pings = system.ping_from(leader, SAMPLES).await?;
    let mut puts = Vec::new();
    for _ in 0..SAMPLES {
        let started = Instant::now();
        put().await.context("a lone put")?;
        puts.push(started.elapsed());
    }
    let mut follower = KvClient::new(channel(&addresses[(leader + 1) % addresses.len()])?);
    let mut gets = Vec::new();
    for _ in 0..SAMPLES {
        let request = RangeRequest {
            key: "lone".into(),
            ..RangeRequest::default()
        };
        let started = Instant::now();
        let got = tokio::time::timeout(PUT_TIMEOUT, follower.range(request)).await;
        got.context("a lone get")?.context("a lone get")?;
        gets.push(started.elapsed());
    }
    gets.sort_unstable();
    pings.sort_unstable();
    puts.sort_unstable();

    let clients = Clients::start(Product::Etcd, &addresses, &FULL)?;
    tokio::time::sleep(WARM_UP + WINDOW).await;
    let window = clients.acks.now() - WARM_UP;
    let writes = clients.acks.since(WARM_UP);
    ensure!(
        writes > 0,
        "no put of {} clients was acknowledged",
        FULL.clients
    );
    Ok(Speed {
        ping: median(&pings),
        put: median(&puts),
        get: median(&gets),
        puts_per_second: writes as f64 / window.as_secs_f64(),
    })
}

/// Writes to all clusters at the same time.
async fn keep_writing(clusters: &[Measured], habits: &Habits, duration: Duration) -> Result<()> {
    if duration.is_zero() {
        return Ok(());
    }
    let stall = Stall::start();
    let start = |cluster: &Measured| {
        Clients::start(Product::Etcd, &cluster.system.etcd_addresses(), habits)
    };
    let loads = clusters.iter().map(start).collect::<Result<Vec<_>>>()?;
    tokio::time::sleep(duration).await;
    let stalled = stall.take();
    for (Measured { name, .. }, Clients { acks, .. }) in clusters.iter().zip(&loads) {
        let writes = acks.since(Duration::ZERO);
        ensure!(writes > 0, "{name} acknowledged no write in {duration:?}");
        println!(
            "{name}: {writes} writes in {duration:?}, longest time without one {}; \
             the machine stalled for at most {stalled:.0?}",
            seconds(acks.longest_gap(Duration::ZERO, duration).length)
        );
    }
    Ok(())
}
