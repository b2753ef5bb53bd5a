//! Interprets a data node's response about a compaction task, and builds the command that replaces the inputs with the
//! outputs.

use std::collections::BTreeSet;

use quorate_meta::model::compaction::CompactionAttempt;
use quorate_meta::model::{Compaction, Segment};
use quorate_meta::pb::{self, CompactionKind};
use quorate_meta::plan::expiry::{ExpiredPart, estimate_expired};
use quorate_meta::validation::path::log_path;
use quorate_meta::{SegmentId, State, Ts};
use quorate_rpc::proto::milvus::data::{CompactionPlanResult, CompactionTaskState};

use super::plan::Read;
use super::{JobRefusal, JobStanding, result};
use crate::coordinator::Coordinator;
use crate::loops::jobs::TIMED_OUT;

/// The state of a task, by its data node's answer.
pub(super) fn standing(
    row: &Compaction,
    results: Vec<CompactionPlanResult>,
) -> JobStanding<CompactionPlanResult> {
    let id = row.id();
    let Some(current) = row.current_attempt() else {
        return JobStanding::Lost("it is not assigned to a data node".into());
    };
    let node = current.holder.node;
    let Some(told) = results.into_iter().find(|told| told.plan_id == id) else {
        return JobStanding::Lost("its data node has no record of it".into());
    };
    match told.state() {
        CompactionTaskState::Completed if is_of_this_try(row.kind(), current, &told) => {
            JobStanding::Done(told)
        }
        CompactionTaskState::Completed => {
            JobStanding::Lost("its data node has the result of an earlier attempt".into())
        }
        CompactionTaskState::Failed => JobStanding::Failed(match told.fail_reason.as_str() {
            "" => format!("data node {node} failed; see its log"),
            reason => format!("data node {node}: {reason}"),
        }),
        CompactionTaskState::Timeout => {
            JobStanding::Failed(format!("{TIMED_OUT} on data node {node}"))
        }
        _ => JobStanding::Runs,
    }
}

/// Whether the ids in a result are of the range this try was given: a node may still know an
/// earlier one.
fn is_of_this_try(
    kind: CompactionKind,
    current: &CompactionAttempt,
    told: &CompactionPlanResult,
) -> bool {
    let is_level0 = kind == CompactionKind::Level0;
    told.segments.iter().all(|segment| {
        let logs = [
            &segment.insert_logs,
            &segment.field2_statslog_paths,
            &segment.deltalogs,
            &segment.bm25logs,
        ];
        let mut log_ids = logs
            .into_iter()
            .flatten()
            .flat_map(|field| &field.binlogs)
            .map(|binlog| {
                let tail = binlog.log_path.rsplit('/').next().unwrap_or_default();
                tail.parse().unwrap_or(binlog.log_id)
            });
        (is_level0 || current.makes_segment(SegmentId(segment.segment_id)))
            && log_ids.all(|id| current.writes_log(id))
    })
}

/// The command that puts a result into the state, with the inputs' files as they are now.
pub(super) fn command(
    coordinator: &Coordinator,
    row: &Compaction,
    told: &CompactionPlanResult,
    read: Option<&Read>,
) -> Result<pb::FinishCompaction, JobRefusal> {
    let plan = &row.plan;
    let is_level0 = row.kind() == CompactionKind::Level0;
    let mut command = pb::FinishCompaction {
        plan_id: plan.plan_id,
        attempt: row.attempt,
        ..Default::default()
    };
    // A data node of a Milvus cannot be made to forget a result, so it is always taken. When an earlier leader made the
    // plan, all deletes pass on: those that were carried out do no harm a second time.
    let nothing_known = BTreeSet::new();
    let is_of_milvus = row
        .current_attempt()
        .is_some_and(|current| current.is_of_milvus());
    let unseen = is_of_milvus.then_some(&nothing_known);
    let mut passed = BTreeSet::new();
    // Files and their revisions belong together: both under one lock.
    let state = coordinator.state();
    for input in &plan.inputs {
        let id = SegmentId(input.segment_id);
        let Some(segment) = state.healthy_segment(id) else {
            return Err(JobRefusal::Never(format!(
                "input segment {id} was dropped during the compaction"
            )));
        };
        command.inputs.push(pb::SegmentRev {
            segment_id: id.0,
            files_rev: segment.files_rev.into(),
        });
        let seen = read.and_then(|read| read.inputs.get(&id));
        let unchanged =
            seen.map_or(input.files_rev, |(rev, _)| *rev) == u64::from(segment.files_rev);
        if unchanged {
            continue;
        }
        // Deletes that came after the files were read.
        let known = seen.map(|(_, known)| known).or(unseen);
        let Some(known) = known.filter(|_| !is_level0) else {
            return Err(JobRefusal::Again(
                "an input segment changed, and it is unknown which of its files were read".into(),
            ));
        };
        let files = coordinator
            .files_of(id)
            .map_err(|error| JobRefusal::Later(error.to_string()))?;
        let refs: Vec<pb::BinlogRef> = files
            .into_iter()
            .filter(|file| file.kind() == pb::LogKind::Delta && !known.contains(&file.log_id))
            // Several inputs can have got the same one.
            .filter(|file| passed.insert(file.log_id))
            .map(|file| with_path(segment, file))
            .collect();
        if !refs.is_empty() {
            command.carried.push(pb::CompactionDeltas {
                segment_id: id.0,
                refs,
            });
        }
    }
    if is_level0 {
        command.deltas = result::deltas(&state, plan, told).map_err(JobRefusal::Never)?;
    } else {
        command.outputs = result::outputs(plan, told).map_err(JobRefusal::Never)?;
        command.deleted_rows = told.deleted_rows;
        command.expired_rows = match is_of_milvus && plan.expired_before != 0 {
            true => expired_rows(coordinator, &state, plan, &command.outputs)?,
            false => told.expired_rows,
        };
    }
    Ok(command)
}

/// Separates expired from deleted rows in the result of a Milvus data node.
fn expired_rows(
    coordinator: &Coordinator,
    state: &State,
    plan: &pb::StartCompaction,
    outputs: &[pb::CompactionOutput],
) -> Result<Option<i64>, JobRefusal> {
    let before = Ts(plan.expired_before);
    let ids = plan.inputs.iter().map(|input| SegmentId(input.segment_id));
    let inputs: Vec<&Segment> = ids.filter_map(|id| state.segment(id)).collect();
    let (mut certain, mut rows) = (0_i64, 0_i64);
    for input in &inputs {
        let files = coordinator.files_of(input.id);
        let files = files.map_err(|error| JobRefusal::Later(error.to_string()))?;
        certain = certain.saturating_add(ExpiredPart::of(&files, before).rows);
        rows = rows.saturating_add(input.rows);
    }
    let missing = outputs
        .iter()
        .map(|it| it.rows)
        .fold(rows, i64::saturating_sub);
    Ok(estimate_expired(&inputs, before, certain, missing))
}

/// A file that passes to another segment needs its whole path.
fn with_path(segment: &Segment, mut file: pb::BinlogRef) -> pb::BinlogRef {
    if file.path.is_empty() {
        file.path = log_path(segment, &file);
    }
    file
}

#[cfg(test)]
mod tests {
    use quorate_meta::DataNodeId;
    use quorate_meta::model::Holder;
    use quorate_rpc::proto::milvus::data::{Binlog, CompactionSegment, FieldBinlog};

    use super::*;

    fn told(segment_id: i64, path: &str) -> CompactionPlanResult {
        CompactionPlanResult {
            segments: vec![CompactionSegment {
                segment_id,
                insert_logs: vec![FieldBinlog {
                    field_id: 100,
                    binlogs: vec![Binlog {
                        log_path: path.into(),
                        ..Default::default()
                    }],
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    // Rule 7.16
    #[test]
    fn a_result_of_an_earlier_try_is_told_by_its_ids() {
        let current = CompactionAttempt {
            holder: Holder {
                node: DataNodeId(1),
                since: Ts(1),
            },
            segment_ids: pb::IdRange { begin: 10, end: 12 },
            log_ids: pb::IdRange { begin: 20, end: 30 },
        };
        let is_of_this_try = |segment: i64, path: &str| {
            is_of_this_try(CompactionKind::Merge, &current, &told(segment, path))
        };
        assert!(is_of_this_try(11, "insert_log/1/2/11/100/29"));
        assert!(!is_of_this_try(12, "insert_log/1/2/12/100/29"));
        assert!(!is_of_this_try(11, "insert_log/1/2/11/100/30"));
    }
}
