//! Settings for data node jobs: compactions and index builds.

use std::time::Duration;

use quorate_runtime::millis;

/// When compactions are planned, and how many run where.
/// [`CompactPolicy`](quorate_meta::plan::compact::CompactPolicy) says which ones are planned.
#[derive(Clone, Debug, PartialEq)]
pub struct CompactionConfig {
    /// Whether there is compaction at all, manual included (`enableCompaction`).
    pub enabled: bool,
    /// Whether compactions are planned automatically (`enableAutoCompaction`).
    pub auto: bool,
    /// Period of the scan of all groups (`triggerInterval`).
    pub scan_interval: Duration,
    /// Period at which groups with level-zero segments are planned again.
    pub level0_interval: Duration,
    /// Period at which running tasks are polled (`check.interval`).
    pub check_interval: Duration,
    /// Deadline of a call to a data node (`rpcTimeout`).
    pub rpc_timeout: Duration,
    /// Tasks running at once on one data node (`workerMaxParallelTaskNum`).
    pub tasks_per_node: u32,
    /// Tasks waiting or running; with more, nothing is planned automatically.
    pub tasks_max: usize,
    /// Time a task may run (`timeout`).
    pub timeout: Duration,
    /// Period at which groups are checked for clustering (`clustering.triggerInterval`).
    pub clustering_interval: Duration,
    /// Time a clustering may run (`clustering.timeout`).
    pub clustering_timeout: Duration,
    /// How long ended tasks are remembered (`dropTolerance`).
    pub keep_ended: Duration,
}

impl Default for CompactionConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            auto: true,
            scan_interval: Duration::from_secs(600),
            level0_interval: Duration::from_secs(10),
            check_interval: Duration::from_secs(1),
            rpc_timeout: Duration::from_secs(10),
            tasks_per_node: 2,
            tasks_max: 100_000,
            timeout: Duration::from_secs(900),
            clustering_interval: Duration::from_secs(600),
            clustering_timeout: Duration::from_secs(3600),
            keep_ended: Duration::from_secs(3600),
        }
    }
}

/// Index builds, and when jobs and channels are taken back from data nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkConfig {
    /// Builds running at once on one data node.
    pub builds_per_node: u32,
    /// Time a build may take on one data node.
    pub build_timeout: Duration,
    /// How long a data node may be silent about a job before another one gets it.
    pub silence_max: Duration,
    /// How long a data node may make no progress with a channel's flush before the channel moves.
    pub flush_timeout: Duration,
    /// First backoff before something that failed is tried again; it doubles with each failure.
    pub retry_min: Duration,
    /// Longest backoff.
    pub retry_max: Duration,
}

impl Default for WorkConfig {
    fn default() -> Self {
        Self {
            builds_per_node: 2,
            build_timeout: Duration::from_secs(3600),
            silence_max: Duration::from_secs(60),
            flush_timeout: Duration::from_secs(600),
            retry_min: Duration::from_secs(1),
            retry_max: Duration::from_secs(60),
        }
    }
}

impl WorkConfig {
    /// The backoff in ms after this many failures in a row; 0 after none.
    pub fn backoff_ms(&self, failures: u32) -> u64 {
        match failures {
            0 => 0,
            failures => millis(self.retry_min)
                .saturating_mul(1 << (failures - 1).min(32))
                .min(millis(self.retry_max)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest() {
        let config = WorkConfig::default();
        let pauses: Vec<u64> = (0..9).map(|n| config.backoff_ms(n)).collect();
        assert_eq!(
            pauses,
            [0, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000]
        );
        assert_eq!(config.backoff_ms(u32::MAX), 60_000);
    }
}
