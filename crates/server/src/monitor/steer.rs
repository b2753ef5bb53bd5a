//! Measures WAL sync latency, and applies the decisions of `steering` to the Raft node.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_raft_store::MemberId;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::steering::{Outlook, Peer, duty};
use super::{Host, Monitor, Replica};
use crate::metrics;
use crate::replica::disk::is_slow;

const INTERVAL: Duration = Duration::from_millis(100);
/// The interval between probe syncs, which test whether a slow disk has recovered.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between attempts to transfer leadership.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(3);

pub(super) async fn watch(monitor: &Monitor, replica: &Arc<Replica>) -> Infallible {
    let consensus = replica.consensus();
    let health = replica.health();
    let mut probed = Instant::now();
    let mut hand_over: Option<(Instant, JoinHandle<Option<()>>)> = None;
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if check_syncs(&monitor.host, replica) && probed.elapsed() >= PROBE_INTERVAL {
            probed = Instant::now();
            let log = replica.log().clone();
            // The result can be ignored: a failed sync stops the log, and with it the replica.
            tokio::spawn(quorate_runtime::tasks::run_once("disk-probe", async move {
                log.probe().await
            }));
        }
        let duty = duty(&outlook(replica));
        consensus.allow_campaign(duty.campaign);
        health
            .accepts_entries
            .store(duty.accepts_entries, Ordering::Relaxed);
        if duty.read_only.is_some() != consensus.writes_forbidden().is_some() {
            match &duty.read_only {
                Some(reason) => tracing::warn!("read-only: {reason}"),
                None => tracing::info!("accepting writes again"),
            }
        }
        consensus.forbid_writes(duty.read_only);
        let is_due = hand_over.as_ref().is_none_or(|(started, running)| {
            running.is_finished() && started.elapsed() >= HAND_OVER_INTERVAL
        });
        if let Some(successor) = duty.hand_over.filter(|_| is_due) {
            let task = step_down(replica.clone(), successor);
            let running = tokio::spawn(quorate_runtime::tasks::run_once("hand-over", task));
            hand_over = Some((Instant::now(), running));
        }
    }
}

/// Updates the slow-disk flag. Returns whether a probe is needed: the disk is slow and no sync is in progress.
fn check_syncs(host: &Host, replica: &Replica) -> bool {
    let Some(syncs) = replica.log().sync_times() else {
        return false;
    };
    let slow = &replica.health().slow;
    let was_slow = slow.load(Ordering::Relaxed);
    let now_slow = is_slow(was_slow, &syncs, host.config().disk.slow_sync);
    if now_slow != was_slow {
        slow.store(now_slow, Ordering::Relaxed);
        metrics::disk_slow(now_slow);
        if now_slow {
            tracing::warn!(?syncs, "disk-slow: WAL syncs are slow");
        } else {
            tracing::info!("disk-slow cleared");
        }
    }
    now_slow && syncs.under_way.is_none()
}

fn outlook(replica: &Replica) -> Outlook {
    let consensus = replica.consensus();
    let health = replica.health();
    let peers = consensus.other_voters().into_iter().map(|voter| Peer {
        id: voter.id,
        disk: health.report_of(voter.id).map(|report| report.disk),
        matched: voter.matched,
    });
    Outlook {
        id: consensus.node_id(),
        disk: health.disk(),
        out: health.space.lock().0.out,
        voter: consensus.is_voter(),
        leads: consensus.leading_term().is_some(),
        leaderless: replica.leaderless_for(),
        peers: peers.collect(),
    }
}

async fn step_down(replica: Arc<Replica>, successor: MemberId) {
    // An election needs disk writes on a quorum. If it had to wait for this slow disk, there would be no leader to
    // renew leases in the meantime.
    let consensus = replica.consensus();
    if replica.health().disk().slow && !consensus.wait_dispensable(HAND_OVER_INTERVAL).await {
        return;
    }
    let alarms: Vec<String> = super::status::disk_alarms(&replica)
        .into_iter()
        .map(|(alarm, text)| format!("{}: {text}", alarm.name()))
        .collect();
    let alarms = alarms.join("; ");
    tracing::warn!(successor = successor.0, "transferring leadership: {alarms}");
    if let Err(error) = replica.membership().hand_over(successor, &alarms).await {
        tracing::warn!(
            successor = successor.0,
            "failed to transfer leadership: {error}"
        );
    }
}
