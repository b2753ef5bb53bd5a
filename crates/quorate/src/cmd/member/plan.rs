//! Decides the next step of `quorate member apply`, as a pure function of the desired and the observed members.
//!
//! The leader checks each change again, because the observation may be out of date by then.

mod forecast;
mod rivals;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_replica::quorum;
use quorate_rpc::proto::quorate::admin::Replica;

pub(super) use forecast::forecast;
pub(super) use rivals::Rivals;

/// The caller adds the reason from the verdict on the cluster.
pub(super) const A_LEADER: &str = "a leader";

/// The members that the operator wants.
#[derive(Clone, Debug, Default)]
pub(super) struct Desired {
    /// Peer and client addresses, sorted.
    pub(super) members: Vec<(String, String)>,
    /// Neither form a cluster, nor remove the members that are not listed.
    pub(super) add_only: bool,
    /// Only remove the members that are not listed.
    pub(super) remove_only: bool,
    /// Ignore `--endpoints` while they are down. When only removing, give up without an error if there is no leader,
    /// and no replica knows a member to remove.
    pub(super) skip_if_down: bool,
    /// The peer addresses of the replicas that are about to restart one at a time, in that order.
    pub(super) restarts: Vec<String>,
}

/// What responded at each client address.
pub(super) type Observed = BTreeMap<String, Seen>;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Seen {
    /// Why there was no response.
    Unreachable(String),
    /// It rejects the credentials. A replica without data knows no tokens and users.
    Rejecting,
    /// It has no data. `node` is not 0 if it was given an ID, and is waiting for the log.
    Empty {
        node: u64,
    },
    /// It has the data of a member that was removed from this cluster.
    Removed {
        cluster: String,
    },
    /// It has no data, and advertises this other client address, so the leader would reject it.
    Misnamed(String),
    Member(View),
}

/// What a member reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct View {
    pub(super) cluster: String,
    pub(super) node: u64,
    pub(super) term: u64,
    pub(super) is_leader: bool,
    pub(super) is_ready: bool,
    pub(super) members: Vec<Replica>,
    /// The members to which it is connected.
    pub(super) connected: BTreeSet<u64>,
    /// The members that have a pending move.
    pub(super) moving: BTreeSet<u64>,
    /// The replica through which it was asked, and which forwards changes to it.
    pub(super) via: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Send a change to the replica at this client address.
    Change(String, Change),
    /// Nothing can be done until this has happened.
    Wait(String),
    /// An operator must resolve this.
    Reject(String),
    /// Why [`Desired::restarts`] would cost the quorum now.
    RejectRestart(String),
    /// See [`Desired::skip_if_down`].
    Skip,
    Done,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Change {
    Form,
    AddLearner(Replica),
    Promote(Replica),
    /// Record a member's new addresses.
    Update(Replica),
    TransferLeader(Replica),
    Remove(Replica),
    /// Remove a listed member that has lost its data, so that its replica can be added again.
    RemoveLost(Replica),
}

impl Desired {
    pub(super) fn replicas(&self) -> Vec<Replica> {
        Vec::from_iter(self.members.iter().map(|it| super::replica(0, it)))
    }
}

fn views(observed: &Observed) -> impl Iterator<Item = (&String, &View)> {
    observed.iter().filter_map(|(address, seen)| match seen {
        Seen::Member(view) => Some((address, view)),
        _ => None,
    })
}

/// The leader of the highest term, with its client address.
fn leader(observed: &Observed) -> Option<(&String, &View)> {
    let leaders = views(observed).filter(|(_, view)| view.is_leader);
    leaders.max_by_key(|(_, view)| view.term)
}

/// Why the replica at this address is not a responding member, as something to wait for.
fn absence(observed: &Observed, address: &str) -> String {
    match observed.get(address) {
        Some(Seen::Unreachable(reason)) => format!("{address} to respond ({reason})"),
        Some(Seen::Rejecting) => format!("{address} to accept the credentials"),
        Some(Seen::Member(view)) => format!(
            "replica {} at {address} to catch up, or to learn that it was removed",
            view.node
        ),
        _ => format!("{address} to receive the log"),
    }
}

pub(super) fn next_step(desired: &Desired, observed: &Observed) -> Step {
    let Some((first, view)) = views(observed).next() else {
        return without_cluster(desired, observed);
    };
    if let Some((other, foreign)) = views(observed).find(|(_, it)| it.cluster != view.cluster) {
        return Step::Reject(format!(
            "{first} is a member of cluster {}, but {other} of cluster {}; correct the addresses, or empty the data \
             directory of the replica that belongs to an earlier cluster",
            view.cluster, foreign.cluster
        ));
    }
    for (peer, client) in &desired.members {
        let is_listed = |it: &Replica| desired.members.iter().any(|own| own.0 == it.peer_address);
        let contradicts = |it: &&Replica| match it.client_address == *client {
            true => it.peer_address != *peer && is_listed(it),
            false => it.client_address == *peer && it.peer_address == *client,
        };
        if let Some(it) = view.members.iter().find(contradicts) {
            return Step::Reject(format!(
                "{peer}={client} is listed, but replica {} is {}={}; correct --members",
                it.node_id, it.peer_address, it.client_address
            ));
        }
    }
    match leader(observed) {
        Some((address, leader)) => Cluster::new(desired, observed, address, leader).next_step(),
        None => without_leader(desired, observed),
    }
}

fn without_cluster(desired: &Desired, observed: &Observed) -> Step {
    if desired.skip_if_down && desired.remove_only {
        return Step::Skip;
    }
    if desired.add_only {
        return Step::Wait(A_LEADER.to_owned());
    }
    // Any replica that does not respond may have the cluster's data. Removing looks for unlisted ones, too.
    let is_listed = |address: &String| desired.members.iter().any(|(_, client)| client == address);
    let mut relevant = observed
        .iter()
        .filter(|(address, _)| desired.remove_only || is_listed(address));
    let is_unknown = |seen: &Seen| matches!(seen, Seen::Unreachable(_) | Seen::Rejecting);
    let wait = |address| {
        let absence = absence(observed, address);
        Step::Wait(format!("{absence}, because it may have the cluster's data"))
    };
    if let Some((address, _)) = relevant.clone().find(|(_, seen)| is_unknown(seen)) {
        return wait(address);
    }
    if desired.remove_only {
        return Step::Done;
    }
    if let Some((address, Seen::Removed { cluster })) = observed
        .iter()
        .find(|(_, seen)| matches!(seen, Seen::Removed { .. }))
    {
        return Step::Reject(format!(
            "{address} has data of cluster {cluster}, from which it was removed, and no member of that cluster \
             responds; start its members or restore it, or empty that replica's data directory"
        ));
    }
    let endpoint = observed.iter().find(|(_, seen)| is_unknown(seen));
    if let Some((address, _)) = endpoint.filter(|_| !desired.skip_if_down) {
        return wait(address);
    }
    // An interrupted attempt continues at a replica that has its cluster ID.
    let first = relevant.clone().next();
    match relevant
        .find(|(_, seen)| **seen != Seen::Empty { node: 0 })
        .or(first)
    {
        Some((address, _)) => Step::Change(address.clone(), Change::Form),
        None => Step::Reject("no members are listed".to_owned()),
    }
}

fn without_leader(desired: &Desired, observed: &Observed) -> Step {
    let is_listed = |member: &Replica| {
        desired
            .members
            .iter()
            .any(|(peer, _)| *peer == member.peer_address)
    };
    let may_skip = desired.skip_if_down && desired.remove_only;
    if may_skip && views(observed).all(|(_, view)| view.members.iter().all(is_listed)) {
        return Step::Skip;
    }
    Step::Wait(A_LEADER.to_owned())
}

fn view_of<'a>(observed: &'a Observed, member: &Replica) -> Option<&'a View> {
    views(observed)
        .map(|(_, view)| view)
        .find(|view| view.node == member.node_id)
}

/// Whether a replica without the member's data responds at its address.
fn has_lost_data(observed: &Observed, member: &Replica) -> bool {
    let is_other = match observed.get(&member.client_address) {
        Some(Seen::Empty { node }) => *node != member.node_id,
        Some(Seen::Removed { .. }) => true,
        _ => false,
    };
    is_other && view_of(observed, member).is_none()
}

/// A cluster that has a leader.
struct Cluster<'a> {
    desired: &'a Desired,
    observed: &'a Observed,
    leader_address: &'a str,
    leader: &'a View,
    /// Each listed replica, and the member that it is.
    listed: Vec<(Replica, Option<&'a Replica>)>,
}

impl<'a> Cluster<'a> {
    fn new(
        desired: &'a Desired,
        observed: &'a Observed,
        leader_address: &'a str,
        leader: &'a View,
    ) -> Self {
        let member_of = |wanted: &Replica| {
            let mut members = leader.members.iter();
            let at_address = members
                .clone()
                .find(|it| it.peer_address == wanted.peer_address);
            at_address.or_else(|| match observed.get(&wanted.client_address)? {
                Seen::Member(view) => members.find(|it| it.node_id == view.node),
                _ => None,
            })
        };
        let listed = desired.replicas().into_iter().map(|wanted| {
            let member = member_of(&wanted);
            (wanted, member)
        });
        Self {
            desired,
            observed,
            leader_address,
            leader,
            listed: listed.collect(),
        }
    }

    fn change(&self, change: Change) -> Step {
        let at = self.leader.via.as_deref().unwrap_or(self.leader_address);
        Step::Change(at.to_owned(), change)
    }

    /// The members that are listed.
    fn kept(&self) -> impl Iterator<Item = &'a Replica> {
        self.listed.iter().filter_map(|(_, member)| *member)
    }

    fn is_healthy(&self, member: &Replica) -> bool {
        view_of(self.observed, member).is_some_and(|view| view.is_ready)
    }

    /// What to wait for, if the voters among these members have no healthy quorum.
    fn lacks_quorum(&self, members: impl Iterator<Item = &'a Replica>) -> Option<Step> {
        let voters: Vec<&Replica> = members.filter(|member| member.voter).collect();
        let unhealthy = voters.iter().filter(|member| !self.is_healthy(member));
        let unhealthy: Vec<&str> = unhealthy
            .map(|member| member.client_address.as_str())
            .collect();
        let (healthy, needed) = (voters.len() - unhealthy.len(), quorum(voters.len()));
        (healthy < needed).then(|| {
            Step::Wait(format!(
                "{needed} of the {} remaining voters to be ready; these are not: {}",
                voters.len(),
                unhealthy.join(", ")
            ))
        })
    }

    fn next_step(&self) -> Step {
        let kept: BTreeSet<u64> = self.kept().map(|member| member.node_id).collect();
        if kept.is_empty() {
            return Step::Reject(format!(
                "no listed replica is a member of cluster {}, which {} leads; list at least one of its members, or \
                 correct --endpoints",
                self.leader.cluster, self.leader_address
            ));
        }
        if kept.len() < self.kept().count() {
            return Step::Reject("one replica is listed under two addresses".to_owned());
        }
        if let Some(reason) = self.restart_risk() {
            return Step::RejectRestart(reason);
        }
        let growing = (!self.desired.remove_only).then(|| self.grow()).flatten();
        growing
            .or_else(|| self.shrink(&kept).filter(|_| !self.desired.add_only))
            .unwrap_or_else(|| self.confirm())
    }

    /// Each restart waits until the previous replica is ready. So replicas that are down matter only if one that is up
    /// restarts before them. With all up, a cluster of one or two must restart anyway.
    fn restart_risk(&self) -> Option<String> {
        let is_up = |peer: &&String| {
            let listed = self.listed.iter().find(|it| it.0.peer_address == **peer);
            let member = listed.and_then(|(_, member)| *member);
            member.is_some_and(|it| it.voter && self.is_healthy(it))
        };
        let order = &self.desired.restarts;
        let mut later = order.iter().skip_while(|peer| !is_up(peer));
        let first = later.next()?;
        let down: Vec<&str> = later.filter(|it| !is_up(it)).map(String::as_str).collect();
        let (left, needed) = (order.len() - 1 - down.len(), quorum(order.len()));
        (!down.is_empty() && left < needed).then(|| {
            format!(
                "restarting {first} would leave {left} of {} voters, and the quorum is {needed}; not ready: {}",
                order.len(),
                down.join(", ")
            )
        })
    }

    /// The next step until every listed replica is a voter. A replica that is down does not hold up the others.
    fn grow(&self) -> Option<Step> {
        let steps = self
            .listed
            .iter()
            .filter_map(|(wanted, member)| match member {
                Some(member) => self.repair(wanted, member),
                None => Some(self.admit(wanted)),
            });
        steps.min_by_key(|step| match step {
            Step::Reject(_) => 0,
            Step::Change(_, Change::AddLearner(_)) => 2,
            Step::Change(..) => 1,
            _ => 3,
        })
    }

    fn admit(&self, wanted: &Replica) -> Step {
        let address = &wanted.client_address;
        match self.observed.get(address) {
            Some(Seen::Removed { cluster }) if *cluster != self.leader.cluster => {
                Step::Reject(format!(
                    "{address} has data of another cluster, {cluster}; empty its data directory"
                ))
            }
            Some(Seen::Misnamed(other)) => Step::Reject(format!(
                "{address} advertises {other}; list that address, or correct quorate.advertise.client"
            )),
            Some(Seen::Empty { .. } | Seen::Removed { .. } | Seen::Rejecting) => {
                self.change(Change::AddLearner(wanted.clone()))
            }
            _ => Step::Wait(absence(self.observed, address)),
        }
    }

    fn repair(&self, wanted: &Replica, member: &'a Replica) -> Option<Step> {
        if member.peer_address != wanted.peer_address
            || self.leader.moving.contains(&member.node_id)
        {
            return Some(self.change(Change::Update(Replica {
                node_id: member.node_id,
                ..wanted.clone()
            })));
        }
        // The address may lead elsewhere only for this command, for example through an old DNS record.
        if has_lost_data(self.observed, member) && !self.leader.connected.contains(&member.node_id)
        {
            if self.kept().count() == 1 {
                // After its removal, nothing would show that the list is meant for this cluster.
                return self.desired.members.len().eq(&1).then(|| {
                    Step::Reject(format!(
                        "{} has lost its data; also list a member that has it",
                        wanted.client_address
                    ))
                });
            }
            return Some(self.unless_quorum_is_lost(member, Change::RemoveLost(member.clone())));
        }
        // The leader says how far a learner is, also before it has any of the log.
        let is_joining = self.observed.get(&wanted.client_address)
            == Some(&Seen::Empty {
                node: member.node_id,
            });
        (!member.voter).then(
            || match is_joining || view_of(self.observed, member).is_some() {
                true => self.change(Change::Promote(member.clone())),
                false => Step::Wait(absence(self.observed, &wanted.client_address)),
            },
        )
    }

    fn unless_quorum_is_lost(&self, removed: &Replica, change: Change) -> Step {
        let remaining = self
            .leader
            .members
            .iter()
            .filter(|it| it.node_id != removed.node_id);
        self.lacks_quorum(remaining)
            .unwrap_or_else(|| self.change(change))
    }

    /// The next step until no other member is left: learners first, then voters that are down, and the leader last.
    fn shrink(&self, kept: &BTreeSet<u64>) -> Option<Step> {
        let is_leader = |member: &Replica| member.node_id == self.leader.node;
        let others = self
            .leader
            .members
            .iter()
            .filter(|it| !kept.contains(&it.node_id));
        let next = others.min_by_key(|it| (is_leader(it), it.voter, self.is_healthy(it)))?;
        if let Some(wait) = self.lacks_quorum(self.kept()) {
            return Some(wait);
        }
        let successor = self.kept().find(|it| it.voter && self.is_healthy(it));
        Some(match successor.filter(|_| is_leader(next)) {
            Some(successor) => self.change(Change::TransferLeader(successor.clone())),
            None => self.unless_quorum_is_lost(next, Change::Remove(next.clone())),
        })
    }

    /// The leader's own member list may be uncommitted or out of date, so the members must report the same.
    fn confirm(&self) -> Step {
        let agrees = |member: &Replica| {
            view_of(self.observed, member).is_some_and(|view| {
                view.term == self.leader.term && view.members == self.leader.members
            })
        };
        let voters = || self.kept().filter(|member| member.voter);
        if self.desired.remove_only
            && voters().filter(|it| agrees(it)).count() >= quorum(voters().count())
        {
            return Step::Done;
        }
        let unconfirmed = |(wanted, member): &(Replica, Option<&Replica>)| {
            let (address, member) = (&wanted.client_address, (*member)?);
            match self.observed.get(address) {
                Some(Seen::Member(view)) if view.node != member.node_id => Some(format!(
                    "{address} to respond as the member at {}, and not as replica {}; check --members",
                    member.peer_address, view.node
                )),
                Some(Seen::Member(_)) if agrees(member) => None,
                _ => Some(absence(self.observed, address)),
            }
        };
        self.listed
            .iter()
            .find_map(unconfirmed)
            .map_or(Step::Done, Step::Wait)
    }
}
