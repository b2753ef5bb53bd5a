//! The keys of Milvus with its own DataCoord: each segment has four fields, statistics and an index.

use prost::Message;
use quorate_rpc::proto::milvus::common::{IndexState, SegmentState};
use quorate_rpc::proto::milvus::data::{
    Binlog, ChannelWatchInfo, FieldBinlog, SegmentInfo, VchannelInfo,
};
use quorate_rpc::proto::milvus::etcd::{
    CollectionInfo, DatabaseInfo, DatabaseState, PartitionInfo,
};
use quorate_rpc::proto::milvus::index::{FieldIndex, IndexInfo, SegmentIndex};
use quorate_rpc::proto::milvus::msg::MsgPosition;
use quorate_rpc::proto::milvus::schema::{CollectionSchema, DataType, FieldSchema};

/// Milvus's IDs and timestamps are about this large.
const FIRST_ID: i64 = 470_000_000_000_000_000;
const ROWS: i64 = 100_000;
/// With 800,000 segments, the binlogs of each collection fill a page of a listing.
const COLLECTIONS: u32 = 32;
/// Keys per segment.
pub(super) const KEYS: u64 = 7;
const ROOT: &str = "by-dev/meta";
const DATABASE_ID: i64 = 1;
const PRIMARY_KEY: i64 = 100;
const VECTOR: i64 = 101;
const FIELDS: [(i64, &str, DataType); 4] = [
    (0, "RowID", DataType::Int64),
    (1, "Timestamp", DataType::Int64),
    (PRIMARY_KEY, "id", DataType::Int64),
    (VECTOR, "vector", DataType::FloatVector),
];

/// Keys with their values.
pub(super) type Keys = Vec<(String, Vec<u8>)>;

fn entry(key: &str, value: &impl Message) -> (String, Vec<u8>) {
    (format!("{ROOT}/{key}"), value.encode_to_vec())
}

/// A collection with one partition, one index and one channel.
struct Collection {
    id: i64,
    partition_id: i64,
    index_id: i64,
    channel: String,
}

impl Collection {
    fn new(number: u32) -> Self {
        let id = FIRST_ID + i64::from(number);
        Self {
            id,
            partition_id: id + 1000,
            index_id: id + 2000,
            channel: format!("by-dev-rootcoord-dml_0_{id}v0"),
        }
    }

    fn position(&self, id: i64) -> MsgPosition {
        MsgPosition {
            channel_name: self.channel.clone(),
            msg_id: id.to_le_bytes().into(),
            msg_group: format!("by-dev-dataNode-1-{}", self.channel),
            timestamp: id.unsigned_abs(),
        }
    }

    fn root_coord_keys(&self) -> Keys {
        let (id, partition_id) = (self.id, self.partition_id);
        let info = CollectionInfo {
            id,
            db_id: DATABASE_ID,
            schema: Some(CollectionSchema {
                name: format!("collection_{id}"),
                ..CollectionSchema::default()
            }),
            virtual_channel_names: vec![self.channel.clone()],
            ..CollectionInfo::default()
        };
        let partition = PartitionInfo {
            collection_id: id,
            partition_id,
            partition_name: "_default".to_owned(),
            ..PartitionInfo::default()
        };
        let mut keys = vec![
            entry(
                &format!("root-coord/database/collection-info/{DATABASE_ID}/{id}"),
                &info,
            ),
            entry(
                &format!("root-coord/partitions/{id}/{partition_id}"),
                &partition,
            ),
        ];
        keys.extend(FIELDS.map(|(field_id, name, data_type)| {
            let field = FieldSchema {
                field_id,
                name: name.to_owned(),
                is_primary_key: field_id == PRIMARY_KEY,
                data_type: data_type.into(),
                ..FieldSchema::default()
            };
            entry(&format!("root-coord/fields/{id}/{field_id}"), &field)
        }));
        keys
    }

    fn data_coord_keys(&self) -> Keys {
        let (id, index_id, channel) = (self.id, self.index_id, &self.channel);
        let index = FieldIndex {
            index_info: Some(IndexInfo {
                collection_id: id,
                field_id: VECTOR,
                index_name: "index".to_owned(),
                index_id,
                ..IndexInfo::default()
            }),
            ..FieldIndex::default()
        };
        let watch = ChannelWatchInfo {
            vchan: Some(VchannelInfo {
                collection_id: id,
                channel_name: channel.clone(),
                ..VchannelInfo::default()
            }),
            ..ChannelWatchInfo::default()
        };
        vec![
            entry(&format!("field-index/{id}/{index_id}"), &index),
            entry(&format!("channelwatch/1/{channel}"), &watch),
            entry(
                &format!("datacoord-meta/channel-cp/{channel}"),
                &self.position(id),
            ),
        ]
    }
}

/// The keys of the database, and those of each collection, without the segments.
pub(super) fn catalog_keys() -> impl Iterator<Item = Keys> {
    let database = DatabaseInfo {
        id: DATABASE_ID,
        name: "default".to_owned(),
        state: DatabaseState::DatabaseCreated.into(),
        ..DatabaseInfo::default()
    };
    let database = entry(
        &format!("root-coord/database/db-info/{DATABASE_ID}"),
        &database,
    );
    let collections = (0..COLLECTIONS).map(Collection::new);
    std::iter::once(vec![database])
        .chain(collections.map(|it| [it.root_coord_keys(), it.data_coord_keys()].concat()))
}

/// The prefixes that a starting coordinator lists. Together they have [`KEYS`] keys of each segment.
pub(super) fn listed_prefixes() -> Vec<String> {
    let of_collections = ["s", "binlog", "statslog", "deltalog"]
        .into_iter()
        .flat_map(|table| {
            let ids = (0..COLLECTIONS).map(|number| Collection::new(number).id);
            ids.map(move |id| format!("{ROOT}/datacoord-meta/{table}/{id}/"))
        });
    std::iter::once(format!("{ROOT}/segment-index/"))
        .chain(of_collections)
        .collect()
}

pub(super) fn segment_keys(number: u32) -> Keys {
    let collection = Collection::new(number % COLLECTIONS);
    let (collection_id, partition_id) = (collection.id, collection.partition_id);
    let id = FIRST_ID + 10_000 + i64::from(number);
    let name = format!("{collection_id}/{partition_id}/{id}");
    let segment = SegmentInfo {
        id,
        collection_id,
        partition_id,
        insert_channel: collection.channel.clone(),
        num_of_rows: ROWS,
        state: SegmentState::Flushed.into(),
        start_position: Some(collection.position(id)),
        dml_position: Some(collection.position(id)),
        compaction_from: vec![id - (1 << 40), id - (2 << 40)],
        ..SegmentInfo::default()
    };
    let build = SegmentIndex {
        collection_id,
        partition_id,
        segment_id: id,
        index_id: collection.index_id,
        build_id: id,
        state: IndexState::Finished.into(),
        index_file_keys: vec!["HNSW".to_owned()],
        ..SegmentIndex::default()
    };
    let mut keys = vec![
        entry(&format!("datacoord-meta/s/{name}"), &segment),
        entry(&format!("segment-index/{name}/{id}"), &build),
    ];
    let logs = FIELDS.map(|(field_id, ..)| ("binlog", field_id));
    for (table, field_id) in logs.into_iter().chain([("statslog", PRIMARY_KEY)]) {
        let binlogs = vec![Binlog {
            entries_num: ROWS,
            timestamp_from: id.unsigned_abs(),
            timestamp_to: id.unsigned_abs(),
            log_size: 1 << 20,
            log_id: id,
            ..Binlog::default()
        }];
        let key = format!("datacoord-meta/{table}/{name}/{field_id}");
        keys.push(entry(&key, &FieldBinlog { field_id, binlogs }));
    }
    keys
}
