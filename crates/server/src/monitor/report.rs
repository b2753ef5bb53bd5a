//! Derives a replica's health. `/readyz`, `/healthz`, gRPC health, `GetComponentStates`, `quorate status` and the
//! metrics all show the result of [`report`].
//!
//! Raft's view is not enough, because a leader without a quorum keeps its role. A follower trusts a leader only while
//! it sends heartbeats, accepts forwarded requests, and does not report that it cannot serve. Problems that do not stop
//! service are alarms instead.

use std::time::Duration;

use quorate_admin::alarm::Alarm;
pub(crate) use quorate_membership::Condition;
use quorate_rpc::health::ProbeReport;

/// How long after its start a replica may look for the leader before that counts as a fault.
const STARTUP_GRACE: Duration = Duration::from_secs(5);

/// The inputs from which a replica's health is derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The replica is shutting down.
    pub stopping: bool,
    /// Which file of the data directory is gone, and what to do.
    pub lost_files: Option<String>,
    /// The replica belongs to a cluster that has been formed.
    pub formed: bool,
    /// The time since the replica started as a member of that cluster.
    pub started_ago: Duration,
    /// The time since a leader was last known to be serving; `None` if there has been none since this replica started.
    pub served_ago: Option<Duration>,
    /// How long an ordinary election may leave the cluster without a leader.
    pub grace: Duration,
    pub voters: usize,
    /// The number of voters that respond, including this replica if it is a voter.
    pub reachable: usize,
    /// The replica has applied everything that was committed when it first heard from a leader, and its promotion
    /// if it is meant to vote.
    pub caught_up: bool,
    /// The leader's entries have waited too long for a majority to write them.
    pub stalled: bool,
    /// Why the replica cannot send requests to the leader, although it receives the leader's messages.
    pub leader_problem: Option<String>,
}

/// The health of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthReport {
    pub condition: Condition,
    /// Why the replica is not ready, and what to do; empty if it is ready.
    pub reason: String,
    /// Whether this replica knows of an active leader.
    pub has_leader: bool,
    /// Problems that need attention even if the replica is ready.
    pub alarms: Vec<(Alarm, String)>,
}

/// Derives the health from the facts. The caller adds the alarms.
pub fn report(facts: Facts) -> HealthReport {
    let quorum = quorate_replica::quorum(facts.voters);
    let is_served =
        facts.lost_files.is_none() && facts.served_ago.is_some_and(|ago| ago <= facts.grace);
    let is_new = facts.served_ago.is_none() && facts.started_ago <= STARTUP_GRACE;
    let condition = if facts.lost_files.is_some() {
        Condition::DirectoryLost
    } else if facts.stopping {
        Condition::Stopping
    } else if !facts.formed {
        Condition::WaitingForInit
    } else if is_new {
        Condition::Starting
    } else if !is_served && facts.leader_problem.is_some() {
        Condition::LeaderUnreachable
    } else if !is_served && facts.reachable < quorum {
        Condition::NoQuorum
    } else if !is_served {
        Condition::NoLeader
    } else if !facts.caught_up {
        Condition::CatchingUp
    } else if facts.stalled {
        Condition::Stalled
    } else {
        Condition::Ready
    };
    let reason = match condition {
        Condition::Ready => String::new(),
        Condition::Stopping => "this replica is shutting down; try another replica".to_owned(),
        Condition::Starting => {
            "this replica has just started and is looking for the leader".to_owned()
        }
        Condition::WaitingForInit => {
            "this replica is not in a cluster yet: create one with `quorate init`, or add the replica to one with \
             `quorate member add`"
                .to_owned()
        }
        Condition::NoQuorum => format!(
            "{} of {} voters are reachable and a quorum needs {quorum}: start the others, or check the network \
             between them; `quorate status` shows whether they serve without this replica",
            facts.reachable, facts.voters
        ),
        Condition::NoLeader => {
            "there is no leader; an election is in progress".to_owned()
        }
        Condition::DirectoryLost => facts.lost_files.unwrap_or_default(),
        Condition::LeaderUnreachable => facts.leader_problem.unwrap_or_default(),
        Condition::CatchingUp => "this replica is catching up, or waiting for its vote".to_owned(),
        Condition::Stalled => {
            "the leader's log entries are waiting to be written by a majority of the voters: check the disks and \
             logs of the other replicas"
                .to_owned()
        }
    };
    HealthReport {
        condition,
        reason,
        has_leader: facts.formed && is_served,
        alarms: Vec::new(),
    }
}

impl HealthReport {
    /// Downgrades the report of a replica that could serve, but whose ports do not accept all clients yet.
    pub(crate) fn opening(self) -> Self {
        Self {
            condition: Condition::Starting,
            reason: "the etcd port is about to open".to_owned(),
            ..self
        }
    }

    pub fn is_ready(&self) -> bool {
        self.condition == Condition::Ready
    }

    /// The alarms, each as `name: text`.
    pub fn alarm_lines(&self) -> Vec<String> {
        self.alarms
            .iter()
            .map(|(alarm, text)| format!("{}: {text}", alarm.name()))
            .collect()
    }

    /// Converts the report into the form that the health probes return.
    pub fn probe(&self) -> ProbeReport {
        let problem = || format!("{}: {}", self.condition.name(), self.reason);
        ProbeReport {
            problem: (!self.is_ready()).then(problem),
            alarms: self.alarm_lines(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(800);

    fn well() -> Facts {
        Facts {
            stopping: false,
            lost_files: None,
            formed: true,
            started_ago: STARTUP_GRACE * 2,
            served_ago: Some(Duration::ZERO),
            grace: PATIENCE,
            voters: 3,
            reachable: 3,
            caught_up: true,
            stalled: false,
            leader_problem: None,
        }
    }

    fn condition(change: impl FnOnce(&mut Facts)) -> Condition {
        let mut facts = well();
        change(&mut facts);
        report(facts).condition
    }

    #[test]
    fn a_replica_is_ready_while_somebody_serves_and_it_has_what_was_committed() {
        let silent = PATIENCE + Duration::from_millis(1);
        assert_eq!(condition(|_| {}), Condition::Ready);
        assert_eq!(condition(|f| f.formed = false), Condition::WaitingForInit);
        assert_eq!(condition(|f| f.caught_up = false), Condition::CatchingUp);
        assert_eq!(condition(|f| f.stalled = true), Condition::Stalled);
        assert_eq!(condition(|f| f.served_ago = None), Condition::NoLeader);
        assert_eq!(
            condition(|f| f.served_ago = Some(PATIENCE)),
            Condition::Ready
        );
        assert_eq!(
            condition(|f| f.served_ago = Some(silent)),
            Condition::NoLeader
        );
        let cut_off = |f: &mut Facts| {
            (f.served_ago, f.leader_problem) = (Some(silent), Some("refused".into()))
        };
        assert_eq!(condition(cut_off), Condition::LeaderUnreachable);
        let alone = |served_ago| {
            condition(|f| {
                f.reachable = 1;
                f.served_ago = served_ago;
            })
        };
        assert_eq!(alone(Some(silent)), Condition::NoQuorum);
        assert_eq!(alone(None), Condition::NoQuorum);
        // The leader may be serving even though its health response did not arrive in time.
        assert_eq!(alone(Some(Duration::ZERO)), Condition::Ready);
    }

    #[test]
    fn a_replica_that_starts_or_stops_is_not_at_fault() {
        let new = |served_ago, reachable| {
            condition(|f| {
                (f.served_ago, f.reachable) = (served_ago, reachable);
                f.started_ago = STARTUP_GRACE;
            })
        };
        assert_eq!(new(None, 1), Condition::Starting);
        assert_eq!(new(Some(Duration::ZERO), 3), Condition::Ready);
        // The replica found a leader and then lost it.
        assert_eq!(new(Some(PATIENCE * 2), 1), Condition::NoQuorum);

        let mut facts = well();
        facts.stopping = true;
        let stopping = report(facts);
        assert_eq!(stopping.condition, Condition::Stopping);
        // A leader that is transferring leadership still counts as the leader.
        assert!(stopping.has_leader && !stopping.is_ready());
    }

    #[test]
    fn alarms_are_told_and_leave_a_replica_ready() {
        let mut report = report(well());
        report.alarms = vec![(Alarm::ReadOnly, "no room".to_owned())];
        assert!(report.is_ready());
        assert_eq!(report.probe().text(), "ready\nread-only: no room\n");
    }
}
