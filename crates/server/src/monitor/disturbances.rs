//! Records what can cause an election: members that are down, slow WAL syncs, and pauses of this process. Replicas
//! exchange these records with their health, so that the doctor can explain an election after the fact.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_replica::clock::{Clocks, SystemClock};
use quorate_rpc::proto::quorate::peer::disturbance::Kind;
use quorate_rpc::proto::quorate::peer::{Disturbance, Disturbances};
use quorate_runtime::millis;
use tokio::time::Instant;

use super::{Monitor, Replica, outage};

/// How long a disturbance is kept, and how far back the doctor looks.
pub(super) const PERIOD: Duration = Duration::from_secs(3600);
const INTERVAL: Duration = Duration::from_millis(100);
/// Observations that are at most this far apart belong to one disturbance.
const SAME_MS: u64 = 50;
const KEPT_MAX: usize = 64;

/// This replica's observations.
#[derive(Debug, Default)]
pub(crate) struct DisturbanceLog(Mutex<Vec<Disturbance>>);

impl DisturbanceLog {
    /// Records a disturbance that lasted for `took` until `now_ms`, or extends the one that it continues.
    fn record(&self, kind: Kind, node_id: u64, took: Duration, now_ms: u64) {
        let from_ms = now_ms.saturating_sub(millis(took));
        let mut recent = self.0.lock();
        let same = |it: &&mut Disturbance| (it.kind(), it.node_id) == (kind, node_id);
        if let Some(last) = recent.iter_mut().rfind(same)
            && from_ms <= last.until_ms + SAME_MS
        {
            last.until_ms = now_ms;
            return;
        }
        recent.retain(|it| it.until_ms + millis(PERIOD) > now_ms);
        if recent.len() >= KEPT_MAX {
            // A short pause is the least likely to have caused an election.
            let weight = |it: &Disturbance| (it.kind() != Kind::Pause, length_ms(it));
            let least = (0..recent.len()).min_by_key(|at| weight(&recent[*at]));
            recent.remove(least.unwrap_or_default());
        }
        recent.push(Disturbance {
            kind: kind.into(),
            node_id,
            from_ms,
            until_ms: now_ms,
        });
    }

    /// The observations as this replica reports them to the others.
    pub(crate) fn report(&self, replica: &Replica) -> Disturbances {
        let now_ms = SystemClock.now_ms();
        let mut recent = self.0.lock();
        recent.retain(|it| it.until_ms + millis(PERIOD) > now_ms);
        Disturbances {
            started_ms: now_ms.saturating_sub(millis(replica.started_ago())),
            recent: recent.clone(),
        }
    }
}

pub(super) fn length_ms(disturbance: &Disturbance) -> u64 {
    disturbance.until_ms.saturating_sub(disturbance.from_ms)
}

/// The reports of all replicas that respond, by node ID. Earlier releases report `None`.
pub(super) fn of_all(monitor: &Monitor, replica: &Replica) -> BTreeMap<u64, Option<Disturbances>> {
    let others = replica.health().peer_reports().into_iter();
    let others = others.map(|(id, (_, report))| (id.0, report.disturbances.clone()));
    let own = monitor.disturbances.report(replica);
    others
        .chain([(replica.identity().node_id.0, Some(own))])
        .collect()
}

/// Must run on Raft's runtime, whose delays it measures.
pub(super) async fn watch(monitor: &Monitor, replica: &Replica) -> Infallible {
    let (log, own) = (&monitor.disturbances, replica.identity().node_id.0);
    let mut last = Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let step = std::mem::replace(&mut last, Instant::now()).elapsed();
        let (late, now_ms) = (step.saturating_sub(INTERVAL), SystemClock.now_ms());
        if late >= monitor.host.timing().election_min {
            log.record(Kind::Pause, own, late, now_ms);
            outage::note_pause(replica, late);
        } else if let Some(took) = replica.log().sync_times().and_then(|it| it.under_way)
            && took >= monitor.host.config().disk.slow_sync
        {
            // Not after a pause, which makes any sync look slow.
            log.record(Kind::SlowSync, own, took, now_ms);
        }
        for (id, peer) in replica.links().peers() {
            if peer.contact().refused_at.is_some() {
                log.record(Kind::Down, id.0, step, now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observations_are_merged_and_short_pauses_are_evicted_first() {
        let (log, ms) = (DisturbanceLog::default(), Duration::from_millis);
        for now_ms in [1100, 1200, 1300] {
            log.record(Kind::Down, 2, ms(100), now_ms);
        }
        log.record(Kind::Pause, 1, ms(5000), 10_000);
        for second in 20..200 {
            log.record(Kind::Pause, 1, ms(400), second * 1000);
        }
        let lengths: Vec<u64> = log.0.lock().iter().map(length_ms).collect();
        assert_eq!(
            (lengths.len(), &lengths[..3]),
            (KEPT_MAX, &[300, 5000, 400][..])
        );
        log.record(Kind::Down, 2, ms(100), 200_000 + millis(PERIOD));
        assert_eq!(log.0.lock().len(), 1);
    }
}
