//! Pre-vote (Raft dissertation §9.6): a member starts an election only if a majority has lost the leader, too.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::vote::RaftLeaderId;
use quorate_raft_store::{LogId, MemberId, TypeConfig, Vote, codec};
use tokio::time::{Instant, timeout};

use super::{Consensus, jitter};
use crate::transport::CallKind;

/// Responses to a pre-vote are awaited for at most this long, however long the election timeout is.
const ROUND_MAX: Duration = Duration::from_secs(2);

type Request = VoteRequest<TypeConfig>;
type Response = VoteResponse<TypeConfig>;
type Result<T> = std::result::Result<T, Fatal<TypeConfig>>;

impl Consensus {
    /// Starts a pre-vote whenever one is due, and an election if it succeeds.
    pub(super) async fn run_campaigns(&self) -> Infallible {
        let election = &*self.election;
        loop {
            election.lost.notified().await;
            if !election.may_campaign.load(Ordering::Relaxed) || !self.may_stand() {
                continue;
            }
            let timing = {
                let mut state = election.state.lock();
                let (timing, awaited) = (state.timing, self.awaited(&state));
                if !state.timer.begin_round(Instant::now(), &timing, &awaited) {
                    continue;
                }
                timing
            };
            let limit = timing
                .election_min
                .min(ROUND_MAX)
                .max(timing.round_trip * 3);
            let outcome = timeout(limit, self.poll_voters(limit)).await;
            {
                let mut state = election.state.lock();
                let is_valid = state.timer.end_round(Instant::now(), &timing, jitter());
                let (Ok(Ok(Some(vote))), true) = (outcome, is_valid) else {
                    continue;
                };
                state.observe(vote);
                state.timer.begin_election(Instant::now(), jitter());
            }
            // This fails only if openraft has stopped.
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    /// Whether this replica is a voter. While its removal is not committed, it may have the longest log, and be needed.
    fn may_stand(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let groups = [
            &metrics.membership_config,
            &metrics.committed_membership_config,
        ];
        let mut voters = groups
            .into_iter()
            .flat_map(|group| group.membership().voter_ids());
        voters.any(|id| id == metrics.id)
    }

    /// This replica's vote and its last log entry.
    pub(in crate::consensus) async fn position(&self) -> Result<(Vote, Option<LogId>)> {
        self.raft
            .with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()))
            .await
    }

    /// This replica's vote for itself in the next term, if a majority would grant it.
    async fn poll_voters(&self, limit: Duration) -> Result<Option<Vote>> {
        let (vote, last) = self.position().await?;
        let term = vote.leader_id.term();
        let request = Request::new(Vote::new(term + 1, self.node_id()), last);
        let body = &codec::encode_vote_request(&request);
        let voters = self.other_voter_ids();
        let members = self
            .other_members()
            .into_iter()
            .filter(|(id, _)| voters.contains(id));
        let mut responses: FuturesUnordered<_> = members
            .map(async |(id, member)| {
                let link = self.links.link(id, &member);
                let response = link.call(CallKind::PreVote, body.clone(), limit).await;
                Some((id, codec::decode_vote_response(&response.ok()?).ok()?))
            })
            .collect();
        let mut granted = BTreeSet::new();
        while !self.is_quorum(|id| granted.contains(&id)) {
            match responses.next().await {
                Some(Some((id, response))) if response.vote_granted => {
                    granted.insert(id);
                }
                Some(Some((_, response))) if response.vote.leader_id.term() > term => {
                    // Catch up with that term, as openraft does after a rejection. Otherwise the member with the
                    // longest log could be rejected for its term for ever.
                    let mut later = response.vote;
                    later.committed = false;
                    if *later.leader_id.node_id() != self.node_id() {
                        self.store_vote(Request::new(later, last), vote).await?;
                    }
                    return Ok(None);
                }
                Some(_) => {}
                None => return Ok(None),
            }
        }
        Ok(Some(request.vote))
    }

    /// Whether this replica waits for another member than the candidate of `request`, or leads with a quorum.
    fn is_committed_elsewhere(&self, request: &Request, vote: &Vote) -> bool {
        if self.leading_term().is_some() {
            return self.keeps_quorum(self.timing().lease());
        }
        // A leader that campaigns for a later term has restarted, or stepped down.
        let is_awaited = request.vote.leader_id.node_id() == vote.leader_id.node_id();
        let state = self.election.state.lock();
        !is_awaited
            && !state
                .timer
                .is_lost(Instant::now(), &state.timing, &self.awaited(&state))
    }

    /// Responds to a pre-vote.
    pub(in crate::consensus) async fn answer_pre_vote(&self, request: Request) -> Result<Response> {
        let (vote, last) = self.position().await?;
        let is_open = request.vote.leader_id.term() > vote.leader_id.term()
            && !self.is_committed_elsewhere(&request, &vote);
        let mut state = self.election.state.lock();
        let (now, timing) = (Instant::now(), state.timing);
        let is_granted = if !is_open {
            false
        } else if request.last_log_id < last {
            // The candidate needs this replica, as the next leader or as the one that it no longer hears.
            if request.vote.leader_id.node_id() == vote.leader_id.node_id() {
                state.timer.give_up();
            }
            state.timer.hurry(now);
            self.election.wake.notify_one();
            self.heartbeats.send_now();
            false
        } else {
            let is_first = self.node_id() < *request.vote.leader_id.node_id();
            state
                .timer
                .grant(now, &timing, request.last_log_id == last && is_first)
        };
        Ok(Response::new(vote, last, is_granted))
    }

    /// Responds to a request for a vote.
    pub(in crate::consensus) async fn answer_vote(&self, request: Request) -> Result<Response> {
        let (vote, last) = self.position().await?;
        if vote.committed
            && request.leadership_transfer_from.is_none()
            && self.is_committed_elsewhere(&request, &vote)
        {
            return Ok(Response::new(vote, last, false));
        }
        // Before the sync, during which this replica must not campaign against the candidate.
        if request.vote.leader_id.term() > vote.leader_id.term() && request.last_log_id >= last {
            let mut state = self.election.state.lock();
            state.observe(request.vote);
            state.timer.reset(Instant::now());
        }
        let own_candidacy = Vote::new(request.vote.leader_id.term(), self.node_id());
        let response = self.store_vote(request, vote).await?;
        if response.vote == own_candidacy {
            let mut state = self.election.state.lock();
            let timing = state.timing;
            // Now, so that the next tick does not take this vote for news and restart the timer.
            state.observe(own_candidacy);
            state.timer.note_split_vote(Instant::now(), &timing);
            self.election.wake.notify_one();
        }
        Ok(response)
    }

    /// Ends this replica's leadership of `term`, and lets it campaign at once. A leader of openraft cannot campaign, so
    /// it reserves its next vote for `successor`, which still needs a sufficient log to receive that vote.
    pub(in crate::consensus) async fn step_down(
        &self,
        term: u64,
        successor: MemberId,
    ) -> Result<()> {
        let (vote, last) = self.position().await?;
        if vote.leader_id.term() == term {
            let next = Vote::new(term + 1, successor);
            self.store_vote(Request::new(next, last), vote).await?;
            // Until the metrics have the new vote, each tick restarts the timer.
            let wait = self.raft.wait(Some(ROUND_MAX));
            let _ = wait.metrics(|it| it.vote != vote, "the new vote").await;
            let mut state = self.election.state.lock();
            if state.observe(next) || state.vote == next {
                state.timer.give_up();
            }
        }
        Ok(())
    }

    /// Lets openraft decide on a vote, by term and log alone: a transfer from the `current` vote bypasses its vote
    /// lease. If another leader was elected meanwhile, it rejects the request.
    async fn store_vote(&self, mut request: Request, current: Vote) -> Result<Response> {
        request.leadership_transfer_from = Some(current);
        self.raft.vote(request).await.map_err(|error| match error {
            openraft::error::RaftError::Fatal(fatal) => fatal,
            openraft::error::RaftError::APIError(never) => match never {},
        })
    }
}
