//! Alarms: problems that need an operator's attention even though the replica is still serving.
//!
//! To add an alarm, add a variant, its name, and a row under "Alarms" in `docs/monitoring.md`. The code that detects
//! the problem calls [`Alarms::set`]; status, health endpoints and metrics then report it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// What is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    /// The disk below the data folder is nearly full.
    DiskLow,
    /// Syncs of the log take too long.
    DiskSlow,
    /// Writes are refused, cluster-wide: a majority has no room.
    ReadOnly,
    /// The object store does not answer this replica.
    ObjectStore,
    /// It is not known which cluster the objects in the store belong to.
    StoreUnclaimed,
    /// The object store belongs to another cluster.
    StoreForeign,
    /// The cluster's files are not in the object store that this replica was given.
    StoreElsewhere,
    /// Files of live segments are missing from the object store, or truncated.
    FilesMissing,
    /// The backup lacks writes that are no longer recent.
    BackupBehind,
    /// This replica belongs to no cluster, and its backup target has the backup of one or cannot be listed.
    BackupFound,
    /// This replica could not continue the cluster's backup as the leader.
    BackupTarget,
    /// The target also has the backup of a cluster that this one does not replace.
    BackupForeign,
    /// The last test restore failed.
    BackupUnverified,
    /// Too few data nodes take work.
    FewDataNodes,
    /// Data nodes are much slower than others, or than before.
    SlowDataNodes,
    /// Most data nodes write much slower to the object store than before.
    SlowObjectStore,
    /// The replicas' clocks differ, or jumped.
    Clock,
    /// A certificate ends soon or has ended, or new ones cannot be used.
    Certificate,
    /// The members know this replica by other addresses than its own.
    AddressChanged,
    /// This replica cannot send requests to the leader, or a member's address or certificate is wrong.
    PeerUnreachable,
    /// The round trip to a voter is too long for the election timeout.
    NetworkSlow,
    /// Settings that were reloaded are wrong.
    Settings,
    /// The replicas have different values for a setting that should be equal.
    SettingsDiffer,
    /// This cluster is to be the DataCoord of a Milvus, and something is in the way.
    Milvus,
    /// None of Milvus's data nodes can take a channel.
    ChannelStuck,
    /// One of Milvus's data nodes has a channel, and reports no time ticks for it.
    NoTimeTicks,
    /// Milvus's index nodes do not build an index.
    IndexStuck,
    /// A background task panicked not long ago.
    Task,
}

impl Alarm {
    /// All alarms.
    pub const ALL: [Self; 28] = [
        Self::DiskLow,
        Self::DiskSlow,
        Self::ReadOnly,
        Self::ObjectStore,
        Self::StoreUnclaimed,
        Self::StoreForeign,
        Self::StoreElsewhere,
        Self::FilesMissing,
        Self::BackupBehind,
        Self::BackupFound,
        Self::BackupTarget,
        Self::BackupForeign,
        Self::BackupUnverified,
        Self::FewDataNodes,
        Self::SlowDataNodes,
        Self::SlowObjectStore,
        Self::Clock,
        Self::Certificate,
        Self::AddressChanged,
        Self::PeerUnreachable,
        Self::NetworkSlow,
        Self::Settings,
        Self::SettingsDiffer,
        Self::Milvus,
        Self::ChannelStuck,
        Self::NoTimeTicks,
        Self::IndexStuck,
        Self::Task,
    ];

    /// Whether the alarm is about the whole cluster, and not about the replica that shows it.
    pub fn is_of_cluster(self) -> bool {
        matches!(
            self,
            Self::ReadOnly
                | Self::StoreUnclaimed
                | Self::StoreForeign
                | Self::FilesMissing
                | Self::BackupBehind
                | Self::BackupForeign
                | Self::BackupUnverified
                | Self::FewDataNodes
                | Self::SlowDataNodes
                | Self::SlowObjectStore
                | Self::Clock
                | Self::SettingsDiffer
                | Self::Milvus
                | Self::ChannelStuck
                | Self::NoTimeTicks
                | Self::IndexStuck
        )
    }

    /// The name that people, scripts and metrics see.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskLow => "disk-low",
            Self::DiskSlow => "disk-slow",
            Self::ReadOnly => "read-only",
            Self::ObjectStore => "object-store",
            Self::StoreUnclaimed => "object-store-unclaimed",
            Self::StoreForeign => "object-store-foreign",
            Self::StoreElsewhere => "object-store-elsewhere",
            Self::FewDataNodes => "few-data-nodes",
            Self::SlowDataNodes => "slow-data-nodes",
            Self::SlowObjectStore => "object-store-slow",
            Self::Clock => "clock",
            Self::Certificate => "certificate",
            Self::AddressChanged => "address-changed",
            Self::PeerUnreachable => "peer-unreachable",
            Self::NetworkSlow => "network-slow",
            Self::Settings => "settings",
            Self::SettingsDiffer => "settings-differ",
            Self::Milvus => "milvus",
            Self::ChannelStuck => "channel-stuck",
            Self::NoTimeTicks => "no-time-ticks",
            Self::IndexStuck => "index-stuck",
            Self::FilesMissing => "files-missing",
            Self::BackupBehind => "backup-behind",
            Self::BackupFound => "backup-found",
            Self::BackupTarget => "backup-target",
            Self::BackupForeign => "backup-foreign",
            Self::BackupUnverified => "backup-unverified",
            Self::Task => "task",
        }
    }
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
