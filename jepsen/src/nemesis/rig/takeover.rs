//! Another cluster takes over the address of a killed leader. No write of the workload may reach it.

use anyhow::Result;

use super::require::Violation;
use super::{Ongoing, Rig, Told};
use crate::nemesis::foreign::{ETCD_PORT, Foreign, status_at};
use crate::nemesis::plan::host;
use crate::net::{CLIENTS, Rule};
use crate::rows;
use crate::wait::until;

impl Rig {
    pub(super) async fn take_over(&mut self, replica: usize) -> Result<Ongoing> {
        let spare = self.spare_host();
        let folders = (self.folder.as_path(), self.logs.as_path());
        // With the same node ID on both sides, only the cluster ID distinguishes them.
        let node_id = until("the leader reports its node ID", async || {
            Ok(self.cluster.status(replica).await.map(|it| it.node_id))
        })
        .await?;
        let foreign =
            Foreign::start(&self.programs, &self.network, spare, node_id, folders).await?;
        // Leadership may have moved meanwhile.
        if let Err(error) = self.make_leader(replica).await {
            return Ok(Ongoing::unproved(&format!("{error:#}")));
        }
        let mut rules: Vec<Rule> = (0..self.cluster.len()).map(host).map(Rule::Count).collect();
        // An etcd client does not know its cluster, so it cannot avoid writing to another.
        rules.push(Rule::ClosePort(CLIENTS, ETCD_PORT));
        self.network.set_rules(spare, &rules)?;
        // Nor can the soak's commands: each is a new client, which adopts the first cluster that it reaches.
        self.network.block_group(rows::GROUP, &[host(replica)])?;

        // The address moves first, so that no connection to it is ever refused, which would reveal the leader's death.
        let address = self.network.address(host(replica));
        self.network.assign(spare, address)?;
        self.network.release(host(replica), address)?;
        self.foreign = Some(foreign);
        self.cluster.kill(replica).await?;
        self.network.announce(address)?;
        self.require_writes(Some(replica)).await;
        Ok(Ongoing::unproved(
            "no replica connected to the other cluster",
        ))
    }

    /// Returns the address to its replica, and inspects the other cluster.
    pub(super) async fn end_takeover(&mut self, replica: usize) -> Result<Option<Told>> {
        let Some(foreign) = self.foreign.take() else {
            return Ok(None);
        };
        let spare = self.spare_host();
        let status = status_at(self.cluster.member(replica).client_address()).await;
        let was_there = status.is_some_and(|status| status.cluster_id == foreign.cluster_id);
        let attempts = self.network.attempts(spare)?;

        let address = self.network.address(host(replica));
        self.network.release(spare, address)?;
        self.network.set_rules(spare, &[])?;
        self.network.block_group(rows::GROUP, &[])?;
        self.network.assign(host(replica), address)?;
        self.network.announce(address)?;
        self.cluster.start_member(replica)?;

        let contents = foreign.contents().await?;
        if !contents.is_empty() {
            self.violations.push(Violation::Safety(format!(
                "writes went to the other cluster at {address}, which has {}",
                contents.join(", ")
            )));
        }
        Ok((was_there && attempts > 0).then(|| {
            Ok(format!(
                "another cluster served at {address}, and replicas connected to it {attempts} times"
            ))
        }))
    }
}
