//! Moves IP addresses between hosts.

use std::net::Ipv4Addr;

use anyhow::Result;

use super::Network;
use crate::process::must;

impl Network {
    /// Gives a host one more address. If another host has it, release it there and [announce](Self::announce) it.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn assign(&self, host: u8, address: Ipv4Addr) -> Result<()> {
        self.change_address(host, "add", address)
    }

    /// Takes an address from a host. Packets to it are then lost without an error, as when a pod is deleted.
    ///
    /// # Errors
    /// The host does not have the address.
    pub fn release(&self, host: u8, address: Ipv4Addr) -> Result<()> {
        self.change_address(host, "del", address)
    }

    /// Removes an address from all ARP caches, so that the next packet finds its new owner.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn announce(&self, address: Ipv4Addr) -> Result<()> {
        let address = address.to_string();
        let flush = ["neigh", "flush", "to", &address];
        ip(&flush)?;
        (1..=self.hosts).try_for_each(|host| ip(&[&["-n", &self.name(host)], &flush[..]].concat()))
    }

    fn change_address(&self, host: u8, verb: &str, address: Ipv4Addr) -> Result<()> {
        let address = format!("{address}/24");
        ip(&[
            "-n",
            &self.name(host),
            "addr",
            verb,
            &address,
            "dev",
            "eth0",
        ])
    }
}

pub(super) fn ip(args: &[&str]) -> Result<()> {
    must("ip", &args.iter().map(AsRef::as_ref).collect::<Vec<_>>())
}
