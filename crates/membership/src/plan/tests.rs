#![allow(clippy::unwrap_used)]

use quorate_meta::pb::MemberAttributes;
use quorate_rpc::proto::quorate::peer::HelloResponse;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::peers::PeerReport;

const SETTINGS: MembershipSettings = MembershipSettings {
    has_tls: false,
    learners_max: 1,
    replacements_max: Some(2),
};
const HOSTS: u64 = 7;

fn member(host: u64) -> Member {
    Member {
        peer_addr: format!("h{host}:2"),
        client_addr: format!("h{host}:1"),
    }
}

fn urls(host: u64) -> PeerUrls {
    PeerUrls::parse(&[format!("http://h{host}:2")]).unwrap()
}

/// A cluster in which steps take effect at once.
#[derive(Default)]
struct Model {
    leader: MemberId,
    members: BTreeMap<MemberId, (Member, bool)>,
    stored: Vec<MemberAttributes>,
    /// The ID in the data directory at each peer address.
    directories: BTreeMap<String, MemberId>,
    down: BTreeSet<String>,
    offered: BTreeSet<MemberId>,
    last_id: u64,
    hours: u64,
}

impl Model {
    fn new(voters: u64) -> Self {
        let mut model = Self {
            leader: MemberId(1),
            last_id: voters,
            ..Self::default()
        };
        for host in 1..=voters {
            model.members.insert(MemberId(host), (member(host), true));
            model.offer(MemberId(host), member(host).peer_addr);
        }
        model
    }

    fn is_up(&self, id: MemberId) -> bool {
        let address = &self.members[&id].0.peer_addr;
        self.directories.get(address) == Some(&id) && !self.down.contains(address)
    }

    fn has_quorum(&self) -> bool {
        let voters = self.roster().voters();
        voters.iter().filter(|id| self.is_up(**id)).count() * 2 > voters.len()
    }

    fn roster(&self) -> Roster {
        let members = self
            .members
            .iter()
            .map(|(id, it)| (*id, it.0.clone(), it.1));
        let report = |id| PeerReport {
            is_connected: self.is_up(id),
            ..PeerReport::default()
        };
        Roster::new(members.collect(), self.stored.clone(), false, report)
    }

    fn offer(&mut self, id: MemberId, address: String) {
        assert!(self.offered.insert(id), "{id} is offered twice");
        assert_eq!(self.directories.insert(address, id), None);
    }

    fn plan(&self, request: &Request) -> Planned {
        let up = self.members.keys().filter(|id| self.is_up(**id));
        let mut observed = Observed {
            leader: self.leader,
            is_changing: false,
            up: up.map(|id| (*id, 1)).collect(),
            started: self.offered.clone(),
            last_index: 1,
            probe: None,
            feature_level: feature::SUPPORTED,
            now: Ts::from_ms(self.hours * 3_600_000),
            settings: SETTINGS,
        };
        if let Err(Halt::Probe(address)) = next_step(&self.roster(), &observed, request) {
            let id = self.directories.get(&address).copied();
            let hello = HelloResponse {
                node_id: id.unwrap_or_default().0,
                client_address: address.replace(":2", ":1"),
                feature_level: feature::SUPPORTED,
                replaces_at: address.clone(),
                ..HelloResponse::default()
            };
            let probe = Some(Probe {
                hello,
                id,
                has_other_token: false,
            })
            .filter(|_| !self.down.contains(&address));
            observed.probe = Some((address, probe.ok_or(Rejected("refused".to_owned()))));
        }
        next_step(&self.roster(), &observed, request)
    }

    /// Executes one step, unless there is none. Returns whether it has. An admission may be `interrupted`.
    fn step(&mut self, request: &Request, interrupted: bool) -> bool {
        let voters = self.roster().voters();
        match self.plan(request) {
            Err(Halt::Probe(address)) => panic!("{request:?} probes {address} again"),
            Err(_) | Ok(Step::Done(_) | Step::RaiseLevel(_)) => return false,
            Ok(Step::Admit(id, mut new)) => {
                self.last_id += 1;
                new.id = id.unwrap_or(MemberId(self.last_id));
                if id.is_none() && new.phase() != Phase::Announced {
                    self.offer(new.id, new.member.peer_addr.clone());
                }
                self.stored = self.roster().rows(Some(&new));
                if !interrupted {
                    self.members.remove(&MemberId(new.row.replaces));
                    assert_eq!(self.members.insert(new.id, (new.member, false)), None);
                }
            }
            Ok(Step::Invite(id, address)) => self.offer(id, address),
            Ok(Step::Publish(changed)) => self.stored = self.roster().rows(changed.as_deref()),
            Ok(Step::Move(id, member)) => self.members.get_mut(&id).unwrap().0 = member,
            Ok(Step::Change(id, MembershipChange::Promote(_))) => {
                self.members.get_mut(&id).unwrap().1 = true
            }
            Ok(Step::Change(id, _)) => drop(self.members.remove(&id)),
            Ok(Step::HandOver(id)) => self.leader = id,
        }
        self.stored.sort_by_key(|it| it.node_id);
        assert!(
            voters == self.roster().voters() || self.has_quorum(),
            "{request:?}"
        );
        assert!(
            self.members[&self.leader].1 && self.is_up(self.leader),
            "{request:?}"
        );
        true
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            let requests = implied(&self.roster(), feature::SUPPORTED, SETTINGS);
            if !requests.iter().any(|request| self.step(request, false)) {
                return;
            }
        }
        panic!("planning does not end");
    }

    fn wipe(&mut self, host: u64) {
        self.directories.remove(&member(host).peer_addr);
    }
}

#[test]
fn no_step_loses_the_quorum_or_offers_an_id_twice_and_planning_ends() {
    let mut steps = 0;
    for seed in 0..200 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut model = Model::new(rng.random_range(1..=5));
        for _ in 0..60 {
            let (host, flag) = (rng.random_range(1..=HOSTS), rng.random());
            let (id, address) = (
                *model.members.keys().choose(&mut rng).unwrap(),
                member(host).peer_addr,
            );
            match rng.random_range(0..12) {
                _ if model.members[&model.leader].0.peer_addr == address => {}
                0 => model.wipe(host),
                1 => drop(model.down.insert(address)),
                2..6 => drop(model.down.remove(&address)),
                _ => {}
            }
            let explicit = [
                Request::Add(member(host), flag),
                Request::Announce(urls(host), flag),
                Request::Update(id, member(host)),
                Request::AnnounceMove(id, urls(host)),
                Request::Promote(id),
                Request::Remove(id),
                Request::Transfer(flag.then_some(id)),
            ];
            let implied = implied(&model.roster(), feature::SUPPORTED, SETTINGS);
            let request = explicit
                .into_iter()
                .chain(implied)
                .choose(&mut rng)
                .unwrap();
            steps += usize::from(model.step(&request, rng.random_bool(0.2)));
        }
        model.down.clear();
        model.settle();
        let waits = |it: &Entry| it.phase() == Phase::Promoting && model.is_up(it.id);
        assert!(!model.has_quorum() || !model.roster().entries.iter().any(waits));
    }
    assert!(steps > 2000, "{steps}");
}

#[test]
fn a_member_is_replaced_only_with_a_quorum_of_all_voters_and_until_the_daily_limit() {
    let mut model = Model::new(3);
    for (hours, expected) in [(1, 4), (2, 5), (24, 5), (25, 6)] {
        model.hours = hours;
        model.wipe(3);
        model.settle();
        assert_eq!(
            model.roster().voters(),
            [1, 2, expected].map(MemberId).into()
        );
    }
    let mut pair = Model::new(2);
    pair.wipe(2);
    assert!(matches!(
        pair.plan(&Request::Replace(MemberId(2))),
        Err(Halt::Wait(_))
    ));
}

#[test]
fn only_an_id_that_no_member_has_had_is_adopted() {
    let adopts = |id| {
        let mut model = Model::new(5);
        model.members.remove(&MemberId(2));
        model.directories.insert(member(3).peer_addr, MemberId(id));
        model.step(&Request::Replace(MemberId(3)), false)
    };
    assert_eq!([2, 3, 4, 6].map(adopts), [false, false, false, true]);
}

#[test]
fn stored_attributes_pass_through_the_roster_unchanged() {
    let mut model = Model::new(2);
    let row = |node_id, peer_urls: &str, awaits_move| MemberAttributes {
        node_id,
        name: "m".to_owned(),
        etcd_url: "https://a:2379,unix://b".to_owned(),
        etcd_id: 77,
        peer_urls: peer_urls.to_owned(),
        awaits_promotion: true,
        awaits_move,
        replaces: 9,
        replaced_at: vec![3, 4],
    };
    model.stored = vec![
        row(1, "http://a:2,https://h1:2", false),
        row(2, "http://b:2", true),
    ];
    let roster = model.roster();
    assert_eq!(roster.rows(None), model.stored);
    assert_eq!(
        Vec::from_iter(roster.entries.iter().map(Entry::moving_to)),
        [None, Some("b:2")]
    );
}
