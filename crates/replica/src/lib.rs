//! A member of the Raft group: the replicated state machine, the Raft node that drives it, and its connections to the
//! other members.
//!
//! Only this crate and `quorate-raft-store` use openraft. Other crates propose, read and change membership through
//! [`Consensus`], and pass it the messages from other members.

pub mod clock;
pub mod consensus;
mod error;
mod handover;
mod incoming_snapshot;
pub mod links;
pub mod machine;
mod metrics;
mod settings;
pub mod testing;
pub mod transport;

pub use consensus::{Consensus, quorum};
pub use error::ConsensusError;
pub use machine::MetaMachine;
pub use metrics::METRICS;
pub use settings::{ROUND_TRIP_MAX, RaftConfig, Timing};
