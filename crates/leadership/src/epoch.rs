//! One term of leadership: timestamps, IDs, proposals, and confirmation that this replica is still the leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_meta::agreed_time::APART_MS;
use quorate_meta::command::{Command, CommandOutcome, fenced, unfenced};
use quorate_meta::feature::AGREED_TIME;
use quorate_meta::{State, Ts, pb};
use quorate_planted::planted;
use quorate_replica::Consensus;
use quorate_replica::clock::WallClocks;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::clock::TimestampAllocator;
use crate::error::{ApiError, Result};
use crate::ids::IdAllocator;
use crate::loops::time::ClockWatch;
use crate::node::Node;
use crate::proposer::Proposer;
use crate::read_barriers::ReadBarriers;
use crate::restore;

/// One epoch of leadership.
pub struct Epoch {
    /// Its term; every command its loops propose is fenced by it.
    pub term: u64,
    /// Timestamps.
    pub clock: TimestampAllocator,
    /// Ids.
    pub ids: IdAllocator,
    /// No earlier leader has handed out a later timestamp.
    pub began: Ts,
    /// Ends the loops.
    pub cancel: CancellationToken,
    /// Since when the clocks have shown what they show.
    pub(crate) clock_watch: ClockWatch,
    consensus: Consensus,
    proposer: Proposer,
    reader: ReadBarriers,
}

impl Epoch {
    /// Opens the epoch of a term whose `BeginEpoch` is applied here.
    pub(crate) async fn open(node: &Node, term: u64) -> Result<Arc<Self>> {
        let (settings, proposer) = (node.settings(), node.proposer().clone());
        let (last, mut bound) = {
            let state = node.state();
            (state.now(), state.clock_bound().max(state.now()))
        };
        restore::wait_for_member_clocks(node).await;
        let jump = after_restore(&node.state(), node.clocks().wall_clocks());
        if let Some(jump) = jump {
            bound = Ts(jump.at);
            let jump = pb::Stamped {
                fence: term,
                ..jump
            };
            accept(proposer.propose_essential(jump).await?)?;
        }
        restore::wait_for_wall_clock(node, bound).await;
        let clocks = node.clocks().clone();
        let clock =
            TimestampAllocator::new(term, clocks, bound, settings.clock_window, proposer.clone());
        let first = clock.alloc(1).await?;
        let epoch = Arc::new(Self {
            term,
            clock,
            ids: IdAllocator::new(term, settings.id_window, proposer.clone()),
            began: first.max(bound),
            cancel: CancellationToken::new(),
            clock_watch: ClockWatch::new(last),
            consensus: node.consensus().clone(),
            proposer,
            reader: node.reader().clone(),
        });
        restore::complete(node, &epoch).await?;
        Ok(epoch)
    }

    /// Waits for the next round of a loop. Returns false when the epoch has ended.
    pub async fn next_round(&self, wake: &Notify, period: Duration) -> bool {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => false,
            () = wake.notified() => true,
            () = tokio::time::sleep(period) => true,
        }
    }

    /// Checks that the leader lease runs, so that a leader that was cut off refuses at once. This does not prove
    /// leadership: the clock of the lease stands still while the machine is suspended.
    ///
    /// # Errors
    /// The lease has run out.
    pub fn check_lease(&self) -> Result<()> {
        let leads = !self.cancel.is_cancelled()
            && self.consensus.leading_term() == Some(self.term)
            && self.consensus.lease_runs();
        if leads {
            Ok(())
        } else {
            Err(ApiError::NotReady("the leader lease has expired".into()))
        }
    }

    /// Confirms with a quorum, asked after this call, that this replica leads in this term. Every answer from
    /// memory needs this, because a successor may have outdated it. A command that was proposed and applied in
    /// this term is a confirmation, too. Calls that wait at the same time share one confirmation, and a call can
    /// do its work meanwhile.
    ///
    /// # Errors
    /// The lease has run out, no quorum answers, or leadership is gone.
    pub async fn confirm(&self) -> Result<()> {
        self.ask_quorum(false).await
    }

    /// Like [`confirm`](Self::confirm), for calls that nobody is waiting for. It may take a few milliseconds longer, so
    /// that more of them share a confirmation.
    ///
    /// # Errors
    /// As [`confirm`](Self::confirm).
    pub async fn confirm_soon(&self) -> Result<()> {
        self.ask_quorum(true).await
    }

    async fn ask_quorum(&self, can_wait: bool) -> Result<()> {
        self.check_lease()?;
        if planted("lease-alone") || planted("lease-unchecked") {
            return Ok(());
        }
        if can_wait {
            self.reader.barrier_soon().await?;
        } else {
            self.reader.barrier().await?;
        }
        self.check_lease()
    }

    /// Allocates `count` ids in a row, unique for ever, and returns the first.
    ///
    /// # Errors
    /// No quorum, or leadership is gone.
    pub async fn alloc_ids(&self, count: u32) -> Result<i64> {
        self.ids.alloc(count, self.clock.stamp()).await
    }

    /// Proposes a decision of one of this leader's loops. It is void in another leader's term.
    ///
    /// # Errors
    /// `Overloaded` or `Unknown` as the proposer says, and the refusal of apply.
    pub async fn propose_fenced(&self, command: Command) -> Result<pb::Reply> {
        self.propose_fenced_at(self.clock.stamp(), command).await
    }

    /// Like [`propose_fenced`](Self::propose_fenced), for a decision about ages that were judged at `now`.
    ///
    /// # Errors
    /// As [`propose_fenced`](Self::propose_fenced).
    pub async fn propose_fenced_at(&self, now: Ts, command: Command) -> Result<pb::Reply> {
        accept(
            self.proposer
                .propose(fenced(self.term, now, command))
                .await?,
        )
    }

    /// Like [`propose_fenced`](Self::propose_fenced), also while disks are nearly full.
    ///
    /// # Errors
    /// As [`propose_fenced`](Self::propose_fenced).
    pub async fn propose_fenced_essential(&self, command: Command) -> Result<pb::Reply> {
        let stamped = fenced(self.term, self.clock.stamp(), command);
        accept(self.proposer.propose_essential(stamped).await?)
    }

    /// Proposes what a client or data node reports or asks for. It is valid in any term.
    ///
    /// # Errors
    /// `Overloaded` or `Unknown` as the proposer says, and the refusal of apply.
    pub async fn propose_unfenced(&self, command: Command) -> Result<pb::Reply> {
        accept(self.propose_unfenced_outcome(command).await?)
    }

    /// Like [`propose_unfenced`](Self::propose_unfenced), but returns the whole outcome.
    ///
    /// # Errors
    /// `Overloaded` or `Unknown`, as the proposer says.
    pub async fn propose_unfenced_outcome(&self, command: Command) -> Result<CommandOutcome> {
        let stamped = unfenced(self.clock.stamp(), command);
        self.proposer.propose(stamped).await
    }

    /// Checks on the state here whether such a command would be accepted. Nothing is proposed.
    ///
    /// # Errors
    /// The refusal of apply.
    pub fn dry_run_unfenced(&self, command: Command) -> Result<()> {
        let stamped = unfenced(self.clock.stamp(), command);
        accept(self.proposer.dry_run(&stamped)?).map(drop)
    }

    /// Like [`propose_unfenced`](Self::propose_unfenced), also while disks are nearly full.
    ///
    /// # Errors
    /// As [`propose_unfenced`](Self::propose_unfenced).
    pub async fn propose_unfenced_essential(&self, command: Command) -> Result<pb::Reply> {
        let stamped = unfenced(self.clock.stamp(), command);
        accept(self.proposer.propose_essential(stamped).await?)
    }

    /// Adds something that the cluster has done to the audit trail and the events.
    ///
    /// # Errors
    /// `Overloaded` or `Unknown`, as the proposer says.
    pub async fn record_action(&self, who: &str, what: String) -> Result<()> {
        let who = who.to_owned();
        let record = Command::RecordAction(pb::RecordAction { who, what });
        let number = match self.propose_unfenced_essential(record).await {
            // The earliest feature levels have no audit trail.
            Err(ApiError::Rejected(..)) => return Ok(()),
            recorded => recorded?.id.unsigned_abs(),
        };
        let outcome = "done".into();
        let end = Command::EndAction(pb::EndAction { number, outcome });
        self.propose_unfenced_essential(end).await.map(drop)
    }
}

/// A cluster that was restored from a snapshot begins at the clocks' time at once, because the snapshot's cluster has
/// given out timestamps since. Its rows get older only when that is confirmed.
fn after_restore(state: &State, shown: WallClocks) -> Option<pb::Stamped> {
    let from = state.clock_bound().max(state.now());
    let to = Ts::from_ms(shown.reached_ms.unwrap_or(shown.own_ms));
    let ahead_ms = to.ms_since(from);
    if state.restore_ticket().is_none() || ahead_ms <= APART_MS {
        return None;
    }
    let command = match state.feature_level() >= AGREED_TIME {
        true => Command::JumpTime(pb::JumpTime {
            from: from.0,
            since: from.0,
            ahead_ms,
        }),
        false => Command::AdvanceClock(pb::AdvanceClock { bound: to.0 }),
    };
    Some(fenced(0, to, command))
}

fn accept(outcome: CommandOutcome) -> Result<pb::Reply> {
    outcome
        .into_reply()
        .map_err(|(reason, detail)| ApiError::Rejected(reason, detail))
}
