//! Operator decisions about jumps of the replicas' clocks (`docs/rules.md` §9).

use std::sync::Arc;

use quorate_leadership::Consistency::Linearizable;
use quorate_leadership::{ApiError, Epoch, Result, follow_clocks};
use quorate_meta::command::Command;
use quorate_meta::{RejectReason, pb};
use quorate_rpc::proto::quorate::admin::{
    CountClockJumpRequest, CountClockJumpResponse, HoldClockJumpRequest, HoldClockJumpResponse,
    TakeBackClockJumpRequest, TakeBackClockJumpResponse,
};

use crate::admin::Admin;

impl Admin {
    /// Counts the latest clock jump as elapsed time.
    ///
    /// # Errors
    /// There is no confirmed jump, or this replica is not the leader.
    pub async fn count_clock_jump(
        &self,
        _: CountClockJumpRequest,
    ) -> Result<CountClockJumpResponse> {
        let epoch = self.epoch_at_clocks().await?;
        let time = self.node.read(Linearizable).await?.time().clone();
        let jump_ms = match (time.ahead_ms, time.counted_ms) {
            (0, 0) => {
                let problem = "no clock jump is waiting to be counted";
                return Err(ApiError::Rejected(
                    RejectReason::IllegalState,
                    problem.into(),
                ));
            }
            // The jump has already been counted.
            (0, counted_ms) => {
                return Ok(CountClockJumpResponse {
                    jump_ms: counted_ms,
                });
            }
            (ahead_ms, _) => ahead_ms,
        };
        let command = Command::CountTime(pb::CountTime { passed_ms: jump_ms });
        epoch.propose_unfenced(command).await?;
        Ok(CountClockJumpResponse { jump_ms })
    }

    /// Keeps the pending clock jump from counting as elapsed time, until an operator counts or undoes it.
    ///
    /// # Errors
    /// No jump is pending, or this replica is not the leader.
    pub async fn hold_clock_jump(&self, _: HoldClockJumpRequest) -> Result<HoldClockJumpResponse> {
        let epoch = self.epoch_at_clocks().await?;
        epoch
            .propose_unfenced_essential(Command::HoldTime(pb::HoldTime {}))
            .await?;
        let jump_ms = self.node.state().time().ahead_ms;
        Ok(HoldClockJumpResponse { jump_ms })
    }

    /// Undoes the latest clock jump, so that it does not count as elapsed time.
    ///
    /// # Errors
    /// The clocks have not jumped, or this replica is not the leader.
    pub async fn take_back_clock_jump(
        &self,
        _: TakeBackClockJumpRequest,
    ) -> Result<TakeBackClockJumpResponse> {
        let epoch = self.epoch_at_clocks().await?;
        let command = Command::TakeTimeBack(pb::TakeTimeBack { behind_ms: 0 });
        epoch.propose_unfenced_essential(command).await?;
        let jump_ms = self.node.state().time().skipped_ms;
        Ok(TakeBackClockJumpResponse { jump_ms })
    }

    /// The epoch, once the state has any jump that the leader is still observing: the operator's decision is about it.
    async fn epoch_at_clocks(&self) -> Result<Arc<Epoch>> {
        let epoch = self.node.epoch()?;
        follow_clocks(&self.node, &epoch).await?;
        Ok(epoch)
    }
}
