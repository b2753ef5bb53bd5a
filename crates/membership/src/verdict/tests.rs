#![allow(clippy::unwrap_used)]

use quorate_rpc::proto::quorate::admin::PeerStatus;

use super::*;
use crate::condition::Condition::{NoLeader, NoQuorum, WaitingForInit};

const IDS: [u64; 3] = [1, 2, 3];
const LINKS: [(u64, u64); 6] = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];

/// A cluster of three in a steady state.
#[derive(Clone, Copy, Debug, Default)]
struct Model {
    /// One bit for each of `IDS`, and of `LINKS`.
    stopped: u8,
    broken: u8,
    leader: Option<u64>,
}

impl Model {
    fn runs(self, id: u64) -> bool {
        self.stopped >> (id - 1) & 1 == 0
    }

    fn connects(self, from: u64, to: u64) -> bool {
        let link = LINKS.iter().position(|it| *it == (from, to));
        self.runs(from) && self.runs(to) && link.is_none_or(|bit| self.broken >> bit & 1 == 0)
    }

    fn can_lead(self, id: u64) -> bool {
        IDS.iter().filter(|to| self.connects(id, **to)).count() >= 2
    }

    fn status(self, id: u64) -> StatusResponse {
        let heard = self.leader.filter(|leader| self.connects(*leader, id));
        let health = match heard {
            Some(leader) if self.connects(id, leader) => Ready,
            Some(_) => LeaderUnreachable,
            None if self.can_lead(id) => NoLeader,
            None => NoQuorum,
        };
        let member = |node_id| Replica {
            node_id,
            peer_address: format!("h{node_id}:2"),
            client_address: format!("h{node_id}:1"),
            voter: true,
        };
        let peer = |node_id| PeerStatus {
            node_id,
            problem: if self.connects(id, node_id) {
                ""
            } else {
                "refused"
            }
            .to_owned(),
            ..Default::default()
        };
        StatusResponse {
            cluster_id: "c".to_owned(),
            node_id: id,
            term: 2 + u64::from(heard.is_some()),
            applied_index: 1,
            leading: self.leader == Some(id),
            leader_id: heard.unwrap_or(1),
            health: health.name().to_owned(),
            // As in 0.2.0.
            health_reason: if health == NoQuorum {
                "run `quorate recover`"
            } else {
                ""
            }
            .to_owned(),
            replicas: IDS.map(member).into(),
            peers: IDS.into_iter().filter(|it| *it != id).map(peer).collect(),
            ..Default::default()
        }
    }

    /// What an observer finds who reaches these replicas, and the others through them.
    fn reports(self, reached: &[u64]) -> Vec<Report> {
        let report = |id| {
            let responds = reached.iter().any(|via| self.connects(*via, id));
            let status = responds
                .then(|| self.status(id))
                .ok_or("timeout".to_owned());
            Report {
                is_given: reached.contains(&id),
                ..Report::new(&format!("h{id}:1"), status)
            }
        };
        IDS.map(report).into()
    }
}

fn check(model: Model, reached: &[u64]) -> State {
    let verdict = judge(&model.reports(reached));
    let case = format!("{model:?} from {reached:?}: {:?}", verdict.to_proto());
    let responding = Vec::from_iter(verdict.members().filter_map(|it| it.status()));
    match model.leader {
        Some(_) => assert_ne!(verdict.state, State::Down, "{case}"),
        None => assert!(
            verdict.state != State::Serving && !verdict.is_serving,
            "{case}"
        ),
    }
    assert_eq!(
        verdict.state == State::Unknown,
        responding.is_empty(),
        "{case}"
    );
    if responding.iter().any(|it| Ready.is(it)) {
        assert_eq!(
            (verdict.state, verdict.leader),
            (State::Serving, model.leader),
            "{case}"
        );
    }
    if model.leader.is_none() && responding.len() >= 2 {
        assert_eq!(verdict.state, State::Down, "{case}");
    }
    let is_alone = matches!(responding[..], [only] if NoQuorum.is(only));
    assert_eq!(case.contains("recover"), is_alone, "{case}");
    for replica in verdict.members().filter(|it| verdict.may_stop(it).0) {
        let stopped = model.stopped | 1 << (replica.id() - 1);
        assert!(
            IDS.iter()
                .any(|id| Model { stopped, ..model }.can_lead(*id)),
            "{case}"
        );
    }
    let is_broken = |(from, to): &(u64, u64)| {
        model.runs(*from) && model.runs(*to) && !model.connects(*from, *to)
    };
    let broken = BTreeSet::from_iter(LINKS.into_iter().filter(is_broken));
    assert!(verdict.broken_links().is_subset(&broken), "{case}");
    assert!(reached != IDS || verdict.broken_links() == broken, "{case}");
    let is_healthy = model.leader.is_some() && model.stopped == 0 && model.broken == 0;
    assert_eq!(verdict.finding().is_none(), is_healthy, "{case}");
    verdict.state
}

#[test]
fn no_combination_of_broken_links_and_stopped_replicas_misleads_from_any_viewpoint() {
    let mut states = BTreeSet::new();
    for (stopped, broken) in (0..8).flat_map(|stopped| (0..64).map(move |it| (stopped, it))) {
        for leader in [None, Some(1), Some(2), Some(3)] {
            let model = Model {
                stopped,
                broken,
                leader,
            };
            if leader.is_none_or(|id| model.can_lead(id)) {
                for reached in [&[1][..], &[2], &[3], &[1, 2], &[1, 3], &[2, 3], &IDS] {
                    states.insert(check(model, reached).names().0);
                }
            }
        }
    }
    assert_eq!(states, ["cut-off", "down", "serving", "unknown"].into());
}

/// The verdict on a healthy cluster after a change to the status of replica 3.
fn with_third(change: impl FnOnce(&mut StatusResponse)) -> Verdict {
    let leader = Some(1);
    let mut reports = Model {
        leader,
        ..Model::default()
    }
    .reports(&IDS);
    change(reports[2].status.as_mut().unwrap());
    judge(&reports)
}

#[test]
fn two_clusters_and_two_leaders_in_one_term_are_critical() {
    let recovered = with_third(|it| (it.cluster_id, it.leading) = ("d".to_owned(), true));
    let reason = recovered.reason.as_ref().unwrap();
    assert!(
        reason.contains("cluster c at h1:1, h2:1; cluster d at h3:1"),
        "{reason}"
    );
    assert!(recovered.replicas[2].is_misdirected);
    for verdict in [recovered, with_third(|it| it.leading = true)] {
        assert_eq!((verdict.state, verdict.is_serving), (State::Split, false));
        assert_eq!(verdict.finding().unwrap().severity, "critical");
    }
    let deposed = with_third(|it| (it.leading, it.term) = (true, 1));
    assert_eq!((deposed.state, deposed.leader), (State::Serving, Some(1)));
}

#[test]
fn only_a_weak_replica_may_stop_while_there_is_one() {
    let may_stop =
        |verdict: Verdict| Vec::from_iter(verdict.members().map(|it| verdict.may_stop(it).0));
    assert_eq!(may_stop(with_third(|_| {})), [true; 3]);
    let health = WaitingForInit.name().to_owned();
    for weak in [
        with_third(|it| it.health = CatchingUp.name().to_owned()),
        with_third(|it| it.alarms.push("disk-low: 1 MiB left".to_owned())),
        with_third(|it| {
            *it = StatusResponse {
                health,
                ..Default::default()
            }
        }),
    ] {
        assert_eq!(may_stop(weak), [false, false, true]);
    }
    assert_eq!(
        may_stop(with_third(|it| it.applied_index += LAG_MAX + 1)),
        [false; 3]
    );
}

#[test]
fn a_member_that_is_down_appears_once_if_its_name_was_given_without_the_domain() {
    let model = Model {
        stopped: 0b100,
        leader: Some(1),
        ..Model::default()
    };
    let mut reports = model.reports(&IDS);
    for status in reports.iter_mut().flat_map(|it| &mut it.status) {
        status.replicas[2].client_address = "h3.domain:1".to_owned();
    }
    assert_eq!(judge(&reports).replicas.len(), 3);
}
