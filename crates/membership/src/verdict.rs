//! The one view of the cluster: a pure function from the replicas' reports to a [`Verdict`].
//!
//! Silence proves nothing, because a replica that does not respond may be serving behind a partition. The cluster is
//! down only if the replicas that respond leave too few others for a quorum.

mod problems;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_replica::quorum;
use quorate_rpc::proto::quorate::admin::{Replica, StatusResponse};

use crate::condition::Condition::{CatchingUp, LeaderUnreachable, Ready, Stalled, Stopping};
use crate::list::is_name_for;
use crate::roster::Phase;

pub use problems::{Kind, REPLICAS_CHECK};

/// A replica that is further behind than this many entries may need seconds before it can acknowledge a write.
const LAG_MAX: u64 = 10_000;

/// What one client address has responded.
#[derive(Clone, Debug)]
pub struct Report {
    /// The client address.
    pub address: String,
    /// The status, or why there is none.
    pub status: Result<StatusResponse, String>,
    /// The client address of the replica that passed the status on, if it was not requested directly.
    pub via: Option<String>,
    /// Whether the user named the address, instead of a member list.
    pub is_given: bool,
    /// For a status that is older than the others: the cluster's applied index at its time.
    pub as_of_index: Option<u64>,
}

impl Report {
    /// The direct response of an address from a member list.
    pub fn new(address: &str, status: Result<StatusResponse, String>) -> Self {
        Self {
            address: address.to_owned(),
            status,
            via: None,
            is_given: false,
            as_of_index: None,
        }
    }

    /// The status, if it is that of a replica of this cluster.
    pub fn of_cluster(&self, id: &str) -> Option<&StatusResponse> {
        let status = self.status.as_ref().ok();
        status.filter(|it| !id.is_empty() && it.cluster_id == id)
    }
}

/// What the reports prove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// A leader has a quorum.
    Serving,
    /// No leader can have a quorum, or its writes do not complete.
    Down,
    /// The replicas that respond have no leader, but the others may have one.
    CutOff,
    /// No replica responds.
    Unknown,
    /// No replica that responds is in a cluster.
    NoCluster,
    /// There are two clusters, or two leaders in one term.
    Split,
}

/// A member, or an address that the user gave and that is no member's.
#[derive(Clone, Debug)]
pub struct ReplicaVerdict {
    /// Its entry in the member list; empty if it is no member.
    pub member: Replica,
    /// `None` if it is no member.
    pub phase: Option<Phase>,
    /// The new peer address at which it has not responded yet.
    pub moving_to: Option<String>,
    /// The response at its address.
    pub report: Report,
    /// Another member, or a replica of another cluster, has the address. No request may be sent there.
    pub is_misdirected: bool,
}

impl ReplicaVerdict {
    /// The member's own status, and not that of a replica without its data.
    pub fn status(&self) -> Option<&StatusResponse> {
        let status = self.report.status.as_ref().ok();
        status.filter(|it| self.phase.is_some() && it.node_id == self.member.node_id)
    }

    /// Its node ID; 0 if that is unknown.
    pub fn id(&self) -> u64 {
        let own = self.report.status.as_ref().map_or(0, |it| it.node_id);
        self.phase.map_or(own, |_| self.member.node_id)
    }

    fn has_lost_data(&self) -> bool {
        self.phase.is_some() && self.report.status.is_ok() && self.status().is_none()
    }

    /// Whether it is connected to another member, if it has said so.
    fn reaches(&self, other: u64) -> Option<bool> {
        let link = self.status()?.peers.iter().find(|it| it.node_id == other)?;
        Some(link.problem.is_empty())
    }
}

/// The state of the cluster and of each replica.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// What the reports prove.
    pub state: State,
    /// Why the state is not `Serving`, and what to do.
    pub reason: Option<String>,
    /// Whether exactly one leader completes writes. A replica of another cluster may be present, too.
    pub is_serving: bool,
    /// The node ID of the leader that has a quorum.
    pub leader: Option<u64>,
    /// The status of the leader, or else of the replica that is furthest ahead.
    pub cluster: StatusResponse,
    /// In the order of their IDs.
    pub replicas: Vec<ReplicaVerdict>,
}

/// Judges a cluster by these reports. Among several clusters, it describes one at the addresses that the user gave.
pub fn judge(reports: &[Report]) -> Verdict {
    let statuses = || reports.iter().flat_map(|it| &it.status);
    let best = statuses().max_by_key(|status| {
        let is_own = |it: &&Report| it.of_cluster(&status.cluster_id).is_some();
        let mut own = reports.iter().filter(is_own);
        let (size, is_given) = (own.clone().count(), own.any(|it| it.is_given));
        let is_formed = !status.replicas.is_empty();
        let progress = (is_formed, status.term, status.applied_index);
        (is_given, status.leading, size, progress)
    });
    let cluster = best.cloned().unwrap_or_default();
    let mut verdict = Verdict {
        state: State::Serving,
        reason: None,
        is_serving: false,
        leader: None,
        replicas: replicas_of(&cluster, reports),
        cluster,
    };
    let witness = verdict.witness().cloned();
    let leader_of = |it: &StatusResponse| if it.leading { it.node_id } else { it.leader_id };
    verdict.leader = witness.as_ref().map(leader_of);
    let own_reason = |it: &StatusResponse| format!("{}: {}", it.health, it.health_reason);
    let failure = match (&witness, best) {
        (Some(it), _) => Stalled.is(it).then(|| (State::Down, own_reason(it))),
        (None, Some(it)) if it.replicas.is_empty() => Some((State::NoCluster, own_reason(it))),
        (None, Some(_)) => Some(verdict.without_leader()),
        (None, None) => Some((State::Unknown, problems::NO_RESPONSE.to_owned())),
    };
    let own = &verdict.cluster;
    let is_rival = |it: &StatusResponse| match it.cluster_id == own.cluster_id {
        true => it.leading && it.term == own.term && it.term > 0 && it.node_id != own.node_id,
        false => it.leading || it.health == Ready.name(),
    };
    let has_rival = statuses().any(is_rival);
    verdict.is_serving = failure.is_none() && !has_rival;
    if let Some((state, reason)) = split(reports, own.term, has_rival).or(failure) {
        (verdict.state, verdict.reason) = (state, Some(reason));
    }
    verdict
}

fn split(reports: &[Report], term: u64, has_rival: bool) -> Option<(State, String)> {
    let mut clusters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for report in reports {
        for status in report.status.iter().filter(|it| !it.cluster_id.is_empty()) {
            let addresses = clusters.entry(&status.cluster_id).or_default();
            addresses.push(&report.address);
        }
    }
    let side = |(id, at): (_, &Vec<_>)| format!("cluster {id} at {}", at.join(", "));
    let sides = Vec::from_iter(clusters.iter().map(side)).join("; ");
    let problem = match clusters.len() {
        2.. => format!("the replicas belong to different clusters: {sides}"),
        _ if has_rival => format!("{sides} has two leaders in term {term}"),
        _ => return None,
    };
    let advice = "Each side has its own data: stop one side, or correct the addresses";
    Some((State::Split, format!("{problem}. {advice}")))
}

/// Matches the reports with the members. A replica that responds under two names appears once.
fn replicas_of(cluster: &StatusResponse, reports: &[Report]) -> Vec<ReplicaVerdict> {
    let member_in = |report: &Report| {
        let id = report.of_cluster(&cluster.cluster_id)?.node_id;
        cluster.replicas.iter().find(|it| it.node_id == id)
    };
    let replica = |member: Option<&Replica>, mut report: Report| {
        let other = report.status.as_ref().ok().filter(|it| {
            let is_foreign = !it.cluster_id.is_empty() && it.cluster_id != cluster.cluster_id;
            is_foreign || member_in(&report).is_some_and(|it| Some(it) != member)
        });
        let is_misdirected = other.is_some();
        if let Some((id, cluster)) = other.map(|it| (it.node_id, &it.cluster_id)) {
            report.status = Err(format!("it is replica {id} of cluster {cluster}"));
        }
        let id = member.map(|it| it.node_id);
        let phase = cluster.phases.iter().find(|it| Some(it.node_id) == id);
        let moving_to = phase.map(|it| it.moving_to.clone());
        ReplicaVerdict {
            member: member.cloned().unwrap_or_default(),
            phase: member.map(|it| Phase::reported(it, phase)),
            moving_to: moving_to.filter(|it| !it.is_empty()),
            report,
            is_misdirected,
        }
    };
    let mut replicas = Vec::from_iter(cluster.replicas.iter().map(|member| {
        let address = &member.client_address;
        let own = reports.iter().find(|it| member_in(it) == Some(member));
        let found = own.or_else(|| reports.iter().find(|it| it.address == *address));
        let missing = || Report::new(address, Err("there is no connection".to_owned()));
        replica(Some(member), found.cloned().unwrap_or_else(missing))
    }));
    for report in reports.iter().filter(|it| it.is_given) {
        let has_address = |it: &ReplicaVerdict| is_name_for(&report.address, &it.report.address);
        if !replicas.iter().any(has_address) && member_in(report).is_none() {
            replicas.push(replica(None, report.clone()));
        }
    }
    replicas.sort_by_key(ReplicaVerdict::id);
    replicas
}

impl Verdict {
    /// The members, without other addresses.
    pub fn members(&self) -> impl Iterator<Item = &ReplicaVerdict> + Clone {
        self.replicas.iter().filter(|it| it.phase.is_some())
    }

    /// All replicas that have a client address.
    pub fn started(&self) -> impl Iterator<Item = &ReplicaVerdict> {
        let replicas = self.replicas.iter();
        replicas.filter(|it| it.phase != Some(Phase::Announced))
    }

    fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.members().filter_map(ReplicaVerdict::status)
    }

    fn voters(&self) -> impl Iterator<Item = &ReplicaVerdict> + Clone {
        self.replicas.iter().filter(|it| it.member.voter)
    }

    /// The addresses that respond directly and are ready, the leader's last. If there is none, all that respond.
    pub fn endpoints(&self) -> Vec<String> {
        let reports = self.replicas.iter().map(|it| &it.report);
        let direct = reports.filter(|it| it.via.is_none());
        let mut found =
            Vec::from_iter(direct.filter_map(|it| Some((it.status.as_ref().ok()?, it))));
        if found.iter().any(|(it, _)| it.leading || Ready.is(it)) {
            found.retain(|(it, _)| it.leading || Ready.is(it));
        }
        found.sort_by_key(|(it, _)| (it.replicas.is_empty(), it.leading));
        found.iter().map(|(_, it)| it.address.clone()).collect()
    }

    /// The status of the leader. Without a current one, that of a follower that is connected to the leader.
    fn witness(&self) -> Option<&StatusResponse> {
        let current = self.members().filter(|it| it.report.as_of_index.is_none());
        let current =
            BTreeMap::from_iter(current.filter_map(|it| Some((it.id(), it.status()?.term))));
        let follower = self.members().find_map(|replica| {
            let is_newer = |it: &&StatusResponse| current.get(&it.leader_id) < Some(&it.term);
            let status = replica.status().filter(is_newer)?;
            let has_leader = Ready.is(status) || Stalled.is(status);
            (has_leader && replica.reaches(status.leader_id)?).then_some(status)
        });
        Some(&self.cluster).filter(|it| it.leading).or(follower)
    }

    fn without_leader(&self) -> (State, String) {
        let all = self.voters().count();
        let (needed, responding) = (quorum(all), self.voters().filter_map(|it| it.status()));
        let lost = self.voters().filter(|it| it.has_lost_data()).count();
        let count = responding.clone().count();
        let silent = all - lost - count;
        // A replica in these states may be following a leader that has not reported.
        let states = [Ready, LeaderUnreachable, CatchingUp, Stalled, Stopping];
        let may_follow = |status: &&StatusResponse| states.iter().any(|it| it.is(status));
        let following = responding.filter(may_follow).count();
        let progress = |it: &&ReplicaVerdict| it.status().map(|it| (it.term, it.last_log_index));
        let survivor = self.voters().max_by_key(progress).filter(|_| count > 0);
        if let Some(survivor) = survivor.filter(|_| all - lost < needed) {
            let reason = format!(
                "no-quorum: {lost} of {all} voters have lost their data, so no member can be replaced. Bring their \
                 volumes back, or stop {}, run `quorate recover` on it, start it, and add the others with `quorate \
                 member apply`",
                survivor.report.address
            );
            return (State::Down, reason);
        }
        let (state, problem) = match silent > 0 && silent + following >= needed {
            true => (State::CutOff, problems::CUT_OFF),
            false => (State::Down, "no leader serves. Start any that are down"),
        };
        let reason = format!(
            "{count} of {all} voters respond and a quorum needs {needed}; {problem}, and check the network"
        );
        match count >= needed || self.statuses().any(|it| may_follow(&it)) {
            true => (state, format!("no-leader: {reason}")),
            false => (state, format!("no-quorum: {reason}. {}", problems::RECOVER)),
        }
    }

    /// The log entries that others have applied and this replica has not.
    pub fn lag(&self, replica: &ReplicaVerdict) -> u64 {
        let ahead = self.statuses().map(|it| it.applied_index).max();
        let ahead = replica.report.as_of_index.or(ahead).unwrap_or(0);
        // The first releases do not send their applied index to peers.
        let own = replica.status().filter(|it| it.applied_index > 0);
        own.map_or(0, |own| ahead.saturating_sub(own.applied_index))
    }

    /// Why a quorum cannot rely on a replica; `None` if it is healthy.
    fn weakness(&self, replica: &ReplicaVerdict) -> Option<String> {
        let (id, lag) = (replica.id(), self.lag(replica));
        Some(match replica.status() {
            None => format!("replica {id} is not responding"),
            Some(it) if !Ready.is(it) => format!("replica {id} is not ready ({})", it.health),
            Some(it) if it.alarms.iter().any(|it| it.starts_with("disk-low:")) => {
                format!("the disk of replica {id} is nearly full")
            }
            Some(_) if lag > LAG_MAX => format!("replica {id} is {lag} log entries behind"),
            Some(_) => return None,
        })
    }

    /// Whether the others would keep accepting writes without this replica, and why.
    pub fn may_stop(&self, replica: &ReplicaVerdict) -> (bool, String) {
        let all = self.voters().count();
        if self.state == State::Split {
            return (false, "the cluster is split".to_owned());
        } else if !replica.member.voter {
            return (replica.phase.is_some(), "it is not a voter".to_owned());
        } else if all == 1 {
            return (false, "it is the only voter".to_owned());
        }
        let others = self.voters().filter(|it| it.id() != replica.id());
        let healthy = others.clone().filter(|it| self.weakness(it).is_none());
        let linked = |a: &ReplicaVerdict, b: &ReplicaVerdict| {
            a.reaches(b.id()) != Some(false) && b.reaches(a.id()) != Some(false)
        };
        let followers = |leader| healthy.clone().filter(|it| linked(leader, it)).count();
        let left = healthy.clone().map(followers).max().unwrap_or(0);
        let needed = quorum(all);
        let mut reason = format!(
            "without it, {left} of {all} voters are healthy and connected, and a quorum needs {needed}"
        );
        reason.extend(others.filter_map(|it| Some(format!("; {}", self.weakness(it)?))));
        (self.is_serving && left >= needed, reason)
    }

    fn is_reached(&self, id: u64) -> bool {
        self.members().any(|it| it.reaches(id) == Some(true))
    }

    /// The pairs of running members of which the first cannot connect to the second.
    pub fn broken_links(&self) -> BTreeSet<(u64, u64)> {
        let runs = |it: &&ReplicaVerdict| it.status().is_some() || self.is_reached(it.id());
        let running = self.members().filter(runs);
        let links = running.flat_map(|to| self.members().map(move |from| (from, to.id())));
        let broken = links.filter(|(from, to)| from.reaches(*to) == Some(false));
        broken.map(|(from, to)| (from.id(), to)).collect()
    }
}
