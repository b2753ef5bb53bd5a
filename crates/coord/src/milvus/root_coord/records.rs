//! Reads RootCoord's collection records from its etcd keys. RootCoord does not notify its DataCoord of a rename, an
//! alias, a dropped partition, or the properties of a new collection.

use std::collections::BTreeMap;

use prost::Message;
use quorate_etcd_server::EtcdResult;
use quorate_meta::decide::limits::PARTITIONS_MAX;
use quorate_meta::model::milvus_name::DEFAULT_DATABASE;
use quorate_meta::pb;
use quorate_rpc::proto::milvus::common::KeyValuePair;

use crate::coordinator::Coordinator;
use crate::milvus::messages::{
    AliasInfo, CREATING, CollectionInfo, DELETED, DatabaseInfo, PartitionInfo,
};
use crate::milvus::properties::is_auto_compaction_disabled;
use crate::milvus::{MilvusKeys, PrefixCopy, table};

/// The ids of the default database: 0 in records from before there were databases.
const DEFAULT_DATABASE_IDS: [i64; 2] = [0, 1];

/// What RootCoord has stored about one collection.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    /// It is being created, or is in use.
    Live {
        /// The command that copies its names and partitions.
        sync: pb::SyncCollection,
        /// All its properties.
        properties: Vec<KeyValuePair>,
    },
    /// A user has dropped it.
    Dropped,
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
        let infos = self.collections.iter().flat_map(messages::<CollectionInfo>);
        let infos: BTreeMap<i64, CollectionInfo> = infos.map(|info| (info.id, info)).collect();
        let record = |info: CollectionInfo| {
            if info.state > CREATING {
                return Some(Record::Dropped);
            }
            let mut aliases = aliases.remove(&info.id).unwrap_or_default();
            aliases.sort_unstable();
            aliases.dedup();
            let mut partitions = partitions.remove(&info.id).unwrap_or_default();
            partitions.truncate(PARTITIONS_MAX);
            let milvus = Some(pb::MilvusCollection {
                database: databases.get(&info.db_id)?.clone(),
                name: info.schema?.name,
                aliases,
                auto_compaction_disabled: is_auto_compaction_disabled(&info.properties),
            });
            let sync = pb::SyncCollection {
                id: info.id,
                milvus,
                partitions,
            };
            Some(Record::Live {
                sync,
                properties: info.properties,
            })
        };
        let (ids, infos): (Vec<i64>, Vec<CollectionInfo>) = infos.into_iter().unzip();
        let records = ids.into_iter().zip(infos.into_iter().map(record));
        records
            .filter_map(|(id, record)| Some((id, record?)))
            .collect()
    }
}

/// The values of a table, without those that are deleted or cannot be read.
fn messages<M: Message + Default>(table: &PrefixCopy) -> impl Iterator<Item = M> {
    let live = table.keys().iter().filter(|kv| kv.value != DELETED);
    live.filter_map(|kv| M::decode(&kv.value[..]).ok())
}
