//! The DataCoord's settings. The server fills them from the configuration file.

mod gc;
mod work;

use std::time::Duration;

use quorate_meta::plan;
use quorate_objects::ObjectStoreConfig;

use crate::milvus::Mode;

pub use gc::GcConfig;
pub use work::{CompactionConfig, WorkConfig};

/// All settings of the DataCoord.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Segments, flushes, channels, and jobs of data nodes.
    pub policy: LeaderPolicy,
    /// Where the data nodes' files are, for garbage collection.
    pub object_store: ObjectStoreConfig,
    /// Whether this cluster is Milvus's DataCoord.
    pub mode: Mode,
    /// The roles of client certificates, in the form sent to data nodes. Empty if clients need no certificate.
    pub certificate_roles: String,
    /// This replica's DataCoord port. With `None`, Milvus uses the client port.
    pub datacoord_port: Option<u16>,
}

impl Settings {
    /// The address at which Milvus reaches the replica that has `client_addr`.
    pub fn datacoord_address(&self, client_addr: &str) -> String {
        match (self.datacoord_port, client_addr.rsplit_once(':')) {
            (Some(port), Some((host, _))) => format!("{host}:{port}"),
            _ => client_addr.to_owned(),
        }
    }

    /// The address to publish in the DataCoord's session while this replica is the leader.
    pub(crate) fn session_address(&self, client_addr: &str) -> String {
        match self.mode.milvus().map(|milvus| &milvus.datacoord_address) {
            Some(address) if !address.is_empty() => address.clone(),
            _ => self.datacoord_address(client_addr),
        }
    }
}

/// The settings that govern the leader's decisions.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaderPolicy {
    /// Settings of the planners.
    pub plan: plan::PlanPolicy,
    /// How long a grant is valid (`segment.assignmentExpiration`).
    pub assignment_expiration: Duration,
    /// The minimum interval between two flush requests for a segment (`segmentFlushInterval`).
    pub flush_interval: Duration,
    /// Period at which channel states are advanced (`channel.checkInterval`).
    pub channel_check_interval: Duration,
    /// Time a watch or release may go without progress (`channel.watchTimeoutInterval`).
    pub channel_watch_timeout: Duration,
    /// The timeout of one channel operation RPC (`channel.notifyChannelOperationTimeout`).
    pub channel_notify_timeout: Duration,
    /// The duration of a data node's lease.
    pub node_lease: Duration,
    /// How often data nodes renew their leases.
    pub node_heartbeat: Duration,
    /// Compaction settings.
    pub compaction: CompactionConfig,
    /// Settings for index builds, and for backoff after failures.
    pub work: WorkConfig,
    /// Garbage collection settings.
    pub gc: GcConfig,
}

impl Default for LeaderPolicy {
    fn default() -> Self {
        Self {
            plan: plan::PlanPolicy::default(),
            assignment_expiration: Duration::from_millis(2000),
            flush_interval: Duration::from_secs(2),
            channel_check_interval: Duration::from_secs(1),
            channel_watch_timeout: Duration::from_secs(120),
            channel_notify_timeout: Duration::from_secs(5),
            node_lease: Duration::from_secs(5),
            node_heartbeat: Duration::from_secs(1),
            compaction: CompactionConfig::default(),
            work: WorkConfig::default(),
            gc: GcConfig::default(),
        }
    }
}
