//! Cluster membership: forming a cluster, changing its members, recovering from a lost quorum, and converting a
//! member from and to etcd.

pub(crate) mod announced;
pub(crate) mod attributes;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod existing_backup;
pub mod hand_back;
pub mod recovery;
pub(crate) mod removal;
pub(crate) mod replacement;
pub mod takeover;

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
    /// Held while the members' attributes are read, changed and written.
    publishing: Mutex<()>,
}

impl Membership {
    pub(crate) fn new(host: Arc<Host>) -> Arc<Self> {
        Arc::new(Self {
            host,
            changing: Mutex::default(),
            feature_level: Mutex::default(),
            publishing: Mutex::default(),
        })
    }
}
