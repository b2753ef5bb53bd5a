//! Replaces a member that has lost its data with the empty replica at its address
//! (`docs/adr/0031-an-empty-replica-is-a-new-member.md`).
//!
//! Invariant: a node ID is offered to a replica once, right after it is allocated, so no two data directories have it.

use std::time::Duration;

use quorate_leadership::ApiError;
use quorate_meta::pb::{MemberAttributes, MembersRow};
use quorate_meta::{Ts, feature};
use quorate_planted::planted;
use quorate_raft_store::{Member, MemberId};
use quorate_replica::consensus::{MembershipChange, MembershipView};

use crate::admin::Admin;

/// The period in which replacements count against the limit.
const WINDOW_MS: u64 = 24 * 3_600_000;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// A replica that responds at the address of a member, and is not that member.
#[derive(Clone, Debug)]
pub struct Successor {
    /// The ID that it has in this cluster, from an interrupted attempt; `None` if it has none.
    pub node: Option<MemberId>,
    /// Its addresses.
    pub member: Member,
    /// Its peer URLs in the etcd API.
    pub peer_urls: String,
}

/// Why a member was not replaced.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum ReplaceError {
    /// Its address has reached the limit of replacements.
    #[error("it was replaced {0} times within 24 h; check that its volume is persistent")]
    Repeated(usize),
    /// The feature level is too low.
    #[error(
        "the cluster's upgrade to feature level {} was not complete",
        feature::REPLACEMENTS
    )]
    NotUpgraded,
    /// Another attempt may succeed.
    #[error("{0}")]
    Transient(String),
}

impl From<ApiError> for ReplaceError {
    fn from(error: ApiError) -> Self {
        Self::Transient(error.to_string())
    }
}

fn transient(error: impl ToString) -> ReplaceError {
    ReplaceError::Transient(error.to_string())
}

/// Decides whether a replica with the ID `candidate`, if it has one, may replace `lost` now.
fn check_members(
    group: &MembershipView,
    lost: MemberId,
    candidate: Option<MemberId>,
) -> Result<(), ReplaceError> {
    if group.changing || !group.members.contains_key(&lost) {
        return Err(transient("the members are changing"));
    }
    // IDs only grow, so a lower one is that of an earlier member, which must set its directory aside first.
    if let Some(node) = candidate.filter(|id| *id <= lost || group.members.contains_key(id)) {
        return Err(transient(format!("node {node} has its address")));
    }
    let mut others = group.clone();
    others.up.remove(&lost);
    others.must_have_quorum(&group.voters).map_err(transient)
}

/// The times of an address's recent replacements with one more at `now`, unless that exceeds the limit.
fn count(earlier: &[u64], now: Ts, limit: usize) -> Result<Vec<u64>, ReplaceError> {
    let mut recent = earlier.to_vec();
    recent.retain(|at| now.ms_since(Ts(*at)) < WINDOW_MS);
    if recent.len() >= limit {
        return Err(ReplaceError::Repeated(recent.len()));
    }
    recent.push(now.0);
    Ok(recent)
}

impl Admin {
    /// Removes `lost` and adds its successor as a learner, in one log entry. Returns the successor's ID. If `lost` was a
    /// voter, the successor's attributes say that it awaits promotion.
    ///
    /// `limit` is the number of replacements of one address in 24 h. `join` gives the successor its ID. The caller must
    /// not change members or their attributes meanwhile.
    ///
    /// # Errors
    /// Why the member was not replaced, or why that is unknown. The call can be repeated, also on another leader.
    pub async fn replace_member<Joined: Future<Output = Result<(), String>>>(
        &self,
        lost: MemberId,
        successor: Successor,
        limit: usize,
        join: impl FnOnce(MemberId) -> Joined,
    ) -> Result<MemberId, ReplaceError> {
        let (epoch, consensus) = (self.node.epoch()?, self.node.consensus());
        let group = consensus.membership_view().map_err(transient)?;
        check_members(&group, lost, successor.node)?;
        if self.node.state().feature_level() < feature::REPLACEMENTS {
            return Err(ReplaceError::NotUpgraded);
        }
        if planted("kept-id") {
            return join(lost).await.map(|()| lost).map_err(transient);
        }
        let mut members = self.node.state().member_attributes().to_vec();
        let old = members.iter().find(|it| it.node_id == lost.0).cloned();
        let old = old.unwrap_or(MemberAttributes {
            node_id: lost.0,
            ..MemberAttributes::default()
        });
        let replaced_at = count(&old.replaced_at, epoch.clock.stamp(), limit)?;
        let node = match successor.node {
            Some(node) => node,
            None => {
                let node = MemberId(epoch.alloc_ids(1).await?.unsigned_abs());
                join(node).await.map_err(transient)?;
                node
            }
        };
        let new = MemberAttributes {
            node_id: node.0,
            name: old.name.clone(),
            peer_urls: successor.peer_urls,
            awaits_promotion: old.awaits_promotion || group.voters.contains(&lost),
            replaces: lost.0,
            replaced_at,
            ..MemberAttributes::default()
        };
        members
            .retain(|it| it.node_id != lost.0 && group.members.contains_key(&MemberId(it.node_id)));
        members.extend([old, new]);
        // This needs a quorum of the old voters. The next entry needs only one of the remaining voters.
        self.publish_members(MembersRow { members }).await?;
        let change = MembershipChange::Replace(lost, node, successor.member);
        consensus
            .change_members(change, COMMIT_TIMEOUT)
            .await
            .map_err(transient)?;
        Ok(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(voters: &[u64], up: &[u64]) -> MembershipView {
        MembershipView {
            voters: voters.iter().copied().map(MemberId).collect(),
            members: voters
                .iter()
                .map(|id| (MemberId(*id), Member::default()))
                .collect(),
            up: up.iter().copied().map(MemberId).collect(),
            changing: false,
        }
    }

    #[test]
    fn the_other_voters_must_be_a_quorum_of_all() {
        let allows = |voters, up| check_members(&group(voters, up), MemberId(2), None).is_ok();
        assert!(allows(&[1, 2, 3], &[1, 3]));
        assert!(allows(&[1, 2, 3, 4, 5], &[1, 3, 4]));
        assert!(
            !allows(&[1, 2, 3], &[1, 2]),
            "the lost member's last response does not count"
        );
        assert!(!allows(&[1, 2], &[1]));
        assert!(!allows(&[1, 3, 4], &[1, 3, 4]), "it was removed meanwhile");
    }

    #[test]
    fn only_an_id_that_no_member_has_had_is_adopted() {
        let group = group(&[1, 20, 30], &[1, 30]);
        let adopts = |id| check_members(&group, MemberId(20), Some(MemberId(id))).is_ok();
        assert_eq!([2, 20, 30, 31].map(adopts), [false, false, false, true]);
    }

    #[test]
    fn replacements_stop_at_the_limit_until_the_oldest_is_a_day_old() {
        let at = |hours: u64| Ts::from_ms(hours * 3_600_000);
        let earlier = [at(1).0, at(2).0];
        assert_eq!(count(&earlier, at(24), 2), Err(ReplaceError::Repeated(2)));
        assert_eq!(count(&earlier, at(25), 2), Ok(vec![at(2).0, at(25).0]));
    }
}
