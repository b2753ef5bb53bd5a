//! The findings of `quorate doctor` about the cluster itself.

mod milvus;

use std::time::Duration;

use quorate_coord::Coordinator;
use quorate_coord::alarm::Alarm;
use quorate_coord::milvus::doctor::{
    CHECKPOINT_LAG_MAX, Check, EXAMPLES_MAX, find_sessions, format_age,
};
use quorate_etcd::inspect::lease_text;
use quorate_meta::Ts;
use quorate_rpc::proto::quorate::admin::ReplicaState;
use quorate_rpc::proto::quorate::doctor::{ExamineResponse, Finding};
use tonic::Status;

use super::{replica_list, running_out};
use crate::monitor::differing_settings;
use crate::replica::host::Host;

pub(crate) use milvus::MilvusExamination;

const CRITICAL: &str = "critical";
const WARNING: &str = "warning";

/// A finding, if there are occurrences.
fn finding(
    [check, severity, problem, advice]: [&str; 4],
    mut examples: Vec<String>,
) -> Option<Finding> {
    let count = examples.len() as u64;
    examples.truncate(EXAMPLES_MAX);
    (count > 0).then(|| Finding {
        check: check.to_owned(),
        severity: severity.to_owned(),
        problem: problem.to_owned(),
        advice: advice.to_owned(),
        count,
        examples,
    })
}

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
fn alarms(replicas: &[ReplicaState]) -> impl Iterator<Item = Finding> {
    let all = Alarm::ALL.into_iter();
    all.filter(|alarm| *alarm != Alarm::SettingsDiffer)
        .filter_map(|alarm| {
            let name = alarm.name();
            let texts = replicas.iter().flat_map(|replica| {
                let own = replica
                    .alarms
                    .iter()
                    .filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
                own.map(|text| format!("replica {}: {text}", replica.node_id))
            });
            let severity = match alarm {
                Alarm::ReadOnly | Alarm::FilesMissing | Alarm::BackupUnverified => CRITICAL,
                _ => WARNING,
            };
            let (check, problem) = (
                format!("alarm-{name}"),
                format!("the alarm {name} is active"),
            );
            let advice = format!(
                "Follow the message, or look up {name} in troubleshooting.md of the manual"
            );
            finding([&check, severity, &problem, &advice], texts.collect())
        })
}

/// Channels of Milvus whose checkpoints are far behind, while this cluster is its DataCoord.
fn checkpoints(coordinator: &Coordinator) -> Option<Finding> {
    if !coordinator.settings().mode.is_milvus() {
        return None;
    }
    let state = coordinator.state();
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

/// Milvus sessions that are renewed without a sidecar from Milvus's own address. Any other address may be a load
/// balancer's.
async fn direct_sessions(
    host: &Host,
    coordinator: &Coordinator,
) -> Result<Option<Finding>, Status> {
    let mut sessions = find_sessions(coordinator)
        .await
        .map_err(|error| error.to_grpc())?;
    if sessions.is_empty() {
        return Ok(None);
    }
    let clients = host
        .lease_clients(sessions.iter().map(|it| it.lease).collect())
        .await?;
    sessions.retain(|session| {
        let client = clients.get(&lease_text(session.lease));
        client.is_some_and(|client| !session.host.is_empty() && client.direct_ip == session.host)
    });
    Ok(finding(
        [
            "milvus-without-sidecar",
            WARNING,
            "Milvus connects to the replicas directly, so it can lose its sessions when a replica's machine is lost",
            "Run `quorate sidecar` beside each Milvus process; see sidecar.md in the manual",
        ],
        sessions
            .iter()
            .map(|it| format!("{} at {}", it.key, it.host))
            .collect(),
    ))
}

/// Adds what the backup's alarms do not cover.
fn examine_backup(
    coordinator: &Coordinator,
    findings: &mut Vec<Finding>,
    not_checked: &mut Vec<String>,
) {
    let Some(status) = coordinator.backup().status() else {
        not_checked.push(match coordinator.state().is_drill() {
            true => "the backup: this cluster is a drill, which makes none".to_owned(),
            false => "the backup's age: quorate.snapshot.target is not set".to_owned(),
        });
        return;
    };
    let alarms = coordinator.backup().alarms();
    if !status.problem.is_empty() && alarms.behind.is_none() && alarms.foreign.is_none() {
        not_checked.push(format!("whether the backup is current: {}", status.problem));
    }
    if status.verified_ms == 0 {
        not_checked
            .push("whether the backup restores: no test restore has succeeded yet".to_owned());
    }
    let declined = Some(status.verification_problem)
        .filter(|it| !it.is_empty() && alarms.unverified.is_none());
    findings.extend(finding(
        [
            "backup-not-tested",
            WARNING,
            "no replica can run the test restore of the backup",
            "Add disk space or memory, or run `quorate snapshot verify` on another machine",
        ],
        declined.into_iter().collect(),
    ));
}

/// Checks the cluster as this replica sees it. Only operators learn of tokens.
///
/// # Errors
/// This replica belongs to no cluster, or cannot serve reads.
pub(crate) async fn examine(host: &Host, for_operators: bool) -> Result<ExamineResponse, Status> {
    let coordinator = host.coordinator()?;
    let expiring = running_out::list(host, for_operators).await?.running_out;
    let replicas = replica_list::list(host).replicas;
    let mut response = ExamineResponse::default();
    let (findings, not_checked) = (&mut response.findings, &mut response.not_checked);
    let is_serving = coordinator.is_leading();
    findings.extend(finding(
        [
            "replicas",
            if is_serving { WARNING } else { CRITICAL },
            if is_serving { "replicas are down or not ready" } else { "the cluster has no leader" },
            if is_serving {
                "Read their logs and start them. Replace a lost replica with `quorate member remove` and `member add`"
            } else {
                "Read their logs and start them. If a majority is lost permanently, stop a surviving replica and run \
                 `quorate recover`; see \"Lost quorum\" in restore.md of the manual"
            },
        ],
        replicas.iter().filter_map(unhealthy).collect(),
    ));
    findings.extend(alarms(&replicas));
    let differing = host.replica().map(|own| differing_settings(host, &own));
    findings.extend(finding(
        [
            "settings-differ",
            WARNING,
            "settings differ between replicas, so a failover changes the cluster's behavior",
            "Use the same values on all replicas, and run `quorate config reload` or finish the rolling restart",
        ],
        differing.into_iter().flatten().map(|(_, text)| text).collect(),
    ));
    for [kind, problem, advice] in [
        [
            "certificate",
            "certificates expire within 30 days",
            "Replace the files; replicas reload them",
        ],
        [
            "token",
            "tokens expire within 30 days",
            "Replace them using `quorate tokens create`, or revoke them",
        ],
        [
            "disk",
            "disks fill up within 30 days",
            "Add disk space, or find the growing prefix with `quorate keys`",
        ],
        [
            "backup",
            "the last snapshot is too old",
            "Check the backup target with `quorate snapshot list`",
        ],
    ] {
        let own = expiring.iter().filter(|it| it.kind == kind);
        let severity = if own.clone().any(|it| it.days_left < 0) && kind != "token" {
            CRITICAL
        } else {
            WARNING
        };
        findings.extend(finding(
            [kind, severity, problem, advice],
            own.map(|it| it.text.clone()).collect(),
        ));
    }
    findings.extend(checkpoints(&coordinator));
    if is_serving && replicas.len() > 1 {
        match direct_sessions(host, &coordinator).await {
            Ok(found) => findings.extend(found),
            Err(status) => {
                not_checked.push(format!("whether Milvus has sidecars: {}", status.message()))
            }
        }
    }
    if is_serving {
        examine_backup(&coordinator, findings, not_checked);
    } else {
        not_checked.push("cluster-wide alarms and the backup: only a leader knows them".to_owned());
    }
    findings.sort_by_key(|it| it.severity != CRITICAL);
    let told = host
        .replica()
        .map(|own| own.health().told())
        .unwrap_or_default();
    for (id, _) in told.iter().filter(|(_, (_, it))| it.settings.is_none()) {
        not_checked.push(format!(
            "the settings of replica {id}: it runs an earlier release"
        ));
    }
    if !for_operators {
        not_checked.push("the expiry of tokens: it requires the role operator".to_owned());
    }
    Ok(response)
}
