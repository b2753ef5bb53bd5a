//! Finds the likely cause of an election or an outage in what the replicas have measured.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_meta::text::format_duration;
use quorate_rpc::proto::quorate::peer::disturbance::Kind;
use quorate_rpc::proto::quorate::peer::{Disturbance, Disturbances};

use crate::monitor::disturbances::length_ms;

/// How long before an election or an outage its cause may have begun.
const BEFORE_MS: u64 = 15_000;
/// How late a replica may notice the cause. This includes the difference between the clocks.
const AFTER_MS: u64 = 2_000;
/// A former leader that starts within this time after the election is assumed to have crashed.
const RESTART_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Unknown,
    Transfer,
    Network,
    Pause,
    FullDisk,
    SlowDisk,
    Down,
}

impl Cause {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Transfer => "more shutdowns and transfers than a rolling restart needs",
            Self::Network => "the network",
            Self::Pause => "CPU starvation or paused processes",
            Self::FullDisk => "a full disk",
            Self::SlowDisk => "a slow disk",
            Self::Down => "replicas that stopped or restarted",
        }
    }

    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Unknown => {
                "Read the replicas' logs for these times: \"lost the leader\" gives each follower's reason"
            }
            Self::Transfer => {
                "Find what stops the replicas or transfers leadership, such as a liveness probe or a script; `quorate \
                 audit` lists the transfers"
            }
            Self::Network => {
                "Check the network between the peer ports for partitions and packet loss. If the round trip comes near \
                 the election timeout, raise quorate.raft.electionMin and quorate.raft.electionMax"
            }
            Self::Pause => {
                "Give the replicas dedicated cores or raise their CPU limits, and check for swapping and paused VMs"
            }
            Self::FullDisk => "Add disk space, or find the growing prefix with `quorate keys`",
            Self::SlowDisk => {
                "Move the data directory to a faster disk, or to a dedicated one; see resources.md in the manual"
            }
            Self::Down => {
                "If the stops were not planned, find their reason in the replicas' logs and in their supervisor: a \
                 crash, the OOM killer, a liveness probe or a reboot"
            }
        }
    }
}

/// A cause, and the observation that points to it.
pub(super) type Explanation = (Cause, String);

/// A change of the leader.
#[derive(Debug)]
pub(super) struct Election {
    pub at_ms: u64,
    pub leader: u64,
    pub previous: u64,
    /// When the previous leader was elected; 0 if that is too long ago to matter.
    pub previous_at_ms: u64,
    /// Why the previous leader transferred leadership; empty if it did not.
    pub transfer: String,
}

/// What the replicas have measured.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// By node ID, for each replica that responds. Earlier releases report `None`.
    pub reports: BTreeMap<u64, Option<Disturbances>>,
    /// The longest current round trip between this replica and another.
    pub round_trip: Duration,
    pub election_timeout: Duration,
}

impl Evidence {
    pub(super) fn explain_election(&self, election: &Election) -> Explanation {
        let Election {
            at_ms,
            previous,
            ref transfer,
            ..
        } = *election;
        if !transfer.is_empty() {
            let cause = match transfer {
                _ if transfer.contains("disk-slow") => Cause::SlowDisk,
                _ if transfer.contains("disk-low") => Cause::FullDisk,
                _ => Cause::Transfer,
            };
            return (
                cause,
                format!("replica {previous} transferred leadership: {transfer}"),
            );
        }
        let from_ms = at_ms.saturating_sub(BEFORE_MS).max(election.previous_at_ms);
        let period = from_ms..=at_ms + AFTER_MS;
        if let Some(found) = self.strongest(&period, |it| it.node_id == previous) {
            return found;
        }
        let started_ms = match self.reports.get(&previous) {
            None => {
                return (
                    Cause::Down,
                    format!("replica {previous} is down, unreachable or removed"),
                );
            }
            Some(None) => {
                return (
                    Cause::Unknown,
                    format!("replica {previous} runs an earlier release"),
                );
            }
            Some(Some(report)) => report.started_ms,
        };
        // Without another voter, only a restart ends a term.
        let is_alone = self.reports.len() == 1 && election.leader == previous;
        if is_alone || (from_ms..=at_ms + RESTART_MS).contains(&started_ms) {
            return (Cause::Down, format!("replica {previous} restarted"));
        }
        // Followers that are down cannot elect another leader, but they can cost the leader its quorum.
        let matters = |it: &Disturbance| it.kind() != Kind::Down || election.leader == previous;
        match self.strongest(&period, matters) {
            Some(found) => found,
            None if started_ms > at_ms => (
                Cause::Unknown,
                format!("replica {previous} has restarted since, and lost its measurements"),
            ),
            None => self.network(&format!(
                "replica {previous} ran normally, but lost contact with the others"
            )),
        }
    }

    pub(super) fn explain_outage(&self, from_ms: u64, until_ms: u64) -> Explanation {
        let during = from_ms..=until_ms;
        let mut starts = self
            .reports
            .iter()
            .filter_map(|(id, it)| Some((id, it.as_ref()?.started_ms)));
        if let Some((id, _)) = starts.clone().find(|(_, at_ms)| during.contains(at_ms)) {
            return (
                Cause::Down,
                format!("replica {id} was down, and started again"),
            );
        }
        // A replica that was down long before the outage is not its cause.
        let is_new = |it: &Disturbance| it.from_ms + BEFORE_MS >= from_ms;
        match self.strongest(&during, is_new) {
            Some(found) => found,
            None if self.reports.values().all(Option::is_some)
                && starts.all(|(_, at_ms)| at_ms < from_ms) =>
            {
                self.network("no replica that responds now was paused or restarted")
            }
            None => (
                Cause::Unknown,
                "the replicas have no measurements of that time".to_owned(),
            ),
        }
    }

    /// The chosen disturbance in this period that is the most likely cause: an exit, or else the longest delay.
    fn strongest(
        &self,
        period: &RangeInclusive<u64>,
        is_chosen: impl Fn(&Disturbance) -> bool,
    ) -> Option<Explanation> {
        let all = self.reports.values().flatten().flat_map(|it| &it.recent);
        let overlapping =
            all.filter(|it| it.from_ms <= *period.end() && it.until_ms >= *period.start());
        let known = overlapping.filter(|it| it.kind() != Kind::Unspecified && is_chosen(it));
        let found = known.min_by_key(|it| (it.kind() != Kind::Down, Reverse(length_ms(it))))?;
        let (id, length) = (found.node_id, format_duration(length_ms(found)));
        Some(match found.kind() {
            Kind::SlowSync => (
                Cause::SlowDisk,
                format!("WAL syncs of replica {id} took {length}"),
            ),
            Kind::Pause => (
                Cause::Pause,
                format!("replica {id} did not run for {length}"),
            ),
            _ => (
                Cause::Down,
                format!("the process of replica {id} had exited"),
            ),
        })
    }

    fn network(&self, observation: &str) -> Explanation {
        let (round_trip, timeout) = (self.round_trip, self.election_timeout);
        let text = format!(
            "{observation} (round trip now {round_trip:.1?}, election timeout {timeout:.0?})"
        );
        (Cause::Network, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: u64 = 1_000_000;

    /// Three replicas that started long ago, except for `restarted`. Replica 3 reports the disturbances.
    fn evidence(recent: &[(Kind, u64, u64, u64)], restarted: Option<(u64, u64)>) -> Evidence {
        let disturbance =
            |&(kind, node_id, from_ms, until_ms): &(Kind, u64, u64, u64)| Disturbance {
                kind: kind.into(),
                node_id,
                from_ms,
                until_ms,
            };
        let report = |id: u64| Disturbances {
            started_ms: restarted.filter(|it| it.0 == id).map_or(1, |it| it.1),
            recent: recent.iter().filter(|_| id == 3).map(disturbance).collect(),
        };
        Evidence {
            reports: (1..=3).map(|id| (id, Some(report(id)))).collect(),
            ..Evidence::default()
        }
    }

    fn election(transfer: &str) -> Election {
        Election {
            at_ms: AT,
            leader: 2,
            previous: 1,
            previous_at_ms: AT - 10_000,
            transfer: transfer.to_owned(),
        }
    }

    #[test]
    fn an_election_is_explained_by_what_was_measured_at_its_time() {
        let near = |kind, node, length| (kind, node, AT - length, AT);
        let exit = near(Kind::Down, 1, 100);
        for (name, recent, restarted, expected) in [
            (
                "an exit",
                vec![exit, near(Kind::Pause, 1, 900)],
                None,
                Cause::Down,
            ),
            (
                "a restart that no peer remembers",
                vec![],
                Some((1, AT + 3000)),
                Cause::Down,
            ),
            (
                "a much later restart",
                vec![],
                Some((1, AT + 600_000)),
                Cause::Unknown,
            ),
            (
                "a pause, then a restart",
                vec![near(Kind::Pause, 1, 900)],
                Some((1, AT + 3000)),
                Cause::Pause,
            ),
            (
                "the longest delay",
                vec![near(Kind::Pause, 1, 300), near(Kind::SlowSync, 1, 2000)],
                None,
                Cause::SlowDisk,
            ),
            (
                "a starved follower",
                vec![near(Kind::Pause, 3, 1500)],
                None,
                Cause::Pause,
            ),
            (
                "a follower that is down",
                vec![near(Kind::Down, 3, 5000)],
                None,
                Cause::Network,
            ),
            (
                "an exit before its term",
                vec![(Kind::Down, 1, AT - 13_000, AT - 12_000)],
                None,
                Cause::Network,
            ),
        ] {
            let (cause, text) = evidence(&recent, restarted).explain_election(&election(""));
            assert_eq!(cause, expected, "{name}: {text}");
        }
        let cause = |transfer| {
            evidence(&[exit], None)
                .explain_election(&election(transfer))
                .0
        };
        assert_eq!(cause("it is shutting down"), Cause::Transfer);
        assert_eq!(cause("disk-slow: WAL syncs are slow"), Cause::SlowDisk);
        assert_eq!(cause("disk-low: 3 MiB left"), Cause::FullDisk);
    }

    #[test]
    fn the_network_is_blamed_only_if_the_replicas_measured_nothing_else() {
        let cause = |evidence: &Evidence| evidence.explain_outage(AT, AT + 9000).0;
        assert_eq!(cause(&evidence(&[], None)), Cause::Network);
        assert_eq!(cause(&evidence(&[], Some((2, AT + 8000)))), Cause::Down);
        assert_eq!(
            cause(&evidence(&[], Some((2, AT + 90_000)))),
            Cause::Unknown
        );
        let recent = [
            (Kind::Down, 1, 5, AT + 9000),
            (Kind::Pause, 2, AT, AT + 8000),
        ];
        assert_eq!(cause(&evidence(&recent, None)), Cause::Pause);
        let mut mixed = evidence(&[], None);
        mixed.reports.insert(1, None);
        assert_eq!(cause(&mixed), Cause::Unknown);
        assert_eq!(mixed.explain_election(&election("")).0, Cause::Unknown);
    }
}
