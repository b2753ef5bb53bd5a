//! Locks and elections: how a candidate waits for its turn, on any replica.
//!
//! Each candidate follows only the one right before it, so the end of one wakes one.

use quorate_etcd::{Candidate, Place, Rows};
use quorate_replica::machine::events::{EventFollower, TooMany, WatchKeys};

use super::{EtcdError, EtcdResult};
use crate::server::EtcdServer;
use quorate_leadership::CoordError;

/// The number of the watch on a candidate's own key, and of that on the key it waits for.
const OWN: i64 = 0;
const AWAITED: i64 = 1;

impl EtcdServer {
    /// Waits until nobody is before a candidate. Returns whether that was so from the beginning. If not, its own key
    /// may be gone: this goes by the rows as they are applied here.
    ///
    /// # Errors
    /// This replica stops, its watches take too much memory, or the disk failed.
    pub async fn wait_turn(&self, candidate: &Candidate) -> EtcdResult<bool> {
        tokio::select! {
            was_first = self.queue(candidate) => was_first,
            () = self.node.stopping().cancelled() => {
                Err(CoordError::NotReady("this replica is stopping".into()).into())
            }
        }
    }

    async fn queue(&self, candidate: &Candidate) -> EtcdResult<bool> {
        let events = self.node.consensus().store().machine().events().clone();
        // Another replica may have told of the key before its log entry comes here.
        events.wait_revision(candidate.claimed).await;
        let mut follower = events.subscribe();
        let mut followed: Option<WatchKeys> = None;
        loop {
            let awaited = match self.place(candidate).await? {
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
    async fn place(&self, candidate: &Candidate) -> EtcdResult<Place> {
        let counts = self.node.consensus().store().machine().etcd_counts();
        loop {
            let look = |rows: &dyn Rows| candidate.place(rows, counts);
            match self.search(look).await {
                // Others read first. It keeps its place all the same.
                Err(EtcdError::Failed(CoordError::Overloaded(_))) => {}
                found => return Ok(found??),
            }
        }
    }
}

fn follow(follower: &mut EventFollower, number: i64, keys: &WatchKeys) -> EtcdResult<()> {
    match follower.add(number, keys) {
        Ok(_) => Ok(()),
        Err(TooMany) => {
            let problem = "the watches of this replica take all memory there is for them";
            Err(CoordError::Overloaded(problem.into()).into())
        }
    }
}
