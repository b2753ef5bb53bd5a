//! Derives a replica's health. `/readyz`, `/healthz`, gRPC health, `GetComponentStates`, `quorate status` and the
//! metrics all show the result of [`report`].

use std::time::Duration;

use quorate_admin::alarm::Alarm;
use quorate_rpc::health::ProbeReport;

/// How long after its start a replica may look for the leader before that counts as a fault.
const START: Duration = Duration::from_secs(5);

/// What a replica knows at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// It was told to stop.
    pub stopping: bool,
    /// It belongs to a cluster that was formed.
    pub formed: bool,
    /// How long ago it began to take part in it.
    pub started_ago: Duration,
    /// Time since somebody was last known to serve as the leader; `None` if nobody was since this replica started.
    pub served_ago: Option<Duration>,
    /// Time without a leader that an ordinary election explains.
    pub patience: Duration,
    /// How many replicas have a vote.
    pub voters: usize,
    /// How many of them answer, this one among them.
    pub answering: usize,
    /// Everything is applied here that was committed when a leader was first heard from.
    pub caught_up: bool,
    /// The leader's entries wait too long for a majority to write them.
    pub stalled: bool,
    /// Why it cannot send requests to the leader, although it hears from it.
    pub leader_problem: Option<String>,
}

/// Whether calls are served through a replica, and why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It serves, or forwards calls to the leader.
    Ready,
    /// It was told to stop. It still serves whoever asks, until others can go on without it.
    Stopping,
    /// It belongs to no cluster.
    WaitingForInit,
    /// It was started a moment ago and looks for the leader.
    Starting,
    /// So few replicas answer that none can lead.
    NoQuorum,
    /// Nobody serves as the leader, though enough replicas answer.
    NoLeader,
    /// There is a leader, but this replica cannot forward requests to it.
    LeaderUnreachable,
    /// It lacks what was committed while it was away.
    CatchingUp,
    /// There is a leader, but no majority writes its entries: no write is acknowledged.
    Stalled,
}

impl Condition {
    /// Its name for people and scripts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Stopping => "stopping",
            Self::WaitingForInit => "waiting-for-init",
            Self::Starting => "starting",
            Self::NoQuorum => "no-quorum",
            Self::NoLeader => "no-leader",
            Self::LeaderUnreachable => "leader-unreachable",
            Self::CatchingUp => "catching-up",
            Self::Stalled => "stalled",
        }
    }
}

/// The health of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthReport {
    /// Whether it serves.
    pub condition: Condition,
    /// Why not, and what to do; empty when it does.
    pub reason: String,
    /// Whether somebody serves as the leader, as far as is known here.
    pub has_leader: bool,
    /// Problems that need attention even while it serves.
    pub alarms: Vec<(Alarm, String)>,
}

/// Derives the health from the facts. The caller adds the alarms.
pub fn report(facts: Facts) -> HealthReport {
    let quorum = facts.voters / 2 + 1;
    let is_served = facts.served_ago.is_some_and(|ago| ago <= facts.patience);
    let is_new = facts.served_ago.is_none() && facts.started_ago <= START;
    let condition = if facts.stopping {
        Condition::Stopping
    } else if !facts.formed {
        Condition::WaitingForInit
    } else if is_new {
        Condition::Starting
    } else if !is_served && facts.leader_problem.is_some() {
        Condition::LeaderUnreachable
    } else if !is_served && facts.answering < quorum {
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
             between them. If they are lost permanently, stop this replica and run `quorate recover`",
            facts.answering, facts.voters
        ),
        Condition::NoLeader => {
            "there is no leader; an election is in progress".to_owned()
        }
        Condition::LeaderUnreachable => facts.leader_problem.unwrap_or_default(),
        Condition::CatchingUp => "this replica is still applying committed log entries".to_owned(),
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
    /// The same for a replica that could serve, but does not admit every client yet.
    pub(crate) fn opening(self) -> Self {
        Self {
            condition: Condition::Starting,
            reason: "the etcd port is about to open".to_owned(),
            ..self
        }
    }

    /// Whether callers are served through this replica.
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

    /// The same for probes.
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
            formed: true,
            started_ago: START * 2,
            served_ago: Some(Duration::ZERO),
            patience: PATIENCE,
            voters: 3,
            answering: 3,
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
                f.answering = 1;
                f.served_ago = served_ago;
            })
        };
        assert_eq!(alone(Some(silent)), Condition::NoQuorum);
        assert_eq!(alone(None), Condition::NoQuorum);
        // The leader may answer although its health did not arrive in time.
        assert_eq!(alone(Some(Duration::ZERO)), Condition::Ready);
    }

    #[test]
    fn a_replica_that_starts_or_stops_is_not_at_fault() {
        let new = |served_ago, answering| {
            condition(|f| {
                (f.served_ago, f.answering) = (served_ago, answering);
                f.started_ago = START;
            })
        };
        assert_eq!(new(None, 1), Condition::Starting);
        assert_eq!(new(Some(Duration::ZERO), 3), Condition::Ready);
        // It has found a leader and lost it.
        assert_eq!(new(Some(PATIENCE * 2), 1), Condition::NoQuorum);

        let mut facts = well();
        facts.stopping = true;
        let stopping = report(facts);
        assert_eq!(stopping.condition, Condition::Stopping);
        // A leader that hands over still counts as the leader.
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
