//! The coordinator's settings. The server fills them from the settings file.

mod gc;
mod work;

use std::time::Duration;

use quorate_backup::BackupSettings;
use quorate_etcd_server::EtcdSettings;
use quorate_leadership::LeadershipSettings;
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
    /// The backup.
    pub backup: BackupSettings,
    /// The etcd server.
    pub etcd: EtcdSettings,
    /// Whether this cluster is Milvus's DataCoord.
    pub mode: Mode,
    /// Time between two comparisons of all rows with the other replicas.
    pub compare_interval: Duration,
    /// How often the leader checks that its lease still runs.
    pub lease_check_interval: Duration,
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

    pub(crate) fn leadership(&self) -> LeadershipSettings {
        LeadershipSettings {
            proposals_max: self.policy.proposals_max,
            propose_timeout: self.policy.propose_timeout,
            clock_window: self.policy.clock_window,
            clock_confirm: self.policy.clock_confirm,
            id_window: self.policy.id_window,
            lease_check_interval: self.lease_check_interval,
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
    /// How far ahead timestamps are reserved on the log.
    pub clock_window: Duration,
    /// How long the clocks must show a jump before it counts as time (`quorate.clock.confirmTime`).
    pub clock_confirm: Duration,
    /// Ids reserved on the log at a time.
    pub id_window: u64,
    /// Commands that may wait to be proposed; more are rejected.
    pub proposals_max: usize,
    /// How long a request waits for its command to be applied.
    pub propose_timeout: Duration,
    /// How long request tokens are remembered.
    pub token_ttl: Duration,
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
            clock_window: Duration::from_millis(500),
            clock_confirm: Duration::from_secs(3600),
            id_window: 10_000,
            proposals_max: 8192,
            propose_timeout: Duration::from_secs(5),
            token_ttl: Duration::from_secs(600),
            compaction: CompactionConfig::default(),
            work: WorkConfig::default(),
            gc: GcConfig::default(),
        }
    }
}
