//! The leader is killed while the resolver does not respond. The other replicas keep their addresses, and must serve.

use std::path::Path;

use anyhow::Result;

use super::{Ongoing, Rig, Told};
use crate::nemesis::plan::host;
use crate::net::host_name;
use crate::process::Process;

impl Rig {
    pub(super) async fn begin_dns_outage(&mut self, leader: usize) -> Result<Ongoing> {
        self.resolver.suspend();
        // Replicas may need no lookup at all, so this one proves that lookups on their hosts get no response.
        let args = ["ahostsv4".to_owned(), host_name(host(leader))];
        let (on, log) = (self.network.on(host(leader)), self.logs.join("getent.log"));
        self.lookup = Some(Process::start_on(
            &on,
            Path::new("getent"),
            &args,
            &[],
            &log,
        )?);
        // Otherwise, connections from earlier elections would hide that connecting needs DNS.
        let followers: Vec<u8> = (0..self.cluster.len())
            .filter(|it| *it != leader)
            .map(host)
            .collect();
        for (number, follower) in followers.iter().enumerate() {
            for other in &followers[..number] {
                self.network.reset_connections(*follower, *other)?;
            }
        }
        self.cluster.kill(leader).await?;
        self.require_writes(Some(leader)).await;
        Ok(Ongoing::unproved("no query reached the resolver"))
    }

    pub(super) fn end_dns_outage(&mut self, leader: usize) -> Result<Option<Told>> {
        self.lookup = None;
        let ignored = self.resolver.resume();
        self.cluster.start_member(leader)?;
        Ok((ignored > 0).then(|| {
            Ok(format!(
                "the leader was killed, and {ignored} queries got no response"
            ))
        }))
    }
}
