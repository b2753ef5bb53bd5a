//! Shared by every Quorate process: metric declarations, supervised background tasks, and non-blocking logging.

pub mod memory;
pub mod metrics;
mod opaque;
pub mod stderr;
pub mod tasks;

pub use opaque::Opaque;

/// A duration in whole milliseconds.
pub fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
