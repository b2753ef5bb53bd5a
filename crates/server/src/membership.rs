//! Cluster membership: forming a cluster, changing its members, and recovering from a lost quorum.

pub(crate) mod attributes;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod existing_backup;
pub mod recovery;
pub(crate) mod removal;
