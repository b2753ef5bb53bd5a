//! The reasons for rejecting an etcd request, with their gRPC codes and messages.

use std::io;

/// Why a request is refused, with etcd's code and text. Answers on the log hold the number, which is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
#[repr(u32)]
pub enum EtcdRefusal {
    /// A request without a key.
    EmptyKey = 1,
    /// A put that keeps the value or lease of a missing key; an operation of no kind.
    KeyNotFound = 2,
    /// A put that has a value, but is to keep the old one.
    ValueProvided = 3,
    /// A put that has a lease, but is to keep the old one.
    LeaseProvided = 4,
    /// A transaction with more compares or operations than [`crate::RequestLimits`] allows.
    TooManyOperations = 5,
    /// A transaction that puts a key twice, or puts and deletes it.
    DuplicateKey = 6,
    /// A request with more bytes than [`crate::RequestLimits`] allows.
    RequestTooLarge = 7,
    /// A range with an unknown sort target.
    InvalidSort = 8,
    /// The revision lies before the compacted one.
    Compacted = 9,
    /// The revision is not reached yet.
    FutureRevision = 10,
    /// No such lease.
    LeaseNotFound = 11,
    /// The id of a new lease is taken.
    LeaseExists = 12,
    /// A lease is to live longer than etcd allows.
    LeaseTooLong = 13,
    /// An import contradicts what is stored.
    ImportMismatch = 14,
    /// Another store is being copied here, and the copy is not complete.
    Closed = 15,
    /// The answer is too large to be sent.
    AnswerTooLarge = 16,
    /// A transaction whose compares or ranges read too many keys.
    TooManyKeys = 40,
    /// The keys under a prefix would be larger than its quota.
    QuotaExceeded = 41,
    /// The quota of all keys would be exceeded, or an operator has activated NOSPACE.
    NoSpace = 42,
    /// Authentication cannot be enabled without the user `root`.
    RootUserMissing = 43,
    /// Authentication cannot be enabled unless the user `root` has the role `root`.
    RootRoleMissing = 44,
    /// The name of a new user is taken.
    UserExists = 45,
    /// A new user has no name, or a request has no user.
    UserEmpty = 46,
    /// No such user.
    UserNotFound = 47,
    /// The name of a new role is taken.
    RoleExists = 48,
    /// A new role has no name.
    RoleEmpty = 49,
    /// No such role.
    RoleNotFound = 50,
    /// The user does not have the role that is to be revoked.
    RoleNotGranted = 51,
    /// A grant without a permission.
    PermissionNotGiven = 52,
    /// The role does not have the permission that is to be revoked.
    PermissionNotGranted = 53,
    /// The change would lock out `root`, or grants an empty range.
    InvalidAuthChange = 54,
    /// Users and roles would exceed [`crate::auth::AUTH_BYTES_MAX`].
    AuthTooLarge = 55,
    /// The user name or the password is wrong.
    AuthFailed = 56,
    /// A user tries to log in while authentication is disabled.
    AuthNotEnabled = 57,
    /// A password was given for a user that has none.
    NoPasswordUser = 58,
}

/// In the order of their numbers.
const ALL: [EtcdRefusal; 35] = [
    EtcdRefusal::EmptyKey,
    EtcdRefusal::KeyNotFound,
    EtcdRefusal::ValueProvided,
    EtcdRefusal::LeaseProvided,
    EtcdRefusal::TooManyOperations,
    EtcdRefusal::DuplicateKey,
    EtcdRefusal::RequestTooLarge,
    EtcdRefusal::InvalidSort,
    EtcdRefusal::Compacted,
    EtcdRefusal::FutureRevision,
    EtcdRefusal::LeaseNotFound,
    EtcdRefusal::LeaseExists,
    EtcdRefusal::LeaseTooLong,
    EtcdRefusal::ImportMismatch,
    EtcdRefusal::Closed,
    EtcdRefusal::AnswerTooLarge,
    EtcdRefusal::TooManyKeys,
    EtcdRefusal::QuotaExceeded,
    EtcdRefusal::NoSpace,
    EtcdRefusal::RootUserMissing,
    EtcdRefusal::RootRoleMissing,
    EtcdRefusal::UserExists,
    EtcdRefusal::UserEmpty,
    EtcdRefusal::UserNotFound,
    EtcdRefusal::RoleExists,
    EtcdRefusal::RoleEmpty,
    EtcdRefusal::RoleNotFound,
    EtcdRefusal::RoleNotGranted,
    EtcdRefusal::PermissionNotGiven,
    EtcdRefusal::PermissionNotGranted,
    EtcdRefusal::InvalidAuthChange,
    EtcdRefusal::AuthTooLarge,
    EtcdRefusal::AuthFailed,
    EtcdRefusal::AuthNotEnabled,
    EtcdRefusal::NoPasswordUser,
];

impl EtcdRefusal {
    /// From the number in an answer on the log; `None`: a later release wrote it.
    pub fn from_u32(number: u32) -> Option<Self> {
        ALL.into_iter().find(|refusal| *refusal as u32 == number)
    }

    /// gRPC's status code.
    pub fn code(self) -> i32 {
        const UNKNOWN: i32 = 2;
        const INVALID_ARGUMENT: i32 = 3;
        const NOT_FOUND: i32 = 5;
        const RESOURCE_EXHAUSTED: i32 = 8;
        const FAILED_PRECONDITION: i32 = 9;
        const OUT_OF_RANGE: i32 = 11;
        match self {
            Self::EmptyKey
            | Self::KeyNotFound
            | Self::ValueProvided
            | Self::LeaseProvided
            | Self::TooManyOperations
            | Self::DuplicateKey
            | Self::RequestTooLarge
            | Self::InvalidSort
            | Self::TooManyKeys
            | Self::UserEmpty
            | Self::RoleEmpty
            | Self::PermissionNotGiven
            | Self::InvalidAuthChange
            | Self::AuthFailed => INVALID_ARGUMENT,
            Self::Compacted | Self::FutureRevision | Self::LeaseTooLong | Self::AnswerTooLarge => {
                OUT_OF_RANGE
            }
            Self::LeaseNotFound => NOT_FOUND,
            Self::NoPasswordUser => UNKNOWN,
            Self::QuotaExceeded | Self::NoSpace => RESOURCE_EXHAUSTED,
            Self::LeaseExists
            | Self::ImportMismatch
            | Self::Closed
            | Self::RootUserMissing
            | Self::RootRoleMissing
            | Self::UserExists
            | Self::UserNotFound
            | Self::RoleExists
            | Self::RoleNotFound
            | Self::RoleNotGranted
            | Self::PermissionNotGranted
            | Self::AuthTooLarge
            | Self::AuthNotEnabled => FAILED_PRECONDITION,
        }
    }

    /// The text for clients; client libraries of etcd compare it.
    pub fn text(self) -> &'static str {
        match self {
            Self::EmptyKey => "etcdserver: key is not provided",
            Self::KeyNotFound => "etcdserver: key not found",
            Self::ValueProvided => "etcdserver: value is provided",
            Self::LeaseProvided => "etcdserver: lease is provided",
            Self::TooManyOperations => "etcdserver: too many operations in txn request",
            Self::DuplicateKey => "etcdserver: duplicate key given in txn request",
            Self::RequestTooLarge => "etcdserver: request is too large",
            Self::InvalidSort => "etcdserver: invalid sort option",
            Self::Compacted => "etcdserver: mvcc: required revision has been compacted",
            Self::FutureRevision => "etcdserver: mvcc: required revision is a future revision",
            Self::LeaseNotFound => "etcdserver: requested lease not found",
            Self::LeaseExists => "etcdserver: lease already exists",
            Self::LeaseTooLong => "etcdserver: too large lease TTL",
            Self::ImportMismatch => {
                "the import does not match this cluster's keys and revisions; delete all keys and copy them again \
                 from the source's newest revision"
            }
            Self::Closed => {
                "keys are being copied from another store, and writes are rejected until the copy completes; run \
                 `quorate migrate etcd --abandon` to cancel it"
            }
            Self::AnswerTooLarge => {
                "the response would exceed 256 MiB; set a limit, or request keys only"
            }
            Self::TooManyKeys => "the transaction reads too many keys; use smaller or fewer ranges",
            Self::NoSpace => "etcdserver: mvcc: database space exceeded",
            Self::RootUserMissing => "etcdserver: root user does not exist",
            Self::RootRoleMissing => "etcdserver: root user does not have root role",
            Self::UserExists => "etcdserver: user name already exists",
            Self::UserEmpty => "etcdserver: user name is empty",
            Self::UserNotFound => "etcdserver: user name not found",
            Self::RoleExists => "etcdserver: role name already exists",
            Self::RoleEmpty => "etcdserver: role name is empty",
            Self::RoleNotFound => "etcdserver: role name not found",
            Self::RoleNotGranted => "etcdserver: role is not granted to the user",
            Self::PermissionNotGiven => "etcdserver: permission not given",
            Self::PermissionNotGranted => "etcdserver: permission is not granted to the role",
            Self::InvalidAuthChange => "etcdserver: invalid auth management",
            Self::AuthTooLarge => {
                "users and roles are limited to 2 MiB in total; delete some, or grant prefixes instead of single keys"
            }
            Self::AuthFailed => "etcdserver: authentication failed, invalid user ID or password",
            Self::AuthNotEnabled => "etcdserver: authentication is not enabled",
            Self::NoPasswordUser => {
                "auth: authentication failed, password was given for no password user"
            }
            Self::QuotaExceeded => {
                "the keys under this prefix would exceed its quota; delete some, or raise quorate.etcd.quotas"
            }
        }
    }
}

/// Why a decision ended early.
#[derive(Debug)]
pub(crate) enum DecideError {
    Refused(EtcdRefusal),
    /// Rows cannot be read.
    Failed(io::Error),
}

pub(crate) type DecideResult<T> = Result<T, DecideError>;

impl From<EtcdRefusal> for DecideError {
    fn from(refusal: EtcdRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<io::Error> for DecideError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

/// Separates refusals from failed reads, for callers of this crate.
pub(crate) fn into_refusal<T>(outcome: DecideResult<T>) -> io::Result<Result<T, EtcdRefusal>> {
    match outcome {
        Ok(answer) => Ok(Ok(answer)),
        Err(DecideError::Refused(refusal)) => Ok(Err(refusal)),
        Err(DecideError::Failed(error)) => Err(error),
    }
}
