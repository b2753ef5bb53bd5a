//! Follower reads, served as in the real server but without sockets.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_coord::ApiError;
use quorate_leadership::Consistency::{self, CaughtUp, Linearizable};
use quorate_server::Subsystems;

use super::client::Session;
use super::replica::{Cluster, NoAnswer};
use super::world::Place;

/// How long a replica waits for the leader's log index, and again until it has applied it.
const CATCH_UP: Duration = Duration::from_secs(1);

/// Makes a call out of a read that every replica answers. The next one that is asked is any of them.
pub(super) fn at_any_replica<T, F, Fut>(
    session: &Session,
    read: F,
) -> impl Fn(Arc<Subsystems>, Consistency) -> BoxFuture<'static, Result<T, ApiError>> + Send + Sync
where
    T: Send + 'static,
    F: Fn(Arc<Subsystems>, Consistency) -> Fut + Send + Sync,
    Fut: Future<Output = Result<T, ApiError>> + Send + 'static,
{
    session.go_anywhere();
    let cluster = session.cluster.clone();
    move |replica, consistency| {
        let is_leading = replica.node.is_leading();
        let read = read(
            replica.clone(),
            if is_leading { consistency } else { CaughtUp },
        );
        match is_leading {
            true => read.boxed(),
            false => on_follower(cluster.clone(), replica, read).boxed(),
        }
    }
}

async fn on_follower<T>(
    cluster: Arc<Cluster>,
    replica: Arc<Subsystems>,
    read: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    catch_up(&cluster, &replica).await?;
    match read.await {
        // The server forwards such a call, and a client of the simulation goes to the leader.
        Err(ApiError::NotLeader { .. }) => {
            let leader = replica.node.consensus().leader();
            let hint = leader.map(|(_, member)| member.client_addr);
            Err(ApiError::NotLeader { hint })
        }
        answer => answer,
    }
}

/// Waits until everything that was acknowledged before this call is applied at a replica.
pub(super) async fn catch_up(cluster: &Arc<Cluster>, replica: &Subsystems) -> Result<(), ApiError> {
    let consensus = replica.node.consensus();
    let own = consensus.node_id();
    let not_ready = |what: &str| ApiError::NotReady(what.to_owned());
    let Some((leader, _)) = consensus.leader() else {
        return Err(not_ready("nobody leads"));
    };
    if leader == own {
        return replica.node.barrier(Linearizable).await;
    }
    let confirmation = consensus.confirmation();
    let asked = cluster.call(
        Place::Replica(own),
        leader,
        "read index",
        CATCH_UP,
        |leader| async move { leader.node.read_index(confirmation).await },
    );
    let index = match asked.await {
        Ok(served) => served.value,
        Err(NoAnswer::Error(error)) => return Err(error),
        Err(_) => return Err(not_ready("the leader does not answer")),
    };
    let applied = consensus.wait_applied(index, CATCH_UP).await;
    applied.map_err(ApiError::from)
}
