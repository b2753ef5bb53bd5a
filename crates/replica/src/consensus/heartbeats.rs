//! Sends the leader's heartbeats: at each interval, and for each read barrier.
//!
//! openraft's own heartbeats are one at a time, and time out after one interval. These overlap, so the round trip can be
//! longer than the interval, and a late response still counts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use quorate_planted::planted;
use quorate_raft_store::{MemberId, TypeConfig, codec};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::Consensus;
use crate::transport::MemberLink;

/// Heartbeats to one member that may wait for their responses.
const IN_FLIGHT_MAX: usize = 64;
/// A response is awaited for at least this long.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// On a slow network, this many heartbeats for read barriers may be sent in one round trip.
const PER_ROUND_TRIP: u32 = 16;
/// Heartbeats pause for this many longest election timeouts: longer than the followers need for an election.
const PAUSE_TIMEOUTS: u32 = 2;

/// Controls the task that sends heartbeats.
#[derive(Default)]
pub(super) struct Heartbeats {
    wanted: Notify,
    are_paused: AtomicBool,
    /// The last term in which this replica has named a successor, and that member.
    successor: Mutex<Option<(u64, MemberId)>>,
}

impl Heartbeats {
    /// Sends a heartbeat to every member, also during a pause.
    pub(super) fn send_now(&self) {
        self.wanted.notify_one();
    }

    /// Whether this leader must send nothing that would reset the followers' election timers.
    pub(super) fn are_paused(&self) -> bool {
        self.are_paused.load(Ordering::Relaxed)
    }

    /// Stops heartbeats for the rest of `term`.
    pub(super) fn end(&self, term: u64, successor: MemberId) {
        if !planted("endless-transfer") {
            let mut named = self.successor.lock();
            *named = (*named).max(Some((term, successor)));
            self.wanted.notify_one();
        }
    }
}

struct Follower {
    link: Arc<dyn MemberLink>,
    in_flight: usize,
    sent_at: Instant,
    is_owed: bool,
}

impl Follower {
    /// When the heartbeat that it is owed may be sent; `None` if there is none, or a response must arrive first.
    fn due(&self, spacing: Duration) -> Option<Instant> {
        let wait = if self.in_flight == 0 {
            Duration::ZERO
        } else {
            spacing
        };
        (self.is_owed && self.in_flight < IN_FLIGHT_MAX).then(|| self.sent_at + wait)
    }
}

impl Consensus {
    /// Sends heartbeats whenever this replica leads. Returns when the Raft node has stopped.
    pub(super) async fn send_heartbeats(&self) {
        let mut changes = self.changes();
        loop {
            match self.leading_term() {
                Some(term) => self.send_heartbeats_in(term).await,
                None => self.heartbeats.are_paused.store(false, Ordering::Relaxed),
            }
            // The change that has ended a term is still unseen here.
            if !changes.next().await {
                return;
            }
        }
    }

    async fn send_heartbeats_in(&self, term: u64) {
        let mut changes = self.changes();
        let mut followers = BTreeMap::new();
        self.update_followers(&mut followers);
        let mut pending = FuturesUnordered::new();
        let (mut next_round, mut lost_at) = (Instant::now(), None);
        let mut timer = std::pin::pin!(sleep_until(next_round));
        while self.leading_term() == Some(term) {
            let named = *self.heartbeats.successor.lock();
            if let Some((_, successor)) = named.filter(|(of, _)| *of == term) {
                return self.end_term(term, successor).await;
            }
            let (now, timing) = (Instant::now(), self.timing());
            if now >= next_round {
                next_round = now + timing.heartbeat;
                if !self.update_pause(&mut lost_at) {
                    followers.values_mut().for_each(|it| it.is_owed = true);
                }
            }
            let spacing = match self.quorum_distance() {
                Some(round_trip) => timing.heartbeat.min(round_trip / PER_ROUND_TRIP),
                None => timing.heartbeat,
            };
            let mut wake_at = next_round;
            for (&id, follower) in &mut followers {
                match follower.due(spacing) {
                    Some(due) if due <= now => {
                        (follower.is_owed, follower.sent_at) = (false, now);
                        follower.in_flight += 1;
                        let limit = timing.election_max.max(TIMEOUT_MIN);
                        pending.push(self.send_heartbeat(term, id, follower.link.clone(), limit));
                    }
                    Some(due) => wake_at = wake_at.min(due),
                    None => {}
                }
            }
            // Setting a timer for each read barrier would cost more than its heartbeat.
            if wake_at < timer.deadline() || timer.is_elapsed() {
                timer.as_mut().reset(wake_at);
            }
            tokio::select! {
                biased;
                goes_on = changes.next() => match goes_on {
                    true => self.update_followers(&mut followers),
                    false => return,
                },
                Some(id) = pending.next() => if let Some(follower) = followers.get_mut(&id) {
                    follower.in_flight = follower.in_flight.saturating_sub(1);
                },
                () = self.heartbeats.wanted.notified() => {
                    followers.values_mut().for_each(|it| it.is_owed = true);
                }
                () = &mut timer => {}
            }
        }
    }

    fn update_followers(&self, followers: &mut BTreeMap<MemberId, Follower>) {
        let members = self.other_members();
        followers.retain(|id, _| members.iter().any(|(member, _)| member == id));
        for (id, member) in members {
            followers.entry(id).or_insert_with(|| Follower {
                link: self.links.link(id, &member),
                in_flight: 0,
                sent_at: Instant::now(),
                is_owed: true,
            });
        }
    }

    /// Whether heartbeats pause now. Followers that hear a leader without a quorum would never elect another one, so it
    /// alternates between pausing and sending. `lost_at` is when it lost its quorum.
    fn update_pause(&self, lost_at: &mut Option<Instant>) -> bool {
        let timing = self.timing();
        let is_lost = !self.keeps_quorum(timing.lease());
        *lost_at = is_lost.then(|| lost_at.unwrap_or_else(Instant::now));
        let phase = (timing.election_max * PAUSE_TIMEOUTS + timing.slow_peer_timeout).as_nanos();
        let pauses = lost_at.is_some_and(|at| (at.elapsed().as_nanos() / phase).is_multiple_of(2));
        // Members that are down hear nothing anyway, and should find the leader as soon as they are back.
        let pauses = pauses && !self.is_quorum_down();
        self.heartbeats.are_paused.store(pauses, Ordering::Relaxed);
        pauses
    }

    /// Sends one heartbeat, and records the response. Returns the member.
    async fn send_heartbeat(
        &self,
        term: u64,
        member: MemberId,
        link: Arc<dyn MemberLink>,
        limit: Duration,
    ) -> MemberId {
        let Some(request) = self.heartbeat_for(term, member) else {
            return member;
        };
        self.commits.record_sent(&request);
        let sent = self.acks.record_sent(term);
        let response = link.heartbeat(codec::encode_append_request(&request), limit);
        let Ok(Ok(response)) = timeout(limit, response).await else {
            return member;
        };
        let Ok(response) = codec::decode_stream_append(&response) else {
            return member;
        };
        // A member that lacks an entry still follows this leader.
        if matches!(response, Ok(_) | Err(StreamAppendError::Conflict(_))) {
            self.acks.record_answered(member, sent);
        }
        if response.is_err() {
            // openraft must see the rejection itself. This fails only if it has stopped.
            let _ = self.raft.trigger().heartbeat().await;
        }
        member
    }

    /// The heartbeat for a member; `None` if `term` is over. All its fields are from one moment.
    fn heartbeat_for(
        &self,
        term: u64,
        member: MemberId,
    ) -> Option<AppendEntriesRequest<TypeConfig>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matching = *metrics.replication.as_ref()?.get(&member)?;
        let leads = metrics.vote.committed && metrics.vote.leader_id.term() == term;
        leads.then(|| AppendEntriesRequest {
            vote: metrics.vote,
            prev_log_id: matching,
            entries: Vec::new(),
            leader_commit: metrics.cluster_committed,
        })
    }
}
