//! Plans a fault: from its kind and the state of the cluster follows what exactly is done. Nothing is done here.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::Kind;
use super::disk::Trouble;
use super::etcd_member::Joining;
use super::nodes::Work;
use crate::net::{CLIENTS, Cut, away, both, ring};

/// Percentage of lost packets. At 20, TCP hardly gets anything through.
const LOSS_PERCENT: u8 = 5;
/// Delay in each direction, as a rule of the switch. Elections begin after 200 ms at the earliest.
const DELAY: &str = "delay=30 jitter=15";
/// Rule of the switch that delays some packets, so that others overtake them.
const JUMBLE: &str = "delay=4 jitter=4 dup=20 reorder=20";
/// Rule of the switch for the rate in kbit/s: less than a busy leader sends.
const NARROW: &str = "rate=2000";
/// Round trips between replicas, in milliseconds: from neighboring regions to other continents.
const ROUND_TRIP_MS: RangeInclusive<u64> = 30..=200;
/// How long a wiped replica may have run when the other faults begin, in milliseconds.
const WIPE_LEAD_MS: RangeInclusive<u64> = 0..=1500;
/// Commands to the S3 server.
const STORE_SLOW: &str = "faults delay-ms=400";
const STORE_ERRORS: &str = "faults errors-permille=300";
/// How fast a clock drifts, in thousandths: it gains or loses half a second each second.
const DRIFT_PERMILLE: i64 = 500;
/// Of ten faults that may hit any replica, how many surely hit the leader.
const LEADER_OF_TEN: u32 = 7;

/// The processes of a run. Replica `n` runs on host `n + 1`, and data nodes on the hosts after the replicas.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// Replicas.
    pub replicas: usize,
    /// Data nodes.
    pub nodes: usize,
    /// The replica that leads.
    pub leader: usize,
}

/// Which replica a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// The leader.
    Leader,
    /// Any replica, mostly the leader.
    Any,
}

/// The action of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// SIGKILL of replicas, all at once.
    Kill(Vec<usize>),
    /// SIGSTOP of a replica.
    Pause(usize),
    /// SIGSTOP of a replica, whose monotonic clock stops as well.
    Suspend(usize),
    /// Short SIGSTOPs of a replica.
    Stutter(usize),
    /// SIGTERM of a replica.
    Restart(usize),
    /// One more replica joins and leaves.
    Member,
    /// The same through etcd's API.
    EtcdMember(Joining),
    /// A replica loses its data directory. With a delay, the round's other faults begin that much later, in the middle
    /// of its replacement; without one, they are in force already.
    Wipe(usize, Option<Duration>),
    /// The wall clock of a replica jumps.
    Clock(usize),
    /// The wall clock of a replica gains this many thousandths.
    Drift(usize, i64),
    /// Leadership is handed to any other.
    Transfer,
    /// SIGTERM of all replicas, one after the other.
    Rolling,
    /// A replica is away until the log is cut behind it.
    Lag(usize),
    /// SIGKILL of replicas, all at once. Their changes that were not synced are lost, except for a random part.
    LosePower(Vec<usize>, u32),
    /// A fault of a replica's disk.
    Disk(usize, Trouble),
    /// No sync of these replicas returns.
    StallDisks(Vec<usize>),
    /// Packets are lost.
    Cut(Vec<Cut>),
    /// The packets of a host pass a switch with this rule.
    Wire(u8, &'static str),
    /// All replicas are this round trip apart.
    Latency(Duration),
    /// The connections between the leader and this follower are reset and refused.
    LinkReset(usize),
    /// The data node with the most channels refuses the leader's connections.
    NodeRefuses,
    /// Another cluster takes over this leader's address.
    Takeover(usize),
    /// A replica returns with another IP address.
    NewAddress(usize),
    /// The resolver stops responding, and this leader is killed.
    DnsOutage(usize),
    /// SIGKILL of a data node.
    KillNode(usize),
    /// SIGKILL of a data node during this work.
    KillNodeAt(Work),
    /// The object store gets a command that makes it fail.
    Store(&'static str),
    /// The object store accepts no connections.
    StoreGone,
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Its kind.
    pub kind: Kind,
    /// Whom it hits, in words.
    pub whom: String,
    /// What is done.
    pub act: Act,
}

impl Fault {
    /// Faults begin in the order of their rank. Those that take long to begin come first. Changes of members follow
    /// the faults that they must meet. A data node to be killed during its work comes last, because its work would end
    /// meanwhile.
    pub fn rank(&self) -> u8 {
        match self.act {
            Act::Lag(_) | Act::Wipe(_, Some(_)) => 0,
            Act::Cut(_) | Act::Wire(..) | Act::Latency(_) => 1,
            Act::EtcdMember(_) | Act::Wipe(_, None) => 3,
            Act::KillNodeAt(_) => 4,
            _ => 2,
        }
    }
}

/// The host of a replica.
pub(super) fn host(index: usize) -> u8 {
    u8::try_from(index + 1).unwrap_or(u8::MAX)
}

/// Chooses what a fault hits, and plans it.
pub fn plan(kind: Kind, aim: Aim, view: View, rng: &mut StdRng) -> Fault {
    let mut target = view.leader;
    if aim == Aim::Any && rng.random_range(0..10) >= LEADER_OF_TEN {
        target = rng.random_range(0..view.replicas);
    }
    let own = host(target);
    let all: Vec<u8> = (0..view.replicas + view.nodes).map(host).collect();
    let act = match kind {
        Kind::Kill => Act::Kill(vec![target]),
        Kind::KillAll => Act::Kill((0..view.replicas).collect()),
        Kind::Pause => Act::Pause(target),
        Kind::Suspend => Act::Suspend(target),
        Kind::Stutter => Act::Stutter(target),
        Kind::Restart => Act::Restart(target),
        Kind::Transfer => Act::Transfer,
        Kind::Member => Act::Member,
        Kind::EtcdVoter => Act::EtcdMember(Joining::Voter),
        Kind::EtcdLearner => Act::EtcdMember(Joining::Learner),
        Kind::Wipe => {
            let delay = Duration::from_millis(rng.random_range(WIPE_LEAD_MS));
            Act::Wipe(target, rng.random_bool(0.5).then_some(delay))
        }
        Kind::Clock => Act::Clock(target),
        Kind::Drift => {
            let gains = rng.random_bool(0.5);
            Act::Drift(
                target,
                if gains {
                    DRIFT_PERMILLE
                } else {
                    -DRIFT_PERMILLE
                },
            )
        }
        Kind::Rolling => Act::Rolling,
        Kind::Lag => {
            // Only a follower can lag until the log is purged behind it.
            target = (view.leader + rng.random_range(1..view.replicas)) % view.replicas;
            Act::Lag(target)
        }
        Kind::PowerLoss => Act::LosePower(vec![target], rng.random()),
        Kind::Blackout => Act::LosePower((0..view.replicas).collect(), rng.random()),
        Kind::SlowSync => Act::Disk(target, Trouble::SlowSyncs),
        Kind::StalledDisks => {
            let spared = rng.random_range(0..view.replicas * 2);
            Act::StallDisks((0..view.replicas).filter(|it| *it != spared).collect())
        }
        Kind::FailedSync => Act::Disk(target, Trouble::FailedSyncs),
        Kind::FullDisk => Act::Disk(target, Trouble::Full),
        Kind::Delay => Act::Wire(own, DELAY),
        Kind::Jumble => Act::Wire(own, JUMBLE),
        Kind::Narrow => Act::Wire(own, NARROW),
        // Each fault first runs at its worst.
        Kind::Latency => Act::Latency(Duration::from_millis(match aim {
            Aim::Leader => *ROUND_TRIP_MS.end(),
            Aim::Any => rng.random_range(ROUND_TRIP_MS),
        })),
        Kind::LinkReset => {
            target = (view.leader + rng.random_range(1..view.replicas)) % view.replicas;
            Act::LinkReset(target)
        }
        Kind::NodeRefuses => Act::NodeRefuses,
        Kind::Takeover => {
            target = view.leader;
            Act::Takeover(target)
        }
        Kind::NewAddress => Act::NewAddress(target),
        Kind::DnsOutage => {
            target = view.leader;
            Act::DnsOutage(target)
        }
        Kind::MidFlush => Act::KillNodeAt(Work::Flush),
        Kind::MidCompaction => Act::KillNodeAt(Work::Compaction),
        Kind::StoreSlow => Act::Store(STORE_SLOW),
        Kind::StoreErrors => Act::Store(STORE_ERRORS),
        Kind::StoreGone => Act::StoreGone,
        Kind::DataNode => Act::KillNode(rng.random_range(0..view.nodes.max(1))),
        Kind::Isolate => Act::Cut(both(&[own], &all)),
        Kind::Blackhole => Act::Cut([both(&[own], &all), both(&[own], &[CLIENTS])].concat()),
        Kind::Mute => Act::Cut(away(&[own], &all)),
        Kind::Deaf => Act::Cut(away(&all, &[own])),
        Kind::Loss => {
            let mut cuts = both(&[own], &all);
            for cut in &mut cuts {
                cut.percent = LOSS_PERCENT;
            }
            Act::Cut(cuts)
        }
        Kind::Ring => Act::Cut(ring(&all)),
        Kind::Split => {
            let (minority, rest) = minority(view, rng);
            return Fault {
                kind,
                whom: format!("hosts {} and {}", listed(&minority), listed(&rest)),
                act: Act::Cut(both(&minority, &rest)),
            };
        }
    };
    let role = if target == view.leader {
        "leader"
    } else {
        "follower"
    };
    let whom = match (&act, kind) {
        (Act::KillNode(node), _) => format!("data node {}", node + 1),
        (Act::StallDisks(replicas), _) => format!("{} replicas", replicas.len()),
        (Act::Latency(round_trip), _) => format!("all replicas, {round_trip:?}"),
        (_, Kind::KillAll | Kind::Blackout | Kind::Rolling) => "all replicas".to_owned(),
        (_, Kind::MidFlush | Kind::MidCompaction | Kind::NodeRefuses) => {
            "a busy data node".to_owned()
        }
        (_, Kind::StoreSlow | Kind::StoreErrors | Kind::StoreGone) => "object store".to_owned(),
        (Act::Member | Act::EtcdMember(_), _) => "one more replica".to_owned(),
        (_, Kind::Ring) => "all hosts".to_owned(),
        (_, Kind::Transfer) => format!("replica {} (leader)", view.leader + 1),
        _ => format!("replica {} ({role})", target + 1),
    };
    Fault { kind, whom, act }
}

/// Splits the hosts: the leader and fewer than half of the replicas on one side, data nodes on either side.
fn minority(view: View, rng: &mut StdRng) -> (Vec<u8>, Vec<u8>) {
    let mut others: Vec<usize> = (0..view.replicas).filter(|at| *at != view.leader).collect();
    others.shuffle(rng);
    let with_leader = (view.replicas - 1) / 2;
    let mut minority = vec![host(view.leader)];
    minority.extend(
        others
            .iter()
            .skip(1)
            .take(with_leader - 1)
            .map(|at| host(*at)),
    );
    for node in 0..view.nodes {
        if rng.random_bool(0.5) {
            minority.push(host(view.replicas + node));
        }
    }
    let all = (0..view.replicas + view.nodes).map(host);
    let rest = all.filter(|host| !minority.contains(host)).collect();
    minority.sort_unstable();
    (minority, rest)
}

fn listed(hosts: &[u8]) -> String {
    let words: Vec<String> = hosts.iter().map(u8::to_string).collect();
    words.join("+")
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    const VIEW: View = View {
        replicas: 3,
        nodes: 2,
        leader: 1,
    };

    fn reaches(cuts: &[Cut], from: u8, to: u8) -> bool {
        !cuts.iter().any(|cut| (cut.from, cut.to) == (from, to))
    }

    #[test]
    fn the_same_seed_plans_the_same_faults() {
        for kind in Kind::ALL {
            let planned = |seed| plan(kind, Aim::Any, VIEW, &mut StdRng::seed_from_u64(seed));
            assert_eq!(planned(7), planned(7));
        }
    }

    #[test]
    fn an_isolated_leader_is_still_reached_by_clients() {
        let rng = &mut StdRng::seed_from_u64(1);
        let Act::Cut(cuts) = plan(Kind::Isolate, Aim::Leader, VIEW, rng).act else {
            panic!("isolating cuts nothing");
        };
        assert!(!reaches(&cuts, 2, 1) && !reaches(&cuts, 3, 2));
        assert!(reaches(&cuts, 1, 3) && reaches(&cuts, CLIENTS, 2));
    }

    #[test]
    fn a_mute_leader_still_hears() {
        let rng = &mut StdRng::seed_from_u64(1);
        let Act::Cut(cuts) = plan(Kind::Mute, Aim::Leader, VIEW, rng).act else {
            panic!("muting cuts nothing");
        };
        assert!(!reaches(&cuts, 2, 1) && reaches(&cuts, 1, 2));
    }

    #[test]
    fn a_split_leaves_the_leader_without_a_majority() {
        for (replicas, seed) in [(3, 1), (3, 2), (4, 3), (5, 4), (5, 5)] {
            let view = View { replicas, ..VIEW };
            let (minority, rest) = minority(view, &mut StdRng::seed_from_u64(seed));
            let voters = |hosts: &[u8]| {
                let voters = hosts.iter().filter(|host| usize::from(**host) <= replicas);
                voters.count()
            };
            assert!(minority.contains(&2));
            assert!(voters(&minority) * 2 < replicas);
            assert_eq!(voters(&minority) + voters(&rest), replicas);
        }
    }

    #[test]
    fn every_kind_is_found_by_its_name() {
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
        }
        assert!("nothing".parse::<Kind>().is_err());
    }
}
