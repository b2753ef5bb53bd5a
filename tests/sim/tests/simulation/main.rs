//! The deterministic simulation, seed by seed.
//!
//! `SEEDS=100` runs that many, `SEED=7` only that one, `SIM_TRACE=1` prints every event,
//! `SIM_LOG=openraft=info,quorate_coord=info` what the replicas log.
#![allow(clippy::unwrap_used)]

mod clocks;
mod crashes;
mod dead_nodes;
mod drains;
mod etcd;
mod event_times;
mod orders;
mod regressions;
mod restores;
mod suspensions;

use std::time::Duration;

use quorate_sim::runner::run_all;
use quorate_sim::{Plan, Report, Sabotage, run, run_copies, run_minority};

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text} is no number")),
    )
}

fn jobs() -> usize {
    std::thread::available_parallelism().map_or(1, |n| n.get())
}

/// Prints what the replicas log, if `SIM_LOG` is set. It has no times, because these would not be simulated ones.
fn log() {
    if let Ok(filter) = std::env::var("SIM_LOG") {
        // Another test may have installed it already.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .without_time()
            .with_writer(std::io::stderr)
            .try_init();
    }
}

// Rules 2.10, 6.1, 6.5, 10.5
#[test]
fn seeds_pass() {
    log();
    let seeds: Vec<u64> = match number("SEED") {
        Some(seed) => vec![seed],
        None => (1..=number("SEEDS").unwrap_or(10)).collect(),
    };
    let plans: Vec<Plan> = seeds.iter().copied().map(Plan::of).collect();
    let reports = run_all(&plans, jobs(), |report, took| {
        println!("{}", report.tell(took))
    });
    let of = |wrong: &dyn Fn(&Report) -> bool| -> Vec<u64> {
        let mut seeds: Vec<u64> = reports
            .iter()
            .filter(|r| wrong(r))
            .map(|r| r.seed)
            .collect();
        seeds.sort_unstable();
        seeds
    };
    let failed = of(&|report| !report.violations.is_empty());
    let void = of(&|report| report.void().is_some());
    println!(
        "{} seeds: {} failed {failed:?}, {} void {void:?}",
        seeds.len(),
        failed.len(),
        void.len()
    );
    assert!(failed.is_empty(), "seeds {failed:?} found violations");
    // A void seed proves nothing; most must prove something.
    assert!(
        void.len() * 2 <= seeds.len(),
        "too many void seeds: {void:?}"
    );
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let plan = Plan {
        faults: Duration::from_secs(20),
        ..Plan::of(5)
    };
    let first = run(plan);
    let second = run(plan);
    assert!(first.events > 1000);
    assert_eq!(first, second);
    let other = run(Plan { seed: 6, ..plan });
    assert_ne!(first.trace_hash, other.trace_hash);
}

/// Runs seeds with a planted bug, as many at once as there are processors, until one finds it. Returns the violation.
fn finds(sabotage: Sabotage, seeds_max: u64) -> String {
    let planted = |seed| Plan {
        sabotage: Some(sabotage),
        ..Plan::of(seed)
    };
    let plans: Vec<Plan> = (1..=seeds_max).map(planted).collect();
    let found = plans.chunks(jobs()).find_map(|plans| {
        let reports = run_all(plans, jobs(), |report, took| {
            println!("{sabotage:?}: {}", report.tell(took));
        });
        reports.into_iter().flat_map(|it| it.violations).next()
    });
    found.unwrap_or_else(|| panic!("{sabotage:?} was not found by {seeds_max} seeds"))
}

#[test]
fn a_disk_that_forgets_synced_data_is_found() {
    finds(Sabotage::ForgetSynced, 5);
}

#[test]
fn an_empty_replica_that_keeps_its_id_is_found() {
    let violation = finds(Sabotage::KeptId, 30);
    assert!(violation.contains("has forgotten its vote"), "{violation}");
}

#[test]
fn a_data_node_that_does_not_count_its_rows_is_found() {
    finds(Sabotage::UncountedRows, 30);
}

#[test]
fn copied_and_rolled_back_disks_never_mix_two_histories() {
    for seed in 1..=5 {
        assert_eq!(run_copies(Plan::of(seed)), [""; 0], "seed {seed}");
    }
}

#[test]
fn a_replaced_leader_serves_no_member_that_still_reaches_it() {
    for seed in 1..=3 {
        assert_eq!(run_minority(Plan::of(seed)), [""; 0], "seed {seed}");
    }
}
