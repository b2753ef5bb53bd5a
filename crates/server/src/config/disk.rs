//! Disk space thresholds and disk checks.

use std::time::Duration;

use super::ConfigError;

/// A smaller reserve could be used up between two disk checks, because the log and state databases flush their buffers
/// and create new files at about the same time.
pub(super) const RESERVE_MIN: u64 = 32 << 20;

/// Free space, latency and integrity checks of the disk that holds the data directory.
#[derive(Clone, Debug, PartialEq)]
pub struct DiskConfig {
    /// Bytes reserved in the data directory and released when the disk is full.
    pub reserve: u64,
    /// Free bytes below which the disk counts as nearly full.
    pub read_only_below: u64,
    /// Free bytes at which the low-disk alarm clears.
    pub alarm_clears_at: u64,
    /// The disk counts as slow if consecutive syncs take longer than this.
    pub slow_sync: Duration,
    /// Interval for verifying every table on disk, and for comparing the full state with other replicas.
    pub scrub_interval: Duration,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self {
            reserve: 64 << 20,
            read_only_below: 256 << 20,
            alarm_clears_at: 384 << 20,
            slow_sync: Duration::from_millis(800),
            scrub_interval: Duration::from_secs(24 * 3600),
        }
    }
}

impl DiskConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let fail = |problem: &str| Err(ConfigError::Inconsistent(problem.to_owned()));
        if self.read_only_below <= self.reserve {
            return fail("quorate.disk.readOnlyBelow must be greater than quorate.disk.reserve");
        }
        if self.alarm_clears_at <= self.read_only_below {
            return fail(
                "quorate.disk.alarmClearsAt must be greater than quorate.disk.readOnlyBelow",
            );
        }
        Ok(())
    }
}
