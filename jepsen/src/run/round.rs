//! One round: faults are made in a healthy cluster under load and undone, and the cluster must recover.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::history::History;
use crate::nemesis::{Aim, Fault, Kind, Rig, View, Violation, plan};
use crate::rows::Rows;
use crate::stall::Stall;
use crate::summary::Round;
use crate::wait::PATIENCE;
use crate::watch::Watch;
use crate::workload::Load;

/// Operations that must be acknowledged before a fault, or the fault proves nothing. This is not a rate, because that
/// depends on the machine.
const OPERATIONS_MIN: f64 = 100.0;
/// Time between two counts.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How long the clients may take for them.
const OPERATIONS_TIMEOUT: Duration = Duration::from_secs(20);
/// How long faults last, in milliseconds. Elections take some hundred milliseconds.
pub const HOLD_MS: Range<u64> = 2000..5000;
/// The same for short runs.
pub const SHORT_HOLD_MS: Range<u64> = 1500..2500;
/// How long the replicas may go without progress while they catch up, and how long it may then take until every kind of
/// operation works at each of them.
const CALM_TIMEOUT: Duration = Duration::from_secs(10);

/// Half of the shortest election timeout: if programs wait longer for a processor, elections fail.
const STALL_MAX: Duration = Duration::from_millis(100);
/// The duration of a sync at which a replica treats its disk as stalled. It must cope with quicker ones.
const SYNC_MAX: Duration = Duration::from_secs(2);

/// All parts of a run. Fields are dropped in order: the load first, the hosts last.
pub struct Stage {
    pub load: Load,
    /// The soak; none after it was judged.
    pub rows: Option<Rows>,
    pub watch: Watch,
    pub rig: Rig,
    pub history: Arc<History>,
    pub stall: Stall,
    /// How long faults last.
    pub hold_ms: Range<u64>,
    /// Where clients reach the replicas.
    pub addresses: Vec<String>,
}

impl Stage {
    /// Makes faults of these kinds together, undoes them and waits until the cluster has recovered.
    ///
    /// # Errors
    /// The cluster does not recover at all.
    pub async fn round(&mut self, kinds: &[Kind], aim: Aim, rng: &mut StdRng) -> Result<Round> {
        // Drawn before any waiting, so that a seed always gives the same choices.
        let hold = Duration::from_millis(rng.random_range(self.hold_ms.clone()));
        let before = self.watch.wait_for_leader(PATIENCE).await?;
        let (rate, is_busy) = self.busy().await;
        let view = View {
            replicas: self.rig.cluster.len(),
            nodes: self.rig.nodes(),
            leader: before.index,
        };
        let mut faults: Vec<_> = kinds
            .iter()
            .map(|kind| plan(*kind, aim, view, rng))
            .collect();
        faults.sort_by_key(Fault::rank);
        let whom: Vec<&str> = faults.iter().map(|fault| fault.whom.as_str()).collect();
        let kinds: Vec<Kind> = faults.iter().map(|fault| fault.kind).collect();
        let names: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
        let (whom, names) = (whom.join(", "), names.join(" + "));
        self.history.nemesis(&format!("{names}: {whom}"));
        let from = self.history.now();
        let mut healed = from;
        let history = self.history.clone();
        self.load.read_directly(!kinds.contains(&Kind::Takeover));
        self.stalled();
        let told = self.rig.endure(&faults, hold, || healed = history.now());
        let mut trouble = Vec::new();
        let told = told.await.unwrap_or_else(|error| {
            trouble.push(format!("{names}: {error:#}"));
            vec![Err("it went wrong".to_owned()); kinds.len()]
        });
        self.history.nemesis("undone");
        self.load.read_directly(true);

        let mut void = None;
        let stalled = self.stalled();
        for violation in self.rig.take_violations() {
            match (violation, &stalled) {
                (Violation::Availability(what), Some(stalled)) => {
                    void = Some(format!("{stalled}; {what}"))
                }
                (Violation::Availability(what) | Violation::Safety(what), _) => {
                    trouble.push(format!("{names}: {what}"))
                }
            }
        }
        if let Err(error) = self.recover().await {
            let what = format!("not calm after {names}: {error:#}");
            match self.stalled() {
                Some(stalled) => void = Some(format!("{stalled}; {what}")),
                None => trouble.push(what),
            }
        }
        let calm = self.history.now();
        let gap = self.history.longest_gap(from);
        for index in 0..self.addresses.len() {
            if let Err(error) = self.rig.cluster.must_run(index) {
                trouble.push(format!("after {names}: {error:#}"));
            }
        }
        let after = self.watch.wait_for_leader(CALM_TIMEOUT).await.ok();
        self.load.read_back().await?;
        if let Some(wrong) = self.rows.as_ref().and_then(Rows::wrong) {
            trouble.push(format!("rows, after {names}: {wrong}"));
        }
        let (mut proofs, mut reasons, mut unproved) = (Vec::new(), Vec::new(), Vec::new());
        for (kind, told) in kinds.iter().zip(told) {
            match told {
                Ok(proof) => proofs.push(proof),
                Err(reason) => {
                    reasons.push(reason);
                    unproved.push(kind.name().to_owned());
                }
            }
        }
        if proofs.is_empty() {
            void = Some(reasons.join("; "));
        }
        proofs.extend(reasons.iter().map(|reason| format!("VOID: {reason}")));
        if !is_busy {
            void = Some(format!("only {rate:.0} operations a second before it"));
        }
        Ok(Round {
            kinds: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
            unproved,
            whom,
            from,
            healed,
            calm,
            rate,
            gap,
            before,
            after,
            proof: proofs.join("; "),
            void,
            trouble,
        })
    }

    async fn recover(&self) -> Result<()> {
        let cluster = &self.rig.cluster;
        cluster.wait_while_catching_up(CALM_TIMEOUT).await?;
        self.load.everywhere(&self.addresses, CALM_TIMEOUT).await
    }

    /// Describes how the machine stalled since the last call, if that could explain an outage.
    fn stalled(&self) -> Option<String> {
        let (stalled, sync) = (self.stall.take(), self.stall.take_sync());
        (stalled > STALL_MAX || sync > SYNC_MAX).then(|| {
            format!("the machine itself stood still for {stalled:.1?}, its disk for {sync:.1?}")
        })
    }

    /// Waits until enough operations are acknowledged. Returns their rate, and whether they came in time.
    async fn busy(&self) -> (f64, bool) {
        let (started, from) = (Instant::now(), self.history.now());
        loop {
            tokio::time::sleep(COUNT_INTERVAL).await;
            let (rate, waited) = (self.history.rate(from), started.elapsed());
            let is_busy = rate * waited.as_secs_f64() >= OPERATIONS_MIN;
            if is_busy || waited > OPERATIONS_TIMEOUT {
                return (rate, is_busy);
            }
        }
    }
}
