//! Backup settings.

use std::path::PathBuf;
use std::time::Duration;

use quorate_objects::ObjectStoreConfig;

/// With the default `keep`, this interval makes the snapshots cover the default file retention.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(4 * 3600);

/// The settings under `quorate.snapshot`.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotConfig {
    /// The interval between snapshots. `None` means four hours.
    pub schedule: Option<Duration>,
    /// A directory that all replicas share, or an S3 prefix. Empty disables backups.
    pub target: String,
    /// The backup covers `schedule × (keep − 1)`, and retains at least this many snapshots.
    pub keep: usize,
    /// The age keys with which backups are encrypted.
    pub encryption_key_file: Option<PathBuf>,
    /// Whether the cluster tests its backup by restoring it.
    pub verify: bool,
    /// The interval between test restores.
    pub verify_interval: Duration,
    /// The rate limit for sending a Raft snapshot to a lagging replica, in bytes per second. 0 means no limit.
    pub transfer_rate: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            schedule: None,
            target: String::new(),
            keep: 7,
            encryption_key_file: None,
            verify: true,
            verify_interval: Duration::from_secs(24 * 3600),
            transfer_rate: 0,
        }
    }
}

impl SnapshotConfig {
    /// Time between two snapshots; `None` without a target.
    pub fn interval(&self) -> Option<Duration> {
        (!self.target.is_empty()).then(|| self.schedule.unwrap_or(DEFAULT_INTERVAL))
    }
}

/// All settings of the backup subsystem.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupSettings {
    /// The target, schedule and key.
    pub snapshot: SnapshotConfig,
    /// The target's URL, with the S3 settings of the object store.
    pub store: ObjectStoreConfig,
    /// How long the object store keeps the files of dropped segments; `None` without an object store.
    pub file_retention: Option<Duration>,
}
