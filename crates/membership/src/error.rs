//! Why a membership change was not made.

use quorate_leadership::ApiError;
use quorate_raft_store::MemberId;
use quorate_replica::ConsensusError;
use quorate_rpc::status::not_applied;
use tonic::Status;

/// Why a membership change was not made.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// No member has this ID.
    #[error("replica {0} is not a member; `quorate member list` shows the members")]
    NotMember(MemberId),
    /// This member, with these addresses, has the peer address.
    #[error("replica {0} is already a member, as {1}")]
    AddressInUse(MemberId, String),
    /// The limit of learners is reached.
    #[error("there are too many learners; see quorate.cluster.learnersMax")]
    TooManyLearners,
    /// A cluster needs a voter.
    #[error("replica {0} is the only voter; add and promote another one first")]
    LastVoter(MemberId),
    /// This member lacks a part of the log.
    #[error("replica {0} has not caught up yet: {1}; try again later")]
    Behind(MemberId, String),
    /// The replica at this address may respond to another attempt.
    #[error("the replica at {0} did not respond: {1}")]
    Silent(String, String),
    /// Only an operator may replace the member.
    #[error("it has lost its data, and is not replaced automatically: {0}")]
    NotReplaced(String),
    /// An address is invalid.
    #[error("{0}")]
    Invalid(String),
    /// Any other check has failed.
    #[error("{0}")]
    Rejected(String),
    /// This replica does not lead, or has no quorum.
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// The result of a membership change.
pub type Result<T> = std::result::Result<T, ChangeError>;

impl From<ConsensusError> for ChangeError {
    fn from(error: ConsensusError) -> Self {
        match error {
            ConsensusError::Refused(reason) => Self::Rejected(reason),
            other => Self::Api(other.into()),
        }
    }
}

impl From<ChangeError> for Status {
    fn from(error: ChangeError) -> Self {
        let text = error.to_string();
        match error {
            ChangeError::Api(error) => error.to_grpc(),
            ChangeError::NotMember(_) => Self::not_found(text),
            ChangeError::AddressInUse(..) => Self::already_exists(text),
            ChangeError::Invalid(_) => Self::invalid_argument(text),
            ChangeError::Silent(..) => not_applied(Self::unavailable(text)),
            _ => Self::failed_precondition(text),
        }
    }
}
