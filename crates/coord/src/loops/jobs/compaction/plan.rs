//! Builds the compaction plan for a data node, with IDs reserved for one attempt.

use std::collections::{BTreeMap, BTreeSet};

use quorate_meta::command::Command;
use quorate_meta::model::Compaction;
use quorate_meta::model::compaction::MILVUS_IDS;
use quorate_meta::pb::{self, CompactionKind, NodeRole};
use quorate_meta::{CollectionId, DataNodeId, SegmentId};
use quorate_objects::CentroidsPath;
use quorate_rpc::proto::milvus::data::{
    CompactionPlan, CompactionSegmentBinlogs, CompactionType, IdRange, SegmentLevel,
};

use super::JobRefusal;
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::wire;
use crate::wire::schema_of;

/// Rows and bytes that a data node writes into one log file, for a generous estimate of how many logs an output has.
const ROWS_PER_LOG: u64 = 16 << 10;
const BYTES_PER_LOG: u64 = 4 << 20;
/// The same for a clustering, which writes to many outputs at a time.
const CLUSTERED_BYTES_PER_LOG: u64 = 1 << 20;
/// Ids reserved in addition to the estimate, and the most that one try gets.
const IDS_SPARE: u64 = 64;
const IDS_MAX: u64 = 1 << 20;

/// A task's inputs as they were when their lists of files were read for a data node.
#[derive(Debug, Default)]
pub(crate) struct Read {
    /// By segment: the revision of its files, and its delete logs.
    pub inputs: BTreeMap<SegmentId, (u64, BTreeSet<i64>)>,
}

/// Puts a try and its ids on the log, and the ids into the plan.
///
/// # Errors
/// No quorum, leadership is gone, or the task has changed.
pub(super) async fn assign(
    coordinator: &Coordinator,
    scope: &Scope,
    row: &Compaction,
    node: DataNodeId,
    plan: &mut CompactionPlan,
) -> Result<()> {
    let role = coordinator.state().node(node).map(|node| node.role);
    let (segment_ids, log_ids) = match role {
        Some(NodeRole::MilvusData) => (MILVUS_IDS, MILVUS_IDS),
        _ => reserve_ids(scope, plan).await?,
    };
    scope
        .propose_fenced(Command::AssignCompaction(pb::AssignCompaction {
            plan_id: plan.plan_id,
            node_id: node.0,
            attempt: row.attempt,
            segment_ids: Some(segment_ids),
            log_ids: Some(log_ids),
        }))
        .await?;
    let told = |range: pb::IdRange| IdRange {
        begin: range.begin,
        end: range.end,
    };
    plan.pre_allocated_segment_i_ds = Some(told(segment_ids));
    plan.begin_log_id = log_ids.begin;
    plan.pre_allocated_log_i_ds = Some(told(log_ids));
    Ok(())
}

/// Fresh ids for the segments and the log files of a try.
async fn reserve_ids(scope: &Scope, plan: &CompactionPlan) -> Result<(pb::IdRange, pb::IdRange)> {
    let (segments, logs) = ids_needed(plan);
    let first_segment = scope.alloc_ids(segments).await?;
    let first_log = scope.alloc_ids(logs).await?;
    let range = |first: i64, count: u32| pb::IdRange {
        begin: first,
        end: first + i64::from(count),
    };
    Ok((range(first_segment, segments), range(first_log, logs)))
}

/// Segment and log ids a try may use, with room to spare: a plan that runs out of them fails.
fn ids_needed(plan: &CompactionPlan) -> (u32, u32) {
    if plan.r#type() == CompactionType::Level0DeleteCompaction {
        let targets = plan.segment_binlogs.len() as u64;
        let logs = (targets * 2 + IDS_SPARE).min(IDS_MAX);
        return (1, u32::try_from(logs).unwrap_or(u32::MAX));
    }
    let rows = u64::try_from(plan.total_rows).unwrap_or(0);
    let logs = || {
        plan.segment_binlogs
            .iter()
            .flat_map(|segment| &segment.field_binlogs)
            .flat_map(|field| &field.binlogs)
    };
    let bytes: u64 = logs()
        .map(|log| u64::try_from(log.memory_size.max(log.log_size)).unwrap_or(0))
        .fold(0, u64::saturating_add);
    let size_max = u64::try_from(plan.max_size).unwrap_or(0).max(1);
    let rows_max = u64::try_from(plan.max_segment_rows).unwrap_or(0).max(1);
    let is_clustering = plan.r#type() == CompactionType::ClusteringCompaction;
    let (by_ranges, bytes_per_log) = match u64::try_from(plan.prefer_segment_rows) {
        Ok(preferred) if is_clustering => {
            (rows.div_ceil(preferred.max(1)), CLUSTERED_BYTES_PER_LOG)
        }
        _ => (0, BYTES_PER_LOG),
    };
    let segments = rows.div_ceil(rows_max).max(bytes.div_ceil(size_max));
    let segments = segments.max(by_ranges).saturating_add(1);
    let fields = plan.schema.as_ref().map_or(0, |schema| schema.fields.len()) as u64 + 4;
    // A node may keep the inputs' batches, too.
    let batches = [
        rows / ROWS_PER_LOG,
        bytes / bytes_per_log,
        logs().count() as u64,
        segments,
    ]
    .into_iter()
    .fold(0, u64::saturating_add);
    let logs = batches.saturating_mul(fields).saturating_add(IDS_SPARE);
    let logs = logs.min(IDS_MAX);
    (
        u32::try_from(segments.min(IDS_MAX)).unwrap_or(u32::MAX),
        u32::try_from(logs).unwrap_or(u32::MAX),
    )
}

/// The plan for a data node, with the current files.
///
/// # Errors
/// An input is gone, so that the task can't be done; or the disk fails.
pub(super) fn read(
    coordinator: &Coordinator,
    row: &Compaction,
) -> std::result::Result<(CompactionPlan, Read), JobRefusal> {
    read_files(coordinator, row).map_err(|error| match error {
        ApiError::Rejected(_, reason) => JobRefusal::Never(reason),
        error => JobRefusal::Again(error.to_string()),
    })
}

fn read_files(coordinator: &Coordinator, row: &Compaction) -> Result<(CompactionPlan, Read)> {
    let plan = &row.plan;
    let mut told = CompactionPlan {
        plan_id: plan.plan_id,
        // Seconds since the epoch, as in Milvus.
        start_time: i64::try_from(row.started_at.ms() / 1000).unwrap_or(0),
        timeout_in_seconds: i32::try_from(plan.timeout_ms.div_ceil(1000)).unwrap_or(i32::MAX),
        r#type: match row.kind() {
            CompactionKind::Level0 => CompactionType::Level0DeleteCompaction,
            CompactionKind::Mix => CompactionType::MixCompaction,
            CompactionKind::Clustering => CompactionType::ClusteringCompaction,
            CompactionKind::Sort => CompactionType::SortCompaction,
            _ => CompactionType::MergeCompaction,
        }
        .into(),
        channel: plan.channel.clone(),
        max_segment_rows: plan.max_rows,
        max_size: i64::try_from(plan.max_size_bytes).unwrap_or(i64::MAX),
        clustering_key_field: plan.clustering_field,
        prefer_segment_rows: plan.preferred_rows,
        expired_before: plan.expired_before,
        // Nanoseconds, as in Milvus, whose data nodes go by their own clocks.
        collection_ttl: i64::try_from(plan.ttl_ms.saturating_mul(1_000_000)).unwrap_or(i64::MAX),
        ..Default::default()
    };
    // Files and their revisions belong together: both under one lock.
    let state = coordinator.state();
    if let Some(analysis) = state.analysis(plan.plan_id) {
        let centroids = CentroidsPath {
            plan: plan.plan_id,
            version: analysis.version.into(),
            collection: plan.collection_id,
            partition: plan.partition_id,
            field: plan.clustering_field,
        };
        told.analyze_result_path = centroids.folder();
    }
    let collection = state.live_collection(CollectionId(plan.collection_id));
    told.schema = collection.map(|row| schema_of(row)).transpose()?;
    let mut read = Read::default();
    for input in &plan.inputs {
        let segment_id = SegmentId(input.segment_id);
        let (segment, files) = coordinator.segment_with_files(&state, segment_id)?;
        let deltas: BTreeSet<i64> = files
            .iter()
            .filter(|file| file.kind() == pb::LogKind::Delta)
            .map(|file| file.log_id)
            .collect();
        read.inputs
            .insert(segment_id, (segment.files_rev.into(), deltas));
        told.total_rows = told.total_rows.saturating_add(segment.rows);
        told.segment_binlogs
            .push(binlogs(wire::to_segment_info(&state, segment, &files)));
    }
    for target in &plan.targets {
        // A target that was dropped for good needs no deletes.
        let Some(segment) = state.kept_segment(SegmentId(*target)) else {
            continue;
        };
        let files = coordinator.files_of(segment.id)?;
        told.segment_binlogs
            .push(binlogs(wire::to_segment_info(&state, segment, &files)));
    }
    Ok((told, read))
}

fn binlogs(info: quorate_rpc::proto::milvus::data::SegmentInfo) -> CompactionSegmentBinlogs {
    CompactionSegmentBinlogs {
        segment_id: info.id,
        level: SegmentLevel::try_from(info.level)
            .unwrap_or(SegmentLevel::Legacy)
            .into(),
        collection_id: info.collection_id,
        partition_id: info.partition_id,
        insert_channel: info.insert_channel,
        field_binlogs: info.binlogs,
        field2_statslog_paths: info.statslogs,
        deltalogs: info.deltalogs,
        is_sorted: info.is_sorted,
    }
}

#[cfg(test)]
mod tests {
    use quorate_rpc::proto::milvus::data::{Binlog, FieldBinlog};
    use quorate_rpc::proto::milvus::schema::{CollectionSchema, FieldSchema};

    use super::*;

    fn plan(kind: CompactionType, segments: usize) -> CompactionPlan {
        let segment = CompactionSegmentBinlogs {
            field_binlogs: vec![FieldBinlog {
                field_id: 100,
                binlogs: vec![Binlog {
                    memory_size: 1 << 20,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };
        CompactionPlan {
            r#type: kind.into(),
            segment_binlogs: vec![segment; segments],
            total_rows: 2500,
            max_segment_rows: 1000,
            max_size: 1 << 30,
            schema: Some(CollectionSchema {
                fields: vec![FieldSchema::default(); 3],
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn a_try_gets_ids_for_all_it_may_write() {
        let (segments, logs) = ids_needed(&plan(CompactionType::MergeCompaction, 4));
        assert!(segments >= 3, "2500 rows make three segments of 1000");
        // Three segments with a log for each of three fields, two system fields and a stats log.
        assert!(logs >= 3 * 6, "{logs}");
        let clustering = CompactionPlan {
            prefer_segment_rows: 100,
            ..plan(CompactionType::ClusteringCompaction, 4)
        };
        let (segments, logs) = ids_needed(&clustering);
        assert!(segments >= 25 && logs >= 25 * 6, "{segments}, {logs}");
        let (_, logs) = ids_needed(&plan(CompactionType::Level0DeleteCompaction, 40));
        assert!(logs >= 40);
    }
}
