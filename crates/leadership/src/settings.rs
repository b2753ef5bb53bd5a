//! Leadership settings.

use std::time::Duration;

/// Proposal limits, and the window sizes for timestamps and IDs.
#[derive(Clone, Debug, PartialEq)]
pub struct LeadershipSettings {
    /// The maximum number of commands waiting to be proposed. Further commands are rejected.
    pub proposals_max: usize,
    /// How long a request waits for its command to be applied.
    pub propose_timeout: Duration,
    /// How far ahead timestamps are reserved on the log.
    pub clock_window: Duration,
    /// The longest time that a clock jump must persist before it counts toward ages.
    pub clock_confirm: Duration,
    /// How many IDs one log entry reserves.
    pub id_window: u64,
    /// How often the leader checks that its lease is still valid.
    pub lease_check_interval: Duration,
}

impl Default for LeadershipSettings {
    fn default() -> Self {
        Self {
            proposals_max: 8192,
            propose_timeout: Duration::from_secs(5),
            clock_window: Duration::from_millis(500),
            clock_confirm: Duration::from_secs(3600),
            id_window: 10_000,
            lease_check_interval: Duration::from_millis(50),
        }
    }
}
