//! Quorate's RPC layer: generated protocol code, status codes, a client that follows the leader, and the layer that
//! forwards requests from a follower to the leader.
//!
//! This crate does not depend on segments, the Raft log or storage. It defines the services of the etcd API; most of
//! their messages are in `quorate-etcd`.

pub mod access;
pub mod answer_wait;
pub mod audit;
pub mod budget;
pub mod call_origin;
pub mod calls;
mod causes;
pub mod channel;
pub mod client;
mod codec;
mod connection_handle;
mod dialer;
pub mod dns;
mod ending_body;
pub mod etcd;
mod fair_turn;
pub mod files;
pub mod forward;
pub mod headers;
pub mod health;
pub mod json;
pub mod middleware;
pub mod peer;
pub mod port;
pub mod proto;
pub mod refusal;
mod relay;
mod short_status;
pub mod sidecar;
pub mod slots;
pub mod socket;
pub mod stale;
pub mod status;
mod streams;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod testing;
pub mod tls;
pub mod token;
pub mod traffic;
pub mod unimplemented;

pub use access::Role;
pub use budget::{BudgetLayer, CallBudget, CallMemory, FastShare};
pub use calls::Call;
pub use causes::{causes_of, with_causes};
pub use channel::{
    ChannelOptions, ConnectError, MAX_DECODE_BYTES, MAX_ENCODE_BYTES, MAX_REQUEST_BYTES,
};
pub use client::{
    Client, ClientError, ClientOptions, ClientStats, Effect, LeaderChannel, Retry, StaleReads,
};
pub use codec::MessageCodec;
pub use connection_handle::{ConnectionHandle, ConnectionHandles, WatchShare};
pub use dialer::Dialer;
pub use ending_body::end_with;
pub use forward::{ForwardLayer, ForwardLink, ForwardLinks, LeaderLocation, Leadership};
pub use json::JsonLayer;
pub use peer::PeerLink;
pub use port::serve_port;
pub use proto::FILE_DESCRIPTOR_SET;
pub use relay::{RelayFastPath, RelayLayer, RelayedRequest};
pub use slots::{AdmissionLayer, ConnectionSlots};
pub use stale::Staleness;
pub use streams::StreamLayer;
pub use tls::{ClientTls, ServerTls, TlsFiles};
pub use token::BearerToken;
pub use unimplemented::unimplemented_layer;
