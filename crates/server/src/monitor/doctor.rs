//! The findings of `quorate doctor` about the cluster itself.

pub(crate) mod milvus;

use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_coord::milvus::doctor::Severity::{self, Critical, Warning};
use quorate_coord::milvus::doctor::{
    CHECKPOINT_LAG_MAX, Check, EXAMPLES_MAX, find_sessions, format_age,
};
use quorate_etcd::inspect::lease_text;
use quorate_leadership::Consistency;
use quorate_meta::Ts;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::admin::ReplicaState;
use quorate_rpc::proto::quorate::doctor::{ExamineResponse, Finding};
use tonic::Status;

use super::settings::differing_settings;
use super::{Monitor, status};
use super::{replica_list, running_out};
use crate::replica::Replica;
use crate::replica::host::Host;

/// The fixed parts of a finding: the name of the check, its severity, and the text for the operator.
struct Problem<'a> {
    check: &'a str,
    severity: Severity,
    text: &'a str,
    advice: &'a str,
}

impl Problem<'_> {
    /// A finding, if the problem has any occurrences.
    fn found(self, occurrences: impl IntoIterator<Item = String>) -> Option<Finding> {
        let mut examples: Vec<String> = occurrences.into_iter().collect();
        let count = examples.len() as u64;
        examples.truncate(EXAMPLES_MAX);
        (count > 0).then(|| Finding {
            check: self.check.to_owned(),
            severity: self.severity.name().to_owned(),
            problem: self.text.to_owned(),
            advice: self.advice.to_owned(),
            count,
            examples,
        })
    }
}

const NO_LEADER: Problem = Problem {
    check: "replicas",
    severity: Critical,
    text: "the cluster has no leader",
    advice: "Read their logs and start them. If a majority is lost permanently, stop a surviving replica and run \
             `quorate recover`; see \"Lost quorum\" in restore.md of the manual",
};
const REPLICAS_DOWN: Problem = Problem {
    check: "replicas",
    severity: Warning,
    text: "replicas are down or not ready",
    advice: "Read their logs and start them. Replace a lost replica with `quorate member remove` and `member add`",
};
const SETTINGS_DIFFER: Problem = Problem {
    check: "settings-differ",
    severity: Warning,
    text: "settings differ between replicas, so a failover changes the cluster's behavior",
    advice: "Use the same values on all replicas, and run `quorate config reload` or finish the rolling restart",
};
const NO_SIDECAR: Problem = Problem {
    check: "milvus-without-sidecar",
    severity: Warning,
    text: "Milvus connects to the replicas directly, so it can lose its sessions when a replica's machine is lost",
    advice: "Run `quorate sidecar` beside each Milvus process; see sidecar.md in the manual",
};
const BACKUP_NOT_TESTED: Problem = Problem {
    check: "backup-not-tested",
    severity: Warning,
    text: "no replica can run the test restore of the backup",
    advice: "Add disk space or memory, or run `quorate snapshot verify` on another machine",
};
/// One problem for each kind of deadline. It is only a warning until the deadline has passed.
const DEADLINES: [Problem; 4] = [
    Problem {
        check: "certificate",
        severity: Critical,
        text: "certificates expire within 30 days",
        advice: "Replace the files; replicas reload them",
    },
    Problem {
        check: "token",
        severity: Warning,
        text: "tokens expire within 30 days",
        advice: "Replace them using `quorate tokens create`, or revoke them",
    },
    Problem {
        check: "disk",
        severity: Critical,
        text: "disks fill up within 30 days",
        advice: "Add disk space, or find the growing prefix with `quorate keys`",
    },
    Problem {
        check: "backup",
        severity: Critical,
        text: "the last snapshot is too old",
        advice: "Check the backup target with `quorate snapshot list`",
    },
];

fn unhealthy(replica: &ReplicaState) -> Option<String> {
    let ReplicaState {
        node_id,
        client_address,
        health,
        health_reason,
        ..
    } = replica;
    let problem = match &**health {
        _ if !replica.answers => "is not responding".to_owned(),
        "" | "ready" => return None,
        _ => format!("is not ready ({health}): {health_reason}"),
    };
    Some(format!("replica {node_id} at {client_address} {problem}"))
}

/// One finding for each alarm, except those that other findings cover.
fn alarms(host: &Host, replica: &Replica, replicas: &[ReplicaState]) -> Vec<Finding> {
    let (own, others) = (status::health(host).alarms, replica.health().peer_reports());
    let texts_of = |id: MemberId, alarm: Alarm| -> Vec<&String> {
        if id == replica.identity().node_id {
            let own = own.iter().filter(|(raised, _)| *raised == alarm);
            return own.map(|(_, text)| text).collect();
        }
        let reported = others.get(&id).into_iter().flat_map(|(_, it)| &it.alarms);
        let reported = reported.filter(|it| it.name == alarm.name());
        reported.map(|it| &it.text).collect()
    };
    let finding = |&alarm: &Alarm| {
        let name = alarm.name();
        let problem = Problem {
            check: &format!("alarm-{name}"),
            severity: match alarm {
                Alarm::SettingsDiffer => return None,
                Alarm::ReadOnly
                | Alarm::QuotaFull
                | Alarm::FilesMissing
                | Alarm::BackupUnverified => Critical,
                _ => Warning,
            },
            text: &format!("the alarm {name} is active"),
            advice: &format!(
                "Follow the message, or look up {name} in troubleshooting.md of the manual"
            ),
        };
        let responding = replicas.iter().filter(|it| it.answers);
        problem.found(responding.flat_map(|ReplicaState { node_id, .. }| {
            let texts = texts_of(MemberId(*node_id), alarm).into_iter();
            texts.map(move |text| format!("replica {node_id}: {text}"))
        }))
    };
    Alarm::ALL.iter().filter_map(finding).collect()
}

/// Finds channels whose checkpoints are far behind, if this cluster is Milvus's DataCoord.
fn checkpoints(replica: &Replica) -> Option<Finding> {
    if !replica.coordinator().settings().mode.is_milvus() {
        return None;
    }
    let state = replica.node().state();
    let channels = state.channels().filter(|it| it.dropped_at.is_none());
    let mut behind = channels.filter_map(|channel| {
        let lag_ms = state
            .now()
            .ms()
            .saturating_sub(Ts(channel.checkpoint.as_ref()?.ts).ms());
        let is_behind = Duration::from_millis(lag_ms) > CHECKPOINT_LAG_MAX;
        is_behind.then(|| format!("{} is {} behind", channel.name, format_age(lag_ms)))
    });
    let examples: Vec<String> = behind.by_ref().take(EXAMPLES_MAX).collect();
    let count = (examples.len() + behind.count()) as u64;
    (count > 0).then(|| Check::CheckpointBehind.finding(count, examples))
}

/// Finds Milvus sessions whose leases are renewed without a sidecar, directly from the session's own host. Other source
/// addresses are ignored, because they may belong to a load balancer.
async fn direct_sessions(replica: &Replica) -> Result<Option<Finding>, Status> {
    let mut sessions = find_sessions(&**replica.coordinator())
        .await
        .map_err(|error| error.to_grpc())?;
    if sessions.is_empty() {
        return Ok(None);
    }
    let clients = replica
        .lease_clients(sessions.iter().map(|it| it.lease).collect())
        .await;
    sessions.retain(|session| {
        let client = clients.get(&lease_text(session.lease));
        client.is_some_and(|client| !session.host.is_empty() && client.direct_ip == session.host)
    });
    let sessions = sessions.iter();
    Ok(NO_SIDECAR.found(sessions.map(|it| format!("{} at {}", it.key, it.host))))
}

/// Adds the backup problems that no alarm covers.
fn examine_backup(replica: &Replica, findings: &mut Vec<Finding>, not_checked: &mut Vec<String>) {
    let Some(status) = replica.backup().status() else {
        not_checked.push(match replica.node().state().is_drill() {
            true => "the backup: this cluster is a drill, which makes none".to_owned(),
            false => "the backup's age: quorate.snapshot.target is not set".to_owned(),
        });
        return;
    };
    let alarms = replica.backup().alarms();
    if !status.problem.is_empty() && alarms.behind.is_none() && alarms.foreign.is_none() {
        not_checked.push(format!("whether the backup is current: {}", status.problem));
    }
    if status.verified_ms == 0 {
        not_checked
            .push("whether the backup restores: no test restore has succeeded yet".to_owned());
    }
    let declined = Some(status.verification_problem)
        .filter(|it| !it.is_empty() && alarms.unverified.is_none());
    findings.extend(BACKUP_NOT_TESTED.found(declined));
}

/// Checks the cluster as this replica sees it. Token expiry is checked only if `for_operators` is set.
///
/// # Errors
/// This replica belongs to no cluster, or cannot serve reads.
pub(crate) async fn examine(
    monitor: &Monitor,
    for_operators: bool,
    consistency: Consistency,
) -> Result<ExamineResponse, Status> {
    let (host, replica) = (&monitor.host, monitor.host.member()?);
    let deadlines = running_out::list(monitor, for_operators, consistency).await?;
    let replicas = replica_list::list(monitor).replicas;
    let mut response = ExamineResponse::default();
    let (findings, not_checked) = (&mut response.findings, &mut response.not_checked);
    let is_serving = replica.node().is_leading();
    let down = if is_serving { REPLICAS_DOWN } else { NO_LEADER };
    findings.extend(down.found(replicas.iter().filter_map(unhealthy)));
    findings.extend(alarms(host, replica, &replicas));
    let differing = differing_settings(host, replica).into_iter();
    findings.extend(SETTINGS_DIFFER.found(differing.map(|(_, text)| text)));
    for mut problem in DEADLINES {
        let kind = problem.check;
        let near = deadlines.running_out.iter().filter(|it| it.kind == kind);
        if near.clone().all(|it| it.days_left >= 0) {
            problem.severity = Warning;
        }
        findings.extend(problem.found(near.map(|it| it.text.clone())));
    }
    findings.extend(checkpoints(replica));
    if is_serving && replicas.len() > 1 {
        match direct_sessions(replica).await {
            Ok(found) => findings.extend(found),
            Err(status) => {
                not_checked.push(format!("whether Milvus has sidecars: {}", status.message()))
            }
        }
    }
    if is_serving {
        examine_backup(replica, findings, not_checked);
    } else {
        not_checked.push("cluster-wide alarms and the backup: only a leader knows them".to_owned());
    }
    findings.sort_by_key(|it| it.severity != Critical.name());
    let reports = replica.health().peer_reports();
    for (id, _) in reports.iter().filter(|(_, (_, it))| it.settings.is_none()) {
        not_checked.push(format!(
            "the settings of replica {id}: it runs an earlier release"
        ));
    }
    if !for_operators {
        not_checked.push("the expiry of tokens: it requires the role operator".to_owned());
    }
    Ok(response)
}
