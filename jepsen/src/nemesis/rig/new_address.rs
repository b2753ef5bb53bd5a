//! A replica returns with a new IP address, as a pod does. Its peer address is a name, which stays; the client address
//! that it advertises changes.

use std::net::Ipv4Addr;

use anyhow::Result;

use super::require::LIMIT;
use super::{Ongoing, Rig};
use crate::nemesis::plan::host;
use crate::wait::until_within;

/// Added to the last octet of a host's address to get its other address.
const OFFSET: u8 = 100;

impl Rig {
    pub(super) async fn move_away(&mut self, replica: usize) -> Result<Ongoing> {
        let (usual, other) = self.addresses_of(replica);
        self.restart_at(replica, usual, other).await?;
        let responds = until_within(LIMIT, "it responds", async || {
            Ok(self.cluster.status(replica).await)
        });
        if responds.await.is_err() {
            return Ok(Ongoing::unproved("it did not respond at its new address"));
        }
        // As the leader, it is the target of forwarded requests and of redirects.
        if self.require_listed(replica).await {
            let leads = self.make_leader(replica).await;
            self.require(leads);
            self.require_writes(None).await;
        }
        Ok(Ongoing::proved(format!("it moved from {usual} to {other}")))
    }

    /// Moves it back, because the workload's clients know only its usual address.
    pub(super) async fn move_back(&mut self, replica: usize) -> Result<()> {
        let (usual, other) = self.addresses_of(replica);
        self.restart_at(replica, other, usual).await?;
        self.require_listed(replica).await;
        Ok(())
    }

    fn addresses_of(&self, replica: usize) -> (Ipv4Addr, Ipv4Addr) {
        let address = |offset: u8| self.network.address(host(replica) + offset);
        (address(0), address(OFFSET))
    }

    async fn restart_at(&mut self, replica: usize, old: Ipv4Addr, new: Ipv4Addr) -> Result<()> {
        self.cluster.kill(replica).await?;
        self.network.release(host(replica), old)?;
        self.network.assign(host(replica), new)?;
        self.network.announce(new)?;
        self.resolver.set(host(replica), new);
        self.cluster.member_mut(replica).listen_on(new);
        self.cluster.start_member(replica)
    }

    /// Requires that every replica lists the client address which this one advertises now.
    async fn require_listed(&mut self, replica: usize) -> bool {
        let caught_up = self.cluster.wait_while_catching_up(LIMIT).await;
        if !self.require(caught_up) {
            return false;
        }
        let cluster = &self.cluster;
        let address = cluster.member(replica).client_address();
        let what = format!("every replica lists the client address {address}");
        let listed = until_within(LIMIT, &what, async || {
            for other in 0..cluster.len() {
                let members = cluster.status(other).await.map(|status| status.replicas);
                if !members
                    .iter()
                    .flatten()
                    .any(|it| it.client_address == address)
                {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        });
        let listed = listed.await;
        self.require(listed)
    }
}
