//! Piggybacks the commit index on entries.
//!
//! openraft sends each new commit index to every follower immediately, which adds 50% more messages for a single entry.
//! Requests that the leader serves do not wait for those messages, because it responds from its own applied state. A
//! follower's reads and watchers do wait, so the index is held back only while entries follow each other closely.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use quorate_raft_store::TypeConfig;
use tokio::time::{Instant, timeout_at};

type Request = AppendEntriesRequest<TypeConfig>;

/// How long a commit index may be held back.
const HELD_BACK: Duration = Duration::from_millis(5);

/// The same requests, without empty ones that are soon followed by another, which has the newer commit index. The first
/// request asks how far the follower's log goes, and is sent at once.
pub(super) fn with_entries<S>(requests: S) -> impl Stream<Item = Request>
where
    S: Stream<Item = Request> + Unpin,
{
    // `alone_at`: when the last commit index was ready, if no entries followed it in time.
    let start = (requests.fuse(), true, None::<Instant>);
    stream::unfold(start, |(mut requests, is_first, mut alone_at)| async move {
        let mut request = requests.next().await?;
        let ready_at = Instant::now();
        while !is_first && alone_at.is_none() && request.entries.is_empty() {
            match timeout_at(ready_at + HELD_BACK, requests.next()).await {
                Ok(Some(next)) => request = next,
                Ok(None) | Err(_) => break,
            }
        }
        alone_at = match request.entries.is_empty() && !is_first {
            true => Some(ready_at),
            false => alone_at.filter(|at| ready_at >= *at + HELD_BACK),
        };
        Some((request, (requests, false, alone_at)))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::FutureExt;
    use futures::channel::mpsc;

    use super::*;
    use crate::transport::tests::request;

    /// Index of the entry before a request's entries, and the number of these.
    fn told(request: &Request) -> (u64, usize) {
        let before = request.prev_log_id.unwrap().index;
        (before, request.entries.len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_goes_with_the_next_entries_or_alone_after_a_while() {
        let (send, requests) = mpsc::unbounded();
        let mut sent = with_entries(requests).map(|request| told(&request)).boxed();
        let commit = |last| send.unbounded_send(request(Some(last), None)).unwrap();
        commit(9);
        assert_eq!(sent.next().now_or_never(), Some(Some((9, 0))), "the first");

        commit(9);
        assert_eq!(sent.next().now_or_never(), None);
        send.unbounded_send(request(Some(9), Some(10))).unwrap();
        assert_eq!(sent.next().now_or_never(), Some(Some((9, 1))));

        let since = Instant::now();
        commit(10);
        assert_eq!(sent.next().await, Some((10, 0)));
        assert!(since.elapsed() >= HELD_BACK);

        // Writes are rare now, so waiting would only delay the follower's watchers.
        let append = |last| send.unbounded_send(request(Some(last), Some(last + 1)));
        append(10).unwrap();
        assert_eq!(sent.next().now_or_never(), Some(Some((10, 1))));
        commit(11);
        assert_eq!(sent.next().now_or_never(), Some(Some((11, 0))));

        // They follow each other closely again.
        append(11).unwrap();
        assert_eq!(sent.next().now_or_never(), Some(Some((11, 1))));
        commit(12);
        assert_eq!(sent.next().now_or_never(), None);

        // Nothing is kept back at the end.
        drop(send);
        assert_eq!(sent.next().now_or_never(), Some(Some((12, 0))));
        assert_eq!(sent.next().await, None);
    }
}
