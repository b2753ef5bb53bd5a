#![allow(clippy::unwrap_used)]

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::forecast::assume;
use super::*;

fn client(host: u64) -> String {
    format!("h{host}:1")
}

fn desired(hosts: &[u64]) -> Desired {
    let members = hosts
        .iter()
        .map(|host| (format!("h{host}:2"), client(*host)));
    Desired {
        members: members.collect(),
        ..Desired::default()
    }
}

/// Hosts 1 to 7. The first `voters` are the nodes of the same numbers, and the others are empty.
fn cluster(voters: u64, leader: u64) -> Observed {
    let members = desired(&Vec::from_iter(1..=voters))
        .replicas()
        .into_iter()
        .zip(1..);
    let members: Vec<Replica> = members
        .map(|(it, node_id)| Replica {
            node_id,
            voter: true,
            ..it
        })
        .collect();
    let seen = |node| match node <= voters {
        true => Seen::Member(View {
            cluster: "c".to_owned(),
            node,
            is_leader: node == leader,
            is_ready: true,
            members: members.clone(),
            ..View::default()
        }),
        false => Seen::Empty { node: 0 },
    };
    (1..=7).map(|node| (client(node), seen(node))).collect()
}

fn with(mut observed: Observed, host: u64, seen: Seen) -> Observed {
    observed.insert(client(host), seen);
    observed
}

fn down() -> Seen {
    Seen::Unreachable("refused".to_owned())
}

fn removed(cluster: &str) -> Seen {
    Seen::Removed {
        cluster: cluster.to_owned(),
    }
}

const EMPTY: Seen = Seen::Empty { node: 0 };

/// All steps in short, such as `add h4, promote h4, Done`.
fn steps(desired: &Desired, observed: Observed) -> String {
    let (changes, last) = forecast(desired, observed);
    let short = |change: &Change| {
        let (verb, replica) = match change {
            Change::Form => return "form".to_owned(),
            Change::AddLearner(it) => ("add", it),
            Change::Promote(it) => ("promote", it),
            Change::Update(it) => ("update", it),
            Change::TransferLeader(it) => ("transfer", it),
            Change::Remove(it) | Change::RemoveLost(it) => ("remove", it),
        };
        format!("{verb} {}", &replica.peer_address[..2])
    };
    let all = changes.iter().map(short).chain([format!("{last:?}")]);
    all.collect::<Vec<_>>().join(", ")
}

#[track_caller]
fn assert_begins(desired: &Desired, observed: Observed, expected: &str) {
    let steps = steps(desired, observed);
    assert!(steps.starts_with(expected), "{steps}");
}

#[test]
fn a_cluster_is_formed_only_if_every_listed_replica_is_known_to_be_empty() {
    let (three, none) = (desired(&[1, 2, 3]), || cluster(0, 0));
    assert_eq!(steps(&three, none()), "form, Done");
    assert_begins(&three, with(none(), 7, down()), "Wait(\"h7:1 to respond");
    let first_install = Desired {
        skip_if_down: true,
        ..three.clone()
    };
    assert_eq!(steps(&first_install, with(none(), 7, down())), "form, Done");
    assert_begins(&first_install, with(none(), 3, down()), "Wait");
    assert_begins(&three, with(none(), 3, down()), "Wait(\"h3:1 to respond");
    assert_begins(&three, with(none(), 3, Seen::Rejecting), "Wait");
    assert_begins(&three, with(none(), 3, removed("c")), "Reject");
    let interrupted = with(none(), 2, Seen::Empty { node: 2 });
    assert_eq!(
        next_step(&three, &interrupted),
        Step::Change(client(2), Change::Form)
    );
}

#[test]
fn members_are_added_first_and_the_leader_is_removed_last() {
    assert_eq!(steps(&desired(&[1, 2, 3]), cluster(3, 1)), "Done");
    assert_eq!(
        steps(&desired(&[3, 4, 5]), with(cluster(3, 1), 5, removed("c"))),
        "add h4, promote h4, add h5, promote h5, remove h2, transfer h3, remove h1, Done"
    );
    assert_eq!(
        steps(&desired(&[1, 2, 3]), with(cluster(5, 1), 5, down())),
        "remove h5, remove h4, Done"
    );
}

#[test]
fn nothing_is_removed_while_a_listed_replica_cannot_join_or_too_few_would_remain() {
    assert_begins(
        &desired(&[1, 4, 5]),
        with(cluster(3, 1), 4, down()),
        "add h5, promote h5, Wait(\"h4:1 to respond",
    );
    assert_begins(
        &desired(&[1]),
        with(cluster(5, 2), 1, down()),
        "Wait(\"1 of the 1 remaining",
    );
    assert_begins(
        &desired(&[1, 2, 3]),
        with(cluster(3, 1), 3, down()),
        "Wait(\"h3:1 to respond",
    );
}

#[test]
fn a_member_that_lost_its_data_is_replaced_only_with_a_quorum() {
    let three = desired(&[1, 2, 3]);
    assert_eq!(
        steps(&three, with(cluster(3, 1), 2, EMPTY)),
        "remove h2, add h2, promote h2, Done"
    );
    let two_lost = |leader| with(with(cluster(3, leader), 2, EMPTY), 3, EMPTY);
    assert_begins(&three, two_lost(0), "Wait(\"a leader");
    assert_begins(&three, two_lost(1), "Wait");
    assert_begins(
        &three,
        with(cluster(3, 1), 2, Seen::Empty { node: 2 }),
        "Wait",
    );

    let mut misdirected = with(cluster(3, 1), 2, EMPTY);
    if let Some(Seen::Member(leader)) = misdirected.get_mut(&client(1)) {
        leader.connected.insert(2);
    }
    assert_begins(&three, misdirected, "Wait");
}

#[test]
fn the_next_replica_is_not_added_while_a_learner_waits_for_the_log() {
    let (three, mut observed) = (desired(&[1, 2, 3]), cluster(1, 1));
    assume(
        &three,
        &mut observed,
        &client(1),
        &Change::AddLearner(three.replicas().remove(1)),
    );
    assert_begins(
        &three,
        with(observed, 2, Seen::Empty { node: 2 }),
        "promote h2",
    );
}

#[test]
fn a_moved_member_keeps_its_id() {
    let mut observed = cluster(3, 1);
    let moved = observed.insert(client(3), down()).unwrap();
    assert_eq!(
        steps(&desired(&[1, 2, 4]), with(observed, 4, moved)),
        "update h4, Done"
    );
}

#[test]
fn addresses_that_can_never_work_are_rejected() {
    let members = [("h1:2", 2), ("h2:2", 1)].map(|(peer, host)| (peer.to_owned(), client(host)));
    let swapped = Desired {
        members: members.into(),
        ..Desired::default()
    };
    assert_begins(&swapped, cluster(2, 1), "Reject(\"h1:2=h2:1 is listed");
    let mut reversed = desired(&[1, 2]);
    reversed.members.push((client(3), "h3:2".to_owned()));
    assert_begins(&reversed, with(cluster(3, 1), 3, down()), "Reject");
    let misnamed = with(cluster(1, 1), 2, Seen::Misnamed("other:1".to_owned()));
    assert_begins(&desired(&[1, 2]), misnamed, "Reject");
}

#[test]
fn another_cluster_is_never_changed() {
    assert_begins(
        &desired(&[4, 5, 6]),
        cluster(3, 1),
        "Reject(\"no listed replica",
    );
    let foreign = Seen::Member(View {
        cluster: "d".to_owned(),
        ..View::default()
    });
    assert_begins(
        &desired(&[1, 2, 4]),
        with(cluster(3, 1), 4, foreign),
        "Reject",
    );
    assert_begins(
        &desired(&[1, 2, 4]),
        with(cluster(3, 1), 4, removed("d")),
        "Reject",
    );
}

#[test]
fn removing_alone_adds_nothing_and_skips_a_stopped_cluster_only_on_request() {
    let strict = Desired {
        remove_only: true,
        ..desired(&[1, 2, 6])
    };
    let lenient = Desired {
        skip_if_down: true,
        ..strict.clone()
    };
    assert_eq!(steps(&lenient, cluster(3, 1)), "remove h3, Done");
    assert_eq!(steps(&strict, cluster(0, 0)), "Done");
    assert_begins(&strict, with(cluster(0, 0), 3, down()), "Wait");
    assert_eq!(steps(&lenient, with(cluster(0, 0), 3, down())), "Skip");
    assert_eq!(steps(&lenient, cluster(2, 0)), "Skip");
    assert_begins(&lenient, cluster(3, 0), "Wait(\"a leader");
}

#[test]
fn a_restart_is_rejected_if_it_would_cost_the_quorum() {
    let rejects = |listed: u64, voters: u64, stopped: &[u64]| {
        let desired = Desired {
            remove_only: true,
            restarts: (1..=listed).rev().map(|it| format!("h{it}:2")).collect(),
            ..desired(&Vec::from_iter(1..=listed))
        };
        let leader = (1..=voters).find(|it| !stopped.contains(it)).unwrap();
        let stop = |observed, host: &u64| with(observed, *host, down());
        let observed = stopped.iter().fold(cluster(voters, leader), stop);
        steps(&desired, observed).starts_with("RejectRestart")
    };
    for size in 1..=5 {
        assert!(!rejects(size, size, &[]));
    }
    assert!(rejects(3, 3, &[1]) && rejects(3, 3, &[2]) && rejects(5, 5, &[1, 2]));
    // The first to restart is down already, as after a bad image.
    assert!(!rejects(3, 3, &[3]) && !rejects(5, 5, &[5, 1]));
    assert!(!rejects(5, 5, &[1]));
    // New members are ready before any other restarts. No member is removed before a rejection.
    assert!(!rejects(5, 3, &[1]) && rejects(3, 5, &[1]));
}

#[test]
fn a_running_command_does_not_revert_a_newer_one() {
    let is_reverted = |listed: &[u64], before: Observed, after: Observed| {
        let (desired, mut rivals) = (desired(listed), Rivals::default());
        let mut step = |observed| rivals.check(&observed, next_step(&desired, &observed));
        step(before);
        matches!(step(after), Step::Change(..))
    };
    let shrunk = || with(cluster(3, 1), 4, removed("c"));
    assert!(!is_reverted(&[1, 2, 3, 4], cluster(4, 1), shrunk()));
    assert!(is_reverted(&[1, 2, 3, 4], shrunk(), shrunk()));
    assert!(!is_reverted(&[1, 2, 3], cluster(3, 1), cluster(5, 1)));
    assert!(is_reverted(&[1, 2, 3], cluster(5, 1), cluster(5, 1)));
}

#[test]
fn random_changes_keep_a_healthy_quorum_and_end_at_the_desired_members() {
    let mut completed = 0;
    for seed in 0..5000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let voters = rng.random_range(1..=7);
        let leader = rng.random_range(1..=voters);
        let mut observed = cluster(voters, leader);
        for host in (1..=7).filter(|host| *host != leader) {
            if let Some(seen) = [down(), EMPTY, removed("c")].get(rng.random_range(0..12)) {
                observed.insert(client(host), seen.clone());
            }
        }
        let hosts: Vec<u64> = (1..=7).filter(|_| rng.random_bool(0.5)).collect();
        let desired = desired(&hosts);
        let members = |observed: &Observed| {
            views(observed)
                .find(|(_, it)| it.is_leader)
                .unwrap()
                .1
                .members
                .clone()
        };
        let has_quorum = |observed: &Observed| {
            let voters: Vec<_> = members(observed)
                .into_iter()
                .filter(|it| it.voter)
                .collect();
            voters
                .iter()
                .filter(|it| view_of(observed, it).is_some())
                .count()
                >= quorum(voters.len())
        };
        if !has_quorum(&observed) {
            continue;
        }
        let mut changes = 0;
        while let Step::Change(at, change) = next_step(&desired, &observed) {
            assume(&desired, &mut observed, &at, &change);
            changes += 1;
            assert!(
                change != Change::Form && has_quorum(&observed) && changes < 30,
                "seed {seed}: {change:?}"
            );
            assert!(
                members(&observed).iter().filter(|it| !it.voter).count() <= 1,
                "seed {seed}"
            );
        }
        let is_possible = hosts.iter().all(|host| observed[&client(*host)] != down())
            && hosts.iter().any(|host| *host <= voters)
            && hosts
                .iter()
                .any(|host| matches!(observed[&client(*host)], Seen::Member(_)));
        let last = next_step(&desired, &observed);
        assert_eq!(last == Step::Done, is_possible, "seed {seed}: {last:?}");
        if is_possible {
            let voters = members(&observed)
                .into_iter()
                .map(|it| (it.client_address, it.voter));
            let expected = hosts.iter().map(|host| (client(*host), true));
            assert_eq!(
                BTreeSet::from_iter(voters),
                BTreeSet::from_iter(expected),
                "seed {seed}"
            );
            completed += 1;
        }
    }
    assert!(completed > 2000, "{completed}");
}
