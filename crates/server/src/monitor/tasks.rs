//! The tasks that every replica runs. Each has its own supervisor, so one that hangs on the disk does not block the
//! others.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_admin::alarm::Alarm;
use quorate_runtime::tasks::run_restarting;
use tokio_util::task::AbortOnDropHandle;

use super::history::sampler;
use super::{
    Monitor, backup, data, disk_space, disturbances, level, log, network, objects, peers,
    replica_events, scrape, settings, space, steer,
};
use crate::membership::{existing_backup, moves};
use crate::replica::host::Host;
use crate::replica::{Replica, divergence, resolved_peers};

/// Samples the sizes of key prefixes in the background runtime, because it reads every key.
async fn sample_key_usage(host: &Host, replica: &Replica) -> Infallible {
    let etcd = replica.etcd().clone();
    in_background(host, async move { etcd.sample_usage().await }).await
}

/// Runs a task in the background runtime, where it cannot delay Raft.
async fn in_background(
    host: &Host,
    task: impl Future<Output = Infallible> + Send + 'static,
) -> Infallible {
    let Err(error) = AbortOnDropHandle::new(host.threads().background.spawn(task)).await;
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}

/// Waits until this process is a cluster member, then monitors it until it must go out of service. Returns the reason.
pub(crate) async fn run(monitor: &Arc<Monitor>) -> String {
    let host = &monitor.host;
    let replica = tokio::select! {
        // Biased, so that an existing member, especially in a drill cluster, never runs the check for an existing
        // backup.
        biased;
        replica = host.wait_replica() => replica,
        never = existing_backup::watch(host) => match never {},
    };
    host.alarms().set(Alarm::BackupFound, None);
    let never = |never: Infallible| match never {};
    tokio::select! {
        reason = run_restarting("disk-room", || disk_space::watch(host, replica)) => reason,
        it = run_restarting("peers-health", || peers::watch(replica)) => never(it),
        it = run_restarting("disk-duty", || steer::watch(monitor, replica)) => never(it),
        it = run_restarting("network", || network::watch(host, replica)) => never(it),
        it = run_restarting("disturbances", || disturbances::watch(monitor, replica)) => never(it),
        it = run_restarting("moved-members", || moves::follow(replica)) => never(it),
        it = run_restarting("leader-changes", || scrape::count_leader_changes(replica)) => never(it),
        it = run_restarting("resolved-peers", || resolved_peers::keep_current(host, replica.links())) => never(it),
        it = run_restarting("disk-space", || space::watch(monitor, replica)) => never(it),
        it = run_restarting("log-size", || log::watch(host, replica)) => never(it),
        it = run_restarting("feature-level", || level::watch(replica)) => never(it),
        it = run_restarting("backup", || in_background(host, backup::watch(monitor.clone(), replica.clone()))) => never(it),
        it = run_restarting("object-store", || objects::watch(host, replica)) => never(it),
        it = run_restarting("replica-events", || replica_events::watch(host, replica)) => never(it),
        it = run_restarting("history", || sampler::watch(monitor, replica)) => never(it),
        it = run_restarting("settings-compare", || settings::watch(host, replica)) => never(it),
        it = run_restarting("key-usage", || sample_key_usage(host, replica)) => never(it),
        reason = run_restarting("promises", || divergence::wait(host, replica)) => reason,
        reason = run_restarting("state-compare", || data::wait_diverged(host, replica)) => reason,
        reason = run_restarting("data-verify", || data::wait_corrupt(host, replica)) => reason,
    }
}
