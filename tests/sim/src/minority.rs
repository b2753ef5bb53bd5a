//! A replaced leader whose lease still runs, and one member that can reach it. That member's requests must not get a
//! response from the past (`docs/adr/0037-a-follower-confirms-its-leader.md`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_leadership::Consistency::{Forwarded, Linearizable};
use quorate_membership::Request;
use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::oracle::AllocTimestampRequest;
use quorate_server::Subsystems;
use tokio::time::{Instant, sleep};

use super::own_reads::catch_up;
use super::peers::hold;
use super::replica::{Cluster, member};
use super::upgrade;
use super::world::Place;

/// Long enough for an election, and for a learner to catch up.
const SETTLE: Duration = Duration::from_secs(6);
const PATIENCE: Duration = Duration::from_secs(1);

/// The member that sends requests to the replaced leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stranded {
    /// A learner of three voters, which is still in the leader's term.
    Learner,
    /// One of five voters, which is still in the leader's term.
    OneOfFive,
    /// One of three voters, which has elected the next leader.
    Elector,
}

impl Stranded {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Learner, Self::OneOfFive, Self::Elector];

    pub(super) fn voters(self) -> u64 {
        if self == Self::OneOfFive { 5 } else { 3 }
    }
}

/// Runs the fault on a cluster that is not started yet.
pub(super) async fn run(cluster: Arc<Cluster>, stranded: Stranded) {
    if let Err(error) = strand(&cluster, stranded).await {
        cluster.world.violation(format!("{stranded:?}: {error:#}"));
    }
    cluster.end();
}

fn replica(cluster: &Cluster, id: MemberId) -> Result<Arc<Subsystems>> {
    let running = cluster.running(id).context("a replica is down")?;
    Ok(running.subsystems.clone())
}

async fn timestamp(replica: Arc<Subsystems>) -> quorate_leadership::Result<u64> {
    let request = AllocTimestampRequest { count: 1 };
    Ok(replica
        .coordinator
        .alloc_timestamp(request, Linearizable)
        .await?
        .first)
}

async fn add_learner(cluster: &Arc<Cluster>) -> Result<MemberId> {
    let leader = replica(cluster, cluster.leader().context("there is no leader")?)?;
    let address = cluster.new_address();
    hold(&cluster.directories).empty.insert(address);
    let request = Request::Add(member(address), false);
    Ok(leader.membership.request(request).await?)
}

async fn strand(cluster: &Arc<Cluster>, stranded: Stranded) -> Result<()> {
    let (world, voters) = (&cluster.world, cluster.ids());
    for id in &voters {
        cluster.start_unless_running(*id).await;
    }
    cluster.form().await.map_err(anyhow::Error::msg)?;
    upgrade::finish(cluster.clone()).await;
    let learner = match stranded {
        Stranded::Learner => Some(add_learner(cluster).await?),
        _ => None,
    };
    sleep(SETTLE).await;
    let former = cluster.leader().context("there is no leader")?;
    let follower = voters.iter().copied().find(|id| *id != former);
    let sender = learner.or(follower).context("there is no follower")?;
    let (leader, member) = (replica(cluster, former)?, replica(cluster, sender)?);
    let confirmation = || member.node.consensus().confirmation();
    let index = leader.node.consensus().confirmed_index(confirmation());
    ensure!(
        index.is_some() || stranded != Stranded::Elector,
        "a follower and the leader of three need a quorum round"
    );

    // As after a suspension, the leader's clock does not show how long it has been cut off.
    let clocks = cluster.clocks(former).context("the leader is gone")?;
    clocks.stand_still(Instant::now() + SETTLE * 4);
    let minority = match stranded {
        Stranded::Elector => vec![former],
        _ => vec![former, sender],
    };
    for other in voters.iter().filter(|id| !minority.contains(id)) {
        for own in &minority {
            world.cut(Place::Replica(*own), Place::Replica(*other));
            world.cut(Place::Replica(*other), Place::Replica(*own));
        }
    }
    sleep(SETTLE).await;
    let successor = cluster.leader().filter(|id| *id != former);
    let successor = successor.context("the majority has no leader")?;
    let newest = cluster.call(Place::Client(1), successor, "timestamp", SETTLE, timestamp);
    let newest = newest.await.ok().context("the majority does not serve")?;
    ensure!(
        leader.node.consensus().lease_runs(),
        "the lease has ended, so this proves nothing"
    );

    let confirmation = confirmation();
    let forwarded = cluster.call(
        Place::Client(2),
        former,
        "read",
        PATIENCE,
        move |leader| async move { leader.node.barrier(Forwarded(confirmation)).await },
    );
    ensure!(
        forwarded.await.is_err(),
        "the replaced leader serves a read that r{sender} forwards"
    );
    let is_current = catch_up(cluster, &member).await.is_ok();
    ensure!(
        !is_current || member.node.applied_index() >= newest.applied,
        "r{sender} serves a stale read"
    );
    Ok(())
}
