//! The status of every replica as seen from this one, and whether each can be stopped without blocking writes. It uses
//! the health that replicas exchange once a second, so a request causes no extra load on them.

use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::admin::{ListReplicasResponse, ReplicaState};
use quorate_rpc::proto::quorate::peer::HealthResponse;

use super::Monitor;
use super::status::status;

/// A replica that is further behind than this many entries may need seconds before it can acknowledge a write.
const LAG_MAX: u64 = 10_000;

/// Why a replica cannot currently be relied on for a quorum; `None` if it is healthy.
fn weakness(state: &ReplicaState, disk_low: bool) -> Option<String> {
    let node = state.node_id;
    if !state.answers {
        Some(format!("replica {node} is not responding"))
    } else if !matches!(&*state.health, "" | "ready") {
        Some(format!("replica {node} is not ready ({})", state.health))
    } else if disk_low {
        Some(format!("the disk of replica {node} is nearly full"))
    } else if state.lag > LAG_MAX {
        let lag = state.lag;
        Some(format!("replica {node} is {lag} log entries behind"))
    } else {
        None
    }
}

/// Whether a replica can be stopped, and why. `weak` holds the result of [`weakness`] for each voter.
fn may_stop(node: u64, weak: &[(u64, Option<String>)]) -> (bool, String) {
    let quorum = weak.len() / 2 + 1;
    if weak.iter().all(|(voter, _)| *voter != node) {
        return (true, "it is not a voter".to_owned());
    }
    if weak.len() == 1 {
        let reason = "it is the only voter: the cluster is unavailable while it is down";
        return (false, reason.to_owned());
    }
    let others = weak.iter().filter(|(voter, _)| *voter != node);
    let problems: Vec<&str> = others
        .clone()
        .filter_map(|(_, weakness)| weakness.as_deref())
        .collect();
    let left = others.count() - problems.len();
    let voters = weak.len();
    let reason =
        format!("without it, {left} of {voters} voters are healthy and a quorum needs {quorum}");
    let reason = match problems.is_empty() {
        true => reason,
        false => format!("{reason}: {}", problems.join(", ")),
    };
    (left >= quorum, reason)
}

/// Another replica's state, from its last health response. `applied` is this replica's applied index at that time.
fn other(report: &HealthResponse, applied: u64) -> ReplicaState {
    let alarms = report.alarms.iter();
    ReplicaState {
        answers: true,
        etcd_address: report.etcd_address.clone(),
        role: report.role.clone(),
        leading: report.leading,
        release: report.release.clone(),
        applied_index: report.applied_index,
        lag: match report.applied_index {
            // Earlier releases do not report their applied index.
            0 => 0,
            own => applied.saturating_sub(own),
        },
        health: report.health.clone(),
        health_reason: report.health_reason.clone(),
        alarms: alarms
            .map(|alarm| format!("{}: {}", alarm.name, alarm.text))
            .collect(),
        disk_free_bytes: report.disk_free_bytes,
        memory_bytes: report.memory_bytes,
        ..Default::default()
    }
}

/// This replica's state. `ahead` is the highest applied index among the other replicas.
fn own(monitor: &Monitor, ahead: u64) -> ReplicaState {
    let status = status(&monitor.host);
    ReplicaState {
        answers: true,
        etcd_address: status.etcd_address,
        role: status.role,
        leading: status.leading,
        release: status.version,
        applied_index: status.applied_index,
        lag: ahead.saturating_sub(status.applied_index),
        health: status.health,
        health_reason: status.health_reason,
        alarms: status.alarms,
        disk_free_bytes: status.disk_free_bytes,
        memory_bytes: monitor.history.latest().memory_bytes,
        ..Default::default()
    }
}

/// Serves `ListReplicas`. The list is empty until this replica belongs to a cluster.
pub(crate) fn list(monitor: &Monitor) -> ListReplicasResponse {
    let Some(replica) = monitor.host.replica() else {
        return ListReplicasResponse::default();
    };
    let consensus = replica.consensus();
    let own_id = consensus.node_id();
    let reports = replica.health().peer_reports();
    let ahead = reports.values().map(|(_, it)| it.applied_index).max();
    let state_of = |id: MemberId| -> (ReplicaState, bool) {
        if id == own_id {
            let disk_low = !replica.health().has_disk_space();
            return (own(monitor, ahead.unwrap_or(0)), disk_low);
        }
        let latest = reports.get(&id);
        match latest.filter(|_| !replica.health().is_silent(id)) {
            Some((applied, report)) => (other(report, *applied), report.disk_low),
            None => (ReplicaState::default(), false),
        }
    };
    let (mut replicas, mut weak) = (Vec::new(), Vec::new());
    for (id, member, voter) in consensus.status().members {
        let (state, disk_low) = state_of(id);
        let state = ReplicaState {
            node_id: id.0,
            peer_address: member.peer_addr,
            client_address: member.client_addr,
            voter,
            ..state
        };
        if voter {
            weak.push((id.0, weakness(&state, disk_low)));
        }
        replicas.push(state);
    }
    for state in &mut replicas {
        (state.may_stop, state.may_stop_reason) = may_stop(state.node_id, &weak);
    }
    ListReplicasResponse { replicas }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn well(node_id: u64) -> ReplicaState {
        ReplicaState {
            node_id,
            answers: true,
            health: "ready".to_owned(),
            ..Default::default()
        }
    }

    /// Whether each of these voters may stop.
    fn may_stop_of(voters: &[ReplicaState]) -> Vec<bool> {
        let weak: Vec<_> = voters
            .iter()
            .map(|state| (state.node_id, weakness(state, false)))
            .collect();
        let each = voters.iter();
        each.map(|state| may_stop(state.node_id, &weak).0).collect()
    }

    #[test]
    fn a_replica_may_stop_while_a_majority_of_the_voters_is_well_without_it() {
        assert_eq!(may_stop_of(&[1, 2, 3].map(well)), [true; 3]);
        assert_eq!(may_stop_of(&[1, 2].map(well)), [false; 2]);
        assert_eq!(may_stop_of(&[well(1)]), [false]);
        let down = ReplicaState {
            answers: false,
            ..well(3)
        };
        let behind = ReplicaState {
            lag: LAG_MAX + 1,
            ..well(3)
        };
        let starting = ReplicaState {
            health: "catching-up".to_owned(),
            ..well(3)
        };
        for weak in [down, behind, starting] {
            assert_eq!(may_stop_of(&[well(1), well(2), weak]), [false, false, true]);
        }
    }

    #[test]
    fn the_reason_names_who_is_missing() {
        let weak = [(1, None), (2, None), (3, weakness(&well(3), true))];
        let (may_stop, reason) = may_stop(1, &weak);
        assert!(
            !may_stop && reason.contains("disk of replica 3"),
            "{reason}"
        );
        assert!(super::may_stop(4, &weak).0, "a learner");
    }
}
