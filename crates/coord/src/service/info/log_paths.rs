//! RPCs that Milvus retains for its tools: binlog paths by field, and the older format of recovery info.

use quorate_leadership::Consistency;
use quorate_meta::plan::recovery;
use quorate_meta::{CollectionId, PartitionId, RejectReason, SegmentId};
use quorate_rpc::proto::milvus::data::{
    GetInsertBinlogPathsRequest, GetInsertBinlogPathsResponse, GetRecoveryInfoRequest,
    GetRecoveryInfoResponse, SegmentBinlogs, SegmentInfo, VchannelInfo,
};
use quorate_rpc::proto::milvus::internal::StringList;
use quorate_rpc::status;

use super::{READ_SLICE, to_channel};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::service::collections;
use quorate_leadership::ResponseBudget;

impl Coordinator {
    /// Paths of a segment's insert logs, by field.
    ///
    /// # Errors
    /// `SegmentNotFound`, also for a dropped one, or this replica does not lead.
    pub async fn get_insert_binlog_paths(
        &self,
        request: GetInsertBinlogPathsRequest,
        consistency: Consistency,
    ) -> Result<GetInsertBinlogPathsResponse> {
        self.node.barrier(consistency).await?;
        let info = self.segment_info(SegmentId(request.segment_id), false)?;
        let mut response = GetInsertBinlogPathsResponse {
            status: Some(status::ok()),
            ..Default::default()
        };
        for field in info.binlogs {
            let paths = field.binlogs.into_iter().map(|log| log.log_path);
            response.field_i_ds.push(field.field_id);
            response.paths.push(StringList {
                values: paths.collect(),
                status: None,
            });
        }
        Ok(response)
    }

    /// What a reader of a partition must load, with all log files; a negative partition stands for all.
    ///
    /// # Errors
    /// `CollectionNotFound`, the answer gets too long, or this replica does not lead.
    pub async fn get_recovery_info(
        &self,
        request: GetRecoveryInfoRequest,
        consistency: Consistency,
    ) -> Result<GetRecoveryInfoResponse> {
        self.node.barrier(consistency).await?;
        let collection = CollectionId(request.collection_id);
        let partition = Some(PartitionId(request.partition_id)).filter(|id| id.0 >= 0);
        let segments = self.segments_of(collection);
        let _turn = self.long_answer_permit(segments.len()).await?;
        let mut room = ResponseBudget::of_whole("request one partition, or use GetRecoveryInfoV2");
        let (flushed, channels) = {
            let state = self.state();
            if state.live_collection(collection).is_none() {
                return Err(collections::not_found(&collection.to_string()));
            }
            let views = recovery::recovery_view(&state, collection, partition.as_slice());
            let told = |view| to_channel(&state, collection, view);
            let channels: Vec<VchannelInfo> = views.iter().map(told).collect();
            let flushed = views.into_iter().flat_map(|view| view.flushed);
            (flushed.collect::<Vec<SegmentId>>(), channels)
        };
        for channel in &channels {
            room.take(channel)?;
        }
        let mut binlogs = Vec::with_capacity(flushed.len());
        for slice in flushed.chunks(READ_SLICE) {
            for id in slice {
                // An input of a compaction may stand in for its output although it is dropped.
                let info = self.segment_info(*id, true).map_err(forgotten)?;
                let logs = to_binlogs(info);
                room.take(&logs)?;
                binlogs.push(logs);
            }
            tokio::task::yield_now().await;
        }
        Ok(GetRecoveryInfoResponse {
            status: Some(status::ok()),
            channels,
            binlogs,
        })
    }
}

/// A segment that was there a moment ago is not missing: the caller asks again.
fn forgotten(error: ApiError) -> ApiError {
    match error {
        ApiError::Rejected(RejectReason::SegmentNotFound, reason) => ApiError::NotReady(format!(
            "{reason}: it was removed while the response was being built"
        )),
        other => other,
    }
}

fn to_binlogs(info: SegmentInfo) -> SegmentBinlogs {
    SegmentBinlogs {
        segment_id: info.id,
        field_binlogs: info.binlogs,
        num_of_rows: info.num_of_rows,
        statslogs: info.statslogs,
        deltalogs: info.deltalogs,
        insert_channel: info.insert_channel,
        ..Default::default()
    }
}
