//! All replicas are far apart. Clients and data nodes stay close to each of them.

use std::time::Duration;

use anyhow::Result;

use super::{Ongoing, Rig};
use crate::nemesis::plan::host;
use crate::net::JITTER_PERCENT;

/// Pings that prove the latency.
const PINGS: usize = 3;

impl Rig {
    /// Unless another fault is in force, every replica must take writes.
    pub(super) async fn move_apart(
        &mut self,
        round_trip: Duration,
        is_alone: bool,
    ) -> Result<Ongoing> {
        let hosts: Vec<u8> = (0..self.cluster.len()).map(host).collect();
        let (program, log) = (self.programs.latency(), self.logs.join("latency.log"));
        self.wire = Some(
            self.network
                .delay(&program, &hosts, round_trip, &log)
                .await?,
        );
        let pings = self.network.ping(host(0), host(1), PINGS).await?;
        let shortest = pings.into_iter().min().unwrap_or_default();
        if is_alone {
            // Connecting takes more round trips than anything else, and open connections would hide that.
            for (number, own) in hosts.iter().enumerate() {
                for other in &hosts[..number] {
                    self.network.reset_connections(*own, *other)?;
                }
            }
            self.require_writes(None).await;
        }
        let measured = format!("a ping took {shortest:.0?}");
        Ok(
            match shortest >= round_trip * (100 - JITTER_PERCENT) / 100 {
                true => Ongoing::proved(measured),
                false => Ongoing::unproved(&measured),
            },
        )
    }
}
