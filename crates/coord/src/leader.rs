//! The DataCoord's in-memory state, which exists only while this replica is the leader.

pub mod grants;
mod move_monitor;
mod node_shortage;
mod nodes;
mod object_findings;
mod order_failures;
mod scan_schedule;
mod scope;
mod speed_monitor;
mod store_ownership;
mod ticked_channels;

pub use move_monitor::MoveMonitor;
pub use node_shortage::{ShortageMonitor, advice};
pub(crate) use nodes::NodeInfos;
pub use nodes::NodeLease;
pub use object_findings::FileCheck;
pub use order_failures::{NodeOrder, OrderFailures};
pub use scan_schedule::{ScanKind, ScanSchedule};
pub use scope::Scope;
pub use speed_monitor::SpeedMonitor;
pub(crate) use store_ownership::{ELSEWHERE, StoreOwnership};
pub use ticked_channels::TickedChannels;
