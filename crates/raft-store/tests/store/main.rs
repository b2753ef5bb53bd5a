//! The crate through its public surface.
#![allow(clippy::unwrap_used)]

mod codec;
mod conformance;
mod crash;
mod damage;
mod fixture;
mod fuzz;
mod identity;
mod large_values;
mod log;
mod notes;
mod raft;
mod restore;
mod snapshot;
mod state;
