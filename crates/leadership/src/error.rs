//! Request errors, and how each is reported to a client.

use quorate_meta::RejectReason;
use quorate_replica::ConsensusError;
use quorate_rpc::proto::milvus::common;
use quorate_rpc::status::{self, Code};

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// Another replica is the leader, or there is no leader.
    #[error("{}", ConsensusError::NotLeader { hint: hint.clone() })]
    NotLeader {
        /// The leader's client address, if known.
        hint: Option<String>,
    },
    /// The leader is still starting, its lease has expired, or Milvus's RootCoord does not respond.
    #[error("{}", ConsensusError::NotReady(.0.clone()))]
    NotReady(String),
    /// Too many requests are already waiting.
    #[error("overloaded: {0}; try again later")]
    Overloaded(String),
    /// Disks are nearly full. The message names the replicas and the remedy.
    #[error("{0}")]
    ReadOnly(String),
    /// The command may or may not have been applied.
    #[error("{}", ConsensusError::Unknown(.0.clone()))]
    Unknown(String),
    /// The request is not allowed in the current state, or breaks a rule of the state machine.
    #[error("{1}")]
    Rejected(RejectReason, String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// An object that the request names does not exist. The code is Milvus's for that kind of object, if it has one.
    #[error("{1}")]
    NotFound(Option<Code>, String),
    /// Any other error that has a Milvus code of its own.
    #[error("{1}")]
    Failed(Code, String),
    /// Something failed inside this replica.
    #[error("internal error: {0}")]
    Internal(String),
}

impl ApiError {
    /// The Milvus code for this error.
    pub fn code(&self) -> Code {
        match self {
            Self::NotLeader { .. } | Self::NotReady(_) => Code::ServiceNotReady,
            Self::Overloaded(_) => Code::TooManyRequests,
            Self::ReadOnly(_) => Code::ServiceResourceInsufficient,
            Self::Unknown(_) => Code::Timeout,
            Self::Invalid(_) | Self::NotFound(None, _) => Code::ParameterInvalid,
            Self::Internal(_) => Code::ServiceInternal,
            Self::NotFound(Some(code), _) | Self::Failed(code, _) => *code,
            Self::Rejected(reason, _) => match reason {
                RejectReason::CollectionNotFound => Code::CollectionNotFound,
                RejectReason::PartitionNotFound => Code::PartitionNotFound,
                RejectReason::ChannelNotFound => Code::ChannelNotFound,
                RejectReason::SegmentNotFound => Code::SegmentNotFound,
                RejectReason::NodeNotFound => Code::NodeNotFound,
                RejectReason::Invalid | RejectReason::Exists => Code::ParameterInvalid,
                RejectReason::OverLimit => Code::ServiceQuotaExceeded,
                RejectReason::Fenced | RejectReason::FilesChanged => Code::ServiceNotReady,
                RejectReason::RowsStored | RejectReason::IllegalState => Code::UnexpectedError,
            },
        }
    }

    /// Whether the client must look for the leader again. These errors are always sent as gRPC errors, so that clients
    /// and forwarding replicas try another replica.
    pub fn is_transport(&self) -> bool {
        matches!(
            self,
            Self::NotLeader { .. } | Self::NotReady(_) | Self::Unknown(_)
        )
    }

    /// Whether something that the request names does not exist.
    pub fn is_not_found(&self) -> bool {
        match self {
            Self::NotFound(..) => true,
            Self::Rejected(reason, _) => matches!(
                reason,
                RejectReason::CollectionNotFound
                    | RejectReason::PartitionNotFound
                    | RejectReason::ChannelNotFound
                    | RejectReason::SegmentNotFound
                    | RejectReason::NodeNotFound
            ),
            _ => false,
        }
    }

    /// Converts the error to a gRPC status, for Quorate's own services.
    pub fn to_grpc(&self) -> tonic::Status {
        let text = self.to_string();
        match self {
            Self::NotLeader { hint } => {
                let rejection = status::not_applied(tonic::Status::unavailable(text));
                match hint {
                    Some(leader) => status::with_leader(rejection, leader),
                    None => rejection,
                }
            }
            Self::NotReady(_) => status::not_applied(tonic::Status::unavailable(text)),
            Self::Overloaded(_) | Self::ReadOnly(_) => {
                status::not_applied(status::to_grpc(self.code(), text))
            }
            Self::Unknown(_) => tonic::Status::deadline_exceeded(text),
            Self::NotFound(None, _) => tonic::Status::not_found(text),
            Self::Rejected(RejectReason::Exists, _) => tonic::Status::already_exists(text),
            _ => status::to_grpc(self.code(), text),
        }
    }

    /// Converts the error to a Milvus status. As in Milvus, it is sent in the body of a response with gRPC code OK.
    pub fn to_body(&self) -> common::Status {
        status::fail(self.code(), self.to_string())
    }
}

impl From<ConsensusError> for ApiError {
    fn from(error: ConsensusError) -> Self {
        match error {
            ConsensusError::NotLeader { hint } => Self::NotLeader { hint },
            ConsensusError::NotReady(reason) => Self::NotReady(reason),
            ConsensusError::ReadOnly(reason) => Self::ReadOnly(reason),
            ConsensusError::Refused(reason) => Self::Rejected(RejectReason::IllegalState, reason),
            ConsensusError::Unknown(reason) => Self::Unknown(reason),
        }
    }
}

/// The result of a request.
pub type Result<T> = std::result::Result<T, ApiError>;
