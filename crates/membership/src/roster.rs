//! The typed member list. Only this module knows how Raft's list and the stored attributes encode a member's phase and
//! URLs.

use std::collections::BTreeSet;

use quorate_meta::pb::MemberAttributes;
use quorate_raft_store::{Member, MemberId};
use quorate_rpc::channel::{check_address, is_wildcard};
use quorate_rpc::proto::quorate::admin::{MemberPhase, Replica};

use crate::error::{ChangeError, Result};
use crate::peers::PeerReport;
use crate::url::Url;

const URLS_MAX: usize = 8;

/// How far a member has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It was added, and has never started.
    Announced,
    /// It receives the log, and has no vote.
    Learner,
    /// It is a learner until it has caught up.
    Promoting,
    /// It has a vote.
    Voter,
}

impl Phase {
    fn of(is_voter: bool, client_address: &str, awaits_promotion: bool) -> Self {
        match (is_voter, client_address, awaits_promotion) {
            (true, ..) => Self::Voter,
            (_, "", _) => Self::Announced,
            (.., true) => Self::Promoting,
            _ => Self::Learner,
        }
    }

    /// The phase of a member in a status. Earlier releases report none.
    pub(crate) fn reported(member: &Replica, reported: Option<&MemberPhase>) -> Self {
        let is_promoting = reported.is_some_and(|it| it.phase == Self::Promoting.name());
        Self::of(member.voter, &member.client_address, is_promoting)
    }

    /// The name in the API and in text.
    pub fn name(self) -> &'static str {
        match self {
            Self::Announced => "announced",
            Self::Learner => "learner",
            Self::Promoting => "promoting",
            Self::Voter => "voter",
        }
    }
}

/// Valid peer URLs of one member.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerUrls(pub(crate) Vec<Url>);

impl PeerUrls {
    /// Returns `None` if the list is empty or a URL is invalid.
    pub fn parse(urls: &[String]) -> Option<Self> {
        let is_valid = |url: &Url| url.is_connectable() && !is_wildcard(&url.address);
        let parse = |it: &String| {
            it.parse()
                .ok()
                .filter(|url| is_valid(url) && !it.contains(','))
        };
        let mut urls: Vec<Url> = urls.iter().map(parse).collect::<Option<_>>()?;
        urls.sort();
        (1..=URLS_MAX).contains(&urls.len()).then_some(Self(urls))
    }
}

fn split(urls: &str) -> Vec<Url> {
    urls.split(',').filter_map(|url| url.parse().ok()).collect()
}

fn join(urls: &[Url]) -> String {
    Vec::from_iter(urls.iter().map(Url::to_string)).join(",")
}

/// One member.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// Its node ID.
    pub id: MemberId,
    /// Its addresses in Raft's list.
    pub member: Member,
    /// Its name; empty if it has none.
    pub name: String,
    /// Its peer URLs in the etcd API. During a move, they are the new ones.
    pub peer_urls: Vec<Url>,
    /// Its client URLs in the etcd API.
    pub etcd_urls: Vec<Url>,
    /// Whether its attributes are stored, or it has reported them.
    pub is_known: bool,
    pub(crate) is_voter: bool,
    pub(crate) wants_vote: bool,
    pub(crate) report: PeerReport,
    /// Its stored attributes. The fields above take precedence.
    pub(crate) row: MemberAttributes,
}

impl Entry {
    /// How far it has joined.
    pub fn phase(&self) -> Phase {
        Phase::of(self.is_voter, &self.member.client_addr, self.wants_vote)
    }

    /// Whether it votes, or will without another request.
    pub fn is_meant_to_vote(&self) -> bool {
        self.is_voter || self.wants_vote
    }

    /// Its ID in the etcd API.
    pub fn etcd_id(&self) -> u64 {
        let own = Some(self.row.etcd_id).filter(|id| *id != 0);
        own.unwrap_or(self.id.0)
    }

    pub(crate) fn has_url(&self, address: &str) -> bool {
        self.peer_urls.iter().any(|url| url.address == address)
    }

    /// The new peer address at which it has not responded yet.
    pub fn moving_to(&self) -> Option<&str> {
        let url = Url::reachable(&self.peer_urls)?;
        (!self.has_url(&self.member.peer_addr)).then_some(&url.address)
    }

    /// Its addresses, if it advertises another client address than the listed one.
    pub(crate) fn readdressed(&self) -> Option<Member> {
        let mut member = self.member.clone();
        member.client_addr = self.report.attributes.clone()?.client_address;
        let is_valid = self.report.is_connected && check_address(&member.client_addr).is_ok();
        (is_valid && member != self.member).then_some(member)
    }

    fn to_row(&self) -> MemberAttributes {
        MemberAttributes {
            node_id: self.id.0,
            name: self.name.clone(),
            etcd_url: join(&self.etcd_urls),
            peer_urls: join(&self.peer_urls),
            awaits_promotion: self.wants_vote,
            awaits_move: self.moving_to().is_some(),
            ..self.row.clone()
        }
    }
}

/// All members.
#[derive(Clone, Debug)]
pub struct Roster {
    /// In the order of their IDs.
    pub entries: Vec<Entry>,
    stored: Vec<MemberAttributes>,
    has_tls: bool,
}

impl Roster {
    /// Combines Raft's members, each with whether it votes, their stored attributes, and their reports. `has_tls` gives
    /// the scheme of a peer address that has no stored URL.
    pub fn new(
        members: Vec<(MemberId, Member, bool)>,
        stored: Vec<MemberAttributes>,
        has_tls: bool,
        report: impl Fn(MemberId) -> PeerReport,
    ) -> Self {
        let entry = |(id, member, is_voter): (MemberId, Member, bool)| {
            let (row, report) = (stored.iter().find(|it| it.node_id == id.0), report(id));
            let is_known = row.is_some() || report.attributes.is_some();
            let is_newer = report.is_connected || row.is_none();
            let mut row = row.cloned().unwrap_or_default();
            if let Some(reported) = report.attributes.clone().filter(|_| is_newer) {
                (row.name, row.etcd_url) = (reported.name, reported.etcd_url);
            }
            if row.etcd_id == 0 {
                row.etcd_id = report.etcd_id;
            }
            let (mut peer_urls, address) = (split(&row.peer_urls), member.peer_addr.clone());
            let is_outdated =
                !address.is_empty() && peer_urls.iter().all(|it| it.address != address);
            if is_outdated && !row.awaits_move {
                peer_urls = vec![Url { has_tls, address }];
            }
            Entry {
                id,
                member,
                name: row.name.clone(),
                peer_urls,
                etcd_urls: split(&row.etcd_url),
                is_known,
                is_voter,
                wants_vote: row.awaits_promotion,
                report,
                row,
            }
        };
        Self {
            entries: members.into_iter().map(entry).collect(),
            stored,
            has_tls,
        }
    }

    /// The member with this ID.
    ///
    /// # Errors
    /// There is none.
    pub fn get(&self, id: MemberId) -> Result<&Entry> {
        let found = self.entries.iter().find(|it| it.id == id);
        found.ok_or(ChangeError::NotMember(id))
    }

    pub(crate) fn voters(&self) -> BTreeSet<MemberId> {
        let voters = self.entries.iter().filter(|it| it.is_voter);
        voters.map(|it| it.id).collect()
    }

    pub(crate) fn urls_at(&self, address: &str) -> Vec<Url> {
        let (has_tls, address) = (self.has_tls, address.to_owned());
        vec![Url { has_tls, address }]
    }

    /// The attributes to store, with those of one changed or new member. A replaced member keeps a row as long as it
    /// is listed, because the removal of that row records the event.
    pub(crate) fn rows(&self, changed: Option<&Entry>) -> Vec<MemberAttributes> {
        let is_kept = |it: &&Entry| match changed {
            Some(new) => it.id != new.id && (it.is_known || it.id.0 == new.row.replaces),
            None => it.is_known,
        };
        let kept = self.entries.iter().filter(is_kept);
        kept.chain(changed).map(Entry::to_row).collect()
    }

    /// Whether the stored attributes are current.
    pub(crate) fn is_stored(&self) -> bool {
        self.rows(None) == self.stored
    }
}
