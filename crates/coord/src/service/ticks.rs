//! Time ticks: how far data nodes have consumed their channels, and how many rows they hold.

use quorate_leadership::Consistency;
use quorate_meta::model::Segment;
use quorate_meta::validation::{self, InvalidFact};
use quorate_meta::{SegmentId, Ts};
use quorate_rpc::proto::milvus::common;
use quorate_rpc::proto::milvus::data::ReportDataNodeTtMsgsRequest;
use quorate_rpc::proto::milvus::msg::DataNodeTtMsg;

use super::info::check_id_count;
use super::{POSITIONS_MAX, at_most, source_of, taken_but};
use crate::coordinator::Coordinator;
use crate::error::Result;
use crate::loops::is_due;
use crate::milvus::Mode;

impl Coordinator {
    /// Takes in time ticks of channels, with the row counts of their segments. They are volatile: the next tick makes
    /// up for a lost one. A sender that does not own the channel is ignored with success.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn report_data_node_tt_msgs(
        &self,
        request: ReportDataNodeTtMsgsRequest,
        consistency: Consistency,
    ) -> Result<common::Status> {
        at_most(POSITIONS_MAX, request.msgs.len(), "time ticks")?;
        let segments = request.msgs.iter().map(|tick| tick.segments_stats.len());
        check_id_count(segments.sum())?;
        let scope = self.scope()?;
        let now = scope.clock.stamp();
        let row_now = match self.settings().mode {
            Mode::Milvus(_) => scope.root_clock.now(),
            Mode::Standalone => Some(now),
        };
        let policy = &self.settings().policy.plan;
        if let Some(node) = source_of(request.base.as_ref()) {
            scope.note_tick(node);
        }
        // A wrong tick does not hold up the others.
        let mut refused = None;
        for tick in &request.msgs {
            let source = source_of(request.base.as_ref());
            let source = source.or_else(|| source_of(tick.base.as_ref()));
            let channel = self.state().channel(&tick.channel_name).cloned();
            let owned =
                channel.filter(|row| source.is_some_and(|node| row.is_owned_by(node, None)));
            let Some(channel) = owned else {
                continue;
            };
            if let Err(problem) = validation::check_timestamp("a time tick", tick.timestamp, now) {
                refused.get_or_insert(problem);
                continue;
            }
            let rows = self.believed_rows(tick, &mut refused);
            let grants = scope.grants.channel(&tick.channel_name);
            let mut grants = grants.lock().await;
            grants.tick(Ts(tick.timestamp), rows);
            grants.note_consumed(&channel, Ts(tick.timestamp), row_now);
            // Most ticks make nothing due. Checking here, with the rows in the CPU's cache, lets the loop sleep.
            if is_due(
                &self.state(),
                &mut grants,
                &scope,
                policy,
                &tick.channel_name,
            ) {
                drop(grants);
                scope.ticked.mark(&tick.channel_name);
                scope.ticked.wake();
            }
        }
        scope.confirm_soon(consistency).await?;
        taken_but(refused)
    }

    /// The row counts of segments in a time tick, without those that are impossible.
    fn believed_rows(
        &self,
        tick: &DataNodeTtMsg,
        refused: &mut Option<InvalidFact>,
    ) -> Vec<(SegmentId, i64)> {
        let mut rows = Vec::with_capacity(tick.segments_stats.len());
        for stats in &tick.segments_stats {
            let id = SegmentId(stats.segment_id);
            match validation::check_rows("a segment's row count", stats.num_rows) {
                Ok(()) => rows.push((id, stats.num_rows)),
                // An earlier release accepted a wrong count, from which the data node goes on.
                Err(_) if self.state().segment(id).is_some_and(Segment::is_damaged) => {}
                Err(problem) => *refused = refused.take().or(Some(problem)),
            }
        }
        rows
    }
}
