//! Cluster membership: forming a cluster, changing its members, and recovering from a lost quorum.

pub(crate) mod attributes;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod existing_backup;
pub mod recovery;
pub(crate) mod removal;

use std::sync::Arc;

use tokio::sync::Mutex;

use crate::replica::host::Host;

/// Serializes the membership changes that this replica makes as the leader.
pub(crate) struct Membership {
    host: Arc<Host>,
    /// Held during a membership change or a leadership transfer.
    changing: Mutex<()>,
    /// Held while a replica joins and while the feature level is raised, so that the level cannot exceed what the
    /// joining replica supports.
    feature_level: Mutex<()>,
}

impl Membership {
    pub(crate) fn new(host: Arc<Host>) -> Arc<Self> {
        Arc::new(Self {
            host,
            changing: Mutex::default(),
            feature_level: Mutex::default(),
        })
    }
}
