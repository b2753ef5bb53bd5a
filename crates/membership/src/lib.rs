//! Cluster membership.
//!
//! The [`Roster`] lists the members. `plan` decides, without I/O, on the next step of a [`Request`], and `leader`
//! executes these steps one at a time. [`verdict`] derives the cluster's health from the replicas' reports.

mod condition;
mod error;
mod leader;
pub mod list;
mod peers;
mod plan;
mod roster;
mod subsystem;
mod url;
pub mod verdict;

pub use condition::Condition;
pub use error::{ChangeError, Result};
pub use peers::{PeerReport, Peers, Probe};
pub use plan::{MembershipSettings, Request, check_reachable};
pub use roster::{Entry, PeerUrls, Phase, Roster};
pub use subsystem::{Membership, MembershipAlarms};
pub use url::Url;
