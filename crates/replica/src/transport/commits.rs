//! Decides how the commit index reaches a follower, whose watchers and readers wait for it.
//!
//! It is sent at once, unless the next entry is about to leave and can carry it. Under load, that saves half of the
//! messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use quorate_raft_store::TypeConfig;
use tokio::time::{Instant, timeout_at};

type Request = AppendEntriesRequest<TypeConfig>;

/// Limits the wait for an entry that was expected, but whose requests were canceled or wait behind a long apply.
const NEXT_ENTRY_TIMEOUT: Duration = Duration::from_millis(2);

/// What a leader's connections share about the commit index.
#[derive(Default)]
pub(crate) struct Commits {
    highest_sent: AtomicU64,
    is_entry_waiting: AtomicBool,
}

impl Commits {
    /// Sets whether the next entry is ready, and waits only for the entries in flight.
    pub(crate) fn set_entry_waiting(&self, is_waiting: bool) {
        self.is_entry_waiting.store(is_waiting, Ordering::Relaxed);
    }

    /// Records a request before it is sent.
    pub(crate) fn record_sent(&self, request: &Request) {
        let index = request.leader_commit.map_or(0, |id| id.index);
        self.highest_sent.fetch_max(index, Ordering::AcqRel);
    }

    /// The highest commit index that any member has from this replica.
    pub(crate) fn highest_sent(&self) -> u64 {
        self.highest_sent.load(Ordering::Acquire)
    }

    /// The same requests, without empty ones that another is about to follow. The first request asks how far the
    /// follower's log goes, and is always sent.
    pub(super) fn piggyback<S>(self: Arc<Self>, requests: S) -> impl Stream<Item = Request>
    where
        S: Stream<Item = Request> + Unpin,
    {
        let start = (self, requests.fuse(), true);
        stream::unfold(start, |(commits, mut requests, is_first)| async move {
            let mut request = requests.next().await?;
            let deadline = Instant::now() + NEXT_ENTRY_TIMEOUT;
            while !is_first && request.entries.is_empty() {
                let next = match commits.is_entry_waiting.load(Ordering::Relaxed) {
                    true => timeout_at(deadline, requests.next()).await.ok(),
                    false => requests.next().now_or_never(),
                };
                let Some(Some(next)) = next else { break };
                request = next;
            }
            commits.record_sent(&request);
            Some((request, (commits, requests, false)))
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::channel::mpsc;

    use super::*;
    use crate::transport::tests::request;

    /// Index of the entry before a request's entries, and the number of these.
    fn told(request: &Request) -> (u64, usize) {
        let before = request.prev_log_id.unwrap().index;
        (before, request.entries.len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_sent_at_once_unless_an_entry_is_about_to_carry_it() {
        let (send, requests) = mpsc::unbounded();
        let commits = Arc::new(Commits::default());
        let sent = commits.clone().piggyback(requests);
        let mut sent = sent.map(|request| told(&request)).boxed();
        let commit = |last| send.unbounded_send(request(Some(last), None)).unwrap();
        let append = |last| send.unbounded_send(request(Some(last), Some(last + 1)));
        commit(9);
        append(9).unwrap();
        assert_eq!(sent.next().now_or_never(), Some(Some((9, 0))), "the first");
        assert_eq!(sent.next().now_or_never(), Some(Some((9, 1))));

        // One client that writes as fast as it can.
        for last in 10..13 {
            commit(last);
            assert_eq!(sent.next().now_or_never(), Some(Some((last, 0))));
            append(last).unwrap();
            assert_eq!(sent.next().now_or_never(), Some(Some((last, 1))));
        }

        commit(13);
        append(13).unwrap();
        assert_eq!(sent.next().now_or_never(), Some(Some((13, 1))));

        commits.set_entry_waiting(true);
        commit(14);
        assert_eq!(sent.next().now_or_never(), None);
        append(14).unwrap();
        assert_eq!(sent.next().now_or_never(), Some(Some((14, 1))));

        // The expected entry never comes.
        commit(15);
        assert_eq!(sent.next().await, Some((15, 0)));

        commit(15);
        drop(send);
        assert_eq!(sent.next().now_or_never(), Some(Some((15, 0))));
        assert_eq!(sent.next().await, None);
    }
}
