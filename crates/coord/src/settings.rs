//! The coordinator's settings. The server fills them from the settings file.

mod gc;
mod work;

use std::time::Duration;

use quorate_meta::plan;
use quorate_objects::ObjectStoreConfig;

use crate::milvus::Mode;

pub use gc::GcConfig;
pub use work::{CompactionConfig, WorkConfig};

/// All settings of the coordinator.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Segments, flushes, channels, and jobs of data nodes.
    pub policy: LeaderPolicy,
    /// Where the data nodes' files are, for garbage collection.
    pub object_store: ObjectStoreConfig,
    /// Whether this cluster is Milvus's DataCoord.
    pub mode: Mode,
    /// The roles of certificates, as data nodes get them; empty while callers need none.
    pub certificate_roles: String,
    /// This replica's DataCoord port; `None`: Milvus uses the client port.
    pub datacoord_port: Option<u16>,
}

impl Settings {
    /// Where Milvus reaches this replica, which has this client address.
    pub fn datacoord_address(&self, client_addr: &str) -> String {
        match (self.datacoord_port, client_addr.rsplit_once(':')) {
            (Some(port), Some((host, _))) => format!("{host}:{port}"),
            _ => client_addr.to_owned(),
        }
    }

    /// The address in the DataCoord's session while this replica leads.
    pub(crate) fn session_address(&self, client_addr: &str) -> String {
        match self.mode.milvus().map(|milvus| &milvus.datacoord_address) {
            Some(address) if !address.is_empty() => address.clone(),
            _ => self.datacoord_address(client_addr),
        }
    }
}

/// Settings by which the leader decides.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaderPolicy {
    /// Settings of the planners.
    pub plan: plan::PlanPolicy,
    /// Life of a grant (`segment.assignmentExpiration`).
    pub assignment_expiration: Duration,
    /// Least time between two flush dispatches of a segment (`segmentFlushInterval`).
    pub flush_interval: Duration,
    /// Period at which channel states are advanced (`channel.checkInterval`).
    pub channel_check_interval: Duration,
    /// Time a watch or release may go without progress (`channel.watchTimeoutInterval`).
    pub channel_watch_timeout: Duration,
    /// Deadline of one channel operation call (`channel.notifyChannelOperationTimeout`).
    pub channel_notify_timeout: Duration,
    /// Lease of a data node.
    pub node_lease: Duration,
    /// How often data nodes renew it.
    pub node_heartbeat: Duration,
    /// Compactions.
    pub compaction: CompactionConfig,
    /// Index builds, and pauses after failures.
    pub work: WorkConfig,
    /// Garbage collection.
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
