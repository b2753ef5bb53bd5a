//! One term of leadership: timestamps, IDs, proposals, and confirmation that this replica is still the leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_meta::command::{Command, CommandOutcome, fenced, unfenced};
use quorate_meta::{Ts, pb};
use quorate_planted::planted;
use quorate_replica::Consensus;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::clock::TimestampAllocator;
use crate::consistency::Consistency;
use crate::error::{ApiError, Result};
use crate::ids::IdAllocator;
use crate::loops::time::ClockWatch;
use crate::node::Node;
use crate::proposer::Proposer;
use crate::read_barriers::ReadBarriers;
use crate::{downtime, restore};

/// The leader's resources for one term of leadership.
pub struct Epoch {
    /// The Raft term. It fences every command that the leader's loops propose.
    pub term: u64,
    /// Allocates timestamps.
    pub clock: TimestampAllocator,
    /// Allocates IDs.
    pub ids: IdAllocator,
    /// The start of the epoch. No earlier leader has allocated a later timestamp.
    pub began: Ts,
    /// Cancelled when the epoch ends, which stops the loops and the allocation of timestamps.
    pub cancel: CancellationToken,
    pub(crate) clock_watch: ClockWatch,
    consensus: Consensus,
    proposer: Proposer,
    reader: ReadBarriers,
}

impl Epoch {
    /// Opens the epoch of `term`. Its `BeginEpoch` command must already be applied locally.
    pub(crate) async fn open(node: &Node, term: u64) -> Result<Arc<Self>> {
        let (settings, proposer) = (node.settings(), node.proposer().clone());
        let jump = downtime::catch_up(&node.state(), node.clocks().wall_clocks());
        if let Some((to, command)) = jump {
            accept(
                proposer
                    .propose_essential(fenced(term, to, command))
                    .await?,
            )?;
        }
        let (last, bound) = {
            let state = node.state();
            (state.now(), state.clock_bound().max(state.now()))
        };
        restore::wait_for_wall_clock(node, bound).await;
        let cancel = CancellationToken::new();
        let clock = TimestampAllocator::new(
            term,
            cancel.clone(),
            node.clocks().clone(),
            bound,
            settings.clock_window,
            proposer.clone(),
        );
        let first = clock.alloc(1).await?;
        let epoch = Arc::new(Self {
            term,
            clock,
            ids: IdAllocator::new(term, settings.id_window, proposer.clone()),
            began: first.max(bound),
            cancel,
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

    /// Checks that the leader lease is valid, so that a partitioned leader rejects requests immediately. This does not
    /// prove leadership, because the lease clock stops while the machine is suspended.
    ///
    /// # Errors
    /// The lease has expired.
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

    /// Confirms with a new quorum round that this replica is still the leader of this term. Every response from memory
    /// needs this, because a newer leader may have made the data stale. Committing a command in this term is an
    /// equivalent confirmation. Concurrent requests share one round, and may do their work while they wait for it.
    ///
    /// # Errors
    /// The lease has expired, no quorum responds, or leadership was lost.
    pub async fn confirm(&self) -> Result<()> {
        self.ask_quorum(Consistency::Linearizable, false).await
    }

    /// Like [`confirm`](Self::confirm), but proves only that this replica was the leader after the client sent the
    /// current request. That is enough for a linearizable response, and a [forwarded](Consistency::Forwarded) request
    /// usually needs no round for it.
    ///
    /// # Errors
    /// See [`confirm`](Self::confirm).
    pub async fn confirm_request(&self, consistency: Consistency) -> Result<()> {
        self.ask_quorum(consistency, false).await
    }

    /// Like [`confirm_request`](Self::confirm_request), for background requests such as heartbeats. It may take a few
    /// milliseconds longer, so that more requests share one quorum round.
    ///
    /// # Errors
    /// See [`confirm`](Self::confirm).
    pub async fn confirm_soon(&self, consistency: Consistency) -> Result<()> {
        self.ask_quorum(consistency, true).await
    }

    async fn ask_quorum(&self, consistency: Consistency, can_wait: bool) -> Result<()> {
        self.check_lease()?;
        if planted("lease-alone") || planted("lease-unchecked") {
            return Ok(());
        }
        self.reader.barrier(consistency, can_wait).await?;
        self.check_lease()
    }

    /// Allocates `count` consecutive IDs and returns the first. IDs are never reused.
    ///
    /// # Errors
    /// There is no quorum, or leadership was lost.
    pub async fn alloc_ids(&self, count: u32) -> Result<i64> {
        self.ids.alloc(count, self.clock.stamp()).await
    }

    /// Proposes a decision of one of this leader's loops. The command is rejected if it is applied in another term.
    ///
    /// # Errors
    /// [`Proposer::propose`] fails, or the state machine rejects the command.
    pub async fn propose_fenced(&self, command: Command) -> Result<pb::Reply> {
        self.propose_fenced_at(self.clock.stamp(), command).await
    }

    /// Like [`propose_fenced`](Self::propose_fenced), for a decision based on ages that were computed at `now`.
    ///
    /// # Errors
    /// See [`propose_fenced`](Self::propose_fenced).
    pub async fn propose_fenced_at(&self, now: Ts, command: Command) -> Result<pb::Reply> {
        accept(
            self.proposer
                .propose(fenced(self.term, now, command))
                .await?,
        )
    }

    /// Like [`propose_fenced`](Self::propose_fenced), but also allowed while disks are nearly full.
    ///
    /// # Errors
    /// See [`propose_fenced`](Self::propose_fenced).
    pub async fn propose_fenced_essential(&self, command: Command) -> Result<pb::Reply> {
        let stamped = fenced(self.term, self.clock.stamp(), command);
        accept(self.proposer.propose_essential(stamped).await?)
    }

    /// Proposes a command on behalf of a client or data node. The command is valid in any term.
    ///
    /// # Errors
    /// [`Proposer::propose`] fails, or the state machine rejects the command.
    pub async fn propose_unfenced(&self, command: Command) -> Result<pb::Reply> {
        accept(self.propose_unfenced_outcome(command).await?)
    }

    /// Like [`propose_unfenced`](Self::propose_unfenced), but returns the whole outcome.
    ///
    /// # Errors
    /// See [`Proposer::propose`].
    pub async fn propose_unfenced_outcome(&self, command: Command) -> Result<CommandOutcome> {
        let stamped = unfenced(self.clock.stamp(), command);
        self.proposer.propose(stamped).await
    }

    /// Checks whether the local state would accept an unfenced command, without proposing it.
    ///
    /// # Errors
    /// The state machine would reject the command.
    pub fn dry_run_unfenced(&self, command: Command) -> Result<()> {
        let stamped = unfenced(self.clock.stamp(), command);
        accept(self.proposer.dry_run(&stamped)?).map(drop)
    }

    /// Like [`propose_unfenced`](Self::propose_unfenced), but also allowed while disks are nearly full.
    ///
    /// # Errors
    /// See [`propose_unfenced`](Self::propose_unfenced).
    pub async fn propose_unfenced_essential(&self, command: Command) -> Result<pb::Reply> {
        let stamped = unfenced(self.clock.stamp(), command);
        accept(self.proposer.propose_essential(stamped).await?)
    }

    /// Records a completed action of the cluster in the audit trail and the event list.
    ///
    /// # Errors
    /// See [`Proposer::propose_essential`].
    pub async fn record_action(&self, who: &str, what: String) -> Result<()> {
        let who = who.to_owned();
        let record = Command::RecordAction(pb::RecordAction {
            who,
            what,
            by_program: false,
        });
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

fn accept(outcome: CommandOutcome) -> Result<pb::Reply> {
    outcome
        .into_reply()
        .map_err(|(reason, detail)| ApiError::Rejected(reason, detail))
}
