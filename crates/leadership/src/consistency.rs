//! The consistency of a read. Every handler that a follower may run or confirm takes it as an argument.

use quorate_rpc::Staleness;
use quorate_rpc::forward::Confirmation;

use crate::error::ApiError;

/// How up to date the result of a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The read waits until a quorum confirms that this replica is the leader.
    #[default]
    Linearizable,
    /// The same for a request that a follower has forwarded. If that follower and this replica are a quorum, the read
    /// needs no quorum round.
    Forwarded(Confirmation),
    /// This follower has already applied everything that was acknowledged before the request, so it responds as the
    /// leader would. A read that needs the leader's memory fails with `NotLeader`, and is then forwarded.
    CaughtUp,
    /// There is no leader, or the client asked for a stale read. The response omits what only the leader knows.
    Stale(Staleness),
}

impl Consistency {
    /// The consistency that the port has chosen for a request.
    pub fn of<T>(request: &tonic::Request<T>) -> Self {
        request.extensions().get().copied().unwrap_or_default()
    }

    /// Whether the state may lack acknowledged writes.
    pub fn is_stale(self) -> bool {
        matches!(self, Self::Stale(_))
    }

    /// The error to send to the client. A stale read never reports "not found": the object may be newer than the local
    /// state, and the client would wrongly drop it from its cache.
    pub fn client_error(self, error: ApiError) -> ApiError {
        match self {
            Self::Stale(stale) if error.is_not_found() => {
                ApiError::NotReady(format!("{error} {stale}"))
            }
            _ => error,
        }
    }
}
