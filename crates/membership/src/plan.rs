//! Every rule of a membership change, as pure functions.
//!
//! Invariants: the voters change only if a quorum of the new voters is up and has the log. A new member is a learner
//! first (ADR 29). An ID under which a replica has joined is never offered again (ADR 31).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_meta::{Ts, feature};
use quorate_planted::planted;
use quorate_raft_store::{Member, MemberId};
use quorate_replica::consensus::MembershipChange;
use quorate_replica::quorum;
use quorate_rpc::channel::{check_address, is_wildcard};

use crate::error::ChangeError::{self, Rejected};
use crate::peers::Probe;
use crate::roster::{Entry, PeerUrls, Phase, Roster};

/// The period in which replacements count against the limit.
const WINDOW_MS: u64 = 24 * 3_600_000;

/// The settings of the subsystem.
#[derive(Clone, Copy, Debug)]
pub struct MembershipSettings {
    /// Whether the peer ports use TLS.
    pub has_tls: bool,
    /// The number of learners from which no more can be announced.
    pub learners_max: usize,
    /// How often the member at one address is replaced in 24 h; `None` disables replacements.
    pub replacements_max: Option<usize>,
}

/// A change that an operator wants, or that the roster implies.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Add a running replica with an empty data directory; with `true`, promote it once it has caught up.
    Add(Member, bool),
    /// The same for a replica that starts later.
    Announce(PeerUrls, bool),
    /// Record the addresses at which a member responds, and cancel any other move.
    Update(MemberId, Member),
    /// Move a member once it responds at these URLs.
    AnnounceMove(MemberId, PeerUrls),
    /// Give a learner its vote.
    Promote(MemberId),
    /// Remove a member. The leader transfers leadership instead, and its successor must be asked.
    Remove(MemberId),
    /// Transfer leadership to this voter, or to any that has the log.
    Transfer(Option<MemberId>),
    /// Complete an announced addition or move.
    Connect(MemberId),
    /// Replace a member, if an empty replica has its address.
    Replace(MemberId),
    /// Record the addresses, attributes and feature level that the members report.
    Refresh,
}

/// What the leader has found out since it began an attempt at one request.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    pub leader: MemberId,
    /// An earlier change is not committed yet.
    pub is_changing: bool,
    /// The members that are up, with the index up to which they have the log. A member is up if it has acknowledged a
    /// message that was sent during this attempt, so one that has just crashed is not.
    pub up: BTreeMap<MemberId, u64>,
    /// The members that have ever acknowledged an entry of this leader.
    pub started: BTreeSet<MemberId>,
    /// The end of the leader's log at the start of the attempt.
    pub last_index: u64,
    /// The outcome of [`Halt::Probe`], with its address.
    pub probe: Option<(String, Result<Probe, ChangeError>)>,
    pub feature_level: u32,
    pub now: Ts,
    pub settings: MembershipSettings,
}

/// What the leader does next.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Nothing: the request is fulfilled for this member.
    Done(MemberId),
    /// Add a learner, in place of its predecessor if it has one. Without an ID, it gets a new one.
    Admit(Option<MemberId>, Box<Entry>),
    /// Give an announced member's ID to the replica at this address.
    Invite(MemberId, String),
    /// Store the attributes, with those of a changed member.
    Publish(Option<Box<Entry>>),
    Move(MemberId, Member),
    Change(MemberId, MembershipChange),
    RaiseLevel(u32),
    HandOver(MemberId),
}

/// Why there is no next step.
#[derive(Clone, Debug)]
pub(crate) enum Halt {
    /// It depends on which replica is at this peer address.
    Probe(String),
    /// The request fails unless this changes soon.
    Wait(ChangeError),
    Reject(ChangeError),
}

impl From<ChangeError> for Halt {
    fn from(error: ChangeError) -> Self {
        Self::Reject(error)
    }
}

type Planned<T = Step> = Result<T, Halt>;

fn reject<T>(reason: String) -> Planned<T> {
    Err(Rejected(reason).into())
}

/// Checks that other replicas can connect to a peer address.
///
/// # Errors
/// It is a wildcard, which works only in a cluster of one.
pub fn check_reachable(address: &str) -> Result<(), ChangeError> {
    if is_wildcard(address) {
        return Err(ChangeError::Invalid(format!(
            "other replicas cannot connect to {address}; specify an address at which they can reach this member, \
             and also set it in the member's quorate.advertise.peer"
        )));
    }
    Ok(())
}

fn check_addresses(member: &Member) -> Result<(), ChangeError> {
    for address in [&member.peer_addr, &member.client_addr] {
        check_address(address).map_err(|error| ChangeError::Invalid(error.to_string()))?;
    }
    check_reachable(&member.peer_addr)
}

/// The requests that the roster implies. Any leader continues them.
pub(crate) fn implied(roster: &Roster, level: u32, settings: MembershipSettings) -> Vec<Request> {
    let mut requests = Vec::from_iter(refresh(roster, level).map(|_| Request::Refresh));
    for entry in &roster.entries {
        let is_announced = entry.phase() == Phase::Announced;
        if is_announced || entry.moving_to().is_some() {
            requests.push(Request::Connect(entry.id));
        }
        if entry.phase() == Phase::Promoting {
            requests.push(Request::Promote(entry.id));
        }
        if !is_announced && !entry.report.is_connected && settings.replacements_max.is_some() {
            requests.push(Request::Replace(entry.id));
        }
    }
    requests
}

fn refresh(roster: &Roster, level: u32) -> Option<Step> {
    let mut entries = roster.entries.iter();
    let supported = entries.clone().map(|it| it.report.feature_level).min()?;
    if supported > level {
        return Some(Step::RaiseLevel(supported));
    }
    let is_due = level >= feature::MEMBER_ATTRIBUTES && !roster.is_stored();
    let moved = entries.find_map(|it| Some(Step::Move(it.id, it.readdressed()?)));
    moved.or(is_due.then_some(Step::Publish(None)))
}

/// The next step toward a request.
pub(crate) fn next_step(roster: &Roster, seen: &Observed, request: &Request) -> Planned {
    if seen.is_changing {
        let reason = "a membership change is already in progress; wait for it to finish";
        return Err(Halt::Wait(Rejected(reason.to_owned())));
    }
    match request {
        Request::Add(member, votes) => seen.add(roster, member, *votes),
        Request::Announce(urls, votes) => {
            let mut new = seen.with_urls(roster, &Entry::default(), urls)?;
            new.member.peer_addr = new.moving_to().unwrap_or_default().to_owned();
            new.wants_vote = *votes;
            let learners = roster.entries.iter().filter(|it| !it.is_meant_to_vote());
            if !votes && learners.count() >= seen.settings.learners_max {
                return Err(ChangeError::TooManyLearners.into());
            }
            admit(roster, None, new)
        }
        Request::Update(id, member) => seen.update(roster, roster.get(*id)?, member),
        Request::AnnounceMove(id, urls) => {
            let moved = seen.with_urls(roster, roster.get(*id)?, urls)?;
            Ok(match roster.get(*id)?.peer_urls == urls.0 {
                true => Step::Done(*id),
                false => Step::Publish(Some(moved)),
            })
        }
        Request::Promote(id) if roster.get(*id)?.is_voter => Ok(Step::Done(*id)),
        Request::Promote(id) => {
            seen.require_caught_up(roster.get(*id)?)?;
            seen.require_quorum(&(&roster.voters() | &[*id].into()), None)?;
            Ok(Step::Change(*id, MembershipChange::Promote(*id)))
        }
        Request::Remove(id) => seen.remove(roster, *id),
        Request::Transfer(target) => seen.transfer(roster, *target),
        Request::Connect(id) => seen.connect(roster.get(*id)?),
        Request::Replace(id) => seen.replace(roster, roster.get(*id)?),
        Request::Refresh => {
            Ok(refresh(roster, seen.feature_level).unwrap_or(Step::Done(seen.leader)))
        }
    }
}

fn admit(roster: &Roster, id: Option<MemberId>, new: Box<Entry>) -> Planned {
    for entry in &roster.entries {
        check_reachable(&entry.member.peer_addr)?;
    }
    match id.and_then(|id| roster.get(id).ok()) {
        Some(entry) => Err(in_use(entry)),
        None => Ok(Step::Admit(id, new)),
    }
}

fn in_use(Entry { id, member, .. }: &Entry) -> Halt {
    ChangeError::AddressInUse(*id, format!("{}={}", member.peer_addr, member.client_addr)).into()
}

impl Observed {
    /// The replica at a peer address, if it can apply this cluster's log.
    fn probe(&self, address: &str) -> Planned<Probe> {
        let found = self.probe.clone().filter(|(at, _)| at == address);
        let probe = found.ok_or_else(|| Halt::Probe(address.to_owned()))?.1?;
        let (supported, level) = (probe.hello.feature_level, self.feature_level);
        if supported < level {
            return reject(format!(
                "the replica at {address} supports feature levels up to {supported}, but the cluster is at {level}; \
                 upgrade that replica"
            ));
        }
        Ok(probe)
    }

    /// The same, if it also advertises the client address.
    fn probe_both(&self, member: &Member) -> Planned<Probe> {
        let probe = self.probe(&member.peer_addr)?;
        if !crate::list::is_name_for(&member.client_addr, &probe.hello.client_address) {
            return reject(format!(
                "the replica at {} advertises client address {}, not {}; check quorate.advertise.client",
                member.peer_addr, probe.hello.client_address, member.client_addr
            ));
        }
        Ok(probe)
    }

    /// Why a member cannot acknowledge a write now, if it cannot.
    fn lag(&self, id: MemberId) -> Option<String> {
        match self.up.get(&id) {
            Some(index) if id == self.leader || *index >= self.last_index => None,
            Some(index) => Some(format!("is at log index {index} of {}", self.last_index)),
            None => Some("is not responding".to_owned()),
        }
    }

    fn require_caught_up(&self, entry: &Entry) -> Planned<()> {
        let problem = match self.lag(entry.id) {
            _ if entry.phase() == Phase::Announced => "it has not started".to_owned(),
            Some(lag) => format!("it {lag}"),
            None => return Ok(()),
        };
        Err(Halt::Wait(ChangeError::Behind(entry.id, problem)))
    }

    /// Checks that a quorum of these voters, not counting `lost`, is up and has the log.
    fn require_quorum(&self, voters: &BTreeSet<MemberId>, lost: Option<MemberId>) -> Planned<()> {
        let problems = voters.iter().filter_map(|id| match lost == Some(*id) {
            true => Some(format!("replica {id} has lost its data")),
            false => Some(format!("replica {id} {}", self.lag(*id)?)),
        });
        let (problems, all) = (Vec::from_iter(problems), voters.len());
        if all - problems.len() >= quorum(all) {
            return Ok(());
        }
        Err(Halt::Wait(Rejected(format!(
            "the cluster would lose its quorum: {} of {all} voters must be up and have the log, but {}",
            quorum(all),
            problems.join(", and ")
        ))))
    }

    /// A member with announced URLs, which no other member may have.
    fn with_urls(&self, roster: &Roster, entry: &Entry, urls: &PeerUrls) -> Planned<Box<Entry>> {
        if self.feature_level < feature::MEMBER_ATTRIBUTES {
            let reason = "members cannot be added or updated through the etcd API until every replica is upgraded; \
                          use `quorate member`";
            return reject(reason.to_owned());
        }
        let mut others = roster.entries.iter().filter(|it| it.id != entry.id);
        if let Some(other) = others.find(|it| urls.0.iter().any(|url| it.has_url(&url.address))) {
            return Err(in_use(other));
        }
        let mut changed = Box::new(entry.clone());
        changed.peer_urls.clone_from(&urls.0);
        Ok(changed)
    }

    fn add(&self, roster: &Roster, member: &Member, votes: bool) -> Planned {
        check_addresses(member)?;
        let address = &member.peer_addr;
        let has_address = |it: &&Entry| it.member.peer_addr == *address || it.has_url(address);
        if let Some(entry) = roster.entries.iter().find(has_address) {
            return self.add_again(entry, member, votes);
        }
        let Probe { hello, id, .. } = self.probe_both(member)?;
        // An ID from an interrupted attempt is adopted, as long as the replica has no log.
        if !hello.cluster_id.is_empty() || (id.is_none() && hello.node_id != 0) {
            return reject(format!(
                "{address} is already replica {} of cluster {}; a new member must start with an empty data directory",
                hello.node_id, hello.cluster_id
            ));
        }
        let mut new = Box::<Entry>::default();
        (new.member, new.wants_vote) = (member.clone(), votes);
        new.peer_urls = roster.urls_at(address);
        admit(roster, id, new)
    }

    /// Completes an earlier addition.
    fn add_again(&self, entry: &Entry, member: &Member, votes: bool) -> Planned {
        let id = entry.id;
        if entry.phase() == Phase::Announced {
            return self.connect(entry);
        } else if entry.member != *member {
            return Err(in_use(entry));
        }
        let probe = match self.probe(&member.peer_addr) {
            Err(Halt::Reject(Rejected(error))) => {
                return reject(format!(
                    "replica {id} is already a member but is not responding: {error}"
                ));
            }
            probed => probed?,
        };
        if let Err(error) = probe.verify(id, &member.peer_addr) {
            return reject(format!("{error}: run `quorate member remove {id}` first"));
        }
        if !votes || entry.is_meant_to_vote() || self.feature_level < feature::MEMBER_ATTRIBUTES {
            return Ok(Step::Done(id));
        }
        let mut changed = Box::new(entry.clone());
        changed.wants_vote = true;
        Ok(Step::Publish(Some(changed)))
    }

    fn update(&self, roster: &Roster, entry: &Entry, member: &Member) -> Planned {
        check_addresses(member)?;
        if entry.member != *member {
            let probe = self.probe_both(member)?;
            probe.verify(entry.id, &member.peer_addr)?;
            return Ok(Step::Move(entry.id, member.clone()));
        } else if entry.moving_to().is_none() {
            return Ok(Step::Done(entry.id));
        }
        let mut changed = Box::new(entry.clone());
        changed.peer_urls = roster.urls_at(&member.peer_addr);
        Ok(Step::Publish(Some(changed)))
    }

    fn connect(&self, entry: &Entry) -> Planned {
        let (id, is_announced) = (entry.id, entry.phase() == Phase::Announced);
        let mut member = entry.member.clone();
        match entry.moving_to() {
            Some(address) => address.clone_into(&mut member.peer_addr),
            None if is_announced => {}
            None => return Ok(Step::Done(id)),
        }
        let probe = self.probe(&member.peer_addr)?;
        match is_announced && probe.hello.node_id == 0 {
            // It has joined and lost its data already. Recording that it has joined lets it be replaced.
            true if self.started.contains(&id) => {}
            true => return Ok(Step::Invite(id, member.peer_addr)),
            false => probe.verify(id, &member.peer_addr)?,
        }
        member.client_addr = probe.hello.client_address;
        check_addresses(&member)?;
        Ok(Step::Move(id, member))
    }

    fn remove(&self, roster: &Roster, id: MemberId) -> Planned {
        let mut voters = roster.voters();
        let is_voter = voters.remove(&roster.get(id)?.id);
        if voters.is_empty() {
            return Err(ChangeError::LastVoter(id).into());
        } else if is_voter && !planted("unchecked-removal") {
            self.require_quorum(&voters, None)?;
        }
        match id == self.leader {
            true => self.transfer(roster, None),
            false => Ok(Step::Change(id, MembershipChange::Remove(id))),
        }
    }

    fn transfer(&self, roster: &Roster, target: Option<MemberId>) -> Planned {
        let others = roster.voters().into_iter().filter(|id| *id != self.leader);
        match target.or(others.rev().max_by_key(|id| self.up.get(id))) {
            None => reject("there is no other voter to transfer leadership to".to_owned()),
            Some(id) if id == self.leader => Ok(Step::Done(id)),
            Some(id) if roster.get(id)?.is_voter => {
                self.require_caught_up(roster.get(id)?)?;
                Ok(Step::HandOver(id))
            }
            Some(id) => reject(format!("replica {id} is a learner; promote it first")),
        }
    }

    fn replace(&self, roster: &Roster, lost: &Entry) -> Planned {
        let address = &lost.member.peer_addr;
        let Probe {
            hello,
            id,
            has_other_token,
        } = match self.probe(address) {
            Err(Halt::Reject(_)) => return Ok(Step::Done(lost.id)),
            probed => probed?,
        };
        // IDs only grow, so a lower one is that of an earlier member, which must set its directory aside first. The
        // name may also still resolve to an IP address that another replica has now.
        if (hello.node_id != 0 && id <= Some(lost.id)) || hello.replaces_at != *address {
            return Ok(Step::Done(lost.id));
        }
        self.require_quorum(&roster.voters(), Some(lost.id))?;
        if planted("kept-id") || (planted("invited-twice") && !lost.is_voter) {
            return Ok(Step::Invite(lost.id, address.clone()));
        }
        let mut recent = lost.row.replaced_at.clone();
        recent.retain(|at| self.now.ms_since(Ts(*at)) < WINDOW_MS);
        let stop = |reason: String| Err(ChangeError::NotReplaced(reason).into());
        if self.feature_level < feature::REPLACEMENTS {
            return stop("the cluster's upgrade was not complete".to_owned());
        } else if has_other_token {
            return stop("the replica at its address has another quorate.cluster.token".to_owned());
        } else if Some(recent.len()) >= self.settings.replacements_max {
            let count = recent.len();
            return stop(format!(
                "it was replaced {count} times within 24 h; check that its volume is persistent"
            ));
        }
        recent.push(self.now.0);
        let mut new = Box::new(lost.clone());
        if new.moving_to().is_some() {
            new.peer_urls = roster.urls_at(address);
        }
        (new.member.client_addr, new.wants_vote) = (hello.client_address, lost.is_meant_to_vote());
        (new.row.etcd_id, new.row.replaces, new.row.replaced_at) = (0, lost.id.0, recent);
        admit(roster, id, new)
    }
}
