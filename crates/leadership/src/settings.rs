//! Leadership settings.

use std::time::Duration;

/// Limits of proposals, and the windows of timestamps and ids.
#[derive(Clone, Debug, PartialEq)]
pub struct LeadershipSettings {
    /// Commands that may wait to be proposed; more are rejected.
    pub proposals_max: usize,
    /// How long a request waits for its command to be applied.
    pub propose_timeout: Duration,
    /// How far ahead timestamps are reserved on the log.
    pub clock_window: Duration,
    /// How long the clocks must show a jump before it counts as time.
    pub clock_confirm: Duration,
    /// Ids reserved on the log at a time.
    pub id_window: u64,
    /// How often the leader checks that its lease still runs.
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
