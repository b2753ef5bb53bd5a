//! Locks and elections: how a candidate waits for its turn, on any replica.
//!
//! Each candidate watches only its predecessor, so a release wakes a single waiter. Candidates for the same name share
//! a cached queue, so none of them has to read all the others.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorate_etcd::{Candidate, CandidateQueue, EncodedEvent, Place};
use quorate_replica::machine::events::{EventFollower, EventHub, WatchKeys, WatchMemoryExceeded};
use quorate_rpc::WatchShare;
use tokio::sync::Mutex;

use super::{EtcdError, EtcdResult};
use crate::server::EtcdServer;
use quorate_leadership::ApiError;

/// The number of the watch on a candidate's own key, and of that on the key it waits for.
const OWN: i64 = 0;
const AWAITED: i64 = 1;
/// Checking so many events takes about as long as reading one candidate.
const EVENTS_PER_CANDIDATE: usize = 16;

/// The queue of one name; `None` until it is read.
type SharedQueue = Mutex<Option<CandidateQueue>>;

/// The queues in which clients of this replica wait, by name.
#[derive(Default)]
pub(crate) struct Queues(parking_lot::Mutex<HashMap<Bytes, Weak<SharedQueue>>>);

impl Queues {
    fn of(&self, name: &[u8]) -> Arc<SharedQueue> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(name).and_then(Weak::upgrade) {
            return queue;
        }
        // Unused ones are removed only when the map is full, so that adding one costs the same on average.
        if queues.len() == queues.capacity() {
            queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::default();
        queues.insert(Bytes::copy_from_slice(name), Arc::downgrade(&queue));
        queue
    }
}

impl EtcdServer {
    /// Waits until nobody is before a candidate. Returns whether that was so from the beginning. If not, its own key
    /// may be gone: this goes by the rows as they are applied here. Its watches count towards `share`.
    ///
    /// # Errors
    /// This replica stops, its watches take too much memory, or the disk failed.
    pub async fn wait_turn(&self, candidate: &Candidate, share: WatchShare) -> EtcdResult<bool> {
        tokio::select! {
            was_first = self.queue(candidate, share) => was_first,
            () = self.node.stopping().cancelled() => {
                Err(ApiError::NotReady("this replica is stopping".into()).into())
            }
        }
    }

    async fn queue(&self, candidate: &Candidate, share: WatchShare) -> EtcdResult<bool> {
        let events = self.node.consensus().store().machine().events().clone();
        // Another replica may have told of the key before its log entry comes here.
        events.wait_revision(candidate.claimed).await;
        let queue = self.queues.of(&candidate.name);
        let mut follower = events.subscribe_within(share);
        let mut followed: Option<WatchKeys> = None;
        loop {
            let awaited = match self.place(&queue, &events, candidate).await? {
                Place::First => return Ok(followed.is_none()),
                Place::Gone => return Ok(false),
                Place::Behind(awaited) => WatchKeys::One(awaited),
            };
            if followed.as_ref() == Some(&awaited) {
                follower.wait_news().await;
                // Taken before the rows are read, so that no later change is missed.
                follower.take_news();
                continue;
            }
            match followed.take() {
                Some(earlier) => follower.remove(AWAITED, &earlier),
                None => follow(&mut follower, OWN, &WatchKeys::One(candidate.key.clone()))?,
            }
            follow(&mut follower, AWAITED, &awaited)?;
            // The rows are read again, because it may have gone before it was followed.
            followed = Some(awaited);
        }
    }

    /// Where a candidate stands, as far as this replica knows.
    async fn place(
        &self,
        shared: &SharedQueue,
        events: &EventHub,
        candidate: &Candidate,
    ) -> EtcdResult<Place> {
        let mut shared = shared.lock().await;
        if let Some(queue) = &mut *shared {
            let most = (queue.candidates() + 1) * EVENTS_PER_CANDIDATE;
            if let Some((changes, revision)) = events.few_changes_after(queue.revision(), most) {
                let changed = changes.iter().flat_map(|change| &change.events);
                self.read(|rows| queue.update(rows, changed.map(EncodedEvent::key), revision))?;
                return Ok(queue.place(candidate));
            }
        }
        loop {
            match self
                .search(|rows| CandidateQueue::read(rows, &candidate.name))
                .await
            {
                // Other reads come first. The candidate keeps its place.
                Err(EtcdError::Failed(ApiError::Overloaded(_))) => {}
                queue => return Ok(shared.insert(queue?).place(candidate)),
            }
        }
    }
}

fn follow(follower: &mut EventFollower, number: i64, keys: &WatchKeys) -> EtcdResult<()> {
    match follower.add(number, keys) {
        Ok(_) => Ok(()),
        Err(WatchMemoryExceeded) => {
            let problem = "the memory limit for watches on this connection or replica is reached";
            Err(ApiError::Overloaded(problem.into()).into())
        }
    }
}
