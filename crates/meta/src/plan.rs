//! Planners: pure functions from a view of the state, a time and a policy to an ordered list of decisions. The leader's
//! loops propose these decisions, and apply validates them again.
//!
//! When a planner takes no action, it returns the reason as a value ([`PlanReason`]). Loops ignore it; listings display
//! it.

pub mod allocate;
pub mod channel_assign;
pub mod channel_balance;
pub mod channel_takeover;
pub mod compact;
pub mod expiry;
pub mod flush;
pub mod gc;
pub mod handoff;
pub mod import;
pub mod index_build;
pub mod milvus_properties;
pub mod new_files;
pub mod node_exit;
pub mod node_shortage;
pub mod property;
mod reason;
pub mod recovery;
pub mod restorable;
pub mod schedule;
pub mod seal;
pub mod slowness;

pub use reason::{Measure, PlanReason};

/// The settings that planners follow. The settings file overwrites these values; what it does not set has the value of
/// `Default`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanPolicy {
    /// How large segments get.
    pub segment: allocate::SegmentPolicy,
    /// When a segment that is not full is sealed.
    pub seal: seal::SealPolicy,
    /// When channels are moved so that every data node has its share.
    pub balance: channel_balance::BalancePolicy,
    /// What is compacted, and how much at a time.
    pub compact: compact::CompactPolicy,
    /// When there are too few data nodes.
    pub scarcity: node_shortage::ScarcityPolicy,
    /// When rows are distributed anew by the clustering key.
    pub cluster: compact::ClusterPolicy,
    /// When expired rows are worth a rewrite.
    pub expiry: expiry::ExpiryPolicy,
    /// How long garbage is kept.
    pub gc: gc::GcPolicy,
}
