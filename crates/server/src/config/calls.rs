//! Settings that limit client requests.

use std::time::Duration;

/// Lower bound of `quorate.calls.memory`. One connection may use at most half of the memory, and large responses are
/// sent in parts of up to 64 MiB.
pub(super) const MEMORY_MIN: u64 = 128 << 20;

/// Limits on client requests.
#[derive(Clone, Debug, PartialEq)]
pub struct CallsConfig {
    /// Memory limit in bytes for received requests and unsent responses. It is fixed because a container's limit is
    /// not visible from inside, and all replicas should reject requests at the same point.
    pub memory: u64,
    /// How long a client may stall while sending a request or reading a response.
    pub stall_timeout: Duration,
    /// Whether, without a leader, clients that do not specify a read consistency get stale reads.
    pub stale_reads: bool,
}

impl Default for CallsConfig {
    fn default() -> Self {
        Self {
            memory: 1 << 30,
            stall_timeout: Duration::from_secs(30),
            stale_reads: true,
        }
    }
}
