//! Builds the index build request that is sent to a data node.

use quorate_meta::model::IndexBuild;
use quorate_meta::{State, pb};
use quorate_rpc::proto::milvus::common::KeyValuePair;
use quorate_rpc::proto::milvus::index::CreateJobRequest;
use quorate_rpc::proto::milvus::schema::{DataType, FieldSchema};

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::wire;
use crate::wire::schema_of;

/// Where index files lie in the object store.
const FILE_PREFIX: &str = "index_files";
/// Index types that leave the vectors as they are.
const FLAT: [&str; 2] = ["FLAT", "BIN_FLAT"];

/// What there is to do for a build.
pub(super) enum Work {
    /// A data node builds it.
    Send(Box<CreateJobRequest>),
    /// The index has no files: readers compare the vectors one by one.
    NoFiles,
    /// The segment or the index is gone.
    Gone,
}

/// Makes the request for a build, with the current files of its segment.
///
/// # Errors
/// The disk fails, or the index does not fit its collection.
pub(super) fn read(coordinator: &Coordinator, row: &IndexBuild, version: u32) -> Result<Work> {
    let state = coordinator.state();
    let index = state.index(row.index_id).and_then(|row| row.index.as_ref());
    let collection = state.live_collection(row.collection);
    let (Some(index), Some(collection), Some(_)) =
        (index, collection, state.healthy_segment(row.segment))
    else {
        return Ok(Work::Gone);
    };
    if has_no_files(coordinator, &state, row) {
        return Ok(Work::NoFiles);
    }
    let schema = schema_of(collection)?;
    let field = schema
        .fields
        .into_iter()
        .find(|field| field.field_id == index.field_id)
        .ok_or_else(|| {
            ApiError::Internal(format!(
                "index {} is on field {}, which collection {} does not have",
                index.name, index.field_id, row.collection
            ))
        })?;
    let (segment, files) = coordinator.segment_with_files(&state, row.segment)?;
    let mut logs: Vec<&pb::BinlogRef> = files
        .iter()
        .filter(|file| file.kind() == pb::LogKind::Insert && file.field_id == index.field_id)
        .collect();
    logs.sort_by_key(|file| file.log_id);
    let request = CreateJobRequest {
        index_file_prefix: FILE_PREFIX.into(),
        build_id: row.id,
        index_version: i64::from(version),
        index_id: row.index_id,
        index_name: index.name.clone(),
        index_params: pairs(&index.index_params),
        type_params: pairs(&index.type_params),
        num_rows: segment.rows,
        collection_id: segment.collection.0,
        partition_id: segment.partition.0,
        segment_id: segment.id.0,
        field_id: index.field_id,
        field_name: field.name.clone(),
        field_type: field.data_type,
        dim: dim_of(&field),
        data_paths: logs
            .iter()
            .map(|file| wire::path_of(segment, file))
            .collect(),
        data_ids: logs.iter().map(|file| file.log_id).collect(),
        field: Some(field),
        ..Default::default()
    };
    Ok(Work::Send(Box::new(request)))
}

/// Whether a build needs no node: the index is flat, or the segment is too small for one.
pub(super) fn has_no_files(coordinator: &Coordinator, state: &State, row: &IndexBuild) -> bool {
    let index = state.index(row.index_id).and_then(|row| row.index.as_ref());
    let mut params = index.iter().flat_map(|index| &index.index_params);
    let is_flat = |pair: &pb::KeyValue| {
        pair.key == "index_type"
            && FLAT
                .iter()
                .any(|flat| pair.value.eq_ignore_ascii_case(flat))
    };
    params.any(is_flat) || row.rows < coordinator.settings().mode.min_indexed_rows()
}

/// Whether Quorate's data nodes of an earlier release cannot do a build: they know indexes on FloatVector alone.
pub(super) fn is_new(coordinator: &Coordinator, row: &IndexBuild) -> bool {
    if coordinator.settings().mode.is_milvus() {
        return false;
    }
    let state = coordinator.state();
    let index = state.index(row.index_id).and_then(|row| row.index.as_ref());
    let collection = state.live_collection(row.collection);
    let schema = collection.and_then(|row| schema_of(row).ok());
    let (Some(index), Some(schema)) = (index, schema) else {
        return false;
    };
    let field = |field: &&FieldSchema| field.field_id == index.field_id;
    let field = schema.fields.iter().find(field);
    field.is_some_and(|field| field.data_type() != DataType::FloatVector)
}

fn pairs(pairs: &[pb::KeyValue]) -> Vec<KeyValuePair> {
    pairs
        .iter()
        .map(|pair| KeyValuePair {
            key: pair.key.clone(),
            value: pair.value.clone(),
        })
        .collect()
}

fn dim_of(field: &FieldSchema) -> i64 {
    let dim = field.type_params.iter().find(|pair| pair.key == "dim");
    dim.and_then(|pair| pair.value.parse().ok()).unwrap_or(0)
}
