//! Forecasts what will expire or fill up within 30 days. Each replica checks its own disk and certificates and reports
//! them with its health; the leader adds cluster-wide items.

use std::collections::BTreeSet;

use quorate_admin::{Deadline, SnapshotSchedule};
use quorate_leadership::Consistency;
use quorate_meta::text::bytes;
use quorate_replica::clock::{Clocks, SystemClock};
use quorate_rpc::proto::quorate::admin::{ListRunningOutResponse, RunningOut};
use quorate_rpc::proto::quorate::peer::Disturbances;
use quorate_rpc::tls::{Certificate, TlsCredentials};
use tonic::Status;

use super::history::TREND_SPAN_MIN_MS;
use super::{Monitor, disturbances};
use crate::replica::Replica;

/// The upcoming deadlines of this replica's disk and certificates.
pub(crate) fn here(monitor: &Monitor, replica: &Replica, now_ms: u64) -> Vec<RunningOut> {
    let node = replica.identity().node_id.0;
    let credentials = monitor.host.security().credentials();
    let certificates = credentials.iter().flat_map(TlsCredentials::certificates);
    // The ports may share certificates.
    let mut seen = BTreeSet::new();
    let certificates = certificates.filter(|it| seen.insert((it.file.clone(), it.name.clone())));
    let certificates = certificates.filter_map(|it| certificate(&it, node, now_ms));
    disk(monitor, replica, now_ms)
        .into_iter()
        .chain(certificates)
        .collect()
}

fn certificate(certificate: &Certificate, node: u64, now_ms: u64) -> Option<RunningOut> {
    let deadline = Deadline {
        at_ms: u64::try_from(certificate.expires)
            .unwrap_or(0)
            .saturating_mul(1000),
        now_ms,
    };
    deadline.is_near().then(|| {
        let expires = match deadline.is_past() {
            true => "has expired",
            false => "expires",
        };
        let file = certificate.file.display().to_string();
        let text = format!(
            "the certificate of {:?} in {file} at replica {node} {expires} {}",
            certificate.name,
            deadline.in_words()
        );
        deadline.entry("certificate", node, file, text)
    })
}

/// Reports the data directory's disk if it is nearly full or will be soon.
fn disk(monitor: &Monitor, replica: &Replica, now_ms: u64) -> Option<RunningOut> {
    let node = replica.identity().node_id.0;
    let folder = monitor.host.data_dir().path().display().to_string();
    let free = replica.health().free_bytes();
    if !replica.health().has_disk_space() {
        let left = bytes(free);
        let text = format!("the disk of {folder} at replica {node} is nearly full: {left} left");
        // The time at which the disk filled up is unknown, so use a deadline that has just passed.
        let at_ms = now_ms.saturating_sub(1);
        return Some(Deadline { at_ms, now_ms }.entry("disk", node, folder, text));
    }
    let spare = free.saturating_sub(monitor.host.config().disk.read_only_below);
    let (lasts_ms, daily) = monitor.history.disk_lasts(spare)?;
    let at_ms = now_ms.saturating_add(lasts_ms);
    let deadline = Deadline { at_ms, now_ms };
    deadline.is_near().then(|| {
        let text = format!(
            "the disk of {folder} at replica {node} will be nearly full {}: {} left, decreasing by {} per day",
            deadline.in_words(),
            bytes(free),
            bytes(daily)
        );
        deadline.entry("disk", node, folder, text)
    })
}

/// Lists the deadlines of the whole cluster, most urgent first. Tokens are included only if `for_operators` is set.
///
/// # Errors
/// This replica belongs to no cluster, or the read needs the leader and this replica is not the leader.
pub(crate) async fn list(
    monitor: &Monitor,
    for_operators: bool,
    consistency: Consistency,
) -> Result<ListRunningOutResponse, Status> {
    let replica = monitor.host.member()?;
    let backup = replica.backup();
    let interval = backup.status().and(backup.settings().snapshot.interval());
    let is_scheduled = interval.is_some();
    let snapshots = interval.map(|interval| SnapshotSchedule {
        interval,
        saved_ms: backup.snapshot_saved_ms().unwrap_or(0),
    });
    let of_cluster = replica
        .admin()
        .running_out(for_operators, snapshots, consistency);
    let mut running_out = of_cluster.await.map_err(|error| error.to_grpc())?;
    running_out.extend(monitor.history.latest().running_out.iter().cloned());
    for (_, report) in replica.health().peer_reports().into_values() {
        running_out.extend(report.running_out.iter().cloned());
    }
    running_out.sort_by(|one, other| (one.at_ms, &one.text).cmp(&(other.at_ms, &other.text)));
    let mut not_checked = unmeasured(monitor, replica);
    if !is_scheduled {
        let reason = match replica.node().is_leading() {
            true => "no backup is scheduled",
            false => "only a leader knows it",
        };
        not_checked.push(format!("the age of the last snapshot: {reason}"));
    }
    if !for_operators {
        not_checked.push("the expiry of tokens: it requires the role operator".to_owned());
    }
    Ok(ListRunningOutResponse {
        running_out,
        not_checked,
    })
}

/// The disks and certificates for which there is no forecast.
fn unmeasured(monitor: &Monitor, replica: &Replica) -> Vec<String> {
    let reports = disturbances::of_all(monitor, replica);
    let members = replica.consensus().members().into_iter().map(|(id, _)| id);
    let silent = members.filter(|id| !reports.contains_key(&id.0));
    let mut texts: Vec<String> = silent
        .map(|id| format!("the disk and certificates of replica {id}: it is not responding"))
        .collect();
    let now_ms = SystemClock.now_ms();
    let is_new =
        |report: &Disturbances| now_ms.saturating_sub(report.started_ms) < TREND_SPAN_MIN_MS;
    let new = reports
        .iter()
        .filter(|(_, it)| it.as_ref().is_some_and(is_new));
    let new: Vec<String> = new.map(|(id, _)| format!("replica {id}")).collect();
    if !new.is_empty() {
        let new = new.join(", ");
        texts.push(format!(
            "when the disk fills up on {new}: a forecast needs an hour of uptime"
        ));
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_told_from_a_month_before_its_end_on() {
        let day = 24 * 3600;
        let told = |expires_day: i64| {
            let ending = Certificate {
                file: "host1.pem".into(),
                name: "host1".to_owned(),
                expires: expires_day * day,
                ..Default::default()
            };
            let told = certificate(&ending, 2, 20_000 * day.unsigned_abs() * 1000);
            told.map(|it| (it.days_left, it.text))
        };
        assert_eq!(told(20_031), None);
        let (days, text) = told(20_030).unwrap_or_default();
        assert!(
            days == 30 && text.ends_with("at replica 2 expires in 30 days"),
            "{text}"
        );
        let (days, text) = told(19_995).unwrap_or_default();
        assert!(
            days == -5 && text.ends_with("has expired 5 days ago"),
            "{text}"
        );
    }
}
