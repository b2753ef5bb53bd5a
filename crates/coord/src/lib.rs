//! The DataCoord: request handlers, leader loops and I/O around the deterministic core in `quorate-meta`.
//!
//! Every replica runs a [`coordinator::Coordinator`] on top of its Raft node. The confirmed leader opens a
//! [`leader::Scope`], which holds grants, data node leases and loops, all in memory and none needed by the next leader.
//! `quorate-meta` makes the decisions; this crate proposes them, waits until they are applied, and performs their side
//! effects.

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
mod subsystem;
#[cfg(test)]
mod testing;
pub mod wire;

pub use coordinator::{BackupRetention, Coordinator, Runtimes};
pub use error::ApiError;
pub use subsystem::Clients;
