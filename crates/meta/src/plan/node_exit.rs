//! Decides whether a data node may have exited, so that a refused connection ends its lease early (rule 5.7).
//!
//! A refused connection alone proves nothing, because a firewall can reject only the leader. The node must also have
//! stopped sending requests.

use std::time::Duration;

/// The shortest silence that counts: over three time ticks at their default interval.
const SILENCE_MIN: Duration = Duration::from_millis(700);
/// Slower time ticks leave too little margin below [`SILENCE_MIN`].
const TICK_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// How long after a node's exit its last requests may still arrive.
const IN_FLIGHT_MAX: Duration = Duration::from_millis(200);

/// What the leader has received from a data node, directly or through a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeActivity {
    /// The time since its last heartbeat, or since this leader began its lease.
    pub heartbeat_age: Duration,
    /// The time since its last time tick. A node without channels sends none.
    pub tick_age: Option<Duration>,
    /// The time between its last two time ticks.
    pub tick_interval: Option<Duration>,
}

impl NodeActivity {
    /// The time since its last heartbeat or time tick.
    pub fn silence(&self) -> Duration {
        self.heartbeat_age
            .min(self.tick_age.unwrap_or(Duration::MAX))
    }

    /// Whether it sent frequent time ticks until it fell silent.
    fn was_ticking(&self) -> bool {
        self.tick_age
            .zip(self.tick_interval)
            .is_some_and(|(age, interval)| {
                interval <= TICK_INTERVAL_MAX && age - self.silence() <= TICK_INTERVAL_MAX
            })
    }
}

/// Whether a node counts as dead if its port refuses connections. `unreachable_for` is how long the leader has been
/// unable to reach it, or zero.
pub fn may_have_exited(
    activity: NodeActivity,
    unreachable_for: Duration,
    heartbeat_interval: Duration,
) -> bool {
    let silence = activity.silence();
    // Its port then says nothing about its process, and only the lease decides.
    let was_active_while_unreachable = unreachable_for.saturating_sub(silence) > IN_FLIGHT_MAX;
    let missed_heartbeat = activity.heartbeat_age >= heartbeat_interval.saturating_mul(2);
    silence >= SILENCE_MIN
        && (activity.was_ticking() || missed_heartbeat)
        && !was_active_while_unreachable
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All times are in milliseconds. `ticks` is their age and their interval.
    fn is_suspected(heartbeat_age: u64, ticks: Option<(u64, u64)>, unreachable_for: u64) -> bool {
        let ms = Duration::from_millis;
        let activity = NodeActivity {
            heartbeat_age: ms(heartbeat_age),
            tick_age: ticks.map(|(age, _)| ms(age)),
            tick_interval: ticks.map(|(_, interval)| ms(interval)),
        };
        may_have_exited(activity, ms(unreachable_for), ms(1000))
    }

    // Rule 5.7
    #[test]
    fn both_ticks_and_heartbeats_must_have_stopped() {
        assert!(is_suspected(700, Some((900, 200)), 0));
        assert!(is_suspected(1600, Some((700, 200)), 0));
        assert!(!is_suspected(699, Some((900, 200)), 0));
        assert!(!is_suspected(4000, Some((699, 200)), 0));
    }

    #[test]
    fn without_frequent_ticks_a_heartbeat_must_be_missed() {
        // No channels or a new leader; slow ticks; ticks that stopped when the last channel left.
        for ticks in [None, Some((900, 1000)), Some((60_000, 200))] {
            assert!(!is_suspected(1999, ticks, 0), "{ticks:?}");
            assert!(is_suspected(2000, ticks, 0), "{ticks:?}");
        }
    }

    #[test]
    fn a_node_that_was_active_while_unreachable_keeps_its_lease() {
        assert!(!is_suspected(4000, Some((4000, 200)), 4201));
        assert!(is_suspected(4000, Some((4000, 200)), 4200));
    }
}
