//! The results of the large-store benchmark, and its goals.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

/// Name of the phase whose duration has a goal.
pub(super) const RESTART: &str = "restart";

/// The limits. In addition, no election may occur and no request may fail.
pub const GOALS: Goals = Goals {
    p99_ratio: 3.0,
    restart_s: 3.0,
};

/// Upper limits.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Goals {
    /// The other clients' P99 during a phase, divided by that at rest.
    pub p99_ratio: f64,
    /// Time until a killed replica serves a linearizable read.
    pub restart_s: f64,
}

/// The results of the fill.
#[derive(Debug, Default, Serialize)]
pub struct Filled {
    /// Number of keys.
    pub keys: u64,
    /// Total size of their values.
    pub values_mb: f64,
    /// Duration.
    pub seconds: f64,
    /// Overall write rate.
    pub mb_per_s: f64,
    /// Write rate during the first tenth of the bytes.
    pub first_tenth_mb_per_s: f64,
    /// Write rate during the last tenth.
    pub last_tenth_mb_per_s: f64,
    /// Disk usage of the first replica, once it is idle.
    pub disk_mb: f64,
    /// Resident memory of the largest replica at the end of the fill.
    pub memory_mb: f64,
    /// Highest resident memory of any replica until then.
    pub peak_memory_mb: f64,
    /// Whether the term changed.
    pub election: bool,
    /// Number of failed puts, which were retried.
    pub failed: u64,
}

impl fmt::Display for Filled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "fill: {} keys with {:.0} MB in {:.0} s; {:.1} MB/s, first tenth {:.1}, last tenth {:.1}\n\
             disk of a replica {:.0} MB; memory of the largest {:.0} MB, peak {:.0} MB; {}; {} failed requests",
            self.keys,
            self.values_mb,
            self.seconds,
            self.mb_per_s,
            self.first_tenth_mb_per_s,
            self.last_tenth_mb_per_s,
            self.disk_mb,
            self.memory_mb,
            self.peak_memory_mb,
            election_text(self.election),
            self.failed,
        )
    }
}

fn election_text(election: bool) -> &'static str {
    if election { "ELECTION" } else { "no election" }
}

/// Request latency, measured from the scheduled time of each request.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Latency {
    /// Median.
    pub p50_ms: f64,
    /// 99th percentile.
    pub p99_ms: f64,
}

/// The results of one phase.
#[derive(Debug, Serialize)]
pub struct Phase {
    /// What was done.
    pub name: &'static str,
    /// Duration.
    pub seconds: f64,
    /// Latency of the other clients; none if the phase has none.
    pub others: Option<Latency>,
    /// Their P99 divided by that at rest.
    pub p99_ratio: Option<f64>,
    /// Whether the term changed; none if the phase has no other clients.
    pub election: Option<bool>,
    /// Number of failed requests, including those of the other clients.
    pub failed: u64,
    /// Figures that only this phase has.
    pub figures: BTreeMap<&'static str, f64>,
}

impl Phase {
    pub(super) fn new(name: &'static str, duration: Duration) -> Self {
        Self {
            name,
            seconds: duration.as_secs_f64(),
            others: None,
            p99_ratio: None,
            election: None,
            failed: 0,
            figures: BTreeMap::new(),
        }
    }

    pub(super) fn with(mut self, name: &'static str, figure: f64) -> Self {
        self.figures.insert(name, figure);
        self
    }

    /// The phase's own figures on one line.
    pub fn figures_text(&self) -> String {
        let figures = self.figures.iter();
        let figures = figures.map(|(name, figure)| format!("{name} {figure:.1}"));
        figures.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:.2} s", self.name, self.seconds)?;
        if !self.figures.is_empty() {
            write!(f, "; {}", self.figures_text())?;
        }
        if let Some(Latency { p50_ms, p99_ms }) = self.others {
            write!(f, "; other clients' P50 {p50_ms:.1} ms, P99 {p99_ms:.1} ms")?;
        }
        if let Some(ratio) = self.p99_ratio {
            write!(f, " ({ratio:.2} times that at rest)")?;
        }
        if let Some(election) = self.election {
            write!(f, "; {}", election_text(election))?;
        }
        write!(f, "; {} failed requests", self.failed)
    }
}

/// The whole measurement.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Number of replicas.
    pub replicas: usize,
    /// CPUs that replicas and clients share.
    pub cpus: usize,
    /// Request rate of the other clients.
    pub requests_per_s: u32,
    /// The limits.
    pub goals: Goals,
    /// The fill.
    pub fill: Filled,
    /// The phases in order; the first is the baseline.
    pub phases: Vec<Phase>,
}

impl Report {
    /// Whether a request failed or an election occurred. Unlike a latency, neither depends on the machine.
    pub fn has_errors(&self) -> bool {
        let is_faulty = |phase: &Phase| phase.election == Some(true) || phase.failed > 0;
        self.fill.election || self.fill.failed > 0 || self.phases.iter().any(is_faulty)
    }

    /// The goals that were missed.
    pub fn missed(&self) -> Vec<String> {
        let goals = self.goals;
        let mut checks = vec![
            ("election", "fill", self.fill.election),
            ("failed requests", "fill", self.fill.failed > 0),
        ];
        for phase in &self.phases {
            let name = phase.name;
            let disturbed = phase.p99_ratio.is_some_and(|it| it > goals.p99_ratio);
            let slow = name == RESTART && phase.seconds > goals.restart_s;
            checks.extend([
                ("election", name, phase.election == Some(true)),
                ("failed requests", name, phase.failed > 0),
                ("P99", name, disturbed),
                ("duration", name, slow),
            ]);
        }
        let missed = checks.into_iter().filter(|(_, _, missed)| *missed);
        missed
            .map(|(goal, phase, _)| format!("{goal} ({phase})"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missed_goal_is_listed() {
        let mut report = Report {
            replicas: 3,
            cpus: 2,
            requests_per_s: 200,
            goals: GOALS,
            fill: Filled::default(),
            phases: vec![
                Phase::new("listings", Duration::from_secs(30)),
                Phase::new(RESTART, Duration::from_secs(3)),
            ],
        };
        report.phases[0].p99_ratio = Some(3.0);
        assert!(report.missed().is_empty());

        report.phases[0].p99_ratio = Some(3.1);
        assert!(!report.has_errors());
        report.fill.failed = 1;
        assert!(report.has_errors());
        report.phases[1].election = Some(true);
        report.phases[1].seconds = 3.1;
        let expected = [
            "failed requests (fill)",
            "P99 (listings)",
            "election (restart)",
            "duration (restart)",
        ];
        assert_eq!(report.missed(), expected);
    }
}
