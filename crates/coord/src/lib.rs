//! The DataCoord: what happens around the pure core.
//!
//! Every replica runs a [`coordinator::Coordinator`] on its Raft node. The one whose leadership is
//! confirmed opens a [`leader::Scope`]: grants, leases of data nodes and loops, all of them volatile and
//! none of them needed by a successor. Decisions are made in `quorate-meta`; here they are
//! proposed, awaited and followed by their effects.

pub mod alarm;
pub mod backup;
pub mod coordinator;
pub mod error;
pub mod leader;
mod leader_notes;
mod loops;
pub mod metrics;
pub mod milvus;
mod object_check;
pub mod outbound;
mod reported_logs;
pub mod service;
pub mod settings;
mod shared_answer;
#[cfg(test)]
mod testing;
pub mod wire;

pub use coordinator::Coordinator;
pub use error::CoordError;
