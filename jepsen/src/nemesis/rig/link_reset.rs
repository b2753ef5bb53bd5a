//! The connections between the leader and one follower are reset again and again, and then refused. To that follower the
//! leader looks dead, but it has a quorum, and must keep its term.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::require::LIMIT;
use super::{Ongoing, Rig, Told};
use crate::cluster::Leader;
use crate::nemesis::plan::host;
use crate::net::Rule;
use crate::wait::until_within;

/// How often the connections are reset before new ones are refused.
const RESETS: usize = 8;
/// Time to reconnect between two resets.
const RESET_INTERVAL: Duration = Duration::from_millis(100);

/// A link that refuses connections.
pub(super) struct BrokenLink {
    leader: Leader,
    /// Connections that were reset.
    reset: usize,
}

impl Rig {
    pub(super) async fn break_link(&mut self, follower: usize) -> Result<Ongoing> {
        let leader = self.cluster.wait_for_leader().await?;
        if leader.index == follower {
            return Ok(Ongoing::unproved("the follower had become the leader"));
        }
        let ends = [host(leader.index), host(follower)];
        let mut reset = 0;
        for number in 0..RESETS {
            // The host that resets gets another error than its peer, so they take turns.
            reset += self
                .network
                .reset_connections(ends[number % 2], ends[1 - number % 2])?;
            tokio::time::sleep(RESET_INTERVAL).await;
        }
        self.network.set_rules(ends[0], &[Rule::Refuse(ends[1])])?;
        self.network.set_rules(ends[1], &[Rule::Refuse(ends[0])])?;
        reset += self.network.reset_connections(ends[0], ends[1])?;
        self.broken_link = Some(BrokenLink { leader, reset });
        self.require_writes(Some(follower)).await;
        Ok(Ongoing::unproved(
            "no connection was reset, or none refused",
        ))
    }

    pub(super) async fn restore_link(&mut self, follower: usize) -> Result<Option<Told>> {
        let Some(BrokenLink { leader, reset }) = self.broken_link.take() else {
            return Ok(None);
        };
        let mut refused = 0;
        for end in [host(leader.index), host(follower)] {
            refused += self.network.attempts(end)?;
            self.network.set_rules(end, &[])?;
        }
        // The follower's return must not cause an election either.
        self.require_writes(None).await;
        let kept = self.keeps_term(leader).await;
        self.require(kept);
        Ok((reset > 0 && refused > 0)
            .then(|| Ok(format!("{reset} connections reset, {refused} refused"))))
    }

    async fn keeps_term(&self, leader: Leader) -> Result<()> {
        for replica in 0..self.cluster.len() {
            let status = until_within(LIMIT, "a status", async || {
                Ok(self.cluster.status(replica).await)
            });
            let term = status
                .await
                .with_context(|| format!("replica {}", replica + 1))?
                .term;
            ensure!(
                term == leader.term,
                "one broken link caused an election: replica {} went from term {} to {term}",
                replica + 1,
                leader.term
            );
        }
        Ok(())
    }
}
