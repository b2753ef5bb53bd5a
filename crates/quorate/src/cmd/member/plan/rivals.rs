//! Keeps a command from reverting what another has changed while it ran. The other one has the newer list: the Job of
//! a failed Helm upgrade, for example, still waits for its pods when the next upgrade begins.

use std::collections::BTreeSet;

use super::{Change, Observed, Seen, Step, leader};

/// The members that one run has seen in one cluster, by peer address.
#[derive(Debug, Default)]
pub(in crate::cmd::member) struct Rivals {
    cluster: String,
    at_first: BTreeSet<String>,
    /// Without those that this run has removed.
    ever: BTreeSet<String>,
}

impl Rivals {
    /// Returns `step`, or a wait if it would revert the change of another command.
    pub(in crate::cmd::member) fn check(&mut self, observed: &Observed, step: Step) -> Step {
        let Some((_, leader)) = leader(observed) else {
            return step;
        };
        let members = || leader.members.iter().map(|it| it.peer_address.clone());
        if leader.cluster != self.cluster {
            *self = Self {
                cluster: leader.cluster.clone(),
                at_first: members().collect(),
                ever: BTreeSet::new(),
            };
        }
        self.ever.extend(members());
        let (member, what) = match &step {
            Step::Change(_, Change::Remove(it)) if !self.at_first.contains(&it.peer_address) => {
                (it, "added")
            }
            // An empty replica may be in the middle of an automatic replacement.
            Step::Change(_, Change::AddLearner(it))
                if self.ever.contains(&it.peer_address)
                    && matches!(observed.get(&it.client_address), Some(Seen::Removed { .. })) =>
            {
                (it, "removed")
            }
            Step::Change(_, Change::RemoveLost(it)) => {
                self.ever.remove(&it.peer_address);
                return step;
            }
            _ => return step,
        };
        Step::Wait(format!(
            "the members to match this list: another command has {what} {} meanwhile, and only a new run reverts that",
            member.peer_address
        ))
    }
}
