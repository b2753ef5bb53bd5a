//! Dispatches pending jobs to data nodes with free slots.

use std::sync::Arc;

use futures::StreamExt;
use quorate_meta::plan::schedule::{self, NodeSlots};
use quorate_meta::{DataNodeId, State};

use super::{Given, JobKind, JobLeader, JobRefusal, Jobs, PARALLEL, yielding};
use crate::outbound::registered_endpoint;

/// A job, and the data node that is to get it.
struct Choice<R> {
    row: Arc<R>,
    node: DataNodeId,
    address: String,
}

/// Free slots of data nodes for a kind of job.
pub(super) fn free_slots<K: JobKind>(
    leader: &impl JobLeader,
    state: &State,
    per_node: u32,
) -> Vec<NodeSlots> {
    let can = |node: &DataNodeId| state.node(*node).is_some_and(|node| K::suits(node));
    let live = leader.live_nodes().into_iter().filter(can);
    let held = K::open(state).filter_map(|row| K::job(row).holder);
    let capacity = |node| leader.slots_of(node).unwrap_or(per_node);
    schedule::free_slots(live, capacity, held.map(|holder| holder.node))
}

impl<L: JobLeader, K: JobKind> Jobs<L, K> {
    /// Gives as many jobs as data nodes have room for.
    pub(super) async fn dispatch(&mut self) {
        let jobs = &*self;
        let given: Vec<Option<(i64, Given<K::Note>)>> = yielding(jobs.choose())
            .map(|choice| jobs.hand_over(choice))
            .buffer_unordered(PARALLEL)
            .collect()
            .await;
        self.given.extend(given.into_iter().flatten());
    }

    fn choose(&self) -> Vec<Choice<K::Row>> {
        let orders = self.leader.orders();
        let state = self.leader.state();
        let mut chosen = Vec::new();
        let mut waiting = K::waiting(&state, self.leader.now()).peekable();
        // Mostly nothing waits, and this saves a look at every data node.
        if waiting.peek().is_none() {
            return chosen;
        }
        let slots = free_slots::<K>(&self.leader, &state, self.kind.limits().per_node);
        // Looked up once: hundreds of jobs may each choose among a thousand data nodes.
        let with_node = |slot: NodeSlots| Some((slot, state.node(slot.node)?));
        let mut slots: Vec<_> = slots.into_iter().filter_map(with_node).collect();
        for row in waiting {
            if slots.iter().all(|(slot, _)| slot.free == 0) {
                break;
            }
            let order = K::order(K::job(row).id);
            let open = slots
                .iter()
                .filter(|(_, node)| K::may_have(&state, row, node));
            let open: Vec<NodeSlots> = open.map(|(slot, _)| *slot).collect();
            let Ok(picked) = orders.pick_node(&order, &open) else {
                continue;
            };
            let Some((slot, node)) = slots.iter_mut().find(|(slot, _)| slot.node == picked) else {
                continue;
            };
            slot.free = slot.free.saturating_sub(1);
            chosen.push(Choice {
                row: row.clone(),
                node: node.id,
                address: registered_endpoint(node),
            });
        }
        chosen
    }

    /// Gives a job to a node: first the try is put on the log, then the node is called. `None`: not this time.
    async fn hand_over(&self, choice: Choice<K::Row>) -> Option<(i64, Given<K::Note>)> {
        let Choice { row, node, address } = choice;
        let job = K::job(&row);
        let (id, attempt) = (job.id, job.attempt.saturating_add(1));
        let (task, note) = match self.kind.assign(&row, node).await {
            Ok(assigned) => assigned?,
            Err(JobRefusal::Later(why)) => {
                tracing::info!(id, node = node.0, why, "{} dispatch deferred", K::NAME);
                return None;
            }
            Err(JobRefusal::Again(why)) => {
                tracing::warn!(id, node = node.0, why, "failed to dispatch {}", K::NAME);
                let (orders, work) = (self.leader.orders(), self.leader.work());
                orders.postpone(K::order(id), why, &work);
                return None;
            }
            Err(JobRefusal::Never(reason)) => {
                self.fail(&row, &reason).await;
                return None;
            }
        };
        let refusal = match self.kind.send(&address, task).await {
            Ok(()) => {
                tracing::info!(id, node = node.0, attempt, "{} dispatched", K::NAME);
                None
            }
            // The node may have got it all the same. So it is polled, and there is another try only if it does not
            // know the job.
            Err(error) => {
                tracing::info!(id, node = node.0, attempt, %error, "{} dispatch not confirmed", K::NAME);
                let refusal = error.to_string();
                self.leader.orders().set_problem(K::order(id), error);
                Some(refusal)
            }
        };
        let given = Given {
            node,
            address,
            attempt,
            refusal,
            note,
        };
        Some((id, given))
    }
}
