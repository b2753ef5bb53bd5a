//! Explains why something has not happened yet. It runs the same planners as the loops and returns their reasons,
//! supplemented by the leader's in-memory state.

mod cluster;
mod job;
mod segment;
mod sorted;

use std::fmt;
use std::time::Duration;

use quorate_meta::model::Channel;
use quorate_meta::plan::PlanReason;
use quorate_meta::plan::channel_assign::Unassigned;
use quorate_meta::plan::flush::is_durable;
use quorate_meta::text::truncate;
use quorate_meta::{RejectReason as Refusal, SegmentId, State};
use quorate_rpc::proto::quorate::admin::{GetReasonsRequest, GetReasonsResponse, Measure, Reason};
use quorate_runtime::millis;

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};
use crate::leader::{NodeOrder, Scope};
use crate::loops::{SEGMENTS_SWEEP, next_owner};

/// The reason if nothing is in the way: the next round does it.
pub(super) struct Due(pub(super) &'static [&'static str]);

impl fmt::Display for Due {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("nothing is blocking it")
    }
}

impl PlanReason for Due {
    fn rules(&self) -> &'static [&'static str] {
        self.0
    }
}

/// What has not happened yet, and why. `next` is the longest time until a loop checks it again; `None` = no loop does.
pub(super) fn reason(not_yet: &str, why: &impl PlanReason, next: Option<Duration>) -> Reason {
    let measures = why.measures().into_iter().map(|measure| Measure {
        name: measure.name.to_owned(),
        value: measure.value,
        limit: measure.limit,
    });
    Reason {
        not_yet: not_yet.to_owned(),
        of: String::new(),
        text: why.to_string(),
        rules: why.rules().iter().map(|rule| (*rule).to_owned()).collect(),
        measures: measures.collect(),
        next_look_ms: next.map(millis),
    }
}

impl Coordinator {
    /// Why a segment, a channel or an index makes no progress.
    ///
    /// # Errors
    /// Nothing or more than one thing is named, it does not exist, or this replica does not lead.
    pub async fn get_reasons(&self, request: GetReasonsRequest) -> Result<GetReasonsResponse> {
        let scope = self.scope()?;
        scope.confirm().await?;
        match (request.segment_id, &*request.channel, request.index_id) {
            (id, "", 0) if id != 0 => self.segment_reasons(&scope, SegmentId(id)).await,
            (0, "", id) if id != 0 => self.index_reasons(&scope, id).await,
            (0, name, 0) if !name.is_empty() => {
                let state = self.state();
                let row = state.channel(name).ok_or_else(|| {
                    let detail = format!("channel not found[channel={}]", truncate(name));
                    ApiError::Rejected(Refusal::ChannelNotFound, detail)
                })?;
                Ok(all(self.channel_reasons(&scope, &state, row)))
            }
            _ => Err(ApiError::Invalid(
                "specify exactly one segment, channel or index".into(),
            )),
        }
    }

    /// Adds the problem of the order that was given for it, and the alarms that can explain it.
    fn blocked(
        &self,
        mut reason: Reason,
        scope: &Scope,
        order: &NodeOrder,
        inputs: impl IntoIterator<Item = SegmentId>,
    ) -> Reason {
        let problem = scope.orders.describe(order);
        if !problem.is_empty() {
            reason.text = format!("{}; {problem}", reason.text);
        }
        reason.text = self.with_alarms(reason.text, inputs);
        reason
    }

    /// Why a channel has no data node, moves to another one, or is not flushed.
    fn channel_reasons(&self, scope: &Scope, state: &State, row: &Channel) -> Vec<Reason> {
        let next = Some(self.settings().policy.channel_check_interval);
        let [to_move, to_flush] =
            [NodeOrder::Move, NodeOrder::Flush].map(|order| order(row.name.to_string()));
        match next_owner(self, scope, state, row) {
            Ok(_) => vec![reason("assigned", &Due(&["5.4"]), next)],
            Err(Unassigned::Watched { .. }) => match is_durable(state, row) {
                Ok(()) => Vec::new(),
                Err(behind) => {
                    let reason = reason("flushed", &behind, Some(SEGMENTS_SWEEP));
                    vec![self.blocked(reason, scope, &to_flush, [])]
                }
            },
            Err(dropped @ Unassigned::Dropped) => vec![reason("forgotten", &dropped, next)],
            Err(why) => {
                let reason = reason("assigned", &why, next);
                // A problem with either order can make it move.
                let order = match scope.orders.problem(&to_move) {
                    Some(_) => to_move,
                    None => to_flush,
                };
                vec![self.blocked(reason, scope, &order, [])]
            }
        }
    }
}

/// An answer that leaves nothing out.
fn all(reasons: Vec<Reason>) -> GetReasonsResponse {
    GetReasonsResponse {
        reasons,
        more: false,
    }
}
