//! The replicas' clocks, behind a trait so that the simulation can change them. Code that only paces work uses tokio's
//! monotonic clock directly.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft_store::MemberId;
use quorate_runtime::millis;
use smallvec::SmallVec;
use tokio::time::Instant;

/// Where the time comes from.
pub trait Clocks: Send + Sync + 'static {
    /// The wall clock, in milliseconds since the Unix epoch. It may be wrong, and can be set forwards and back.
    fn now_ms(&self) -> u64;

    /// The monotonic clock. It runs evenly, but stands still while the machine is suspended. So more time may have
    /// passed at the other replicas than it shows.
    fn instant(&self) -> Instant {
        Instant::now()
    }

    /// What the wall clocks of all replicas show. A single replica is its own majority.
    fn wall_clocks(&self) -> WallClocks {
        WallClocks::of(self.now_ms(), [], 1)
    }
}

/// The machine's own clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clocks for SystemClock {
    fn now_ms(&self) -> u64 {
        std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, millis)
    }
}

/// What the replicas' wall clocks show, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallClocks {
    /// This machine's.
    pub own_ms: u64,
    /// A majority shows this time or a later one. `None`: too few clocks are known.
    pub reached_ms: Option<u64>,
    /// A majority shows this time or an earlier one. `None`: too few clocks are known.
    pub at_most_ms: Option<u64>,
}

impl WallClocks {
    /// Combines this machine's clock with the known `others`, out of `voters` clocks in all.
    pub fn of(own_ms: u64, others: impl IntoIterator<Item = u64>, voters: usize) -> Self {
        let mut known: SmallVec<[u64; 8]> = others.into_iter().chain([own_ms]).collect();
        known.sort_unstable();
        let majority = crate::quorum(voters);
        let reached = known.len().checked_sub(majority);
        Self {
            own_ms,
            reached_ms: reached.and_then(|at| known.get(at)).copied(),
            at_most_ms: known.get(majority - 1).copied(),
        }
    }

    /// The time of a majority, or this machine's while the others are not known.
    pub fn best_ms(self) -> u64 {
        self.reached_ms.unwrap_or(self.own_ms)
    }
}

/// How long a report of another replica's clock is used.
const HEARD: Duration = Duration::from_secs(4);

/// The clocks of all replicas, as they report them to each other.
#[derive(Debug, Default)]
pub struct MemberClocks {
    /// Number of replicas that vote; 0 = not known yet.
    voters: Mutex<usize>,
    /// What the others' clocks showed, and when they reported it. This machine's monotonic clock adds the time since:
    /// its wall clock may be the one that is wrong.
    others: Mutex<BTreeMap<MemberId, (u64, Instant)>>,
}

impl MemberClocks {
    /// Records what another replica's clock shows now.
    pub fn set_member_clock(&self, id: MemberId, wall_ms: u64) {
        self.others.lock().insert(id, (wall_ms, Instant::now()));
    }

    /// Sets the number of voters, and forgets the clocks of all but `others`.
    pub fn set_voters(&self, voters: usize, others: &[MemberId]) {
        *self.voters.lock() = voters;
        self.others.lock().retain(|id, _| others.contains(id));
    }
}

impl Clocks for MemberClocks {
    fn now_ms(&self) -> u64 {
        SystemClock.now_ms()
    }

    fn wall_clocks(&self) -> WallClocks {
        let others: SmallVec<[u64; 8]> = {
            let others = self.others.lock();
            let fresh = others.values().filter(|(_, at)| at.elapsed() < HEARD);
            fresh
                .map(|(wall_ms, at)| {
                    let since_ms = millis(at.elapsed());
                    wall_ms.saturating_add(since_ms)
                })
                .collect()
        };
        let voters = match *self.voters.lock() {
            0 => usize::MAX,
            voters => voters,
        };
        WallClocks::of(self.now_ms(), others, voters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(own_ms: u64, others: &[u64], voters: usize) -> (Option<u64>, Option<u64>) {
        let shown = WallClocks::of(own_ms, others.iter().copied(), voters);
        (shown.reached_ms, shown.at_most_ms)
    }

    #[test]
    fn a_majority_of_the_clocks_says_what_time_it_is() {
        assert_eq!(shown(7, &[], 1), (Some(7), Some(7)));
        // One wrong clock of three changes nothing.
        assert_eq!(shown(900, &[7, 8], 3), (Some(8), Some(8)));
        assert_eq!(shown(7, &[0, 8], 3), (Some(7), Some(7)));
        // If two clocks differ, neither is trusted.
        assert_eq!(shown(900, &[7], 3), (Some(7), Some(900)));
        assert_eq!(shown(900, &[7], 2), (Some(7), Some(900)));
        assert_eq!(shown(900, &[], 3), (None, None));
        assert_eq!(shown(5, &[6, 7, 8], 4), (Some(6), Some(7)));
    }

    #[tokio::test(start_paused = true)]
    async fn others_are_heard_for_some_seconds_and_not_by_this_machines_wall_clock() {
        let clocks = MemberClocks::default();
        assert_eq!(
            clocks.wall_clocks().reached_ms,
            None,
            "nobody knows who votes"
        );
        let (second, third) = (MemberId(2), MemberId(3));
        clocks.set_voters(3, &[second, third]);
        clocks.set_member_clock(second, 1000);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(clocks.wall_clocks().reached_ms, Some(4000));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(clocks.wall_clocks().reached_ms, None);
        clocks.set_member_clock(third, 9000);
        clocks.set_voters(1, &[]);
        let alone = clocks.wall_clocks();
        assert_eq!(alone.reached_ms, Some(alone.own_ms));
    }
}
