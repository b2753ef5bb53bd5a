//! How the subsystem reaches other replicas. The server and the simulation implement it.

use quorate_raft_store::MemberId;
use quorate_rpc::proto::quorate::peer::{HelloResponse, JoinRequest, MemberAttributes};

use crate::error::{ChangeError, Result};

/// Requests to other replicas. Each ends within a few seconds.
#[async_trait::async_trait]
pub trait Peers: Send + Sync {
    /// Asks which replica is at a peer address.
    async fn hello(&self, address: &str) -> Result<Probe>;

    /// Gives the replica at a peer address its identity. Fails if it has another one.
    async fn join(&self, address: &str, request: JoinRequest) -> Result<()>;

    /// What is known of a member, which may be this replica, without a request.
    fn report(&self, member: MemberId) -> PeerReport;
}

/// What a member has said on its peer connection.
#[derive(Clone, Debug, Default)]
pub struct PeerReport {
    /// Whether the connection is open.
    pub is_connected: bool,
    /// The name and addresses that it advertised last.
    pub attributes: Option<MemberAttributes>,
    /// The highest feature level that its running process supports; 0 = unknown.
    pub feature_level: u32,
    /// The ID that etcd would have derived for it; 0 = none.
    pub etcd_id: u64,
}

/// The replica at a peer address.
#[derive(Clone, Debug, Default)]
pub struct Probe {
    /// Its response. The cluster ID is empty until it has received a part of the log.
    pub hello: HelloResponse,
    /// Its ID, if this cluster has given it one.
    pub id: Option<MemberId>,
    /// It would form a cluster with another `quorate.cluster.token` than this replica.
    pub has_other_token: bool,
}

impl Probe {
    /// Checks that it is this member.
    ///
    /// # Errors
    /// Which replica it is instead.
    pub fn verify(&self, member: MemberId, address: &str) -> Result<()> {
        let found = match (self.id, self.hello.node_id) {
            (Some(id), _) if id == member => return Ok(()),
            (Some(id), _) => format!("is replica {id}"),
            (None, 0) => "has an empty data directory".to_owned(),
            (None, _) => format!("belongs to another cluster {}", self.hello.cluster_id),
        };
        let problem = format!("expected replica {member} at {address}, but the one there {found}");
        Err(ChangeError::Rejected(problem))
    }
}
