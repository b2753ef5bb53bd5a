//! Responds to the leader's appends, and to its heartbeats even while the disk stalls
//! (`docs/adr/0021-a-slow-member-is-not-a-failed-one.md`).

use std::pin::Pin;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use openraft::error::Fatal;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use quorate_raft_store::{LogId, TypeConfig, Vote};
use quorate_runtime::tasks::run_once;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::Consensus;

/// Appends of one stream that can wait for their responses; openraft's own pipeline is as long.
const PIPELINE_MAX: usize = 64;
/// How long the response to a commit index waits for another response to leave with.
const COMMIT_RESPONSE_DELAY: Duration = Duration::from_millis(20);

type Request = AppendEntriesRequest<TypeConfig>;
type Response = Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>;

/// The leader that this member has responded to last, and the last entry that it has acknowledged as durable.
pub(super) type Acknowledged = Option<(Vote, Option<LogId>)>;

/// Where the next response of a stream comes from.
enum Source {
    /// openraft, for a request with this vote.
    Raft(Vote),
    /// It is known already: the log matches up to this entry.
    Known(Option<LogId>),
}

impl Consensus {
    /// Passes appends to openraft, and responds to them in order.
    ///
    /// openraft responds to a heartbeat only when all earlier entries are synced, so stalled disks would end the
    /// leader's quorum. A heartbeat that confirms nothing new is therefore acknowledged at once. openraft does not see
    /// it at all unless it has a new commit index.
    pub(super) fn respond_to_appends(
        &self,
        requests: impl Stream<Item = Request> + Send + 'static,
    ) -> BoxStream<'static, Response> {
        let (sources, next_source) = mpsc::channel(PIPELINE_MAX);
        let consensus = self.clone();
        // The responses end at the first rejection. The sender learns that only when its requests are dropped, too.
        let responses_end = sources.clone();
        let requests = requests.take_until(async move { responses_end.closed().await });
        let mut replicates = false;
        let for_raft = requests.filter_map(move |request| {
            // Heartbeats have streams of their own, which carry no entries.
            let is_commit = replicates && request.entries.is_empty();
            replicates |= !request.entries.is_empty();
            let (source, request) = consensus.route(request);
            let sources = sources.clone();
            async move {
                sources.send((source, is_commit)).await.ok()?;
                request
            }
        });
        let responses = self.raft.stream_append(for_raft).boxed();
        let start = Some((next_source, responses, self.acknowledged.clone()));
        let merged = stream::unfold(start, async |state| {
            let (mut next_source, mut responses, acknowledged) = state?;
            let (source, is_commit) = next_source.recv().await?;
            let response = match source {
                Source::Known(matching) => Ok(Ok(matching)),
                Source::Raft(vote) => {
                    let response = responses.next().await?;
                    let response = response.map(|result| result.map_err(Into::into));
                    let Ok(Ok(matching)) = response else {
                        return Some(((response, false), None));
                    };
                    let mut last = acknowledged.lock();
                    if last.is_none_or(|(of, last)| of != vote || last < matching) {
                        *last = Some((vote, matching));
                    }
                    response
                }
            };
            let state = (next_source, responses, acknowledged);
            Some(((response, is_commit), Some(state)))
        });
        send_together(merged.boxed())
    }

    /// Decides who responds to a request. Returns the request if openraft does.
    fn route(&self, request: Request) -> (Source, Option<Request>) {
        let (vote, previous) = (request.vote, request.prev_log_id);
        self.note_append(&vote);
        let is_durable = |(of, last)| of == vote && previous <= last;
        // A member acts on a later vote only after the log has it, so it still follows this leader.
        let is_known = request.entries.is_empty()
            && self.log.vote() == Some(vote)
            && self.acknowledged.lock().is_some_and(is_durable)
            && self.failure().is_none();
        if is_known && request.leader_commit.min(previous) <= self.log.committed() {
            return (Source::Known(previous), None);
        }
        if !is_known || !self.log.is_writing() {
            return (Source::Raft(vote), Some(request));
        }
        // It still brings the commit index.
        let (raft, limit) = (self.raft.clone(), self.timing().election_max);
        tokio::spawn(run_once("heartbeat", async move {
            let _ = timeout(limit, raft.append_entries(request)).await;
        }));
        (Source::Known(previous), None)
    }
}

/// Holds each response that is marked `true` until the next one is ready. The leader waits for no response to a commit
/// index, and would otherwise be woken for one after every write.
fn send_together<T: Send + 'static>(
    responses: BoxStream<'static, (T, bool)>,
) -> BoxStream<'static, T> {
    let sent = stream::unfold(responses.peekable(), |mut responses| async move {
        let (response, can_wait) = responses.next().await?;
        if can_wait {
            let _ = timeout(COMMIT_RESPONSE_DELAY, Pin::new(&mut responses).peek()).await;
        }
        Some((response, responses))
    });
    sent.boxed()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::FutureExt;
    use futures::channel::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_response_to_a_commit_waits_for_the_next() {
        let (respond, responses) = mpsc::unbounded();
        let mut sent = send_together(responses.boxed());
        let mut ready = |response| {
            respond.unbounded_send(response).unwrap();
            Vec::from_iter(std::iter::from_fn(|| sent.next().now_or_never()?))
        };
        assert_eq!(ready((1, false)), [1]);
        assert!(ready((2, true)).is_empty());
        assert_eq!(ready((3, false)), [2, 3]);
        assert!(ready((4, true)).is_empty());
        assert_eq!(sent.next().await, Some(4));
    }
}
