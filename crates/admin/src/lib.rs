//! Cluster administration: access tokens, the audit trail, events, annotations, clock commands, consistency checks
//! and alarms. [`Admin`] has the request handlers.
//! Nothing here knows about segments or etcd keys.

mod admin;
pub mod alarm;
mod annotations;
mod audit;
mod certificates;
mod checks;
mod clock;
mod events;
mod members;
mod running_out;
mod subsystem;
mod tokens;

pub use admin::{Admin, AdminSettings};
pub use audit::{ACTIONS_PAGE_MAX, trail_text};
pub use events::EVENTS_PAGE_MAX;
pub use running_out::{Deadline, SnapshotSchedule, leader_began_ms};
pub use tokens::TOKEN_SECONDS_MAX;
