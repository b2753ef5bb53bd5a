//! How simulated clients find the leader, retry, and distinguish unknown outcomes from failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_coord::ApiError;
use quorate_leadership::Consistency;
use quorate_raft_store::MemberId;
use quorate_server::Subsystems;
use tokio::time::Instant;

use super::replica::{Cluster, NoAnswer, Served};
use super::world::Place;

/// How an operation with its retries ended.
#[derive(Clone, Debug)]
pub enum Outcome<T> {
    /// Acknowledged.
    Ok(Served<T>),
    /// Surely without effect.
    Fail,
    /// Refused by a rule of the domain, and no earlier attempt can have had an effect.
    Refused(ApiError),
    /// Refused by a rule of the domain after an attempt with an unknown outcome.
    RefusedLate(ApiError),
    /// Unknown.
    Info,
}

impl<T> Outcome<T> {
    /// The answer, if there is one.
    pub fn ok(self) -> Option<Served<T>> {
        match self {
            Outcome::Ok(served) => Some(served),
            _ => None,
        }
    }
}

/// Whether an operation may be retried after an attempt with an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// It may: it is idempotent, or a second effect is harmless.
    Always,
    /// Only if the last attempt surely had no effect.
    IfUntouched,
}

/// One client's connection to the cluster.
pub struct Session {
    /// The replicas.
    pub cluster: Arc<Cluster>,
    place: Place,
    target: AtomicU64,
}

/// The timeout of one attempt.
const TRY: Duration = Duration::from_millis(1500);

impl Session {
    /// A client at this place; it knows no leader yet.
    pub fn new(cluster: Arc<Cluster>, place: Place) -> Self {
        Self {
            cluster,
            place,
            target: AtomicU64::new(1),
        }
    }

    fn anyone(&self) -> MemberId {
        let ids = self.cluster.ids();
        let at = self.cluster.world.draw(0, ids.len() as u64);
        usize::try_from(at)
            .ok()
            .and_then(|at| ids.get(at).copied())
            .unwrap_or(MemberId(1))
    }

    /// Sends the next call to any replica, instead of the one that is known to lead.
    pub fn go_anywhere(&self) {
        self.target.store(self.anyone().0, Ordering::Relaxed);
    }

    /// Retries until there is an answer or `patience` is over.
    pub async fn ask<T, F, Fut>(
        &self,
        what: &'static str,
        patience: Duration,
        repeat: Repeat,
        make: F,
    ) -> Outcome<T>
    where
        T: Send + 'static,
        F: Fn(Arc<Subsystems>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        let make = |replica, _| make(replica);
        self.ask_forwarded(what, patience, repeat, make).await
    }

    /// The same for a request that a follower confirms when it forwards it.
    pub async fn ask_forwarded<T, F, Fut>(
        &self,
        what: &'static str,
        patience: Duration,
        repeat: Repeat,
        make: F,
    ) -> Outcome<T>
    where
        T: Send + 'static,
        F: Fn(Arc<Subsystems>, Consistency) -> Fut + Send + Sync,
        Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        let world = &self.cluster.world;
        let deadline = Instant::now() + patience;
        let (mut touched, mut consistency) = (false, Consistency::Linearizable);
        // Some calls go to any replica, as through a load balancer.
        if world.chance(50) {
            self.go_anywhere();
        }
        while Instant::now() < deadline {
            let target = MemberId(self.target.load(Ordering::Relaxed));
            let timeout = TRY.min(deadline - Instant::now());
            let handler = |replica| make(replica, consistency);
            let answer = self
                .cluster
                .call(self.place, target, what, timeout, handler)
                .await;
            let mut next = self.anyone();
            let mut pause = world.between(Duration::from_millis(10), Duration::from_millis(60));
            match answer {
                Ok(served) => return Outcome::Ok(served),
                Err(NoAnswer::Error(ApiError::NotLeader { hint })) => {
                    // As if this replica forwarded the request. Keeping it for retries stands for a delayed message.
                    if let Some(running) = self.cluster.running(target) {
                        let confirmation = running.subsystems.node.consensus().confirmation();
                        consistency = Consistency::Forwarded(confirmation);
                    }
                    if let Some(leader) = hint.and_then(|address| self.cluster.at_address(&address))
                    {
                        next = leader;
                        pause = Duration::from_millis(1);
                    }
                }
                Err(
                    NoAnswer::Refused
                    | NoAnswer::Error(ApiError::NotReady(_) | ApiError::Overloaded(_)),
                ) => {}
                Err(
                    NoAnswer::Silence
                    | NoAnswer::Error(ApiError::Unknown(_) | ApiError::Internal(_)),
                ) => {
                    touched = true;
                    if repeat == Repeat::IfUntouched {
                        return Outcome::Info;
                    }
                }
                Err(NoAnswer::Error(error)) => {
                    return if touched {
                        Outcome::RefusedLate(error)
                    } else {
                        Outcome::Refused(error)
                    };
                }
            }
            self.target.store(next.0, Ordering::Relaxed);
            tokio::time::sleep(pause).await;
        }
        if touched {
            Outcome::Info
        } else {
            Outcome::Fail
        }
    }
}
