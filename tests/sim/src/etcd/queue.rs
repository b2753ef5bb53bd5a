//! Clients that line up for a lock, as the callers of etcd's services for locks and elections do. They wait at any
//! replica, and at another one when that fails.

use std::sync::Arc;
use std::time::Duration;

use quorate_coord::ApiError;
use quorate_etcd::{Candidate, enter, resign};
use quorate_jepsen::etcd::Asker;
use quorate_jepsen::history::{Call, Leasing, Outcome as End};
use quorate_server::Subsystems;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::super::client::{Outcome, Repeat};
use super::super::own_reads::catch_up;
use super::super::replica::Cluster;
use super::client::Client;
use super::serve::definite;

/// Locks for which all compete. Those of others have no queue.
const LOCKS: u64 = 2;
/// Time to live of a lease, in seconds.
const TTL_S: u64 = 5;
/// How long a client waits at a replica, or keeps a lock, until it renews its lease.
const RENEWAL: Duration = Duration::from_secs(1);
/// How long it waits for its turn.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a change may take.
const CHANGE: Duration = Duration::from_secs(3);

/// Lines up again and again until `stop`.
pub(super) async fn run(mut client: Client, stop: CancellationToken) {
    let world = client.world().clone();
    while !stop.is_cancelled() {
        line_up(&mut client).await;
        let pause = world.between(Duration::from_millis(50), Duration::from_millis(1500));
        tokio::time::sleep(pause).await;
    }
}

/// Waits for a lock, keeps it for a while, and gives it back or leaves it to the end of the lease.
async fn line_up(client: &mut Client) {
    let lease = client.lease();
    let grant = Leasing::Grant { lease, ttl: TTL_S };
    if client.ask(Call::Leasing(grant)).await.1 != End::Ok {
        return;
    }
    let lock = format!("queue/{}", client.draw(LOCKS));
    let invoked = client.world().now_ns();
    let Some(candidate) = take_place(client, &lock, lease).await else {
        return;
    };
    let deadline = Instant::now() + PATIENCE;
    let mut is_first_wait = true;
    while !has_turn(client, &candidate, is_first_wait).await {
        is_first_wait = false;
        if Instant::now() > deadline || !renew(client, lease).await {
            return;
        }
    }
    let won = Leasing::Lock {
        lock: lock.clone(),
        lease,
        seen: None,
    };
    client.record(Call::Leasing(won), invoked, End::Ok, None);
    for _ in 0..client.draw(4) {
        tokio::time::sleep(RENEWAL).await;
        if !renew(client, lease).await {
            return;
        }
    }
    if client.draw(10) < 8 {
        give_back(client, lock, lease, &candidate).await;
    }
}

/// Whether the lease lives on. Without an answer it may be over.
async fn renew(client: &mut Client, lease: i64) -> bool {
    let keep = Call::Leasing(Leasing::KeepAlive { lease, ttl: 0 });
    let (call, outcome) = client.ask(keep).await;
    let is_gone = matches!(call, Call::Leasing(Leasing::KeepAlive { ttl: 0, .. }));
    outcome == End::Ok && !is_gone
}

async fn take_place(client: &Client, lock: &str, lease: i64) -> Option<Candidate> {
    let request = enter(lock.as_bytes(), lease, lock.to_owned().into());
    // Entering twice keeps the place.
    let entered = client
        .session()
        .ask("enter", CHANGE, Repeat::Always, |replica| {
            let request = request.clone();
            async move { replica.etcd.txn("", request).await.map_err(definite) }
        })
        .await;
    Candidate::entered(lock.to_owned().into(), &entered.ok()?.value)
}

/// Waits at any replica until nobody is before the candidate, for a while.
async fn has_turn(client: &Client, candidate: &Candidate, is_first_wait: bool) -> bool {
    let cluster = &client.shared.cluster;
    client.session().go_anywhere();
    let asked = client
        .session()
        .ask("wait for a turn", RENEWAL, Repeat::Always, |replica| {
            wait(cluster.clone(), replica, candidate.clone(), is_first_wait)
        })
        .await;
    asked.ok().is_some_and(|served| served.value)
}

/// Whether the candidate is there when nobody is before it any more.
async fn wait(
    cluster: Arc<Cluster>,
    replica: Arc<Subsystems>,
    candidate: Candidate,
    is_first_wait: bool,
) -> Result<bool, ApiError> {
    let waited = replica.etcd.wait_turn(&candidate, Default::default()).await;
    // Who has just entered, and finds nobody before them, needs no second look.
    if waited.map_err(definite)? && is_first_wait {
        return Ok(true);
    }
    catch_up(&cluster, &replica).await?;
    let own = replica.etcd.range(candidate.own_key()).await;
    Ok(candidate.is_there(&own.map_err(definite)?.kvs))
}

async fn give_back(client: &Client, lock: String, lease: i64, candidate: &Candidate) {
    let invoked = client.world().now_ns();
    let request = resign(candidate.key.clone(), candidate.created);
    let asked = client
        .session()
        .ask("unlock", CHANGE, Repeat::Always, |replica| {
            let request = request.clone();
            async move { replica.etcd.txn("", request).await.map_err(definite) }
        })
        .await;
    let outcome = match asked {
        Outcome::Ok(_) => End::Ok,
        Outcome::Fail | Outcome::Refused(_) => End::Fail,
        Outcome::RefusedLate(_) | Outcome::Info => End::Info,
    };
    let unlock = Call::Leasing(Leasing::Unlock { lock, lease });
    client.record(unlock, invoked, outcome, None);
}
