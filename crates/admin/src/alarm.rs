//! Alarms: problems that need an operator's attention even though the replica is still serving.
//!
//! To add an alarm, add a row below and describe it in `docs/troubleshooting.md`. The code that detects the problem
//! calls [`Alarms::set`]; status, health endpoints and metrics then report it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// What an alarm is about.
#[derive(PartialEq)]
enum Subject {
    /// The replica that raises it.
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

            /// Whether the alarm is about the whole cluster, and not about the replica that raises it.
            pub fn is_of_cluster(self) -> bool {
                match self { $(Self::$alarm => Subject::$subject == Subject::Cluster),* }
            }
        }
    };
}

alarms! {
    /// The disk below the data folder is nearly full.
    DiskLow = "disk-low", Replica;
    /// Syncs of the log take too long.
    DiskSlow = "disk-slow", Replica;
    /// Writes are refused, cluster-wide: a majority has no room.
    ReadOnly = "read-only", Cluster;
    /// The object store does not answer this replica.
    ObjectStore = "object-store", Replica;
    /// It is not known which cluster the objects in the store belong to.
    StoreUnclaimed = "object-store-unclaimed", Cluster;
    /// The object store belongs to another cluster.
    StoreForeign = "object-store-foreign", Cluster;
    /// The cluster's files are not in the object store that this replica was given.
    StoreElsewhere = "object-store-elsewhere", Replica;
    /// Files of live segments are missing from the object store, or truncated.
    FilesMissing = "files-missing", Cluster;
    /// The backup lacks writes that are no longer recent.
    BackupBehind = "backup-behind", Cluster;
    /// This replica belongs to no cluster, and its backup target has the backup of one or cannot be listed.
    BackupFound = "backup-found", Replica;
    /// This replica could not continue the cluster's backup as the leader.
    BackupTarget = "backup-target", Replica;
    /// The target also has the backup of a cluster that this one does not replace.
    BackupForeign = "backup-foreign", Cluster;
    /// The last test restore failed.
    BackupUnverified = "backup-unverified", Cluster;
    /// Too few data nodes take work.
    FewDataNodes = "few-data-nodes", Cluster;
    /// Data nodes are much slower than others, or than before.
    SlowDataNodes = "slow-data-nodes", Cluster;
    /// Most data nodes write much slower to the object store than before.
    SlowObjectStore = "object-store-slow", Cluster;
    /// The replicas' clocks differ, or jumped.
    Clock = "clock", Cluster;
    /// A certificate ends soon or has ended, or new ones cannot be used.
    Certificate = "certificate", Replica;
    /// The members know this replica by other addresses than its own.
    AddressChanged = "address-changed", Replica;
    /// This replica cannot send requests to the leader, or a member's address or certificate is wrong.
    PeerUnreachable = "peer-unreachable", Replica;
    /// The round trip to a voter is too long for the election timeout.
    NetworkSlow = "network-slow", Replica;
    /// Settings that were reloaded are wrong.
    Settings = "settings", Replica;
    /// The replicas have different values for a setting that should be equal.
    SettingsDiffer = "settings-differ", Cluster;
    /// This cluster is to be the DataCoord of a Milvus, and something is in the way.
    Milvus = "milvus", Cluster;
    /// None of Milvus's data nodes can take a channel.
    ChannelStuck = "channel-stuck", Cluster;
    /// One of Milvus's data nodes has a channel, and reports no time ticks for it.
    NoTimeTicks = "no-time-ticks", Cluster;
    /// Milvus's index nodes do not build an index.
    IndexStuck = "index-stuck", Cluster;
    /// A background task panicked not long ago.
    Task = "task", Replica;
}

/// The alarms that are on, each with its text.
#[derive(Debug, Default)]
pub struct Alarms(Mutex<BTreeMap<Alarm, String>>);

impl Alarms {
    /// Switches an alarm on with a text, or off. Each of these changes is logged once.
    pub fn set(&self, alarm: Alarm, text: Option<String>) {
        let mut on = self.0.lock();
        match text {
            Some(text) => {
                if !on.contains_key(&alarm) {
                    tracing::warn!("{}: {text}", alarm.name());
                }
                on.insert(alarm, text);
            }
            None => {
                if on.remove(&alarm).is_some() {
                    tracing::info!("alarm {} cleared", alarm.name());
                }
            }
        }
    }

    /// The alarms that are on, with their texts.
    pub fn on(&self) -> Vec<(Alarm, String)> {
        let on = self.0.lock();
        on.iter()
            .map(|(alarm, text)| (*alarm, text.clone()))
            .collect()
    }
}
