//! Quorate's deterministic state machine: the metadata model, the commands that change it, and the planners that decide
//! what to do next.
//!
//! Nothing here blocks, reads a clock, draws a random number or touches a disk. The same state and command give the
//! same result on every replica, in tests and in the simulation. Side effects belong in `quorate-coord`.
//!
//! * [`pb`]: protobuf messages of the log and the state tables (`proto/quorate/log`).
//! * [`state`]: the in-memory state, its stored rows, and [`state::State::decide`].
//! * [`decide`]: command evaluation, one file per command family.
//! * [`agreed_time`]: the clock against which ages are measured.
//! * [`validation`]: bounds on numbers, timestamps and names.
//! * [`feature`]: changes that take effect once every replica supports them.
//! * [`plan`]: planners, pure functions from a view of the state to decisions.
//! * [`invariants`]: checks shared by tests, the simulation and `quorate check`.

pub mod agreed_time;
pub mod byte_text;
pub mod command;
pub mod decide;
pub mod feature;
mod history;
pub mod id;
pub mod invariants;
pub mod model;
pub mod plan;
pub mod ranges;
pub mod state;
pub mod text;
pub mod time;
pub mod validation;
mod wall_time;

/// Messages of the Raft log and of the state tables, generated from `proto/quorate/log`.
#[allow(missing_docs, clippy::all)]
pub mod pb {
    include!(concat!(env!("OUT_DIR"), "/quorate.log.v1.rs"));
}

pub use decide::{LogPos, RejectReason};
pub use id::{CollectionId, DataNodeId, PartitionId, SegmentId};
pub use state::State;
pub use time::Ts;
