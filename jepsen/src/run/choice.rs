//! Chooses which faults are combined.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::nemesis::{Area, Kind};

/// Of ten random rounds, how many have one fault, and how many have two; the others have three.
const ONE_OF_TEN: u32 = 5;
const TWO_OF_TEN: u32 = 3;
/// The share of random rounds in which members are changed as well.
const WITH_MEMBERS: f64 = 0.25;

/// A round for one kind. Members are changed while the leader is replaced, if one of `kinds` does that.
pub(super) fn alone(kind: Kind, kinds: &[Kind]) -> Vec<Kind> {
    let mut others = kinds
        .iter()
        .copied()
        .filter(|_| kind.area() == Area::Members);
    let other = others.find(|other| other.replaces_leader() && kind.suits(*other));
    other.into_iter().chain([kind]).collect()
}

/// One kind, or several of different areas that can be in force together.
pub(super) fn random(kinds: &[Kind], rng: &mut StdRng) -> Vec<Kind> {
    let many = match rng.random_range(0..10) {
        drawn if drawn < ONE_OF_TEN => 1,
        drawn if drawn < ONE_OF_TEN + TWO_OF_TEN => 2,
        _ => 3,
    };
    let mut areas = vec![Area::Replicas, Area::Network, Area::Rows];
    areas.shuffle(rng);
    let mut chosen: Vec<Kind> = Vec::new();
    for area in areas.into_iter().chain([Area::Members]) {
        let is_wanted = match area {
            Area::Members => chosen.is_empty() || rng.random_bool(WITH_MEMBERS),
            _ => chosen.len() < many,
        };
        if !is_wanted {
            continue;
        }
        let fits =
            |kind: &&Kind| kind.area() == area && chosen.iter().all(|other| kind.suits(*other));
        let fitting: Vec<Kind> = kinds.iter().filter(fits).copied().collect();
        chosen.extend(fitting.choose(rng));
    }
    chosen
}

/// Every kind once, in few rounds. Each round has at most one kind of each area, and only kinds that can be in force
/// together. A kind with requirements has its own round.
pub(super) fn together(kinds: &[Kind]) -> Vec<Vec<Kind>> {
    let mut rounds: Vec<Vec<Kind>> = Vec::new();
    let mut left = kinds.to_vec();
    // Kinds that need a leader suit the fewest others, so they choose first. Kinds that take the leader away stay alone
    // if possible, because they hide the effects of others.
    left.sort_by_key(|kind| {
        let partners = kinds.iter().filter(|other| kind.suits(**other)).count();
        (kind.area(), kind.takes_leader(), partners)
    });
    for kind in left {
        let rooms = rounds.iter_mut().filter(|round| {
            let fits = |other: &Kind| other.area() != kind.area() && kind.suits(*other);
            !kind.has_requirements() && !round[0].has_requirements() && round.iter().all(fits)
        });
        // Members are changed while the leader is replaced, and a majority remains to change them.
        let room = rooms.min_by_key(|round| kind.area() == Area::Members && !is_failover(round));
        match room {
            Some(round) => round.push(kind),
            None => rounds.push(vec![kind]),
        }
    }
    rounds
}

fn is_failover(round: &[Kind]) -> bool {
    let mut taking = round.iter().filter(|kind| kind.takes_leader()).peekable();
    taking.peek().is_some() && taking.all(|kind| kind.replaces_leader())
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn only_faults_of_different_areas_that_suit_each_other_come_together() {
        let mut rng = StdRng::seed_from_u64(3);
        let (mut counts, mut with_members) = ([0; 4], 0);
        for _ in 0..1000 {
            let chosen = random(&Kind::ALL, &mut rng);
            let mut areas: Vec<Area> = chosen.iter().map(|kind| kind.area()).collect();
            areas.sort_unstable();
            areas.dedup();
            assert_eq!(areas.len(), chosen.len());
            let suits = |kind: &Kind| chosen.iter().all(|other| kind.suits(*other));
            assert!(chosen.iter().all(suits), "{chosen:?}");
            let members = areas.contains(&Area::Members);
            counts[chosen.len() - usize::from(members)] += 1;
            with_members += u32::from(members);
        }
        assert!(counts[0] == 0 && counts[1] > 400 && counts[2] > 200 && counts[3] > 100);
        assert!((150..300).contains(&with_members), "{with_members}");
    }

    #[test]
    fn members_are_changed_while_the_leader_is_replaced() {
        let rounds = together(&Kind::ALL);
        for kind in [Kind::EtcdVoter, Kind::EtcdLearner] {
            let round = rounds.iter().find(|round| round.contains(&kind));
            assert!(round.is_some_and(|round| is_failover(round)), "{round:?}");
            assert_eq!(alone(kind, &Kind::ALL), [Kind::Kill, kind]);
        }
        assert_eq!(alone(Kind::Ring, &Kind::ALL), [Kind::Ring]);
    }

    #[test]
    fn all_faults_fit_into_few_rounds() {
        let rounds = together(&Kind::ALL);
        let mut all: Vec<Kind> = rounds.concat();
        all.sort_unstable();
        assert_eq!(all, Kind::ALL);
        let of_replicas = Kind::ALL.iter().filter(|k| k.area() == Area::Replicas);
        let alone = Kind::ALL.into_iter().filter(|kind| kind.has_requirements());
        assert!(alone.clone().all(|kind| rounds.contains(&vec![kind])));
        assert!(
            rounds.len() <= of_replicas.count() + alone.count() + 1,
            "{rounds:?}"
        );
        for round in &rounds {
            assert!(
                round
                    .iter()
                    .all(|kind| round.iter().all(|o| kind.suits(*o)))
            );
        }
    }
}
