//! Manual segment state changes: Milvus's SetSegmentState and MarkSegmentsDropped.

use quorate_leadership::Consistency::Linearizable;
use quorate_meta::command::Command;
use quorate_meta::{DataNodeId, RejectReason, SegmentId, pb};
use quorate_rpc::proto::milvus::common::{self, SegmentState};
use quorate_rpc::proto::milvus::data::{
    MarkSegmentsDroppedRequest, SetSegmentStateRequest, SetSegmentStateResponse,
};
use quorate_rpc::status::{self, Code};

use super::{at_most, segment_ids};
use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::Scope;
use crate::wire;

/// Most segments dropped with one request: each is a change of its own.
pub const DROPS_MAX: usize = 1000;
/// Tries for a segment whose channel moves from data node to data node.
const TRIES: usize = 5;

impl Coordinator {
    /// Drops segments with all their rows. One that is not there stays so.
    ///
    /// # Errors
    /// Too many are named, one could still be restored, or this replica does not lead. Some may be dropped by then; a repeat drops the rest.
    pub async fn mark_segments_dropped(
        &self,
        request: MarkSegmentsDroppedRequest,
    ) -> Result<common::Status> {
        at_most(DROPS_MAX, request.segment_ids.len(), "segments")?;
        let scope = self.scope()?;
        self.node.barrier(Linearizable).await?;
        let ids = segment_ids(&request.segment_ids);
        self.check_droppable(&ids)?;
        for id in ids {
            self.drop_segment(&scope, id).await?;
        }
        Ok(status::ok())
    }

    /// Drops a segment, or does nothing if it has the wanted state already. Any other change is refused: the states
    /// before say what is stored of the rows, and only the data node knows that.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn set_segment_state(
        &self,
        request: SetSegmentStateRequest,
    ) -> Result<SetSegmentStateResponse> {
        let scope = self.scope()?;
        self.node.barrier(Linearizable).await?;
        let (id, wanted) = (SegmentId(request.segment_id), request.new_state());
        if wanted == SegmentState::Dropped {
            self.check_droppable(&[id])?;
            self.drop_segment(&scope, id).await?;
        }
        let shown = self.state_of(id);
        let status = match shown {
            _ if wanted == SegmentState::Dropped => status::ok(),
            Some(shown) if shown == wanted => status::ok(),
            None => status::fail(
                Code::UnexpectedError,
                format!("segment is not exist with ID = {id}"),
            ),
            Some(shown) => status::fail(
                Code::UnexpectedError,
                format!(
                    "segment {id} is {}: its state can only be set manually to Dropped",
                    shown.as_str_name()
                ),
            ),
        };
        Ok(SetSegmentStateResponse {
            status: Some(status),
        })
    }

    /// Rejects segments that a restore of their partition or collection would bring back despite the drop.
    fn check_droppable(&self, ids: &[SegmentId]) -> Result<()> {
        let state = self.state();
        let is_restorable = |id: &&SegmentId| {
            state.kept_segment(**id).is_some() && state.healthy_segment(**id).is_none()
        };
        match ids.iter().find(is_restorable) {
            Some(id) => Err(ApiError::Rejected(
                RejectReason::IllegalState,
                format!(
                    "segment {id} belongs to a dropped partition or collection that can be restored; restore that first, then drop the segment"
                ),
            )),
            None => Ok(()),
        }
    }

    fn state_of(&self, id: SegmentId) -> Option<SegmentState> {
        let state = self.state();
        let segment = state.segment(id)?;
        Some(wire::to_state(&state, segment))
    }

    /// Drops a segment as the data node can that owns its channel.
    ///
    /// # Errors
    /// This replica does not lead, or the channel moves again and again.
    pub(crate) async fn drop_segment(&self, scope: &Scope, id: SegmentId) -> Result<()> {
        let channel = {
            let state = self.state();
            let segment = state.healthy_segment(id);
            segment.map(|segment| segment.channel.clone())
        };
        let Some(channel) = channel else {
            return Ok(());
        };
        // Nobody is promised rows on it meanwhile.
        let grants = scope.grants.channel(&channel);
        let _granting = grants.lock().await;
        for _ in 0..TRIES {
            let Some(command) = self.drop_command(id) else {
                return Ok(());
            };
            match scope.propose_unfenced(Command::SaveBinlogs(command)).await {
                // Another data node has the channel by now.
                Err(ApiError::Rejected(RejectReason::ChannelNotFound, _)) => {}
                outcome => return outcome.map(drop),
            }
        }
        Err(ApiError::Overloaded(format!(
            "the channel of segment {id} keeps moving between data nodes"
        )))
    }

    /// None for a segment that is not there, or dropped already.
    fn drop_command(&self, id: SegmentId) -> Option<pb::SaveBinlogs> {
        let state = self.state();
        let segment = state.healthy_segment(id)?;
        let channel = state.channel(&segment.channel);
        let owner = channel.and_then(|channel| channel.node());
        Some(pb::SaveBinlogs {
            segment_id: id.0,
            node_id: DataNodeId::or_zero(owner),
            dropped: true,
            ..Default::default()
        })
    }
}
