//! What every Quorate process needs: declared metrics, supervised background tasks, and a log that never blocks.

pub mod metrics;
mod opaque;
pub mod stderr;
pub mod tasks;

pub use opaque::Opaque;
