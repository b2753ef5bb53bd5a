//! The addresses of the other members: those in the membership, or those at which they were discovered. If all members
//! have moved, no leader could otherwise be elected to update the membership.

use std::collections::BTreeMap;

use quorate_raft_store::MemberId;

/// Peer addresses of the other members.
#[derive(Default)]
pub(super) struct PeerAddresses {
    listed: BTreeMap<MemberId, String>,
    found: BTreeMap<MemberId, String>,
}

impl PeerAddresses {
    /// Takes the addresses in the membership, and returns those to connect to.
    pub(super) fn set_listed(
        &mut self,
        listed: BTreeMap<MemberId, String>,
    ) -> BTreeMap<MemberId, String> {
        self.found
            .retain(|id, _| listed.get(id) == self.listed.get(id));
        self.listed = listed;
        let mut addresses = self.listed.clone();
        addresses.extend(self.found.clone());
        addresses
    }

    /// Uses the address where a member was found, until its listed address changes. Returns whether it is a member.
    pub(super) fn override_address(&mut self, member: MemberId, address: &str) -> bool {
        let is_member = self.listed.contains_key(&member);
        if is_member {
            self.found.insert(member, address.to_owned());
        }
        is_member
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: MemberId = MemberId(2);

    fn at(address: &str) -> BTreeMap<MemberId, String> {
        BTreeMap::from([(MEMBER, address.to_owned())])
    }

    #[test]
    fn what_was_found_counts_until_the_list_changes() {
        let mut addresses = PeerAddresses::default();
        assert!(!addresses.override_address(MEMBER, "b:1"));
        assert_eq!(addresses.set_listed(at("a:1")), at("a:1"));
        assert!(addresses.override_address(MEMBER, "b:1"));
        assert_eq!(addresses.set_listed(at("a:1")), at("b:1"));
        assert_eq!(addresses.set_listed(at("c:1")), at("c:1"));
        assert_eq!(addresses.set_listed(at("a:1")), at("a:1"));
    }
}
