//! Detects a leader that lacks entries which this replica has applied. Raft rules that out, unless disks were rolled
//! back. openraft would continue the leader's log on top of this replica's state.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use quorate_meta::pb::History;
use quorate_planted::planted;
use quorate_raft_store::runtime::random_up_to;
use quorate_raft_store::{LogId, MemberId, Vote, log_id, term_of};
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::Consensus;

/// How long a leader of another history is reported after its last message.
const RIVAL_REPORTED: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Forks {
    /// The history that each member last sent, and its term then.
    leaders: Mutex<BTreeMap<MemberId, (u64, History)>>,
    /// The last leader of another history that was rejected, and when.
    rival: Mutex<Option<(MemberId, Instant)>>,
    /// Why this replica must stop.
    own: SetOnce<String>,
}

/// A random ID for a leader epoch; never 0.
pub fn new_epoch_id() -> u64 {
    random_up_to(u64::MAX).max(1)
}

/// Whether no log can have both entries, because its terms never decrease.
fn conflicts(a: &LogId, b: &LogId) -> bool {
    let terms = term_of(a).cmp(&term_of(b));
    terms.is_ne() && terms != a.index.cmp(&b.index)
}

impl Consensus {
    /// Whether Raft may process a message of `leader` that names these entries. After a [`fork`](Self::fork), it may
    /// process none.
    pub(super) fn shares_history(
        &self,
        leader: &Vote,
        history: Option<History>,
        entries: impl IntoIterator<Item = LogId>,
    ) -> bool {
        let (sender, term) = (*leader.leader_id.node_id(), leader.leader_id.term());
        let mut leaders = self.forks.leaders.lock();
        let known = leaders.entry(sender).or_default();
        if history.is_some() || known.0 != term {
            *known = (term, history.unwrap_or_default());
        }
        let Some(conflict) = self.conflict(term, &known.1, entries) else {
            return self.fork().is_none()
                && !(known.1.epochs.is_empty() && self.had_other_leader(sender, term));
        };
        if self.prevails_over(sender, &known.1) {
            *self.forks.rival.lock() = Some((sender, Instant::now()));
        } else {
            // An earlier reason stays.
            let _ = self.forks.own.set(conflict);
        }
        false
    }

    /// Whether another member than `sender` seems to have led `term`. The synced vote can lag, so this only holds a
    /// message back until one with the sender's history decides.
    fn had_other_leader(&self, sender: MemberId, term: u64) -> bool {
        let voted = self.raft.server_metrics().borrow_watched().vote.leader_id;
        voted.term() == term
            && *voted.node_id() != sender
            && self
                .store
                .applied_log_id()
                .is_some_and(|id| term_of(&id) == term)
            && !planted("forks-unchecked")
    }

    fn conflict(
        &self,
        term: u64,
        history: &History,
        entries: impl IntoIterator<Item = LogId>,
    ) -> Option<String> {
        let applied = self
            .store
            .applied_log_id()
            .filter(|_| !planted("forks-unchecked"))?;
        let own = || {
            format!(
                "this replica has applied index {} of term {}",
                applied.index,
                term_of(&applied)
            )
        };
        if self.diverges_from(history, applied.index) {
            return Some(format!(
                "{}, but the leader's log has other entries up to there",
                own()
            ));
        }
        // Terms cover what has no name: the blank entry before an epoch, and the log below feature level 8.
        let later = history
            .epochs
            .iter()
            .rev()
            .take_while(|epoch| epoch.index > applied.index);
        let blank = later
            .last()
            .map(|epoch| log_id(epoch.term, epoch.index - 1));
        let entry = entries
            .into_iter()
            .chain(blank)
            .find(|it| conflicts(it, &applied))?;
        // A deposed leader may have entries that were never committed.
        (term >= self.newest_term().max(term_of(&applied))).then(|| {
            format!(
                "{}, but the leader has index {} of term {}",
                own(),
                entry.index,
                term_of(&entry)
            )
        })
    }

    fn diverges_from(&self, history: &History, applied: u64) -> bool {
        self.store
            .machine()
            .history()
            .load()
            .diverges_from(history, applied)
    }

    /// Whether this replica keeps serving although `sender` leads another history.
    fn prevails_over(&self, sender: MemberId, history: &History) -> bool {
        if self.other_voters().is_empty() {
            // A single voter always has a quorum. Either it has removed the others since the fork, or it was rolled back
            // to before they joined.
            let changed = *self.store.applied().membership.log_id();
            return changed.is_some_and(|id| self.diverges_from(history, id.index));
        }
        self.lease_runs()
            || (self.follows_leader() && self.leader_id().is_some_and(|id| id != sender))
    }

    /// Whether another leader has contacted this process. If none has, the cluster may have just started from a copy.
    pub fn has_followed(&self) -> bool {
        !self.forks.leaders.lock().is_empty()
    }

    /// The member that leads another history of this cluster, and keeps sending entries.
    pub fn rival(&self) -> Option<MemberId> {
        let (member, at) = (*self.forks.rival.lock())?;
        (at.elapsed() < RIVAL_REPORTED).then_some(member)
    }

    /// The conflict between this replica's state and a leader's log, if there was one. The replica must then stop.
    pub fn fork(&self) -> Option<&str> {
        self.forks.own.get().map(String::as_str)
    }

    /// Waits for a [`fork`](Self::fork).
    pub async fn wait_forked(&self) -> &str {
        self.forks.own.wait().await
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft_store::log_id;

    use super::*;

    #[test]
    fn entries_conflict_if_their_terms_and_indexes_disagree() {
        for (term, expected) in [
            (2, [false, true, true]),
            (3, [false; 3]),
            (4, [true, true, false]),
        ] {
            let found = [9, 10, 11].map(|index| conflicts(&log_id(term, index), &log_id(3, 10)));
            assert_eq!(found, expected, "term {term}");
        }
    }
}
