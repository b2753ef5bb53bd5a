//! Election timing and log limits, and their mapping to openraft's configuration.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// The longest round trip that the deadlines of RPCs between replicas allow for.
pub const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// Unless it is set, the shortest election timeout is at least this many round trips.
const ELECTION_ROUND_TRIPS: u32 = 5;
/// With fewer round trips than this, a little jitter causes an election.
const ELECTION_ROUND_TRIPS_MIN: u32 = 3;
/// Even if it is set, the longest election timeout is at least this many round trips. Otherwise the leader's lease would
/// expire before it is acknowledged, and no replica could serve, not even to report the cause.
const LEASE_ROUND_TRIPS: u32 = 4;
/// How long the other replica may take to accept a stream of appends, or to grant a vote. Both can wait for its disk.
const RPC_TIMEOUT_MS: u64 = 10_000;
/// A hundred years: openraft's leases never expire.
const FOREVER_MS: u64 = 100 * 365 * 86_400_000;

/// Raft timing and log limits.
#[derive(Clone, Debug, PartialEq)]
pub struct RaftConfig {
    /// Leader's heartbeat interval.
    pub heartbeat: Duration,
    /// Shortest election timeout.
    pub election_min: Duration,
    /// Longest election timeout. The leader lease is four fifths of it.
    pub election_max: Duration,
    /// Whether the election timeouts grow with the measured round trip.
    pub follows_round_trip: bool,
    /// How long members wait for a silent leader or quorum that is slow, not gone.
    pub slow_peer_timeout: Duration,
    /// Entries between two snapshots.
    pub snapshot_entries: u64,
    /// Entries that stay in the log although a snapshot covers them.
    pub keep_entries: u64,
    /// Size of the entries, in bytes, above which the log is shortened even if a member still needs them.
    pub log_bytes: u64,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(400),
            follows_round_trip: true,
            slow_peer_timeout: Duration::from_millis(900),
            snapshot_entries: 100_000,
            keep_entries: 20_000,
            log_bytes: 256 << 20,
        }
    }
}

/// The timeouts in force on a network with a given round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The round trip to the farthest voter.
    pub round_trip: Duration,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// A follower that has not heard from the leader for this long may vote for another member.
    pub election_min: Duration,
    /// It starts an election itself at a random time up to this.
    pub election_max: Duration,
    /// How long members wait for a silent leader or quorum whose hosts accept connections.
    pub slow_peer_timeout: Duration,
}

impl Timing {
    /// How long a leader serves after sending the last request that a quorum acknowledged.
    pub fn lease(&self) -> Duration {
        self.election_max * 4 / 5
    }
}

impl RaftConfig {
    /// The timeouts for this round trip to the farthest voter.
    pub fn timing(&self, round_trip: Duration) -> Timing {
        let round_trip = round_trip.min(ROUND_TRIP_MAX);
        let needed = match self.follows_round_trip {
            true => round_trip * ELECTION_ROUND_TRIPS,
            false => Duration::ZERO,
        };
        Timing {
            round_trip,
            heartbeat: self.heartbeat,
            election_min: self.election_min.max(needed),
            election_max: self
                .election_max
                .max(needed * 2)
                .max(round_trip * LEASE_ROUND_TRIPS),
            slow_peer_timeout: self.slow_peer_timeout,
        }
    }

    /// If this round trip is too long for these settings: the problem and its remedy.
    pub fn too_slow(&self, round_trip: Duration) -> Option<String> {
        if round_trip > ROUND_TRIP_MAX {
            return Some(format!(
                "at most {ROUND_TRIP_MAX:?} are supported; move the replicas closer together"
            ));
        }
        let timeout = self.timing(round_trip).election_min;
        let needed = (round_trip * ELECTION_ROUND_TRIPS)
            .as_millis()
            .next_multiple_of(100);
        (timeout < round_trip * ELECTION_ROUND_TRIPS_MIN).then(|| {
            format!(
                "that is too long for an election timeout of {timeout:?}; set quorate.raft.electionMin (or \
                 --election-timeout) to {needed}ms and quorate.raft.electionMax to {}ms, or remove both to follow the \
                 round trip",
                needed * 2
            )
        })
    }
}

/// openraft's settings for ours.
///
/// Its timers are off, because they are fixed at startup and it limits each heartbeat's round trip to the heartbeat
/// interval. `consensus/heartbeats.rs` and `consensus/election.rs` replace them. What remains of its timing settings
/// are the deadlines of its RPCs.
pub(crate) fn openraft(cluster_id: &str, raft: &RaftConfig) -> Config {
    Config {
        cluster_name: cluster_id.to_owned(),
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: RPC_TIMEOUT_MS / 2,
        election_timeout_min: RPC_TIMEOUT_MS,
        election_timeout_max: FOREVER_MS,
        // A restarted leader campaigns like any other member, after a pre-vote.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(raft.snapshot_entries),
        max_in_snapshot_log_to_keep: raft.keep_entries,
        replication_lag_threshold: raft.snapshot_entries + raft.keep_entries,
        purge_batch_size: 256,
        max_payload_entries: 256,
        install_snapshot_timeout: 600_000,
        backoff: Some("50ms 100ms 200ms ...500ms".to_owned()),
        ..Config::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn default_timeouts_follow_the_round_trip_up_to_the_limit() {
        let config = RaftConfig::default();
        let timeouts = |round_trip| {
            let timing = config.timing(ms(round_trip));
            (timing.election_min, timing.election_max)
        };
        assert_eq!(timeouts(1), (ms(200), ms(400)));
        assert_eq!(timeouts(200), (ms(1000), ms(2000)));
        assert_eq!(timeouts(60_000), timeouts(500));
        assert_eq!(config.too_slow(ROUND_TRIP_MAX), None);
        assert!(config.too_slow(ms(501)).is_some());
    }

    #[test]
    fn timeouts_that_were_set_stay_and_a_slow_network_is_reported() {
        let config = RaftConfig {
            follows_round_trip: false,
            ..RaftConfig::default()
        };
        assert_eq!(config.timing(ms(200)).election_min, ms(200));
        assert_eq!(config.timing(ms(100)).election_max, ms(400));
        assert!(config.timing(ms(400)).lease() > ms(800));
        assert_eq!(config.too_slow(ms(60)), None);
        let advice = config.too_slow(ms(103)).unwrap_or_default();
        assert!(advice.contains("to 600ms"), "{advice}");
    }
}
