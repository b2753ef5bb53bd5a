//! Reads RootCoord's collection records from its etcd keys. RootCoord does not notify its DataCoord of a rename, an
//! alias, a dropped partition, or the properties of a new collection.

use std::collections::BTreeMap;

use prost::Message;
use quorate_etcd::KeyValue;
use quorate_etcd_server::EtcdResult;
use quorate_meta::decide::limits::PARTITIONS_MAX;
use quorate_meta::model::milvus_name::DEFAULT_DATABASE;
use quorate_meta::pb;
use quorate_meta::plan::milvus_properties::Properties;

use crate::coordinator::Coordinator;
use crate::milvus::messages::{
    AliasInfo, CREATING, CollectionInfo, DELETED, DROPPING, DatabaseInfo, PartitionInfo,
};
use crate::milvus::properties::properties_in;
use crate::milvus::{MilvusKeys, PrefixCopy, table};

/// The ids of the default database: 0 in records from before there were databases.
const DEFAULT_DATABASE_IDS: [i64; 2] = [0, 1];

/// What RootCoord has stored about one collection.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    /// It is being created, or is in use.
    Live(Box<LiveRecord>),
    /// A user has dropped it.
    Dropped,
}

/// The record of a collection that is not dropped.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LiveRecord {
    pub key: String,
    /// The revision at which the key was last written.
    pub revision: i64,
    /// The command that copies its names and partitions.
    pub sync: pb::SyncCollection,
    /// Its properties before the last alteration.
    pub properties: Properties,
}

/// The records of all collections, as they were read last.
pub(crate) struct Records {
    databases: PrefixCopy,
    /// A collection can be in both. Then the second one counts.
    collections: [PrefixCopy; 2],
    aliases: [PrefixCopy; 2],
    partitions: PrefixCopy,
    /// Some keys were read that `by_id` does not reflect yet.
    is_behind: bool,
    by_id: BTreeMap<i64, Record>,
}

impl Records {
    /// No records yet.
    pub fn new(coordinator: &Coordinator, keys: &MilvusKeys) -> Self {
        let copy = |table| PrefixCopy::new(coordinator, keys.below(table), false);
        Self {
            databases: copy(table::DATABASES),
            collections: [table::EARLY_COLLECTIONS, table::COLLECTIONS].map(copy),
            aliases: [table::EARLY_ALIASES, table::ALIASES].map(copy),
            partitions: copy(table::PARTITIONS),
            is_behind: false,
            by_id: BTreeMap::new(),
        }
    }

    /// Reads all records once.
    ///
    /// # Errors
    /// The keys cannot be read now.
    pub async fn read(coordinator: &Coordinator) -> EtcdResult<Self> {
        let mut records = Self::new(
            coordinator,
            &MilvusKeys::new(coordinator.settings().mode.root_path()),
        );
        records.refresh(coordinator).await?;
        Ok(records)
    }

    /// Reads the tables that have changed. Returns whether any has.
    ///
    /// # Errors
    /// The keys cannot be read now. The records stay as they were.
    pub async fn refresh(&mut self, coordinator: &Coordinator) -> EtcdResult<bool> {
        let tables = self.collections.iter_mut().chain(&mut self.aliases);
        let tables: Vec<&mut PrefixCopy> = tables
            .chain([&mut self.partitions, &mut self.databases])
            .collect();
        for table in tables {
            self.is_behind |= table.refresh(coordinator).await?;
        }
        let has_changed = std::mem::take(&mut self.is_behind);
        if has_changed {
            self.by_id = self.decode();
        }
        Ok(has_changed)
    }

    /// The record of a collection, if there is one that can be read.
    pub fn get(&self, collection: i64) -> Option<&Record> {
        self.by_id.get(&collection)
    }

    /// The same, unless the collection is dropped.
    pub fn live(&self, collection: i64) -> Option<&LiveRecord> {
        match self.get(collection)? {
            Record::Live(record) => Some(record),
            Record::Dropped => None,
        }
    }

    /// The records of all collections that are not dropped, with their IDs.
    pub fn all_live(&self) -> Vec<(i64, &LiveRecord)> {
        self.by_id
            .keys()
            .filter_map(|&id| Some((id, self.live(id)?)))
            .collect()
    }

    fn decode(&self) -> BTreeMap<i64, Record> {
        let defaults = DEFAULT_DATABASE_IDS.map(|id| (id, DEFAULT_DATABASE.to_owned()));
        let mut databases = BTreeMap::from(defaults);
        databases.extend(messages::<DatabaseInfo>(&self.databases).map(|it| (it.id, it.name)));
        let mut aliases: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        let all = self.aliases.iter().flat_map(messages::<AliasInfo>);
        for alias in all.filter(|alias| alias.state <= CREATING) {
            aliases
                .entry(alias.collection_id)
                .or_default()
                .push(alias.alias_name);
        }
        let mut partitions: BTreeMap<i64, Vec<pb::PartitionRow>> = BTreeMap::new();
        for partition in
            messages::<PartitionInfo>(&self.partitions).filter(|it| it.state <= CREATING)
        {
            partitions
                .entry(partition.collection_id)
                .or_default()
                .push(pb::PartitionRow {
                    id: partition.partition_id,
                    name: partition.partition_name,
                    created_at: partition.partition_created_timestamp,
                    ..Default::default()
                });
        }
        let mut dropped: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        for (collection, partition) in self.partitions.keys().iter().filter_map(dropped_partition) {
            dropped.entry(collection).or_default().push(partition);
        }
        let keys = self.collections.iter().flat_map(PrefixCopy::keys);
        let infos = keys.filter_map(|kv| Some((message::<CollectionInfo>(kv)?, kv)));
        let infos: BTreeMap<i64, _> = infos.map(|(info, kv)| (info.id, (info, kv))).collect();
        let mut record = |info: CollectionInfo, kv: &KeyValue| {
            if info.state > CREATING {
                return Some(Record::Dropped);
            }
            let mut aliases = aliases.remove(&info.id).unwrap_or_default();
            aliases.sort_unstable();
            aliases.dedup();
            let mut partitions = partitions.remove(&info.id).unwrap_or_default();
            partitions.truncate(PARTITIONS_MAX);
            let properties = properties_in(&info.properties);
            let milvus = Some(pb::MilvusCollection {
                database: databases.get(&info.db_id)?.clone(),
                name: info.schema?.name,
                aliases,
                auto_compaction_disabled: properties.disable_auto_compaction(),
            });
            let sync = pb::SyncCollection {
                id: info.id,
                milvus,
                partitions,
                dropped_partition_ids: dropped.remove(&info.id).unwrap_or_default(),
            };
            Some(Record::Live(Box::new(LiveRecord {
                key: String::from_utf8_lossy(&kv.key).into_owned(),
                revision: kv.mod_revision,
                sync,
                properties,
            })))
        };
        infos
            .into_iter()
            .filter_map(|(id, (info, kv))| Some((id, record(info, kv)?)))
            .collect()
    }
}

/// The collection and partition of a key that records a drop. A missing or corrupt key is no evidence of one.
fn dropped_partition(kv: &KeyValue) -> Option<(i64, i64)> {
    let mut ids = std::str::from_utf8(&kv.key)
        .ok()?
        .rsplit('/')
        .map(str::parse::<i64>);
    let (partition, collection) = (ids.next()?.ok()?, ids.next()?.ok()?);
    let is_dropping = |it: PartitionInfo| it.state == DROPPING && it.partition_id == partition;
    (kv.value == DELETED || message(kv).is_some_and(is_dropping)).then_some((collection, partition))
}

/// The value of a key, unless it is deleted or corrupt.
fn message<M: Message + Default>(kv: &KeyValue) -> Option<M> {
    M::decode(&kv.value[..])
        .ok()
        .filter(|_| kv.value != DELETED)
}

fn messages<M: Message + Default>(table: &PrefixCopy) -> impl Iterator<Item = M> {
    table.keys().iter().filter_map(message)
}
