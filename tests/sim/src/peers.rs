//! The membership subsystem's requests to other replicas, and the replicas that have no ID yet.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use quorate_membership::{ChangeError, PeerReport, Peers, Probe, Result};
use quorate_meta::feature::SUPPORTED;
use quorate_raft_store::MemberId;
use quorate_replica::transport::MemberLinks;
use quorate_rpc::proto::quorate::peer::{HelloResponse, JoinRequest, MemberAttributes};
use tokio::time::{sleep, timeout};

use super::Sabotage;
use super::net::SimLinks;
use super::replica::member;
use super::world::Place;

const TIMEOUT: Duration = Duration::from_secs(2);

/// The data directories that have no member.
#[derive(Default)]
pub(super) struct Directories {
    /// The addresses at which a replica waits with an empty directory.
    pub(super) empty: BTreeSet<MemberId>,
    /// The IDs whose directories are lost, oldest first.
    pub(super) lost: Vec<MemberId>,
}

pub(super) fn hold(directories: &Mutex<Directories>) -> MutexGuard<'_, Directories> {
    directories.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SimLinks {
    /// Sends a request to a peer address. `work` gets the address, and the ID of the replica there if it has one.
    async fn exchange<T, F: Future<Output = Option<T>>>(
        &self,
        peer: &str,
        what: &str,
        work: impl FnOnce(MemberId, Option<MemberId>) -> F,
    ) -> Result<T> {
        let (cluster, world) = (&self.cluster, &self.cluster.world);
        let exchange = async {
            let address = MemberId(peer.split(['-', ':']).nth(1)?.parse().ok()?);
            let id = || cluster.at_address(&member(address).client_addr);
            let (from, to) = (
                Place::Replica(self.own),
                Place::Replica(id().unwrap_or(address)),
            );
            if world.carry(from, to, what).await && !self.life.is_cancelled() {
                let response = work(address, id()).await;
                if world.carry(to, from, what).await {
                    return response;
                }
            }
            sleep(TIMEOUT).await;
            None
        };
        let response = timeout(TIMEOUT, exchange).await.ok().flatten();
        response.ok_or_else(|| ChangeError::Silent(peer.to_owned(), what.to_owned()))
    }
}

#[async_trait]
impl Peers for SimLinks {
    async fn hello(&self, peer: &str) -> Result<Probe> {
        let respond = |address, id: Option<MemberId>| async move {
            let mut hello = HelloResponse {
                client_address: member(address).client_addr,
                replaces_at: member(address).peer_addr,
                feature_level: SUPPORTED,
                ..HelloResponse::default()
            };
            if let Some(id) = id {
                let running = self.cluster.running(id)?;
                let consensus = running.subsystems.node.consensus();
                hello.node_id = id.0;
                if consensus.is_initialized() {
                    hello.cluster_id = consensus.cluster_id();
                }
            } else if !hold(&self.cluster.directories).empty.contains(&address) {
                return None;
            }
            Some(Probe {
                hello,
                id,
                has_other_token: false,
            })
        };
        self.exchange(peer, "hello", respond).await
    }

    async fn join(&self, peer: &str, request: JoinRequest) -> Result<()> {
        let (cluster, offered) = (Arc::clone(&self.cluster), MemberId(request.node_id));
        let join = |address, own: Option<MemberId>| async move {
            if !hold(&cluster.directories).empty.remove(&address) {
                return (own == Some(offered)).then_some(());
            }
            let lost = hold(&cluster.directories).lost.clone();
            if lost.contains(&offered) || cluster.ids().contains(&offered) {
                cluster.world.violation(format!(
                    "a second data directory is offered the ID {offered}"
                ));
                return None;
            }
            let kept = lost
                .last()
                .filter(|id| cluster.sabotage == Some(Sabotage::KeptId) && **id == address);
            let id = kept.copied().unwrap_or(offered);
            cluster.add_host_at(id, address);
            // The leader may end meanwhile, and the replica starts anyway.
            tokio::spawn(async move { cluster.start_unless_running(id).await })
                .await
                .ok()?;
            (id == offered).then_some(())
        };
        self.exchange(peer, "join", join).await
    }

    fn report(&self, id: MemberId) -> PeerReport {
        let is_connected = id == self.own || self.contact(id).is_connected;
        let is_upgraded = self.cluster.is_upgraded.load(Ordering::Relaxed);
        let address = self.cluster.address_of(id).filter(|_| is_connected);
        PeerReport {
            is_connected,
            attributes: address.map(|address| MemberAttributes {
                name: format!("replica-{address}"),
                client_address: member(address).client_addr,
                etcd_url: String::new(),
            }),
            feature_level: if is_upgraded { SUPPORTED } else { 0 },
            etcd_id: 0,
        }
    }
}
