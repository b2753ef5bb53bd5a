//! Alarms: problems that need an operator's attention even though the replica is still serving.
//!
//! To add an alarm, add a row below and describe it in `docs/troubleshooting.md`. The code that detects the problem
//! calls [`Alarms::set`]; status, health endpoints and metrics then report it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// What an alarm is about.
#[derive(PartialEq)]
enum Subject {
    /// The replica that raises the alarm.
    Replica,
    /// The whole cluster.
    Cluster,
}

macro_rules! alarms {
    ($($(#[$doc:meta])* $alarm:ident = $name:literal, $subject:ident;)*) => {
        /// A kind of problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Alarm {
            $($(#[$doc])* $alarm),*
        }

        impl Alarm {
            /// All alarms.
            pub const ALL: &[Self] = &[$(Self::$alarm),*];

            /// The name in the status, in metrics and in events.
            pub fn name(self) -> &'static str {
                match self { $(Self::$alarm => $name),* }
            }

            /// Whether the alarm concerns the whole cluster rather than the replica that raises it.
            pub fn is_of_cluster(self) -> bool {
                match self { $(Self::$alarm => Subject::$subject == Subject::Cluster),* }
            }
        }
    };
}

alarms! {
    /// The disk that holds the data directory is nearly full.
    DiskLow = "disk-low", Replica;
    /// WAL syncs take too long.
    DiskSlow = "disk-slow", Replica;
    /// The cluster rejects writes because no majority of the voters has enough disk space.
    ReadOnly = "read-only", Cluster;
    /// A quota of etcd keys rejects writes.
    QuotaFull = "quota-full", Cluster;
    /// A quota of etcd keys is nearly full.
    QuotaLow = "quota-low", Cluster;
    /// This replica cannot reach the object store.
    ObjectStore = "object-store", Replica;
    /// The cluster that owns the objects in the object store is unknown.
    StoreUnclaimed = "object-store-unclaimed", Cluster;
    /// The object store belongs to another cluster.
    StoreForeign = "object-store-foreign", Cluster;
    /// The cluster's files are not in the object store that is configured on this replica.
    StoreElsewhere = "object-store-elsewhere", Replica;
    /// Files of live segments are missing from the object store, or truncated.
    FilesMissing = "files-missing", Cluster;
    /// The backup lags too far behind the cluster's writes.
    BackupBehind = "backup-behind", Cluster;
    /// This replica is in no cluster, and its backup target contains a backup or cannot be listed.
    BackupFound = "backup-found", Replica;
    /// This replica would be unable to continue the backup if it became the leader.
    BackupTarget = "backup-target", Replica;
    /// The backup target also contains the backup of an unrelated cluster.
    BackupForeign = "backup-foreign", Cluster;
    /// The last test restore failed.
    BackupUnverified = "backup-unverified", Cluster;
    /// Too few data nodes accept work.
    FewDataNodes = "few-data-nodes", Cluster;
    /// Some data nodes are much slower than the others, or than they used to be.
    SlowDataNodes = "slow-data-nodes", Cluster;
    /// Most data nodes write to the object store much more slowly than they used to.
    SlowObjectStore = "object-store-slow", Cluster;
    /// The replicas' clocks disagree or have jumped.
    Clock = "clock", Cluster;
    /// A certificate expires soon or has expired, or a new certificate cannot be used.
    Certificate = "certificate", Replica;
    /// This replica's addresses differ from those in the member list.
    AddressChanged = "address-changed", Replica;
    /// Another replica has a different state at the same log index, or leads another history.
    StateDiffers = "state-differs", Replica;
    /// This replica cannot send requests to the leader, or a member's address or certificate is wrong.
    PeerUnreachable = "peer-unreachable", Replica;
    /// A member has lost its data, and is not replaced automatically.
    ReplacementStopped = "replacement-stopped", Cluster;
    /// A member that was added or moved has not started at its address, or has not caught up.
    MemberPending = "member-pending", Cluster;
    /// The round trip to a voter is too long for the election timeout.
    NetworkSlow = "network-slow", Replica;
    /// The reloaded settings are invalid.
    Settings = "settings", Replica;
    /// The replicas have different values for a setting that should be equal.
    SettingsDiffer = "settings-differ", Cluster;
    /// This cluster is configured as Milvus's DataCoord, but cannot take that role.
    Milvus = "milvus", Cluster;
    /// A channel cannot be assigned to any of Milvus's data nodes.
    ChannelStuck = "channel-stuck", Cluster;
    /// A Milvus data node reports no time ticks for a channel that it is assigned.
    NoTimeTicks = "no-time-ticks", Cluster;
    /// An index build makes no progress on Milvus's index nodes.
    IndexStuck = "index-stuck", Cluster;
    /// A background task panicked recently.
    Task = "task", Replica;
}

/// The active alarms, each with its message.
#[derive(Debug, Default)]
pub struct Alarms(Mutex<BTreeMap<Alarm, String>>);

impl Alarms {
    /// Raises an alarm with a message, or clears it if `text` is `None`. Each transition is logged once.
    pub fn set(&self, alarm: Alarm, text: Option<String>) {
        let mut active = self.0.lock();
        match text {
            Some(text) => {
                if !active.contains_key(&alarm) {
                    tracing::warn!("{}: {text}", alarm.name());
                }
                active.insert(alarm, text);
            }
            None => {
                if active.remove(&alarm).is_some() {
                    tracing::info!("alarm {} cleared", alarm.name());
                }
            }
        }
    }

    /// Returns the active alarms with their messages.
    pub fn on(&self) -> Vec<(Alarm, String)> {
        let map = self.0.lock();
        map.iter()
            .map(|(alarm, text)| (*alarm, text.clone()))
            .collect()
    }
}
