//! Detects a lost leader, and decides when to campaign and whom to let campaign
//! (`docs/adr/0024-failover-on-evidence.md`).
//!
//! This replaces openraft's election timer, vote lease and pre-vote. It affects only when an election happens: openraft
//! still grants and stores each vote.

mod pre_vote;
mod timer;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use quorate_raft_store::runtime::random_up_to;
use quorate_raft_store::{MemberId, Vote};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::Consensus;
use crate::links::RepeatedLog;
use crate::settings::{RaftConfig, Timing};
use timer::{Awaited, ElectionTimer};

/// Time between two ticks, and while the leader is silent.
const TICK: Duration = Duration::from_millis(50);
const TICK_SILENT: Duration = Duration::from_millis(10);
/// A tick that is later than this means that the process has stalled.
const TICK_DELAY_MAX: Duration = Duration::from_millis(20);
/// From this round trip on, waiting for a response costs more than sending another message.
const DISTANT: Duration = Duration::from_millis(3);

/// The election state that the tasks and RPC handlers of one Raft node share.
pub(super) struct Election {
    settings: RaftConfig,
    state: Mutex<State>,
    /// Whether this replica follows a leader that it does not consider lost. Written with `state` locked.
    follows: watch::Sender<bool>,
    /// Cleared when the silent leader's or quorum's hosts do not accept connections.
    may_be_slow: AtomicBool,
    is_quorum_down: AtomicBool,
    may_campaign: AtomicBool,
    /// Wakes the task that ticks.
    wake: Notify,
    /// Wakes the task that campaigns.
    lost: Notify,
    /// Wakes the task that probes.
    silent: Notify,
    lost_log: RepeatedLog,
}

struct State {
    timer: ElectionTimer,
    timing: Timing,
    /// The network's round trip to the nearest quorum.
    distance: Duration,
    /// The newest vote. openraft reports it only once it is synced.
    vote: Vote,
    /// The last term that is known to have had a leader; at first, the term at the start.
    led_term: u64,
}

impl State {
    /// Takes a vote as this replica's, if it is newer. Returns whether it was.
    fn observe(&mut self, vote: Vote) -> bool {
        let is_newer = vote > self.vote;
        if is_newer {
            self.vote = vote;
        }
        if self.vote.committed {
            self.led_term = self.vote.leader_id.term();
        }
        is_newer
    }
}

fn jitter() -> f64 {
    random_up_to(1000) as f64 / 1000.0
}

impl Election {
    pub(super) fn new(settings: RaftConfig, vote: Vote) -> Self {
        Self {
            state: Mutex::new(State {
                timer: ElectionTimer::new(Instant::now(), jitter()),
                timing: settings.timing(Duration::ZERO),
                distance: Duration::ZERO,
                vote,
                led_term: vote.leader_id.term(),
            }),
            settings,
            follows: watch::Sender::new(false),
            may_be_slow: AtomicBool::new(true),
            is_quorum_down: AtomicBool::new(false),
            may_campaign: AtomicBool::new(true),
            wake: Notify::new(),
            lost: Notify::new(),
            silent: Notify::new(),
            lost_log: RepeatedLog::default(),
        }
    }

    fn set_follows(&self, follows: bool) {
        self.follows
            .send_if_modified(|old| std::mem::replace(old, follows) != follows);
    }
}

impl Consensus {
    /// The timeouts in force.
    pub fn timing(&self) -> Timing {
        self.election.state.lock().timing
    }

    /// The round trip that a commit needs, if the network is slow enough for pipelining to pay off.
    pub fn quorum_distance(&self) -> Option<Duration> {
        Some(self.election.state.lock().distance).filter(|distance| *distance >= DISTANT)
    }

    /// Whether another member leads, and has neither exited nor been silent for too long.
    pub fn follows_leader(&self) -> bool {
        *self.election.follows.borrow()
    }

    /// Reports changes of [`follows_leader`](Self::follows_leader).
    pub fn following(&self) -> watch::Receiver<bool> {
        self.election.follows.subscribe()
    }

    /// Whether so many voters refuse connections that no quorum is left.
    pub fn is_quorum_down(&self) -> bool {
        self.election.is_quorum_down.load(Ordering::Relaxed)
    }

    /// Sets whether this replica may stand for election.
    pub fn allow_campaign(&self, allowed: bool) {
        self.election.may_campaign.store(allowed, Ordering::Relaxed);
    }

    /// `time`, or longer while a silent quorum may only be slow.
    pub(super) fn extended(&self, time: Duration) -> Duration {
        match self.election.may_be_slow.load(Ordering::Relaxed) {
            true => time.max(self.election.settings.slow_peer_timeout),
            false => time,
        }
    }

    /// Restarts the election timer for a message from a leader, unless a later term has begun.
    pub(super) fn note_append(&self, leader: &Vote) {
        let mut state = self.election.state.lock();
        if state.observe(*leader) || state.vote == *leader {
            state.timer.reset(Instant::now());
            self.election.set_follows(true);
        }
    }

    /// The highest term that this replica has seen, even if it is not synced yet.
    pub(super) fn newest_term(&self) -> u64 {
        let synced = self.raft.server_metrics().borrow_watched().vote;
        let seen = self.election.state.lock().vote;
        synced.leader_id.term().max(seen.leader_id.term())
    }

    /// The voters: one set, or two in a joint group.
    fn voter_sets(&self) -> Vec<BTreeSet<MemberId>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .get_joint_config()
            .clone()
    }

    pub(super) fn other_voter_ids(&self) -> BTreeSet<MemberId> {
        let voters = self.voter_sets().into_iter().flatten();
        voters.filter(|id| *id != self.node_id()).collect()
    }

    /// Whether this replica and the `chosen` members are a majority of the voters.
    pub(super) fn is_quorum(&self, chosen: impl Fn(MemberId) -> bool) -> bool {
        self.voter_sets().iter().all(|voters| {
            let own = |id: &&MemberId| **id == self.node_id() || chosen(**id);
            voters.iter().filter(own).count() >= super::quorum(voters.len())
        })
    }

    fn awaited(&self, state: &State) -> Awaited {
        let vote = state.vote;
        Awaited {
            leads: vote.committed,
            refused_at: self.links.contact(*vote.leader_id.node_id()).refused_at,
            may_be_slow: self.election.may_be_slow.load(Ordering::Relaxed),
            terms_without_leader: vote.leader_id.term().saturating_sub(state.led_term),
        }
    }

    /// Runs the elections. Returns when the Raft node has stopped.
    pub(super) async fn run_elections(&self) {
        tokio::select! {
            biased;
            () = self.run_ticks() => {}
            never = self.run_campaigns() => match never {},
            never = self.run_probes() => match never {},
        }
    }

    async fn run_ticks(&self) {
        let (mut changes, mut contacts) = (self.changes(), self.links.changes());
        let mut connected = BTreeSet::new();
        self.links.set_members(&self.members());
        loop {
            self.update_connections(&mut connected).await;
            let pause = self.tick();
            tokio::select! {
                biased;
                goes_on = changes.next() => {
                    if !goes_on {
                        return;
                    }
                    self.links.set_members(&self.members());
                }
                Ok(()) = contacts.changed() => {}
                () = self.election.wake.notified() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Retries replication and the pre-vote as soon as a member is connected again.
    async fn update_connections(&self, connected: &mut BTreeSet<MemberId>) {
        let members = self.other_members().into_iter().map(|(id, _)| id);
        let now: BTreeSet<_> = members
            .filter(|id| self.links.contact(*id).is_connected)
            .collect();
        let new: Vec<_> = now.difference(connected).copied().collect();
        *connected = now;
        if !new.is_empty() {
            self.election.state.lock().timer.retry_now(Instant::now());
            self.heartbeats.send_now();
            // This fails only if openraft has stopped.
            let _ = self.raft.trigger().reset_backoff(new).await;
        }
    }

    /// Updates the timeouts and the verdict on the leader. Returns the time until the next tick.
    fn tick(&self) -> Duration {
        let election = &*self.election;
        let voters = self.other_voter_ids().into_iter();
        let contacts: Vec<_> = voters.map(|id| self.links.contact(id)).collect();
        let round_trip = contacts.iter().map(|it| it.round_trip.typical).max();
        let timing = election.settings.timing(round_trip.unwrap_or_default());
        let reached = contacts.iter().filter(|it| it.is_connected);
        let mut distances: Vec<_> = reached.map(|it| it.round_trip.shortest).collect();
        distances.sort_unstable();
        let needed = contacts.len().div_ceil(2).saturating_sub(1);
        let is_down = !self.is_quorum(|id| self.links.contact(id).refused_at.is_none());
        election.is_quorum_down.store(is_down, Ordering::Relaxed);

        let synced = self.raft.server_metrics().borrow_watched().vote;
        let (now, leads) = (Instant::now(), self.leading_term().is_some());
        let mut state = election.state.lock();
        state.timing = timing;
        state.distance = distances.get(needed).copied().unwrap_or_default();
        // openraft starts an election itself for a new cluster and for a leadership transfer.
        if state.observe(synced) || leads {
            state.timer.reset(now);
        }
        let awaited = self.awaited(&state);
        let is_lost = state.timer.is_lost(now, &timing, &awaited);
        let pause = match is_lost || state.timer.silence(now) > timing.heartbeat * 2 {
            true => TICK_SILENT,
            false => TICK.min(timing.heartbeat),
        };
        state.timer.tick(now, now + pause + TICK_DELAY_MAX);
        if is_lost && awaited.leads && self.follows_leader() {
            let (leader, silence) = (state.vote.leader_id.node_id().0, state.timer.silence(now));
            match state.timer.is_gone(&awaited) {
                true => self.log_lost(leader, "it refuses connections"),
                false => self.log_lost(leader, &format!("no heartbeat for {silence:.0?}")),
            }
        }
        election.set_follows(!leads && !is_lost);
        drop(state);
        if is_lost {
            election.lost.notify_one();
        }
        match self.is_silent(&timing) {
            true => election.silent.notify_one(),
            false => election.may_be_slow.store(true, Ordering::Relaxed),
        }
        pause
    }

    fn log_lost(&self, leader: u64, reason: &str) {
        if self.election.lost_log.is_due(&leader.to_string()) {
            tracing::info!(leader, "lost the leader: {reason}");
        }
    }

    /// Whether the leader, or this leader's quorum, has been silent for long enough to be probed.
    fn is_silent(&self, timing: &Timing) -> bool {
        let limit = timing.election_min * 3 / 4;
        match self.leading_term() {
            Some(_) => !self.hears_quorum_within(limit),
            None => self.election.state.lock().timer.silence(Instant::now()) >= limit,
        }
    }

    /// Distinguishes a slow leader or quorum from an unreachable one
    /// (`docs/adr/0021-a-slow-member-is-not-a-failed-one.md`).
    async fn run_probes(&self) -> Infallible {
        let election = &*self.election;
        loop {
            election.silent.notified().await;
            let timing = self.timing();
            let is_undecided = election.may_be_slow.load(Ordering::Relaxed)
                && timing.slow_peer_timeout > timing.election_min
                && self.is_silent(&timing);
            let probed = match self.leading_term() {
                Some(_) if is_undecided && self.lease_runs() => self.other_voter_ids(),
                None if is_undecided && self.follows_leader() => {
                    self.leader().map(|(id, _)| id).into_iter().collect()
                }
                _ => continue,
            };
            let limit = timing.election_min;
            let pause = sleep(limit);
            let probes = probed.iter().map(async |id| {
                self.links
                    .accepts_connections(*id, limit)
                    .await
                    .then_some(*id)
            });
            let accepting: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
            let is_reachable = match self.leading_term() {
                Some(_) => self.is_quorum(|id| accepting.contains(&id)),
                None => accepting.len() == probed.len(),
            };
            if !is_reachable && self.is_silent(&timing) {
                election.may_be_slow.store(false, Ordering::Relaxed);
                election.wake.notify_one();
            }
            pause.await;
        }
    }
}
