//! Clients of etcd's API: registers, leases with locks, queues for locks, many keys that go at once, and watched keys.
//! They ask any replica, and watchers move from one replica to another.

mod chosen_ids;
mod client;
mod many;
mod queue;
mod serve;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_etcd::api::CompactionRequest;
use quorate_jepsen::etcd::{Tenant, change, use_register};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::client::{Repeat, Session};
use super::workload::Shared;
use super::world::Place;
use client::Client;
use serve::definite;

/// Number of the first client; the others have the next ones.
const FIRST: u64 = 400;
const MIXED: u64 = 2;
const TENANTS: u64 = 2;
const QUEUERS: u64 = 3;
const WATCHERS: u64 = 2;
const REGISTERS: u64 = 2;
/// How many revisions behind the newest a compaction may stay.
const KEPT: u64 = 60;
/// How long a change may take after healing, and again how long until every watcher has received it.
const CALM: Duration = Duration::from_secs(10);
/// Time after which all leases must have expired, because nobody renews them.
const LEASES_OVER: Duration = Duration::from_secs(15);

/// All clients of etcd's API in a run.
pub(super) struct Clients {
    shared: Arc<Shared>,
    working: JoinSet<()>,
    watching: JoinSet<()>,
    /// The newest revision of an acknowledged change.
    newest: Arc<AtomicU64>,
    /// Cancelled when all changes have ended.
    still: CancellationToken,
}

impl Clients {
    /// Starts the clients. They work until `stop` and finish their current operations.
    pub(super) fn start(shared: &Arc<Shared>, stop: &CancellationToken) -> Self {
        let newest = Arc::new(AtomicU64::new(0));
        let still = CancellationToken::new();
        let (mut working, mut watching) = (JoinSet::new(), JoinSet::new());
        let mut places = FIRST..;
        let mut client = || Client::new(shared.clone(), places.next().unwrap_or(FIRST));
        for _ in 0..MIXED {
            working.spawn(mix(client(), newest.clone(), stop.clone()));
        }
        for _ in 0..TENANTS {
            working.spawn(rent(client(), stop.clone()));
        }
        for _ in 0..QUEUERS {
            working.spawn(queue::run(client(), stop.clone()));
        }
        working.spawn(many::run(client(), stop.clone()));
        for _ in 0..WATCHERS {
            watching.spawn(watch::run(client(), newest.clone(), still.clone()));
        }
        working.spawn(chosen_ids::run(client(), stop.clone()));
        Self {
            shared: shared.clone(),
            working,
            watching,
            newest,
            still,
        }
    }

    /// Waits until the stopped clients have ended, in a cluster without faults, and checks what is left.
    pub(super) async fn end(mut self) {
        while self.working.join_next().await.is_some() {}
        let world = &self.shared.cluster.world;
        let mut last = Client::new(self.shared.clone(), FIRST - 1);
        let deadline = Instant::now() + CALM;
        loop {
            // The change may only delete a missing key, which has no revision. Then another one is tried.
            if let Some(revision) = change(&mut last).await {
                self.newest.fetch_max(revision, Ordering::Relaxed);
                break;
            }
            if Instant::now() > deadline {
                world.violation(format!("no key can be changed {CALM:?} after healing"));
                break;
            }
        }
        self.still.cancel();
        while self.watching.join_next().await.is_some() {}
        self.leases_are_over().await;
    }

    async fn leases_are_over(&self) {
        let cluster = &self.shared.cluster;
        let session = Session::new(cluster.clone(), Place::Client(FIRST - 1));
        let deadline = Instant::now() + LEASES_OVER;
        let mut left = None;
        while Instant::now() < deadline {
            let listed = session
                .ask("leases", CALM, Repeat::Always, |c| async move {
                    c.etcd.lease_leases().await.map_err(definite)
                })
                .await;
            left = listed.ok().map(|served| served.value.leases.len());
            if left == Some(0) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let world = &cluster.world;
        world.violation(format!(
            "{left:?} leases are left {LEASES_OVER:?} after their owners"
        ));
    }
}

/// Uses registers and changes watched keys; compacts history now and then.
async fn mix(mut client: Client, newest: Arc<AtomicU64>, stop: CancellationToken) {
    let world = client.world().clone();
    while !stop.is_cancelled() {
        match world.draw(0, 100) {
            0..45 => {
                let key = format!("etcd-register-{}", world.draw(0, REGISTERS));
                use_register(&mut client, key).await;
            }
            45..97 => {
                if let Some(revision) = change(&mut client).await {
                    newest.fetch_max(revision, Ordering::Relaxed);
                }
            }
            _ => {
                let kept = world.draw(0, KEPT);
                let revision = newest.load(Ordering::Relaxed).saturating_sub(kept);
                compact(&client, revision).await;
            }
        }
        let pause = world.between(Duration::from_millis(20), Duration::from_millis(250));
        tokio::time::sleep(pause).await;
    }
}

async fn compact(client: &Client, revision: u64) {
    let revision = i64::try_from(revision).unwrap_or(0);
    let patience = Duration::from_secs(1);
    // A compaction that is late, or to an older revision than the last one, is refused.
    let _ = client
        .session()
        .ask("compact", patience, Repeat::Always, |c| async move {
            let request = CompactionRequest {
                revision,
                physical: false,
            };
            c.etcd.compact(request).await.map_err(definite)
        })
        .await;
}

/// Uses leases and locks.
async fn rent(mut client: Client, stop: CancellationToken) {
    let world = client.world().clone();
    let mut tenant = Tenant::default();
    while !stop.is_cancelled() {
        tenant.step(&mut client).await;
        let pause = world.between(Duration::from_millis(50), Duration::from_millis(1500));
        tokio::time::sleep(pause).await;
    }
}
