//! Linearizable reads of segments, and of what a reader of a collection must load.

mod log_paths;

use std::collections::{BTreeSet, HashMap};

use quorate_leadership::Consistency;
use quorate_meta::decide::limits::PARTITIONS_MAX;
use quorate_meta::model::Segment;
use quorate_meta::plan::recovery::{self, ChannelView};
use quorate_meta::{CollectionId, PartitionId, SegmentId, State, pb};
use quorate_rpc::proto::milvus::common::SegmentState;
use quorate_rpc::proto::milvus::data::{
    FieldBinlog, GetRecoveryInfoRequestV2, GetRecoveryInfoResponseV2, GetSegmentInfoRequest,
    GetSegmentInfoResponse, GetSegmentStatesRequest, GetSegmentStatesResponse, SegmentInfo,
    SegmentStateInfo, VchannelInfo,
};
use quorate_rpc::proto::milvus::msg::MsgPosition;
use quorate_rpc::status;

use super::{at_most, collections, segment_ids};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result, no_segment};
use crate::wire;
use quorate_leadership::ResponseBudget;

/// Most segments in one request.
pub const SEGMENTS_MAX: usize = 100_000;
/// Segments whose files are read at a time.
pub(super) const READ_SLICE: usize = 50;

/// A channel's checkpoint, if it has a message ID that readers can seek to.
fn seekable_checkpoint(state: &State, channel: &str) -> Option<MsgPosition> {
    let checkpoint = state.checkpoint_of(state.channel(channel)?)?;
    (!checkpoint.msg_id.is_empty()).then(|| wire::to_position(checkpoint))
}

/// Limits a compaction output's end position to its channel's checkpoint (`docs/rules.md` §7.19).
///
/// Milvus's query nodes apply only the streamed deletes after that position. The output ends with its latest input,
/// but the data node may still buffer earlier deletes for the other inputs.
fn end_at_checkpoint(state: &State, info: &mut SegmentInfo) {
    let checkpoint = seekable_checkpoint(state, &info.insert_channel);
    if let (Some(end), Some(checkpoint)) = (&mut info.dml_position, checkpoint)
        && checkpoint.timestamp < end.timestamp
    {
        *end = checkpoint;
    }
}

impl Coordinator {
    /// Segments with their files. An unknown segment fails the call; so does a dropped one, unless the request
    /// includes unhealthy ones. A segment that is named twice is answered twice, as in Milvus.
    ///
    /// # Errors
    /// `SegmentNotFound`, the answer gets too long, or this replica does not lead.
    pub async fn get_segment_info(
        &self,
        request: GetSegmentInfoRequest,
        consistency: Consistency,
    ) -> Result<GetSegmentInfoResponse> {
        let ids = segment_ids(&request.segment_i_ds);
        check_id_count(ids.len())?;
        self.node.barrier(consistency).await?;
        let _turn = self.long_answer_permit(ids.len()).await?;
        let mut response = GetSegmentInfoResponse {
            status: Some(status::ok()),
            ..Default::default()
        };
        let mut room = ResponseBudget::of_part("request fewer segments at a time");
        let mut read: HashMap<SegmentId, usize> = HashMap::with_capacity(ids.len());
        for slice in ids.chunks(READ_SLICE) {
            if !response.infos.is_empty() {
                tokio::task::yield_now().await;
            }
            for id in slice {
                let info = match read.get(id) {
                    Some(&at) => response.infos[at].clone(),
                    None => self.segment_info(*id, request.include_un_healthy)?,
                };
                room.take(&info)?;
                read.entry(*id).or_insert(response.infos.len());
                let checkpoints = &mut response.channel_checkpoint;
                if !checkpoints.contains_key(&info.insert_channel) {
                    let checkpoint = seekable_checkpoint(&self.state(), &info.insert_channel);
                    // Without one Milvus's readers go by the segment's own position.
                    if let Some(checkpoint) = checkpoint {
                        checkpoints.insert(info.insert_channel.clone(), checkpoint);
                    }
                }
                response.infos.push(info);
            }
        }
        Ok(response)
    }

    /// One segment with its files, as this replica has applied it.
    ///
    /// # Errors
    /// `SegmentNotFound`, or the disk failed.
    pub(crate) fn segment_info(&self, id: SegmentId, unhealthy_too: bool) -> Result<SegmentInfo> {
        // The state stays locked while the disk's view is taken, so that both say the same.
        let state = self.state();
        let segment = if unhealthy_too {
            state.segment(id)
        } else {
            state.healthy_segment(id)
        };
        let segment = segment.ok_or_else(|| no_segment(id))?;
        // A segment that was just opened has no files, so the disk need not be read.
        let is_new = segment.files == 0 && segment.rows == 0;
        let files = if is_new {
            Vec::new()
        } else {
            self.files_of(id)?
        };
        let mut info = wire::to_segment_info(&state, segment, &files);
        if segment.compacted_from && self.settings().mode.is_milvus() {
            end_at_checkpoint(&state, &mut info);
        }
        if segment.compacted {
            // Readers may still load this segment instead of its outputs, and need their deletes, too.
            for child in descendants(&state, id) {
                let files = self.files_of(child.id)?;
                let child = wire::to_segment_info(&state, child, &files);
                info.deltalogs.extend(child.deltalogs);
            }
            once(&mut info.deltalogs);
        }
        Ok(info)
    }

    /// A segment that is not dropped, with its files. They belong together, because `state` stays locked meanwhile.
    ///
    /// # Errors
    /// `SegmentNotFound`, or the disk failed.
    pub(crate) fn segment_with_files<'a>(
        &self,
        state: &'a State,
        id: SegmentId,
    ) -> Result<(&'a Segment, Vec<pb::BinlogRef>)> {
        let segment = state.healthy_segment(id).ok_or_else(|| no_segment(id))?;
        Ok((segment, self.files_of(id)?))
    }

    /// The log files of a segment, as applied here.
    pub(crate) fn files_of(&self, id: SegmentId) -> Result<Vec<pb::BinlogRef>> {
        self.consensus()
            .store()
            .with_view(|view| wire::read_files(view, id))
            .and_then(|read| read)
            .map_err(|error| {
                ApiError::Internal(format!("files of segment {id} cannot be read: {error}"))
            })
    }

    /// States of segments; an unknown one is `NotExist`, with a status of its own.
    ///
    /// # Errors
    /// This replica does not lead. `SegmentNotFound` for an unknown one in a stale answer.
    pub async fn get_segment_states(
        &self,
        request: GetSegmentStatesRequest,
        consistency: Consistency,
    ) -> Result<GetSegmentStatesResponse> {
        let ids = segment_ids(&request.segment_i_ds);
        check_id_count(ids.len())?;
        self.node.barrier(consistency).await?;
        let _turn = self.long_answer_permit(ids.len()).await?;
        let mut room = ResponseBudget::of_part("request fewer segments at a time");
        let states = self.answer_each(&ids, &mut room, |state, &id| {
            Ok(match state.segment(id) {
                Some(segment) => SegmentStateInfo {
                    segment_id: id.0,
                    state: wire::to_state(state, segment).into(),
                    start_position: segment.start_position().as_ref().map(wire::to_position),
                    end_position: segment.dml_position().as_ref().map(wire::to_position),
                    status: Some(status::ok()),
                },
                None if consistency.is_stale() => return Err(no_segment(id)),
                None => SegmentStateInfo {
                    segment_id: id.0,
                    state: SegmentState::NotExist.into(),
                    status: Some(no_segment(id).to_body()),
                    ..Default::default()
                },
            })
        });
        Ok(GetSegmentStatesResponse {
            status: Some(status::ok()),
            states: states.await?,
        })
    }

    /// What a reader must load: channels with their seek positions, and segments. An unknown
    /// collection has none of either, as in Milvus.
    ///
    /// # Errors
    /// This replica does not lead. `CollectionNotFound` for an unknown one in a stale answer.
    pub async fn get_recovery_info_v2(
        &self,
        request: GetRecoveryInfoRequestV2,
        consistency: Consistency,
    ) -> Result<GetRecoveryInfoResponseV2> {
        at_most(PARTITIONS_MAX, request.partition_i_ds.len(), "partitions")?;
        self.node.barrier(consistency).await?;
        let collection = CollectionId(request.collection_id);
        let mut response = GetRecoveryInfoResponseV2 {
            status: Some(status::ok()),
            ..Default::default()
        };
        let partitions: Vec<PartitionId> = request
            .partition_i_ds
            .iter()
            .copied()
            .filter(|id| *id >= 0)
            .map(PartitionId)
            .collect();
        let segments = self.segments_of(collection);
        let _turn = self.long_answer_permit(segments.len()).await?;
        let mut room = ResponseBudget::of_whole("request fewer partitions at a time");
        // Segments that belong together must come from one view of the state.
        let (views, channels) = {
            let state = self.state();
            if state.live_collection(collection).is_none() {
                return match consistency.is_stale() {
                    false => Ok(response),
                    true => Err(collections::not_found(&collection.to_string())),
                };
            }
            let views = recovery::recovery_view(&state, collection, &partitions);
            let told = |view| to_channel(&state, collection, view);
            let channels: Vec<VchannelInfo> = views.iter().map(told).collect();
            (views, channels)
        };
        for channel in &channels {
            room.take(channel)?;
        }
        for view in &views {
            let listed: Vec<SegmentId> = view
                .flushed
                .iter()
                .chain(&view.level_zero)
                .copied()
                .collect();
            let infos = self.answer_each(&listed, &mut room, |state, &id| {
                let segment = state.segment(id).ok_or_else(|| {
                    let reason =
                        format!("segment {id} was removed while the response was being built");
                    ApiError::NotReady(reason)
                })?;
                Ok(wire::to_segment_info(state, segment, &[]))
            });
            response.segments.extend(infos.await?);
        }
        response.channels = channels;
        Ok(response)
    }
}

fn to_channel(state: &State, collection: CollectionId, view: &ChannelView) -> VchannelInfo {
    let row = state.channel(&view.channel);
    let ids = |ids: &[SegmentId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    VchannelInfo {
        collection_id: collection.0,
        seek_position: row
            .and_then(|row| state.checkpoint_of(row))
            .map(wire::to_position),
        flushed_segment_ids: ids(&view.flushed),
        unflushed_segment_ids: ids(&view.unflushed),
        level_zero_segment_ids: ids(&view.level_zero),
        dropped_segment_ids: ids(&view.dropped),
        channel_name: view.channel.clone(),
        ..Default::default()
    }
}

/// All segments that compactions have made from a segment and that still exist, each once.
fn descendants(state: &State, id: SegmentId) -> Vec<&Segment> {
    let ids = recovery::descendants(state, id).into_iter();
    ids.filter_map(|id| state.segment(id)).collect()
}

/// Leaves each log once: children of one compaction may share a delete log.
fn once(fields: &mut [FieldBinlog]) {
    let mut seen = BTreeSet::new();
    for field in fields {
        field
            .binlogs
            .retain(|log| seen.insert(log.log_path.clone()));
    }
}

pub(crate) fn check_id_count(count: usize) -> Result<()> {
    at_most(SEGMENTS_MAX, count, "segments")
}
