//! A crash right after every step of every protocol: of the leader after each kind of command, call and deletion, of
//! the data node after each call. The random faults of the seeds seldom hit the rare steps.
//!
//! `CRASHES=all` crashes after the first, second and fourth step of each kind, at three moments.

use std::time::Duration;

use quorate_sim::Plan;
use quorate_sim::runner::run_all;
use quorate_sim::trap::{COMMANDS, Point, Trap, Victim};

/// Calls to data nodes.
const CALLS: &[&str] = &[
    "compact",
    "compaction state",
    "drop compaction",
    "analyze",
    "query analyses",
    "drop analyses",
    "create index job",
    "query index jobs",
    "drop index jobs",
];

/// Seeds that are tried until one reaches a step.
const TRIES: usize = 8;

/// Times from a step to the crash: nobody has received it, the followers have received it, it is applied.
const MOMENTS: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(2),
    Duration::from_millis(9),
];

fn plan(seed: u64, trap: Trap) -> Plan {
    Plan {
        faults: Duration::from_secs(30),
        nemesis: false,
        wild_clocks: false,
        liar: false,
        trap: Some(trap),
        ..Plan::of(seed)
    }
}

fn traps(all: bool) -> Vec<Trap> {
    let nths: &[u64] = if all { &[1, 2, 4] } else { &[1] };
    let mut points: Vec<(Point, Victim)> = Vec::new();
    for name in COMMANDS {
        points.push((Point::Proposed(name), Victim::Replica));
    }
    for name in CALLS {
        points.push((Point::Called(name), Victim::Replica));
        points.push((Point::Called(name), Victim::DataNode));
    }
    points.push((Point::Proposed("AssignCompaction"), Victim::DataNode));
    points.push((Point::Proposed("FinishCompaction"), Victim::DataNode));
    points.push((Point::Proposed("AssignIndexBuild"), Victim::DataNode));
    points.push((Point::Deleted, Victim::Replica));
    let mut traps = Vec::new();
    for (at, (point, victim)) in points.into_iter().enumerate() {
        for &nth in nths {
            // Each step gets one of the moments in turn, unless all are wanted.
            let one = MOMENTS[at % MOMENTS.len()];
            let moments = MOMENTS.into_iter().filter(|moment| all || *moment == one);
            traps.extend(moments.map(|delay| Trap {
                point,
                nth,
                victim,
                delay,
            }));
        }
    }
    traps
}

#[test]
fn a_crash_behind_any_step_of_a_protocol_loses_nothing() {
    super::log();
    let all = std::env::var("CRASHES").is_ok_and(|value| value == "all");
    let mut plans: Vec<Plan> = (9000..)
        .zip(traps(all))
        .map(|(seed, trap)| plan(seed * 4, trap))
        .collect();
    let mut wrong = Vec::new();
    for _ in 0..TRIES {
        let reports = run_all(&plans, super::jobs(), |report, took| {
            println!("{}", report.tell(took));
        });
        let mut missed = Vec::new();
        for (plan, report) in plans.iter().zip(&reports) {
            if let Some(first) = report.violations.first() {
                wrong.push(format!("seed {}, {:?}: {first}", plan.seed, plan.trap));
            } else if !report.sprung {
                missed.push(Plan {
                    seed: plan.seed + 4000,
                    ..*plan
                });
            }
        }
        plans = missed;
        if plans.is_empty() {
            break;
        }
    }
    let missed = plans
        .iter()
        .map(|plan| format!("never came to {:?}", plan.trap));
    wrong.extend(missed);
    assert!(wrong.is_empty(), "{wrong:#?}");
}
