//! Settings of snapshots.

use std::time::Duration;

use quorate_objects::ObjectStoreConfig;

/// Which snapshots are kept outside the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotConfig {
    /// Time between two snapshots; `None` = none are saved.
    pub schedule: Option<Duration>,
    /// A folder all replicas share, or a prefix on S3.
    pub target: String,
    /// How many are kept.
    pub keep: usize,
    /// Bytes a second at which a replica that fell behind is sent a snapshot; 0 = no limit.
    pub transfer_rate: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            schedule: None,
            target: String::new(),
            keep: 7,
            transfer_rate: 0,
        }
    }
}

impl SnapshotConfig {
    /// The store for snapshots, with the other settings of the data nodes' object store.
    pub fn store(&self, objects: &ObjectStoreConfig) -> ObjectStoreConfig {
        ObjectStoreConfig {
            url: self.target.clone(),
            ..objects.clone()
        }
    }
}
