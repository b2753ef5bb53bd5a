//! The Raft log: entries, vote and commit index. A single writer persists all pending writes as a group commit, with
//! one fsync of the durability marker.

mod batch;
mod codec;
mod files;
mod load;
mod reader;
mod salvage;
mod store;
mod syncs;
mod tail;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use load::{CommittedEntries, NAME, OpenedLog};
pub(crate) use salvage::SalvagedLog;
pub use store::{LogMonitor, LogStore};
pub use syncs::SyncTimes;
pub use tail::LogStats;
pub use writer::WriterMode;
