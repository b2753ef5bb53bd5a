//! Decides, from the status of all disks, which replica may lead and whether writes are accepted.
//!
//! A leader whose disk is slow or nearly full transfers leadership to a voter with a better one, and a follower with
//! such a disk delays its campaign. Writes are rejected when disks are nearly full and no quorum is known to have
//! space. A replica with a full disk rejects entries, but not heartbeats, while the others form a quorum.

use std::time::Duration;

use quorate_raft_store::MemberId;

use crate::replica::disk::DiskState;

/// How long a replica with a slow or nearly full disk refrains from campaigning. It must campaign eventually, because
/// the other voters may lack entries that it has.
const ABSTENTION: Duration = Duration::from_secs(3);

/// Another voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: MemberId,
    /// `None` if the voter has not responded recently.
    pub disk: Option<DiskState>,
    /// The voter's Raft match index; 0 unless this replica is the leader.
    pub matched: u64,
}

impl Peer {
    fn is_fit(&self) -> bool {
        self.disk.is_some_and(|disk| disk.is_fit())
    }
}

/// The inputs of [`duty`]: the state of this replica and of the other voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlook {
    pub id: MemberId,
    pub disk: DiskState,
    /// The disk is full, and the reserve is used up.
    pub out: bool,
    pub voter: bool,
    pub leads: bool,
    /// How long there has been no leader.
    pub leaderless: Duration,
    pub peers: Vec<Peer>,
}

/// What a replica should do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duty {
    /// Whether to campaign in elections.
    pub campaign: bool,
    /// The voter to transfer leadership to.
    pub hand_over: Option<MemberId>,
    /// Whether to accept new log entries.
    pub accepts_entries: bool,
    /// If set, the reason to reject writes.
    pub read_only: Option<String>,
}

pub fn duty(outlook: &Outlook) -> Duty {
    let Outlook { disk, peers, .. } = outlook;
    let successor = peers
        .iter()
        .filter(|peer| peer.is_fit())
        .max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.id)));
    let read_only = read_only(outlook);
    let others_with_space = peers
        .iter()
        .filter(|peer| has_disk_space(peer.disk))
        .count();
    Duty {
        campaign: disk.is_fit() || successor.is_none() || outlook.leaderless >= ABSTENTION,
        // While writes are rejected, a leader with a full disk is as good as any other, and an election needs disk
        // writes itself.
        hand_over: successor
            .filter(|_| outlook.leads && !disk.is_fit() && read_only.is_none())
            .map(|peer| peer.id),
        // Even with a full disk, accept entries if the others cannot commit without this replica. Otherwise not even a
        // new leader's first entry would commit.
        accepts_entries: !outlook.out || others_with_space < quorum(outlook),
        read_only,
    }
}

fn has_disk_space(disk: Option<DiskState>) -> bool {
    disk.is_some_and(|disk| !disk.low)
}

fn quorum(outlook: &Outlook) -> usize {
    quorate_replica::quorum(outlook.peers.len() + usize::from(outlook.voter))
}

/// The reason to reject writes, if some disks are nearly full and no quorum is known to have enough space.
fn read_only(outlook: &Outlook) -> Option<String> {
    let own = outlook.voter.then_some((outlook.id, Some(outlook.disk)));
    let voters = || {
        let peers = outlook.peers.iter().map(|peer| (peer.id, peer.disk));
        own.into_iter().chain(peers)
    };
    let low: Vec<String> = voters()
        .filter_map(|(id, disk)| Some((id, disk.filter(|disk| disk.low)?)))
        .map(|(id, disk)| format!("replica {id} has {} MiB left", disk.free_bytes >> 20))
        .collect();
    let with_space = voters().filter(|(_, disk)| has_disk_space(*disk)).count();
    if low.is_empty() || with_space >= quorum(outlook) {
        return None;
    }
    Some(format!(
        "writes are rejected: the disks are nearly full ({}); writes resume automatically once disk space is freed; \
         reads are still served",
        low.join(", ")
    ))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const FIT: DiskState = DiskState {
        slow: false,
        low: false,
        free_bytes: 1 << 30,
    };
    const SLOW: DiskState = DiskState { slow: true, ..FIT };
    const LOW: DiskState = DiskState {
        slow: false,
        low: true,
        free_bytes: 64 << 20,
    };

    /// The view of replica 1. Its peers are numbered from 2, and each has a longer log than the previous one.
    fn outlook(disk: DiskState, others: &[Option<DiskState>]) -> Outlook {
        let peers = others.iter().zip(2..).map(|(disk, id)| Peer {
            id: MemberId(id),
            disk: *disk,
            matched: id,
        });
        Outlook {
            id: MemberId(1),
            disk,
            out: false,
            voter: true,
            leads: true,
            leaderless: Duration::ZERO,
            peers: peers.collect(),
        }
    }

    #[test]
    fn a_leader_hands_over_to_a_better_disk_while_there_is_something_to_write() {
        #[allow(clippy::type_complexity)]
        let table: &[(&str, DiskState, &[Option<DiskState>], Option<u64>, bool)] = &[
            ("all fit", FIT, &[Some(FIT), Some(FIT)], None, false),
            ("slow", SLOW, &[Some(FIT), Some(FIT)], Some(3), false),
            ("slow, one down", SLOW, &[Some(FIT), None], Some(2), false),
            ("all slow", SLOW, &[Some(SLOW), Some(SLOW)], None, false),
            ("slow, nobody known", SLOW, &[None, None], None, false),
            ("low", LOW, &[Some(FIT), Some(FIT)], Some(3), false),
            (
                "low, one slow",
                LOW,
                &[Some(FIT), Some(SLOW)],
                Some(2),
                false,
            ),
            ("two of three low", LOW, &[Some(LOW), Some(FIT)], None, true),
            ("both others low", FIT, &[Some(LOW), Some(LOW)], None, true),
            ("all low", LOW, &[Some(LOW), Some(LOW)], None, true),
            ("one low", FIT, &[Some(LOW), Some(FIT)], None, false),
            ("one low, one down", FIT, &[Some(LOW), None], None, true),
            ("one down", FIT, &[None, Some(FIT)], None, false),
            ("nobody known", FIT, &[None, None], None, false),
            ("alone", FIT, &[], None, false),
            ("alone and low", LOW, &[], None, true),
            ("one of two low", FIT, &[Some(LOW)], None, true),
        ];
        for (name, disk, others, hand_over, read_only) in table {
            let duty = duty(&outlook(*disk, others));
            assert_eq!(duty.hand_over, hand_over.map(MemberId), "{name}");
            assert_eq!(duty.read_only.is_some(), *read_only, "{name}: {duty:?}");
        }
    }

    #[test]
    fn the_refusal_names_the_disks_and_what_to_do() {
        let duty = duty(&outlook(FIT, &[Some(LOW), Some(LOW)]));
        let text = duty.read_only.unwrap();
        for part in [
            "writes are rejected",
            "replica 2 has 64 MiB left",
            "once disk space is freed",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn an_unfit_follower_stands_for_election_only_when_nobody_else_will_do() {
        let follower = |disk, others: &[Option<DiskState>], leaderless| Outlook {
            leads: false,
            leaderless: Duration::from_secs(leaderless),
            ..outlook(disk, others)
        };
        let table = [
            ("fit", follower(FIT, &[Some(FIT), Some(FIT)], 0), true),
            ("slow", follower(SLOW, &[Some(FIT), None], 0), false),
            ("low", follower(LOW, &[Some(FIT), None], 2), false),
            (
                "no leader for long",
                follower(SLOW, &[Some(FIT), None], 3),
                true,
            ),
            ("all slow", follower(SLOW, &[Some(SLOW), None], 0), true),
        ];
        for (name, outlook, campaign) in table {
            assert_eq!(duty(&outlook).campaign, campaign, "{name}");
        }
    }

    #[test]
    fn a_full_replica_takes_entries_only_when_the_others_need_it_for_their_quorum() {
        let full = |others: &[Option<DiskState>]| Outlook {
            out: true,
            leads: false,
            ..outlook(LOW, others)
        };
        assert!(!duty(&full(&[Some(FIT), Some(FIT)])).accepts_entries);
        assert!(duty(&full(&[Some(FIT), None])).accepts_entries);
        assert!(duty(&full(&[Some(LOW), Some(LOW)])).accepts_entries);
    }
}
