//! Settings that limit client requests.

use std::time::Duration;

/// Lower bound of `quorate.calls.memory`. One connection may use at most half of the memory, and large responses are
/// sent in parts of up to 64 MiB.
pub(super) const MEMORY_MIN: u64 = 128 << 20;

/// Limits on client requests.
#[derive(Clone, Debug, PartialEq)]
pub struct CallsConfig {
    /// Memory limit in bytes for received requests and unsent responses. The default is lower in a small container.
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

impl CallsConfig {
    /// The memory limit that applies in a container with this much memory: the default shrinks to a quarter of it.
    pub(crate) fn memory_within(&self, container: Option<u64>) -> u64 {
        match container.filter(|_| self.memory == Self::default().memory) {
            Some(limit) => (limit / 4).clamp(MEMORY_MIN, self.memory),
            None => self.memory,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_follows_the_containers_limit() {
        let mib = |config: &CallsConfig, limit: u64| config.memory_within(Some(limit << 20)) >> 20;
        let default = CallsConfig::default();
        assert_eq!(
            [256, 2048, 16_384].map(|limit| mib(&default, limit)),
            [128, 512, 1024]
        );
        assert_eq!(default.memory_within(None), 1 << 30);
        assert_eq!(
            mib(
                &CallsConfig {
                    memory: 900 << 20,
                    ..default
                },
                1024
            ),
            900
        );
    }
}
