//! What the DataCoord keeps in memory only while this replica leads.

mod backup_progress;
pub mod grants;
mod move_monitor;
mod node_shortage;
mod order_troubles;
mod scan_schedule;
mod scope;
mod speed_monitor;
mod ticked_channels;

pub(crate) use backup_progress::BackupProgress;
pub use move_monitor::MoveMonitor;
pub use node_shortage::{ShortageMonitor, advice};
pub use order_troubles::{NodeOrder, OrderTroubles};
pub use scan_schedule::{ScanKind, ScanSchedule};
pub use scope::{NodeLease, Scope};
pub use speed_monitor::SpeedMonitor;
pub use ticked_channels::TickedChannels;
