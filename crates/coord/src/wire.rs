//! Conversions between state records and Milvus's protobuf messages.

mod channel;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use quorate_meta::model::Segment;
use quorate_meta::state::files::{current_files, files_of_row};
use quorate_meta::state::key;
use quorate_meta::validation::path::log_path;
use quorate_meta::{SegmentId, State, pb};
use quorate_objects::COLUMN_STATS_FIELD;
use quorate_raft_store::ReadView;
use quorate_rpc::proto::milvus::schema::{CollectionSchema, DataType, FieldSchema};
use quorate_rpc::proto::milvus::{common, data, msg};
use quorate_rpc::proto::quorate::admin;

pub(crate) use channel::{schema_of, watch_info};

/// A stored position as Milvus's.
pub fn to_position(position: &pb::Position) -> msg::MsgPosition {
    msg::MsgPosition {
        channel_name: position.channel.clone(),
        msg_id: position.msg_id.to_vec(),
        msg_group: position.msg_group.clone(),
        timestamp: position.ts,
    }
}

/// Milvus's position as a stored one.
pub fn from_position(position: &msg::MsgPosition) -> pb::Position {
    pb::Position {
        channel: position.channel_name.clone(),
        msg_id: position.msg_id.clone().into(),
        msg_group: position.msg_group.clone(),
        ts: position.timestamp,
    }
}

/// The path of a log file.
pub fn path_of(segment: &Segment, file: &pb::BinlogRef) -> String {
    if file.path.is_empty() {
        log_path(segment, file)
    } else {
        file.path.clone()
    }
}

/// Reads the log files of a segment, by (kind, field, log id).
///
/// # Errors
/// The disk failed, or a row is damaged. Neither is mistaken for a missing row.
pub fn read_files(view: &dyn ReadView, id: SegmentId) -> std::io::Result<Vec<pb::BinlogRef>> {
    let mut files = Vec::new();
    let prefix = key::files_prefix(id);
    let mut failed = None;
    view.scan(
        &prefix,
        &key::prefix_end(&prefix),
        &mut |key, value| match files_of_row(key, value) {
            Ok(row) => {
                files.extend(row);
                ControlFlow::Continue(())
            }
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        },
    )?;
    if let Some(error) = failed {
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, error));
    }
    Ok(current_files(files))
}

pub(crate) fn to_field_binlogs(
    segment: &Segment,
    files: &[pb::BinlogRef],
    kind: pb::LogKind,
) -> Vec<data::FieldBinlog> {
    let mut fields: BTreeMap<i64, Vec<data::Binlog>> = BTreeMap::new();
    for file in files.iter().filter(|file| file.kind() == kind) {
        let log_path = path_of(segment, file);
        fields.entry(file.field_id).or_default().push(data::Binlog {
            entries_num: file.rows,
            timestamp_from: file.ts_from,
            timestamp_to: file.ts_to,
            log_path,
            log_size: file.log_size_bytes,
            log_id: file.log_id,
            memory_size: file.memory_size_bytes,
        });
    }
    fields
        .into_iter()
        .map(|(field_id, binlogs)| data::FieldBinlog { field_id, binlogs })
        .collect()
}

/// A segment as Milvus's `SegmentInfo`, with the given log files.
pub fn to_segment_info(
    state: &State,
    segment: &Segment,
    files: &[pb::BinlogRef],
) -> data::SegmentInfo {
    let of = |kind| to_field_binlogs(segment, files, kind);
    let position = |position: Option<pb::Position>| position.as_ref().map(to_position);
    let (column_statslogs, statslogs) = of(pb::LogKind::Stats)
        .into_iter()
        .partition(|field| field.field_id == COLUMN_STATS_FIELD);
    data::SegmentInfo {
        id: segment.id.0,
        collection_id: segment.collection.0,
        partition_id: segment.partition.0,
        insert_channel: segment.channel.to_string(),
        num_of_rows: segment.rows,
        state: state.effective_state(segment) as i32,
        max_row_num: segment.max_rows,
        last_expire_time: segment.last_expire.0,
        start_position: position(segment.start_position()),
        dml_position: position(segment.dml_position()),
        // Milvus counts nanoseconds here.
        dropped_at: state.dropped_at(segment).ms().saturating_mul(1_000_000),
        level: segment.level as i32,
        created_by_compaction: segment.compacted_from,
        compaction_from: state.parents_of(segment.id).iter().map(|id| id.0).collect(),
        compacted: segment.compacted,
        is_sorted: segment.is_sorted,
        is_importing: segment.is_importing,
        binlogs: of(pb::LogKind::Insert),
        statslogs,
        column_statslogs,
        deltalogs: of(pb::LogKind::Delta),
        bm25statslogs: of(pb::LogKind::Bm25),
        ..Default::default()
    }
}

/// A segment as operators see it.
pub fn to_listed_segment(
    state: &State,
    segment: &Segment,
    files: &[pb::BinlogRef],
) -> admin::Segment {
    admin::Segment {
        info: Some(to_segment_info(state, segment, files)),
        size_bytes: segment.size_bytes,
        files: segment.files,
        state: if state.is_indexed(segment) {
            "Indexed".into()
        } else {
            state.effective_state(segment).name().into()
        },
        seal_reason: pb::SealReason::try_from(i32::from(segment.seal_reason))
            .unwrap_or(pb::SealReason::None)
            .as_str_name()
            .trim_start_matches("SEAL_REASON_")
            .to_lowercase(),
        ..Default::default()
    }
}

/// The state of a segment on the wire.
pub fn to_state(state: &State, segment: &Segment) -> common::SegmentState {
    common::SegmentState::try_from(state.effective_state(segment) as i32)
        .unwrap_or(common::SegmentState::None)
}

/// A number among the parameters of a field.
pub(crate) fn type_param(field: &FieldSchema, name: &str) -> Option<u32> {
    let pair = field.type_params.iter().find(|pair| pair.key == name)?;
    pair.value.parse().ok()
}

/// Estimated bytes of a row (`docs/rules.md` §2.2); 0 = the schema says nothing.
pub fn row_size_bytes(schema: &CollectionSchema) -> u32 {
    let size = |field: &FieldSchema| {
        let dim = type_param(field, "dim").unwrap_or(0);
        match field.data_type() {
            DataType::Bool | DataType::Int8 => 1,
            DataType::Int16 => 2,
            DataType::Int32 | DataType::Float => 4,
            DataType::Int64 | DataType::Double => 8,
            DataType::VarChar | DataType::String => {
                type_param(field, "max_length").unwrap_or(256).min(256)
            }
            DataType::Array | DataType::Json | DataType::Geometry => 512,
            DataType::FloatVector => dim.saturating_mul(4),
            DataType::Float16Vector | DataType::BFloat16Vector => dim.saturating_mul(2),
            DataType::BinaryVector => dim / 8,
            DataType::SparseFloatVector => 1200,
            DataType::None => 0,
        }
    };
    schema.fields.iter().map(size).fold(0, u32::saturating_add)
}

#[cfg(test)]
mod tests {
    use quorate_rpc::proto::milvus::common::KeyValuePair;

    use super::*;

    fn field(data_type: DataType, param: &str, value: u32) -> FieldSchema {
        FieldSchema {
            data_type: data_type.into(),
            type_params: vec![KeyValuePair {
                key: param.to_owned(),
                value: value.to_string(),
            }],
            ..FieldSchema::default()
        }
    }

    // Rule 2.2
    #[test]
    fn the_size_of_a_row_is_that_of_all_its_fields() {
        let schema = CollectionSchema {
            fields: vec![
                field(DataType::Int64, "", 0),
                field(DataType::VarChar, "max_length", 100),
                field(DataType::VarChar, "max_length", 60_000),
                field(DataType::FloatVector, "dim", 384),
                field(DataType::BinaryVector, "dim", 64),
            ],
            ..CollectionSchema::default()
        };
        assert_eq!(row_size_bytes(&schema), 8 + 100 + 256 + 1536 + 8);
        assert_eq!(row_size_bytes(&CollectionSchema::default()), 0);
    }
}
