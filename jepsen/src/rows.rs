//! The whole life of rows while faults are made: `quorate soak` ingests, flushes, deletes, compacts, indexes and drops
//! them, and knows at any moment which ones a reader must see.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::lab::Programs;
use crate::process::Process;
use crate::store::ObjectStore;
use crate::wait::until_within;

/// Settings of replicas that make all of this happen often and within seconds. Readers keep the 6 s on which the soak
/// relies.
pub const SETTINGS: [(&str, &str); 9] = [
    ("dataCoord.compaction.triggerInterval", "4s"),
    ("dataCoord.compaction.levelzero.triggerInterval", "2s"),
    (
        "dataCoord.compaction.levelzero.forceTrigger.deltalogMinNum",
        "3",
    ),
    ("dataCoord.compaction.clustering.enable", "true"),
    ("dataCoord.gc.interval", "2s"),
    ("dataCoord.gc.scanInterval", "5s"),
    ("dataCoord.gc.dropTolerance", "3s"),
    ("dataCoord.gc.missingTolerance", "12s"),
    ("quorate.gc.condemnGrace", "6s"),
];
/// Collections used at the same time.
const COLLECTIONS: &str = "2";
/// The prefix of their names.
pub const PREFIX: &str = "soak_";
/// The group ID of the soak and its commands, by which a firewall rule can select their packets.
pub const GROUP: u32 = 61_000;
/// How long it may take until all rows are written out, compacted and collected as garbage.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(240);
/// Counters of the soak, each with the least value at which a run proves something.
const NEEDED: [(&str, u64); 3] = [("rows ingested", 500), ("rows deleted", 1), ("looks", 2)];
/// The prefix of a violation in the log.
const WRONG: &str = "WRONG: ";

/// A running soak.
pub struct Rows {
    process: Process,
    report: PathBuf,
}

/// The result of a soak.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    /// How often each thing was done.
    pub counts: BTreeMap<String, u64>,
    /// The violations that it found.
    pub violations: Vec<String>,
    /// Counters that are too low to prove anything.
    pub missing: Vec<String>,
}

impl Rows {
    /// Starts a soak of a cluster that keeps its objects in `store`.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start(
        programs: &Programs,
        endpoints: &[String],
        store: &ObjectStore,
        seed: u64,
        logs: &Path,
    ) -> Result<Self> {
        let report = logs.join("rows.json");
        let args = [
            "--regid",
            &GROUP.to_string(),
            "--keep-groups",
            &programs.quorate.display().to_string(),
            "soak",
            "-o",
            "json",
            "--minutes",
            "1440",
            "--collections",
            COLLECTIONS,
            "--seed",
            &seed.to_string(),
            "--object-store",
            store.url(),
        ];
        let args = args.map(str::to_owned);
        let mut variables = store.variables().to_vec();
        variables.push(("QUORATE_ENDPOINTS".to_owned(), endpoints.join(",")));
        let log = logs.join("rows.log");
        let process = Process::start_apart(Path::new("setpriv"), &args, &variables, &report, &log)?;
        Ok(Self { process, report })
    }

    /// The first violation so far.
    pub fn wrong(&self) -> Option<String> {
        let log = fs::read_to_string(self.process.log()).unwrap_or_default();
        let line = log.lines().find_map(|line| line.strip_prefix(WRONG));
        line.map(str::to_owned)
    }

    /// Ends the soak, waits until all rows are settled and returns the result. Must be called after the last fault.
    ///
    /// # Errors
    /// It does not end in time, or prints no report.
    pub async fn judge(mut self) -> Result<Judgement> {
        self.process.signal(Signal::SIGTERM);
        until_within(SETTLE_TIMEOUT, "all rows are settled", async || {
            Ok(self.process.ended())
        })
        .await?;
        let report = fs::read_to_string(&self.report).context("cannot read what the soak said")?;
        if report.is_empty() {
            let log = fs::read_to_string(self.process.log()).unwrap_or_default();
            let last: Vec<&str> = log.lines().rev().take(3).collect();
            bail!("the soak failed: {}", last.join(" | "));
        }
        judgement(&serde_json::from_str(&report).context("the soak's report is no JSON")?)
    }
}

fn judgement(report: &Value) -> Result<Judgement> {
    let counts = report["counts"].as_object().context("it counts nothing")?;
    let counts: BTreeMap<String, u64> = counts
        .iter()
        .map(|(name, count)| (name.clone(), count.as_u64().unwrap_or_default()))
        .collect();
    let violations = report["violations"].as_array().into_iter().flatten();
    let violations = violations.map(|line| line.as_str().unwrap_or_default().to_owned());
    let missing = NEEDED.iter().filter_map(|(name, least)| {
        let count = counts.get(*name).copied().unwrap_or_default();
        (count < *least).then(|| format!("only {count} {name}"))
    });
    Ok(Judgement {
        violations: violations.collect(),
        missing: missing.collect(),
        counts,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::judgement;

    #[test]
    fn a_soak_that_did_too_little_says_nothing() {
        let report = json!({
            "counts": { "rows ingested": 700, "looks": 1 },
            "violations": ["a row is gone"],
        });
        let judged = judgement(&report).unwrap();
        assert_eq!(judged.violations, ["a row is gone"]);
        assert_eq!(judged.missing, ["only 0 rows deleted", "only 1 looks"]);
        assert!(judgement(&json!({})).is_err());
    }
}
