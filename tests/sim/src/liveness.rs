//! Checks that the cluster always comes back: once faults stop, a connected majority accepts a write within a bounded
//! number of election timeouts, without a restart.
//!
//! The workload's leases need the default timeouts. So each seed also runs a cluster without a workload, whose timeouts
//! it draws, and whose faults hit transfers and member changes.

use std::sync::Arc;
use std::time::Duration;

use quorate_membership::Request;
use quorate_replica::{RaftConfig, quorum};
use quorate_rpc::proto::quorate::meta::PutRequest;
use tokio::time::sleep;

use super::client::{Repeat, Session};
use super::fault::Nemesis;
use super::objects::Store;
use super::replica::{Cluster, Stop, config};
use super::upgrade;
use super::world::{Place, World};

/// The bound, in longest election timeouts. A timeout doubles three times while elections fail.
const TIMEOUTS_MAX: u32 = 10;
/// The waits that do not depend on the timeouts: those of a transfer, and of a new leader for the members' clocks.
const FIXED_WAITS: Duration = Duration::from_secs(6);
/// From the shortest election timeout that the settings accept to the longest that etcd's flag does.
const ELECTION_MS: (u64, u64) = (2, 50_000);
const MESSAGES: [&str; 8] = [
    "member", "hello", "join", "append", "appended", "transfer", "vote", "pre-vote",
];

/// Reports a violation unless a write succeeds in time. Returns whether it did.
pub(super) async fn check(cluster: &Arc<Cluster>, after: &str) -> bool {
    let raft = &cluster.config.raft;
    let limit = raft.election_max * TIMEOUTS_MAX + FIXED_WAITS;
    let session = Session::new(cluster.clone(), Place::Client(6));
    let written = session.ask("alive", limit, Repeat::Always, |it| async move {
        it.admin
            .put(PutRequest {
                key: "alive".to_owned(),
                ..PutRequest::default()
            })
            .await
    });
    let is_alive = written.await.ok().is_some();
    if !is_alive {
        cluster.world.violation(format!(
            "no write is accepted within {limit:?} after {after}, with {raft:?}"
        ));
    }
    is_alive
}

/// Every order of magnitude is equally likely.
fn draw_timeouts(world: &World, raft: &mut RaftConfig) {
    let (least, most) = ELECTION_MS;
    let floor = least << world.draw(0, u64::from((most / least).ilog2()) + 1);
    let election = world.draw(floor, floor * 2).min(most);
    raft.heartbeat = Duration::from_millis((election / world.draw(2, 11)).max(1));
    raft.election_min = Duration::from_millis(election);
    raft.election_max = Duration::from_millis(election + world.draw(1, election + 1));
    raft.follows_round_trip = false;
}

/// Runs the cluster without a workload.
pub(super) async fn run(world: Arc<World>, replicas: u64) {
    let mut config = config();
    draw_timeouts(&world, &mut config.raft);
    world.note(format_args!("liveness with {:?}", config.raft));
    let store = Store::new(world.clone());
    let cluster = Cluster::new(
        world.clone(),
        replicas,
        Vec::new(),
        store,
        None,
        None,
        config,
    );
    let nemesis = Nemesis {
        cluster: cluster.clone(),
        clients: Vec::new(),
        wild_clocks: false,
        members: Default::default(),
    };
    nemesis.heal().await;
    if let Err(problem) = cluster.form().await {
        world.violation(problem);
    }
    if check(&cluster, "the start").await {
        upgrade::finish(cluster.clone()).await;
        tokio::join!(biased; nemesis.transfer(), nemesis.disturb());
        if check(&cluster, "a transfer").await {
            nemesis.change_members().await;
        }
    }
    cluster.end();
}

impl Nemesis {
    /// Injects a fault, or none, at a random moment of a change.
    async fn disturb(&self) {
        let world = &self.cluster.world;
        sleep(world.between(Duration::ZERO, Duration::from_millis(80))).await;
        match world.draw(0, 5) {
            0 => self.stop_one(Stop::PowerLoss).await,
            1 => self.partition().await,
            2 => self.reset(),
            _ => {}
        }
    }

    async fn change_members(&self) {
        let faults = async {
            tokio::join!(biased; self.lose_messages(&MESSAGES), self.disturb());
            check(&self.cluster, "the faults of a member change").await;
        };
        match self.cluster.world.draw(0, 5) {
            0 => self.remove_needed_voter().await,
            1 => tokio::join!(biased; faults, self.wipe()).0,
            _ => tokio::join!(biased; faults, self.replace_member()).0,
        }
        check(&self.cluster, "a member change").await;
    }

    /// Stops as many followers as the cluster can lose, and at once asks to remove one more.
    async fn remove_needed_voter(&self) {
        let mut followers = self.cluster.ids();
        let spare = followers.len() - quorum(followers.len());
        followers.retain(|id| Some(*id) != self.cluster.leader());
        for id in &followers[..spare] {
            self.cluster.stop(*id, Stop::Kill).await;
        }
        self.request(Request::Remove(followers[spare])).await;
    }
}
