//! The wording of a verdict, for the command line, the doctor and the console.

use quorate_replica::quorum;
use quorate_rpc::proto::quorate::admin::ClusterVerdict;
use quorate_rpc::proto::quorate::doctor::Finding;

use super::{ReplicaVerdict, State, Verdict};
use crate::condition::Condition::{CatchingUp, NoLeader, NoQuorum, Ready, Starting, Stopping};
use crate::roster::Phase;

/// The name of the doctor's check.
pub const REPLICAS_CHECK: &str = "replicas";
pub(super) const NO_RESPONSE: &str = "no replica is reachable from here, so the cluster may still be serving; \
    try the addresses of the other members";
pub(super) const CUT_OFF: &str = "the others are down, or serve behind a partition. Ask them";
pub(super) const RECOVER: &str =
    "Only if a majority is lost permanently, stop a survivor and run `quorate recover`";

/// What a problem needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It resolves automatically, or concerns no member.
    Note,
    /// An operator must act.
    Fault,
    /// The same, for an alarm.
    Alarm,
}

impl State {
    /// The name in the API, and the title in text.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Serving => ("serving", "serving"),
            Self::Down => ("down", "not serving"),
            Self::CutOff => ("cut-off", "cut off"),
            Self::Unknown => ("unknown", "unknown"),
            Self::NoCluster => ("no-cluster", "no cluster"),
            Self::Split => ("split", "split"),
        }
    }
}

impl Verdict {
    /// What is wrong with a replica, to follow its name.
    fn problem(&self, replica: &ReplicaVerdict) -> Option<(Kind, String)> {
        let (id, serves) = (replica.id(), self.leader.is_some());
        let remove = format!("run `quorate member remove {id}`");
        let text = match &replica.report.status {
            _ if replica.phase == Some(Phase::Announced) => {
                format!("was added, but has not started: start it, or {remove}")
            }
            Err(error) if serves && !self.is_reached(id) && replica.phase.is_some() => {
                format!("is not responding: {error}. Check its host, its log and the network")
            }
            Err(error) => format!("is not responding: {error}"),
            Ok(status) if replica.has_lost_data() => match (serves, status.auto_replace) {
                (false, _) => "has lost its data".to_owned(),
                (true, true) => {
                    "has lost its data: the leader replaces it, or raises an alarm".to_owned()
                }
                (true, false) => format!("has lost its data: {remove}, then `quorate member add`"),
            },
            Ok(status) if Ready.is(status) => return None,
            // A replica's own advice knows nothing of the other side of a partition.
            Ok(status) if NoQuorum.is(status) || NoLeader.is(status) => match serves {
                true => {
                    "is cut off from the leader; check the network between the replicas".to_owned()
                }
                false => format!("is not ready: {}", status.health),
            },
            Ok(status) => {
                let text = format!("is not ready: {}: {}", status.health, status.health_reason);
                if [Starting, CatchingUp, Stopping]
                    .iter()
                    .any(|it| it.is(status))
                {
                    return Some((Kind::Note, text));
                }
                text
            }
        };
        Some((replica.phase.map_or(Kind::Note, |_| Kind::Fault), text))
    }

    /// The problems of the replicas and their links.
    pub fn problems(&self) -> Vec<(Kind, String)> {
        let mut found = Vec::new();
        for replica in &self.replicas {
            let (id, address) = (replica.id(), &replica.report.address);
            let name = match replica.phase {
                None => address.clone(),
                Some(Phase::Announced) => {
                    format!("replica {id} at {}", replica.member.peer_address)
                }
                Some(_) => format!("replica {id} at {address}"),
            };
            let moving = replica.moving_to.iter().map(|to| {
                let advice = "start it there, or cancel that with `quorate member update`";
                (Kind::Fault, format!("is to move to {to}: {advice}"))
            });
            let own = self.problem(replica).into_iter().chain(moving);
            found.extend(own.map(|(kind, text)| (kind, format!("{name} {text}"))));
            let alarms = replica.report.status.iter().flat_map(|it| &it.alarms);
            found.extend(alarms.map(|alarm| (Kind::Alarm, format!("{address}: {alarm}"))));
        }
        let links = self.broken_links().into_iter();
        let links =
            Vec::from_iter(links.map(|(from, to)| format!("from {from} to {to}"))).join(", ");
        if !links.is_empty() {
            found.push((
                Kind::Fault,
                format!("links between replicas are broken: {links}"),
            ));
        }
        found
    }

    /// Says whose view this is: that of the members that were asked directly.
    pub fn viewpoint(&self) -> String {
        let direct = self
            .members()
            .filter(|it| it.status().is_some() && it.report.via.is_none());
        match &Vec::from_iter(direct.map(|it| it.id().to_string()))[..] {
            [] => "no member".to_owned(),
            [id] => format!("replica {id}"),
            ids => format!("replicas {}", ids.join(", ")),
        }
    }

    /// The doctor's finding, if an operator must act. Alarms have their own.
    pub fn finding(&self) -> Option<Finding> {
        let faults = self.problems().into_iter().filter(|it| it.0 == Kind::Fault);
        let examples = Vec::from_iter(faults.map(|(_, text)| text));
        let (state, viewpoint) = (self.state.names().1, self.viewpoint());
        let (severity, problem) = match self.state {
            State::Serving if examples.is_empty() => return None,
            State::Serving => ("warning", "replicas are down or not ready".to_owned()),
            _ => ("critical", format!("{state}, as seen from {viewpoint}")),
        };
        let advice =
            "Follow the messages. To replace a lost replica, see membership.md in the manual";
        Some(Finding {
            check: REPLICAS_CHECK.to_owned(),
            severity: severity.to_owned(),
            problem,
            advice: self.reason.as_deref().unwrap_or(advice).to_owned(),
            count: examples.len().max(1) as u64,
            examples,
        })
    }

    /// The verdict for the API and the console.
    pub fn to_proto(&self) -> ClusterVerdict {
        let problems = self.problems().into_iter().map(|(_, text)| text);
        let problems = Vec::from_iter(self.reason.clone().into_iter().chain(problems));
        let (severity, title) = match self.state {
            State::Serving if problems.is_empty() => ("ok", "healthy"),
            State::Serving => ("warning", "degraded"),
            state => ("critical", state.names().1),
        };
        let healthy = self.voters().filter(|it| self.weakness(it).is_none());
        let all = self.voters().count();
        let tolerance = match healthy.count().saturating_sub(quorum(all)) {
            _ if self.state != State::Serving => "",
            _ if all == 1 => "A single replica has no fault tolerance. ",
            _ if !self.voters().all(|it| self.may_stop(it).0) => {
                "One more replica failure can stop writes. "
            }
            1 => "The cluster can tolerate 1 more replica failure. ",
            spare => &format!("The cluster can tolerate {spare} more replica failures. "),
        };
        ClusterVerdict {
            state: self.state.names().0.to_owned(),
            severity: severity.to_owned(),
            title: title.to_owned(),
            problems,
            summary: format!("{tolerance}As seen from {}.", self.viewpoint()),
            leader_id: self.leader.unwrap_or(0),
        }
    }
}
