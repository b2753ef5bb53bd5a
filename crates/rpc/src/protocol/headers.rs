//! The gRPC metadata keys used between clients and replicas.

use http::{HeaderMap, header};

/// Request: the caller wants to be told where the leader is rather than be forwarded.
pub const REDIRECT: &str = "quorate-redirect";
/// Request: a follower has forwarded this call already; it must not be forwarded again. The value is `1`, or the
/// follower's ID and term as `MEMBER/TERM`.
pub const FORWARDED: &str = "quorate-forwarded";
/// Request: marks a forwarded request on the peer port, and names its cluster, sender and receiver as
/// `CLUSTER/FROM/TO`. Any other replica rejects it.
pub const ROUTE: &str = "quorate-route";
/// Request: the node ID of another member. A unary Admin request that concerns one replica is forwarded to that one.
pub const MEMBER: &str = "quorate-member";
/// Request: the ID of the cluster that it is meant for; a replica of another cluster rejects it. Response: the ID of
/// the replica's cluster, if the request accepts redirects and named no cluster or another one.
pub const CLUSTER: &str = "quorate-cluster";
/// Request: whom a replica forwards it for, address and name of certificate; ignored from anybody but a
/// replica.
pub const CALLER: &str = "quorate-caller";
/// Request: the consistency the caller asks for. Without it, a call that only reads is answered from a replica's own
/// state while nobody leads, if the replica's settings allow that.
pub const READ: &str = "quorate-read";
/// Value of [`READ`]: the replica that is asked answers from its own state, even if there is a leader.
pub const READ_STALE: &str = "stale";
/// Value of [`READ`]: the answer must not be stale.
pub const READ_LINEARIZABLE: &str = "linearizable";
/// Reply: the answer is [stale](crate::Staleness); it holds everything up to this log index.
pub const STALE: &str = "quorate-stale";
/// Reply: how long ago the replica that gave a stale answer last knew a leader, in milliseconds.
pub const STALE_AGE: &str = "quorate-stale-age-ms";
/// Request: `Bearer TOKEN`, the caller's token.
pub const AUTHORIZATION: &str = "authorization";
/// Reply or refusal: the client address of the leader.
pub const LEADER: &str = "quorate-leader";
/// Reply: log index applied by the replica when it answered. In a forwarded request it asks for that index, which the
/// responses to small calls lack otherwise.
pub const APPLIED: &str = "quorate-applied";
/// Reply: epoch (Raft term) under which the replica answered.
pub const EPOCH: &str = "quorate-epoch";
/// Refusal: the call surely had no effect, so even a call that is not idempotent may be repeated.
pub const NOT_APPLIED: &str = "quorate-not-applied";
/// Refusal: number of the [`Code`](crate::status::Code).
pub const CODE: &str = "quorate-code";
/// Refusal of a data node: the timestamp is not above the channel's time tick; take a new one.
pub const LATE: &str = "quorate-late";
/// Error of a restore: the encoded `RestoreChoices`.
pub const CHOICES: &str = "quorate-choices-bin";

/// gRPC's content types.
const GRPC: &[&[u8]] = &[b"application/grpc", b"application/grpc+proto"];

/// Whether a request says that it is gRPC, and not one of its relatives such as gRPC-Web.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| GRPC.contains(&kind.as_bytes()))
}
