//! SaveBinlogPaths: commits the binlogs that a data node has written (`docs/rules.md` §4.3 to §4.7).

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::command::Command;
use quorate_meta::model::SegmentState;
use quorate_meta::plan::new_files::{NewFiles, new_files};
use quorate_meta::{DataNodeId, RejectReason, SegmentId, pb};
use quorate_rpc::proto::milvus::common;
use quorate_rpc::proto::milvus::data::SaveBinlogPathsRequest;
use quorate_rpc::status;

use super::{POSITIONS_MAX, at_most, source_of};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result, no_segment};
use crate::milvus::late_deletes;
use crate::{metrics, reported_logs, wire};

/// Most log files in one save. Applying them takes every replica some 20 milliseconds.
pub const FILES_MAX: usize = 10_000;
/// Most ranges of rows in one save.
pub const ROW_RANGES_MAX: usize = 100_000;
/// Tries against a segment whose files keep changing.
const TRIES: usize = 5;

impl Coordinator {
    /// Saves log files of a segment, its positions, and with `flushed` that it grows no more. Idempotent by (segment,
    /// kind, field, log id): known files are left out, and a known log id with other content is refused, unless it is that
    /// of merged statistics.
    ///
    /// Milvus's data nodes go on when they are told that the channel or the segment is not there. Any other refusal
    /// that stays ends their process after some minutes. So it is only for what can never be right.
    ///
    /// # Errors
    /// `ChannelNotFound` to a node that does not own the channel, `SegmentNotFound`, bad paths.
    pub async fn save_binlog_paths(
        &self,
        request: SaveBinlogPathsRequest,
    ) -> Result<common::Status> {
        check_size(&request)?;
        let scope = self.scope()?;
        for _ in 0..TRIES {
            self.node.barrier(Linearizable).await?;
            let command = match self.save_command(&request).map(Command::SaveBinlogs) {
                Ok(command) => self.check_roots(&command).await.and(Ok(command)),
                rejected => rejected,
            };
            let saved = match command {
                Ok(command) => scope.propose_unfenced(command).await,
                // Errors come in Milvus's order: first about the owner of the channel, then about the segment, and only
                // then about the files.
                Err(problem) => scope
                    .dry_run_unfenced(Command::SaveBinlogs(addressed(&request)))
                    .and(Err(problem)),
            };
            match saved {
                Ok(_) => {
                    if self.settings().mode.is_milvus() {
                        self.copy_to_heirs(&scope, &late_deletes::log_ids(&request))
                            .await;
                    }
                    if request.flushed {
                        scope.flushes.saved(SegmentId(request.segment_id));
                    }
                    return Ok(status::ok());
                }
                // Another save has changed the segment meanwhile: read it again.
                Err(ApiError::Rejected(RejectReason::FilesChanged, _)) => {}
                Err(error) => {
                    if matches!(error, ApiError::Rejected(RejectReason::ChannelNotFound, _)) {
                        metrics::WRITES_FENCED
                            .with(["SaveBinlogPaths"])
                            .increment(1);
                    }
                    return Err(error);
                }
            }
        }
        Err(ApiError::Overloaded(format!(
            "too many concurrent saves to segment {}",
            request.segment_id
        )))
    }

    /// The command for a save, with only the files that the segment does not have yet. Apply decides whether its sender
    /// may save.
    fn save_command(&self, request: &SaveBinlogPathsRequest) -> Result<pb::SaveBinlogs> {
        let late = late_deletes::command(&self.state(), request)?;
        if let Some(command) = late {
            return Ok(command);
        }
        let command = pb::SaveBinlogs {
            start_positions: start_positions(request),
            checkpoints: checkpoints(request),
            flushed: request.flushed,
            dropped: request.dropped,
            row_ranges: row_ranges(request),
            ..addressed(request)
        };
        let (segment, known, feature_level) = {
            let state = self.state();
            let segment = state.segment(SegmentId(request.segment_id));
            if segment.is_some_and(|it| state.effective_state(it) == SegmentState::Dropped) {
                return ignored(request);
            }
            // Read under the lock: files and their revision belong together.
            let known = match segment {
                Some(segment) if segment.files > 0 => {
                    late_deletes::as_saved(segment, self.files_of(segment.id)?)
                }
                _ => Vec::new(),
            };
            (segment.cloned(), known, state.feature_level())
        };
        let files_rev = segment
            .as_ref()
            .map_or(0, |segment| segment.files_rev.into());
        let segment = segment.unwrap_or_else(|| {
            reported_logs::future_segment(
                request.segment_id,
                request.collection_id,
                request.partition_id,
            )
        });
        let told = reported_logs::to_refs(&segment, files_in(request))?;
        let NewFiles { refs, replaced } =
            new_files(&known, told, feature_level).map_err(|problem| {
                let reason = format!("segment {}: {problem}", segment.id);
                ApiError::Rejected(RejectReason::IllegalState, reason)
            })?;
        check_ranges(request)?;
        // A repeated save brings no rows: they are counted already.
        let is_repeated = refs.len() == replaced.len() && has_files(request);
        Ok(pb::SaveBinlogs {
            files_rev,
            added_rows: added_rows(&refs),
            refs,
            replaced,
            row_ranges: match is_repeated {
                true => Vec::new(),
                false => command.row_ranges,
            },
            ..command
        })
    }
}

/// The save to a segment that is dropped, whatever its files are. A restore may enter the log before it, so it must not
/// bring rows or positions without their files.
///
/// # Errors
/// The writer names its rows, and would take them for stored.
fn ignored(request: &SaveBinlogPathsRequest) -> Result<pb::SaveBinlogs> {
    if request.row_ranges.is_empty() {
        // A Milvus data node reports the start of a new segment only once, with whatever it saves next.
        let mut start_positions = start_positions(request);
        start_positions.retain(|it| it.segment_id != request.segment_id);
        return Ok(pb::SaveBinlogs {
            start_positions,
            ..addressed(request)
        });
    }
    Err(no_segment(SegmentId(request.segment_id)))
}

/// A save with its sender and its segment, but without files.
pub(crate) fn addressed(request: &SaveBinlogPathsRequest) -> pb::SaveBinlogs {
    pb::SaveBinlogs {
        segment_id: request.segment_id,
        collection_id: request.collection_id,
        partition_id: request.partition_id,
        channel: request.channel.clone(),
        node_id: DataNodeId::or_zero(source_of(request.base.as_ref())),
        assignment_epoch: request.assignment_epoch,
        level: request.seg_level() as u32,
        ..Default::default()
    }
}

/// First positions of segments, without those that have no message id.
pub(crate) fn start_positions(request: &SaveBinlogPathsRequest) -> Vec<pb::SegmentPosition> {
    let told = request.start_positions.iter().filter_map(|entry| {
        let position = entry.start_position.as_ref()?;
        (!position.msg_id.is_empty()).then(|| pb::SegmentPosition {
            segment_id: entry.segment_id,
            position: Some(wire::from_position(position)),
        })
    });
    told.collect()
}

/// Last positions of segments.
fn checkpoints(request: &SaveBinlogPathsRequest) -> Vec<pb::SegmentPosition> {
    let told = request
        .check_points
        .iter()
        .map(|entry| pb::SegmentPosition {
            segment_id: entry.segment_id,
            position: entry.position.as_ref().map(wire::from_position),
        });
    told.collect()
}

/// The four lists of log files in a save.
fn files_in(request: &SaveBinlogPathsRequest) -> reported_logs::ReportedLogs<'_> {
    [
        (pb::LogKind::Insert, &request.field2_binlog_paths),
        (pb::LogKind::Stats, &request.field2_statslog_paths),
        (pb::LogKind::Delta, &request.deltalogs),
        (pb::LogKind::Bm25, &request.field2_bm25log_paths),
    ]
}

/// The rows of a save, sorted, so that they can be merged into the stored ones in one pass.
fn row_ranges(request: &SaveBinlogPathsRequest) -> Vec<pb::RowRange> {
    let ranges = request.row_ranges.iter().map(|range| pb::RowRange {
        stream: range.stream.clone().into(),
        from: range.from,
        to: range.to,
    });
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_by(|a, b| (&a.stream, a.from).cmp(&(&b.stream, b.from)));
    ranges
}

fn check_size(request: &SaveBinlogPathsRequest) -> Result<()> {
    let fields = || files_in(request).into_iter().flat_map(|(_, fields)| fields);
    at_most(FILES_MAX, fields().count(), "fields")?;
    let files = fields().map(|field| field.binlogs.len()).sum();
    at_most(FILES_MAX, files, "binlogs")?;
    let positions = request.start_positions.len() + request.check_points.len();
    at_most(POSITIONS_MAX, positions, "positions")?;
    at_most(ROW_RANGES_MAX, request.row_ranges.len(), "row ranges")
}

fn has_files(request: &SaveBinlogPathsRequest) -> bool {
    let mut fields = files_in(request).into_iter().flat_map(|(_, fields)| fields);
    fields.any(|field| !field.binlogs.is_empty())
}

/// Refuses more rows than the logs hold: these would count as stored, and never be sent again.
fn check_ranges(request: &SaveBinlogPathsRequest) -> Result<()> {
    let ranges = request.row_ranges.iter();
    let named: u128 = ranges
        .map(|range| u128::from(range.to.saturating_sub(range.from)))
        .sum();
    let held = request.field2_binlog_paths.iter().map(|field| {
        let rows = field.binlogs.iter().map(|log| log.entries_num);
        rows.fold(0, i64::saturating_add)
    });
    let held = held.max().unwrap_or(0);
    if named <= u128::try_from(held).unwrap_or(0) {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "segment {}: the request reports {named} rows, but its binlogs contain {held}",
        request.segment_id
    )))
}

/// Rows the new insert logs bring: counted on one field, as every row has all of them.
fn added_rows(refs: &[pb::BinlogRef]) -> i64 {
    let inserts = || {
        refs.iter()
            .filter(|file| file.kind() == pb::LogKind::Insert)
    };
    let first = inserts().map(|file| file.field_id).min();
    inserts()
        .filter(|file| Some(file.field_id) == first)
        .map(|file| file.rows)
        .fold(0, i64::saturating_add)
}
