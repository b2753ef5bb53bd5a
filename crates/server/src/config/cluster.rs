//! Settings for static bootstrap.

use super::ConfigError;

/// The cluster that replicas with empty data directories form without `quorate init`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialCluster {
    /// The peer addresses of all members, sorted. If empty, the replica waits for `quorate init` or `member add`.
    pub members: Vec<String>,
    /// The bootstrap token, which must be the same on all members.
    pub token: String,
    /// Whether to form or recover a cluster without checking the backup target.
    pub ignores_backup: bool,
    /// Whether to turn the data directory into a new single-member cluster. Later starts do not repeat this.
    pub force_new: bool,
}

impl InitialCluster {
    pub(super) fn validate(&self, own_peer: &str) -> Result<(), ConfigError> {
        if self.members.is_empty() || self.members.iter().any(|member| member == own_peer) {
            return Ok(());
        }
        Err(ConfigError::Inconsistent(format!(
            "quorate.cluster.initial does not include this replica's peer address {own_peer}; add it, or correct \
             quorate.advertise.peer"
        )))
    }

    /// The text that members compare before they form the cluster; empty if no members are configured.
    pub(crate) fn description(&self) -> String {
        match self.members.is_empty() {
            true => String::new(),
            false => format!("{} with token {:?}", self.members.join(","), self.token),
        }
    }
}
