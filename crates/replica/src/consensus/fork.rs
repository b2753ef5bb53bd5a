//! Detects a leader that lacks entries which this replica has applied. Raft rules that out, unless disks were rolled
//! back. openraft would continue the leader's log on top of this replica's state.

use openraft::vote::RaftLeaderId;
use quorate_raft_store::{LogId, Vote, term_of};

use super::Consensus;

/// Whether no log can have both entries, because its terms never decrease.
fn conflicts(a: &LogId, b: &LogId) -> bool {
    let terms = term_of(a).cmp(&term_of(b));
    terms.is_ne() && terms != a.index.cmp(&b.index)
}

impl Consensus {
    /// Whether Raft may process a message of `leader` that names these entries. After a conflict, it may process none.
    pub(super) fn shares_history(
        &self,
        leader: &Vote,
        entries: impl IntoIterator<Item = LogId>,
    ) -> bool {
        if let Some(applied) = self.store.applied_log_id()
            && let Some(entry) = entries.into_iter().find(|it| conflicts(it, &applied))
            // A deposed leader may have entries that were never committed.
            && leader.leader_id.term() >= self.newest_term().max(term_of(&applied))
        {
            let _ = self.fork.set(format!(
                "this replica has applied index {} of term {}, but the leader has index {} of term {}",
                applied.index,
                term_of(&applied),
                entry.index,
                term_of(&entry)
            ));
        }
        self.fork().is_none()
    }

    /// The conflict between this replica's state and a leader's log, if there was one. The replica must then stop.
    pub fn fork(&self) -> Option<&str> {
        self.fork.get().map(String::as_str)
    }

    /// Waits for a [`fork`](Self::fork).
    pub async fn wait_forked(&self) -> &str {
        self.fork.wait().await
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
