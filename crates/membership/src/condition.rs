//! The states that a replica reports about itself.

use quorate_rpc::proto::quorate::admin::StatusResponse;

/// Whether a replica serves requests, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The replica serves requests or forwards them to the leader.
    Ready,
    /// The replica is shutting down. It still serves requests until the others can continue without it.
    Stopping,
    /// The replica belongs to no cluster.
    WaitingForInit,
    /// The replica has just started and is looking for the leader.
    Starting,
    /// Too few voters respond to elect a leader.
    NoQuorum,
    /// There is no active leader, although a quorum responds.
    NoLeader,
    /// There is a leader, but this replica cannot forward requests to it.
    LeaderUnreachable,
    /// The replica is still applying entries that were committed while it was down, or is waiting for its vote.
    CatchingUp,
    /// There is a leader, but no majority writes its entries, so no write is acknowledged.
    Stalled,
    /// The replica's files were deleted, moved or replaced. It only reports its status, and saves snapshots.
    DirectoryLost,
}

impl Condition {
    /// Whether a replica reports this state. The first releases report none, which counts as ready.
    pub fn is(self, status: &StatusResponse) -> bool {
        status.health == self.name() || (self == Self::Ready && status.health.is_empty())
    }

    /// The name in the status and in probe responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Stopping => "stopping",
            Self::WaitingForInit => "waiting-for-init",
            Self::Starting => "starting",
            Self::NoQuorum => "no-quorum",
            Self::NoLeader => "no-leader",
            Self::LeaderUnreachable => "leader-unreachable",
            Self::CatchingUp => "catching-up",
            Self::Stalled => "stalled",
            Self::DirectoryLost => "directory-lost",
        }
    }
}
