//! An operator who changes members through the membership subsystem, and disks that are lost meanwhile.

use std::time::Duration;

use quorate_membership::{ChangeError, PeerUrls, Phase, Request};
use quorate_meta::feature;
use quorate_raft_store::MemberId;
use tokio::time::{sleep, timeout};

use super::fault::Nemesis;
use super::peers::hold;
use super::replica::{Stop, member};
use super::world::Place;

const OPERATOR: Place = Place::Client(7);
const PATIENCE: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(100);
/// How long a change may take despite all faults, besides the elections that it needs.
const CHANGE_MAX: Duration = Duration::from_secs(90);
const ELECTIONS_MAX: u32 = 30;

impl Nemesis {
    /// Sends a request to the leader, once. Returns `None` if there is no response.
    pub(super) async fn request(&self, request: Request) -> Option<Result<MemberId, ChangeError>> {
        let (cluster, sent) = (&self.cluster, request.clone());
        let call = cluster.call(
            OPERATOR,
            cluster.leader()?,
            "member",
            PATIENCE,
            |it| async move { Ok(it.membership.request(sent).await) },
        );
        let result = call.await.ok().map(|it| it.value);
        cluster.world.note(format_args!("{request:?}: {result:?}"));
        result
    }

    fn is_upgraded(&self) -> bool {
        let leader = self
            .cluster
            .leader()
            .and_then(|id| self.cluster.running(id));
        leader.is_some_and(|it| it.subsystems.node.state().feature_level() >= feature::REPLACEMENTS)
    }

    /// The replica at an address and its phase, if the leader lists it and has no uncommitted change.
    fn listed(&self, address: MemberId) -> Option<(MemberId, Phase)> {
        let id = self.cluster.at_address(&member(address).client_addr)?;
        let leader = &self.cluster.running(self.cluster.leader()?)?.subsystems;
        let view = leader.node.consensus().membership_view().ok()?;
        let phase = leader.membership.roster().get(id).ok()?.phase();
        (!view.changing).then_some((id, phase))
    }

    async fn in_time(&self, what: &str, change: impl Future<Output = ()>) {
        let limit = CHANGE_MAX + self.cluster.config.raft.election_max * ELECTIONS_MAX;
        if timeout(limit, change).await.is_err() {
            self.cluster
                .world
                .violation(format!("{what} is not complete after {limit:?}"));
        }
    }

    /// Replaces an old replica by a new one. It is random whether the new one joins before or after the old one leaves.
    /// The old one is not notified, and keeps running for a while.
    pub(super) async fn replace_member(&self) {
        let Ok(_single) = self.members.try_lock() else {
            return;
        };
        let (cluster, leaves) = (&self.cluster, self.victim());
        let joins_first = cluster.world.chance(500);
        for joins in [joins_first, !joins_first] {
            match joins {
                true => self.in_time("an addition", self.add()).await,
                false => self.in_time("a removal", self.remove(leaves)).await,
            }
        }
        sleep(self.some_time()).await;
        cluster.stop(leaves, Stop::Kill).await;
        cluster.remove_host(leaves);
    }

    async fn remove(&self, id: MemberId) {
        while !matches!(
            self.request(Request::Remove(id)).await,
            Some(Ok(_) | Err(ChangeError::NotMember(_)))
        ) {
            sleep(PAUSE).await;
        }
    }

    /// Adds a voter, in the way of either API. As a learner, it may lose its disk.
    async fn add(&self) {
        let (cluster, world) = (&self.cluster, &self.cluster.world);
        let (address, is_upgraded) = (cluster.new_address(), self.is_upgraded());
        hold(&cluster.directories).empty.insert(address);
        let votes = is_upgraded && world.chance(500);
        let request = match PeerUrls::parse(&[format!("http://{}", member(address).peer_addr)]) {
            Some(urls) if is_upgraded && world.chance(500) => Request::Announce(urls, votes),
            _ => Request::Add(member(address), votes),
        };
        loop {
            match self.request(request.clone()).await {
                Some(Ok(_) | Err(ChangeError::AddressInUse(..))) => break,
                // It has received the entry that adds it, which the next leader has discarded.
                Some(Err(error)) if error.to_string().contains("must start with an empty") => {
                    self.lose_disk(address).await
                }
                _ => sleep(PAUSE).await,
            }
        }
        let mut loses_disk = is_upgraded && world.chance(500);
        loop {
            match self.listed(address) {
                Some((_, Phase::Voter)) => return,
                Some((_, Phase::Learner)) if std::mem::take(&mut loses_disk) => {
                    self.lose_disk(address).await
                }
                Some((id, Phase::Learner)) if !votes => {
                    drop(self.request(Request::Promote(id)).await)
                }
                _ => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// Restarts the replica at an address with an empty disk.
    async fn lose_disk(&self, address: MemberId) {
        let cluster = &self.cluster;
        if let Some(lost) = cluster.at_address(&member(address).client_addr) {
            cluster.world.note(format_args!("r{lost} loses its disk"));
            cluster.stop(lost, Stop::PowerLoss).await;
            cluster.remove_host(lost);
            hold(&cluster.directories).lost.push(lost);
        }
        sleep(self.some_time() / 4).await;
        hold(&cluster.directories).empty.insert(address);
    }

    /// Wipes a voter while no other change is in progress, and waits until the leaders have replaced it.
    pub(super) async fn wipe(&self) {
        let single = self.members.try_lock().ok().filter(|_| self.is_upgraded());
        let (Some(_single), Some(address)) = (single, self.cluster.address_of(self.victim()))
        else {
            return self.partition().await;
        };
        self.lose_disk(address).await;
        let replaced = async {
            while !matches!(self.listed(address), Some((_, Phase::Voter))) {
                sleep(PAUSE).await;
            }
        };
        self.in_time("a replacement", replaced).await;
    }

    /// Transfers leadership while messages of one kind are lost.
    pub(super) async fn transfer(&self) {
        tokio::join!(biased; self.lose_messages(&["transfer", "transfer", "vote", "pre-vote"]), self.request(Request::Transfer(None)));
    }

    /// Loses half or all of the messages of one of these kinds for a while.
    pub(super) async fn lose_messages(&self, kinds: &[&'static str]) {
        let world = &self.cluster.world;
        let kind = kinds[world.draw(0, kinds.len() as u64) as usize];
        let permille = world.draw(1, 3) * 500;
        world.note(format_args!("{permille} of 1000 messages are lost: {kind}"));
        world.lose(Some((kind, permille)));
        sleep(self.some_time()).await;
        world.lose(None);
    }
}
