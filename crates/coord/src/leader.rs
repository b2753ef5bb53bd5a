//! The DataCoord's in-memory state, which exists only while this replica is the leader.

pub mod grants;
mod move_monitor;
mod node_shortage;
mod order_failures;
mod scan_schedule;
mod scope;
mod speed_monitor;
mod ticked_channels;

pub use move_monitor::MoveMonitor;
pub use node_shortage::{ShortageMonitor, advice};
pub use order_failures::{NodeOrder, OrderFailures};
pub use scan_schedule::{ScanKind, ScanSchedule};
pub use scope::{NodeLease, Scope};
pub use speed_monitor::SpeedMonitor;
pub use ticked_channels::TickedChannels;
