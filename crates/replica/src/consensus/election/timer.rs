//! Decides when the leader counts as lost, and when to campaign. It has no clock, I/O or randomness of its own.

use std::time::Duration;

use tokio::time::Instant;

use crate::settings::Timing;

/// How long the candidate's and a voter's syncs are expected to take.
const SYNCS: Duration = Duration::from_millis(50);
/// The election timeout doubles after each term without a leader, this many times. Slow disks may need that long.
const DOUBLINGS_MAX: u64 = 3;

/// What is known of the member that this replica follows, or has voted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Awaited {
    /// Whether it has won its election.
    pub(super) leads: bool,
    /// The start of the last connection attempt, if it was refused.
    pub(super) refused_at: Option<Instant>,
    /// Whether its host may still accept connections.
    pub(super) may_be_slow: bool,
    /// The terms that have begun since the last known leader's.
    pub(super) terms_without_leader: u64,
}

/// A follower's election timer.
#[derive(Debug)]
pub(super) struct ElectionTimer {
    /// When the awaited member was last heard from; `None`: not since the start, or it is no longer awaited.
    heard: Option<Instant>,
    /// The same, moved forward by the time in which this process did not run.
    silent_since: Instant,
    /// Time after this does not count as silence: a stall of this process says nothing about the leader.
    counts_until: Instant,
    /// From 0 to 1: where between the shortest and the longest election timeout this replica campaigns.
    jitter: f64,
    /// No pre-vote starts earlier.
    not_before: Instant,
    /// When the pre-vote in progress began.
    round: Option<Instant>,
    /// When this replica last held back for another candidate.
    yielded: Option<Instant>,
}

impl ElectionTimer {
    pub(super) fn new(now: Instant, jitter: f64) -> Self {
        Self {
            heard: None,
            silent_since: now,
            counts_until: now,
            jitter,
            not_before: now,
            round: None,
            yielded: None,
        }
    }

    /// Restarts the timer: the leader has sent a message, or this replica has voted.
    pub(super) fn reset(&mut self, now: Instant) {
        (self.heard, self.silent_since, self.round) = (Some(now), now, None);
    }

    /// Records that this process runs at `now`, and that the next tick is expected by `next`.
    pub(super) fn tick(&mut self, now: Instant, next: Instant) {
        self.silent_since = now - self.silence(now);
        self.counts_until = next;
    }

    pub(super) fn silence(&self, now: Instant) -> Duration {
        now.min(self.counts_until)
            .saturating_duration_since(self.silent_since)
    }

    /// Whether the awaited member's process has exited since its last message, or there has been no message.
    pub(super) fn is_gone(&self, awaited: &Awaited) -> bool {
        self.heard
            .is_none_or(|heard| awaited.refused_at >= Some(heard))
    }

    fn has_expired(
        &self,
        now: Instant,
        timeout: Duration,
        timing: &Timing,
        awaited: &Awaited,
    ) -> bool {
        let doublings = awaited
            .terms_without_leader
            .saturating_sub(1)
            .min(DOUBLINGS_MAX);
        let timeout = match awaited.leads {
            true if awaited.may_be_slow => timeout.max(timing.slow_peer_timeout),
            true => timeout,
            false => timeout * (1 << doublings),
        };
        self.is_gone(awaited) || self.silence(now) >= timeout
    }

    /// Whether this replica may vote for another member.
    pub(super) fn is_lost(&self, now: Instant, timing: &Timing, awaited: &Awaited) -> bool {
        self.has_expired(now, timing.election_min, timing, awaited)
    }

    /// Starts a pre-vote if one is due, and returns whether it did.
    pub(super) fn begin_round(&mut self, now: Instant, timing: &Timing, awaited: &Awaited) -> bool {
        let spread = timing.election_max.saturating_sub(timing.election_min);
        let timeout = timing.election_min + spread.mul_f64(self.jitter);
        let is_due = now >= self.not_before && self.has_expired(now, timeout, timing, awaited);
        self.round = is_due.then_some(now);
        is_due
    }

    /// Ends the pre-vote. Returns whether it was still valid: no leader and no better candidate has appeared.
    pub(super) fn end_round(&mut self, now: Instant, timing: &Timing, jitter: f64) -> bool {
        // If a retry was asked for during the round, `not_before` is later than its start.
        if self.round.is_some_and(|began| self.not_before <= began) {
            self.not_before = now + election_time(timing).mul_f64(1.0 + jitter);
        }
        self.round.take().is_some()
    }

    /// Restarts the timer for this replica's own election.
    pub(super) fn begin_election(&mut self, now: Instant, jitter: f64) {
        self.reset(now);
        self.jitter = jitter;
    }

    /// Allows the next pre-vote at once, because its outcome may now differ.
    pub(super) fn retry_now(&mut self, now: Instant) {
        self.not_before = now;
    }

    /// Campaigns as soon as the leader is lost, because a candidate's log is shorter than this replica's.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.retry_now(now);
        self.jitter = 0.0;
    }

    /// Stops waiting for the awaited member, which cannot be expected to lead: the timeout would only add delay.
    pub(super) fn give_up(&mut self) {
        self.heard = None;
    }

    /// Gives up this replica's own election, because another candidate has the same term. A third member may still
    /// decide it, so the next pre-vote waits a little.
    pub(super) fn note_split_vote(&mut self, now: Instant, timing: &Timing) {
        self.give_up();
        self.not_before = now + election_time(timing).mul_f64(1.0 + self.jitter);
    }

    /// Decides on the pre-vote of a candidate whose log is sufficient. Followers learn of a dead leader at the same
    /// moment, and would split the vote, so one gives way: this replica, unless it `wins_tie` and campaigns already.
    pub(super) fn grant(&mut self, now: Instant, timing: &Timing, wins_tie: bool) -> bool {
        let time = election_time(timing);
        if wins_tie && self.round.is_some_and(|began| now < began + time) {
            return false;
        }
        // Not every time: a candidate that cannot win must not keep the others from campaigning.
        if self
            .yielded
            .is_none_or(|at| now >= at + timing.election_max)
        {
            (self.round, self.yielded, self.not_before) = (None, Some(now), now + time);
        }
        true
    }
}

/// How long a pre-vote and the following vote normally take.
fn election_time(timing: &Timing) -> Duration {
    timing.round_trip * 2 + SYNCS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RaftConfig;

    const UNREACHABLE: Awaited = Awaited {
        leads: true,
        refused_at: None,
        may_be_slow: false,
        terms_without_leader: 0,
    };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn timing() -> Timing {
        RaftConfig::default().timing(Duration::ZERO)
    }

    /// A timer that has heard from the leader at the returned time, in a process that never stalls.
    fn following(jitter: f64) -> (ElectionTimer, Instant) {
        let start = Instant::now();
        let mut timer = ElectionTimer::new(start, jitter);
        timer.reset(start);
        timer.tick(start, start + ms(60_000));
        (timer, start)
    }

    /// After how many milliseconds of silence a replica would vote, and campaign.
    fn timeouts(awaited: Awaited) -> (u64, u64) {
        let (mut timer, start) = following(0.5);
        let lost = (0..).find(|at| timer.is_lost(start + ms(*at), &timing(), &awaited));
        let due = (0..).find(|at| timer.begin_round(start + ms(*at), &timing(), &awaited));
        (lost.unwrap_or_default(), due.unwrap_or_default())
    }

    #[test]
    fn the_timeout_depends_on_what_is_known_of_the_leader() {
        assert_eq!(timeouts(UNREACHABLE), (200, 300));
        let slow = Awaited {
            may_be_slow: true,
            ..UNREACHABLE
        };
        assert_eq!(timeouts(slow), (900, 900));
        let candidate = |terms_without_leader| Awaited {
            leads: false,
            terms_without_leader,
            ..slow
        };
        assert_eq!(timeouts(candidate(1)), (200, 300));
        assert_eq!(timeouts(candidate(2)), (400, 600));
        assert_eq!(timeouts(candidate(70)), (1600, 2400));
    }

    #[test]
    fn a_split_vote_is_repeated_without_waiting_for_the_timeout() {
        let (mut timer, start) = following(0.0);
        let own = Awaited {
            leads: false,
            terms_without_leader: 1,
            ..UNREACHABLE
        };
        timer.begin_election(start, 0.5);
        timer.note_split_vote(start, &timing());
        assert!(timer.is_lost(start, &timing(), &own));
        let due = (0..).find(|at| timer.begin_round(start + ms(*at), &timing(), &own));
        assert_eq!(due, Some(75));
    }

    #[test]
    fn a_refused_connection_counts_until_the_leader_is_heard_again() {
        let (mut timer, start) = following(1.0);
        let refused_at = Some(start + ms(1));
        let dead = Awaited {
            refused_at,
            may_be_slow: true,
            ..UNREACHABLE
        };
        assert!(timer.begin_round(start + ms(2), &timing(), &dead));
        timer.reset(start + ms(3));
        assert!(!timer.end_round(start + ms(4), &timing(), 0.0));
        assert!(!timer.is_lost(start + ms(4), &timing(), &dead));
    }

    #[test]
    fn a_stall_of_this_process_is_not_silence() {
        let (mut timer, start) = following(0.0);
        timer.tick(start, start + ms(60));
        let resumed = start + ms(5000);
        assert!(!timer.is_lost(resumed, &timing(), &UNREACHABLE));
        timer.tick(resumed, resumed + ms(500));
        assert!(!timer.is_lost(resumed + ms(139), &timing(), &UNREACHABLE));
        assert!(timer.is_lost(resumed + ms(140), &timing(), &UNREACHABLE));
    }

    #[test]
    fn of_two_simultaneous_candidates_exactly_one_continues() {
        let [(mut first, _), (mut second, start)] = [following(0.0), following(0.0)];
        let now = start + ms(300);
        assert!(first.begin_round(now, &timing(), &UNREACHABLE));
        assert!(second.begin_round(now, &timing(), &UNREACHABLE));
        assert!(!first.grant(now, &timing(), true));
        assert!(second.grant(now, &timing(), false));
        assert!(first.end_round(now, &timing(), 0.0));
        assert!(!second.end_round(now, &timing(), 0.0));
        // If the first one keeps asking without winning, the second one campaigns anyway.
        assert!(!second.begin_round(now + ms(10), &timing(), &UNREACHABLE));
        assert!(second.grant(now + ms(49), &timing(), false));
        assert!(second.begin_round(now + ms(50), &timing(), &UNREACHABLE));
    }
}
