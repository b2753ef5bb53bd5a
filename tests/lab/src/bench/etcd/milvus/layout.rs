//! The keys of Milvus with its own DataCoord: each segment has four fields, statistics and an index.

use prost::Message;
use quorate_rpc::proto::milvus::common::{IndexState, SegmentState};
use quorate_rpc::proto::milvus::data::{Binlog, FieldBinlog, SegmentInfo};
use quorate_rpc::proto::milvus::msg::MsgPosition;

/// Milvus's IDs and timestamps are about this large.
const FIRST_ID: i64 = 470_000_000_000_000_000;
const ROWS: i64 = 100_000;
/// With 800,000 segments, the binlogs of each collection fill a page of a listing.
const COLLECTIONS: u32 = 32;
/// Keys per segment.
pub(super) const KEYS: u64 = 7;
const ROOT: &str = "by-dev/meta";

/// The fields of `milvus.proto.etcd.CollectionInfo` that matter here.
#[derive(Message)]
struct CollectionInfo {
    #[prost(int64, tag = "1")]
    id: i64,
}

/// The same for `milvus.proto.index.SegmentIndex`.
#[derive(Message)]
struct SegmentIndex {
    #[prost(int64, tag = "1")]
    collection_id: i64,
    #[prost(int64, tag = "2")]
    partition_id: i64,
    #[prost(int64, tag = "3")]
    segment_id: i64,
    #[prost(int64, tag = "6")]
    build_id: i64,
    #[prost(int32, tag = "9")]
    state: i32,
    #[prost(string, repeated, tag = "11")]
    files: Vec<String>,
}

/// The prefixes that a starting coordinator lists. Together they have [`KEYS`] keys of each segment.
pub(super) fn listed_prefixes() -> Vec<String> {
    let of_collections = ["s", "binlog", "statslog", "deltalog"]
        .into_iter()
        .flat_map(|table| {
            let ids = (0..COLLECTIONS).map(|number| FIRST_ID + i64::from(number));
            ids.map(move |id| format!("{ROOT}/datacoord-meta/{table}/{id}/"))
        });
    std::iter::once(format!("{ROOT}/segment-index/"))
        .chain(of_collections)
        .collect()
}

/// The keys and values of one segment, and of its collection if it is the first one there.
pub(super) fn segment_keys(number: u32) -> Vec<(String, Vec<u8>)> {
    let collection_id = FIRST_ID + i64::from(number % COLLECTIONS);
    let (partition_id, id) = (collection_id + 1000, FIRST_ID + 10_000 + i64::from(number));
    let (name, timestamp) = (
        format!("{collection_id}/{partition_id}/{id}"),
        id.unsigned_abs(),
    );
    let channel = format!("by-dev-rootcoord-dml_0_{collection_id}v0");
    let position = MsgPosition {
        channel_name: channel.clone(),
        msg_id: id.to_le_bytes().into(),
        msg_group: format!("by-dev-dataNode-1-{channel}"),
        timestamp,
    };
    let segment = SegmentInfo {
        id,
        collection_id,
        partition_id,
        insert_channel: channel,
        num_of_rows: ROWS,
        state: SegmentState::Flushed.into(),
        start_position: Some(position.clone()),
        dml_position: Some(position),
        compaction_from: vec![id - (1 << 40), id - (2 << 40)],
        ..SegmentInfo::default()
    };
    let build = SegmentIndex {
        collection_id,
        partition_id,
        segment_id: id,
        build_id: id,
        state: IndexState::Finished.into(),
        files: vec!["HNSW".to_owned()],
    };
    let mut keys = vec![
        (
            format!("{ROOT}/datacoord-meta/s/{name}"),
            segment.encode_to_vec(),
        ),
        (
            format!("{ROOT}/segment-index/{name}/{id}"),
            build.encode_to_vec(),
        ),
    ];
    for (table, field_id) in [
        ("binlog", 0),
        ("binlog", 1),
        ("binlog", 100),
        ("binlog", 101),
        ("statslog", 100),
    ] {
        let binlogs = vec![Binlog {
            entries_num: ROWS,
            timestamp_from: timestamp,
            timestamp_to: timestamp,
            log_size: 1 << 20,
            log_id: id,
            ..Binlog::default()
        }];
        let logs = FieldBinlog { field_id, binlogs };
        keys.push((
            format!("{ROOT}/datacoord-meta/{table}/{name}/{field_id}"),
            logs.encode_to_vec(),
        ));
    }
    if number < COLLECTIONS {
        let key = format!("{ROOT}/root-coord/database/collection-info/1/{collection_id}");
        keys.push((key, CollectionInfo { id: collection_id }.encode_to_vec()));
    }
    keys
}
