//! Runs plans, several at a time, and reports their results.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::{Plan, Report, run};

/// Simulated time below which a seed does not count.
const SIMULATED_MIN: Duration = Duration::from_secs(60);

impl Report {
    /// Why the seed proves too little, although it passed; none if it counts.
    pub fn discounted(&self) -> Option<String> {
        if self.simulated < SIMULATED_MIN {
            return Some(format!("only {:?} simulated", self.simulated));
        }
        self.void()
    }

    /// "ok", "FAILED", or why it does not count.
    pub fn verdict(&self) -> String {
        match self.discounted() {
            _ if !self.violations.is_empty() => "FAILED".into(),
            Some(why) => format!("void: {why}"),
            None => "ok".into(),
        }
    }

    /// The result of the run in one line, followed by its violations.
    pub fn tell(&self, took: Duration) -> String {
        let mut text = format!(
            "seed {:>5}: {:>3} s simulated, {:>2} changes of leader, {:>4} operations, {:>5} rows, \
             {:>6} events in {:>4.1} s, trace {}: {}",
            self.seed,
            self.simulated.as_secs(),
            self.leader_changes,
            self.operations(),
            self.rows,
            self.events,
            took.as_secs_f64(),
            self.trace_hash.get(..16).unwrap_or("none"),
            self.verdict(),
        );
        for violation in &self.violations {
            text.push_str(&format!("\n    {violation}"));
        }
        if !self.violations.is_empty() {
            text.push_str(&format!("\n    again: {}", self.repeat()));
        }
        text
    }
}

/// Runs plans, `jobs` at a time, and calls `done` after each. The reports are in the order of the plans.
pub fn run_all(
    plans: &[Plan],
    jobs: usize,
    done: impl Fn(&Report, Duration) + Sync,
) -> Vec<Report> {
    let queue = Mutex::new(plans.iter().enumerate());
    let reports: Mutex<Vec<(usize, Report)>> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let next = queue.lock().unwrap_or_else(PoisonError::into_inner).next();
                    let Some((at, plan)) = next else { return };
                    let started = Instant::now();
                    let report = run(*plan);
                    done(&report, started.elapsed());
                    let mut all = reports.lock().unwrap_or_else(PoisonError::into_inner);
                    all.push((at, report));
                }
            });
        }
    });
    let mut all = reports.into_inner().unwrap_or_else(PoisonError::into_inner);
    all.sort_by_key(|(at, _)| *at);
    all.into_iter().map(|(_, report)| report).collect()
}

/// Runs plans, `jobs` at a time, until one fails. Returns the first one that does.
pub fn first_failure(plans: &[Plan], jobs: usize) -> Option<Report> {
    plans.chunks(jobs.max(1)).find_map(|plans| {
        let reports = run_all(plans, jobs, |_, _| {});
        reports
            .into_iter()
            .find(|report| !report.violations.is_empty())
    })
}
