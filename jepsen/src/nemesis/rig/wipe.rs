//! A replica that loses its data directory, and must come back automatically as a new member.

use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Ongoing, Rig, Told, Violation};
use crate::wait::until_within;

/// The settings that this fault needs, as variables: earlier releases ignore those.
pub const VARIABLES: [(&str, &str); 2] = [
    ("QUORATE_CLUSTER_AUTOREPLACE", "true"),
    ("QUORATE_CLUSTER_REPLACEMENTSMAX", "1000"),
];
/// How long the replacement may take after the other faults are undone.
const LIMIT: Duration = Duration::from_secs(90);

impl Rig {
    /// Deletes a replica's data directory, and restarts the replica unless another fault has killed it.
    pub(super) async fn wipe(
        &mut self,
        replica: usize,
        delay: Option<Duration>,
    ) -> Result<Ongoing> {
        let was_running = self.cluster.kill(replica).await?.is_some();
        let data = self.cluster.member(replica).data();
        let identity: Value = serde_json::from_slice(&fs::read(data.join("identity.json"))?)?;
        fs::remove_dir_all(data).with_context(|| format!("cannot delete {}", data.display()))?;
        // A later power loss must not bring the files back.
        File::open(data.parent().context("a data directory has a parent")?)?.sync_all()?;
        if was_running {
            self.cluster.start_member(replica)?;
        }
        tokio::time::sleep(delay.unwrap_or_default()).await;
        Ok(Ongoing {
            before: identity["node_id"]
                .as_u64()
                .context("identity.json has no node ID")?,
            ..Ongoing::unproved("it was not replaced")
        })
    }

    /// Requires that every replica knows the wiped one as a voter with a new ID.
    pub(super) async fn replaced(&mut self, replica: usize, begun: Ongoing) -> Told {
        let (cluster, old) = (&self.cluster, begun.before);
        let what = format!("replica {} is a voter again", replica + 1);
        let node = until_within(LIMIT, &what, async || {
            let node = cluster
                .status(replica)
                .await
                .map_or(0, |status| status.node_id);
            for index in 0..cluster.len() {
                let members = cluster.status(index).await.unwrap_or_default().replicas;
                if !members.iter().any(|it| it.node_id == node && it.voter) {
                    return Ok(None);
                }
            }
            Ok(Some(node))
        });
        let violation = match node.await {
            Ok(node) if node != old => return Ok(format!("node {node} replaced node {old}")),
            Ok(_) => Violation::Safety(format!("an empty replica votes as node {old}")),
            Err(error) => Violation::Availability(format!("{error:#}")),
        };
        self.violations.push(violation);
        begun.told
    }
}
