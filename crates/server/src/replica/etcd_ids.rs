//! The IDs of the cluster and its members in the etcd API.
//!
//! A cluster that is formed from etcd's flags gets the IDs that etcd would derive from them. They are recorded with the
//! members' attributes, so they outlive the flags. Every other member's ID is its node ID.

use quorate_meta::State;
use quorate_raft_store::MemberId;
use sha1::{Digest, Sha1};

use super::Replica;
use crate::config::Config;

/// The IDs that etcd derives from the peer URLs and the token of an initial cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct DerivedIds {
    pub(crate) cluster: u64,
    /// In the order of the node IDs, which start at 1.
    members: Vec<u64>,
}

fn hash(bytes: &[u8]) -> u64 {
    let hash = Sha1::digest(bytes);
    u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

impl DerivedIds {
    /// `None` unless the settings ask for etcd's IDs.
    pub(crate) fn of(config: &Config) -> Option<Self> {
        let initial = Some(&config.initial_cluster).filter(|it| it.has_etcd_ids)?;
        let id = |address: &String| hash((config.peer_url(address) + &initial.token).as_bytes());
        let members: Vec<u64> = initial.members.iter().map(id).collect();
        let mut sorted = members.clone();
        sorted.sort_unstable();
        let sorted: Vec<u8> = sorted.into_iter().flat_map(u64::to_be_bytes).collect();
        Some(Self {
            cluster: hash(&sorted),
            members,
        })
    }

    /// The IDs of a running cluster; none if it was not formed from these settings.
    pub(super) fn of_cluster(config: &Config, cluster_id: &str) -> Self {
        Self::of(config)
            .filter(|ids| ids.cluster == etcd_cluster_id(cluster_id))
            .unwrap_or_default()
    }

    pub(super) fn derived(&self, node: MemberId) -> Option<u64> {
        let at = usize::try_from(node.0.checked_sub(1)?).ok()?;
        self.members.get(at).copied()
    }

    pub(super) fn member(&self, state: &State, node: MemberId) -> u64 {
        let logged = state
            .member_attributes()
            .iter()
            .find(|it| it.node_id == node.0 && it.etcd_id != 0);
        logged
            .map(|it| it.etcd_id)
            .or_else(|| self.derived(node))
            .unwrap_or(node.0)
    }
}

/// Converts a cluster ID of 32 hexadecimal digits to etcd's 64-bit cluster ID, by taking the first half.
pub(crate) fn etcd_cluster_id(cluster_id: &str) -> u64 {
    let half = cluster_id.get(..16).unwrap_or(cluster_id);
    u64::from_str_radix(half, 16).unwrap_or(1)
}

impl Replica {
    /// This member's ID in the etcd API.
    pub(crate) fn own_etcd_id(&self) -> u64 {
        self.own_etcd_id
    }

    /// A member's ID in the etcd API.
    pub(crate) fn etcd_id(&self, node: MemberId) -> u64 {
        self.derived_ids.member(&self.node().state(), node)
    }

    /// The node ID of the member with this ID in the etcd API. Any other number is taken as a node ID.
    pub(crate) fn node_id_of(&self, id: u64) -> MemberId {
        let mut nodes = self.consensus().members().into_iter().map(|(node, _)| node);
        nodes
            .find(|node| self.etcd_id(*node) == id)
            .unwrap_or(MemberId(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_known_by_half_of_its_id() {
        let id = "0123456789abcdeffedcba9876543210";
        assert_eq!(etcd_cluster_id(id), 0x0123_4567_89ab_cdef);
        assert_eq!(etcd_cluster_id("lab"), 1);
    }
}
