//! Sweeps all channels for segments that are due to be sealed or flushed but were not marked dirty.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_meta::model::{Segment, SegmentState};
use quorate_meta::{SegmentId, State};

use super::super::slow_scan::Suspects;
use super::{Memory, is_awaited, reason_to_seal};
use crate::coordinator::Coordinator;
use crate::leader::Scope;

/// Channels checked per second.
const SLICE: usize = 500;
/// Channels checked before marked ones are handled again.
const STEP: usize = 50;

/// Work that is due on a channel.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    /// To propose the end of a segment's flush.
    Finish(SegmentId),
    /// To seal a segment.
    Seal(SegmentId),
    /// To ask the data node for a flush.
    Dispatch,
}

/// Checks all channels in turn.
pub(super) struct Unmarked {
    after: Option<Arc<str>>,
    suspects: Suspects<(Arc<str>, Due)>,
}

impl Default for Unmarked {
    fn default() -> Self {
        Self {
            after: None,
            suspects: Suspects::new("segments"),
        }
    }
}

impl Unmarked {
    /// Checks the next channels, and marks those with work that the loop has missed. Returns whether the last channel
    /// was reached.
    pub(super) async fn round(
        &mut self,
        coordinator: &Coordinator,
        scope: &Scope,
        memory: &Memory,
    ) -> bool {
        let mut still = BTreeSet::new();
        let suspects: BTreeSet<Arc<str>> = self
            .suspects
            .due()
            .iter()
            .map(|(channel, _)| channel.clone())
            .collect();
        for channel in suspects {
            still.extend(due_on(coordinator, scope, memory, channel).await);
        }
        let mut fresh = BTreeSet::new();
        let next = self.next(&coordinator.state());
        for (channel, number) in next.into_iter().zip(1_usize..) {
            fresh.extend(due_on(coordinator, scope, memory, channel).await);
            if number.is_multiple_of(STEP) {
                tokio::task::yield_now().await;
            }
        }
        let found = self.suspects.found(&still, fresh);
        let channels = found.into_iter().map(|(channel, _)| channel);
        memory.noted.lock().again.extend(channels);
        self.after.is_none()
    }

    /// The next channels by name. After the last one it starts again at the first.
    fn next(&mut self, state: &State) -> Vec<Arc<str>> {
        let next = state.channel_names_after(self.after.as_deref(), SLICE);
        self.after = next.last().filter(|_| next.len() == SLICE).cloned();
        next
    }
}

/// Work that is due on a channel and that the loop does not know of.
async fn due_on(
    coordinator: &Coordinator,
    scope: &Scope,
    memory: &Memory,
    channel: Arc<str>,
) -> Vec<(Arc<str>, Due)> {
    let policy = &coordinator.settings().policy.plan;
    let grants = scope.grants.channel(&channel);
    let grants = grants.lock().await;
    let state = coordinator.state();
    let noted = memory.noted.lock();
    if noted.again.contains(&channel) || noted.turns.contains(&channel) {
        return Vec::new();
    }
    let due = |segment: &Segment| match state.effective_state(segment) {
        SegmentState::Flushing => Some(Due::Finish(segment.id)),
        SegmentState::Growing => reason_to_seal(&state, segment, &grants, scope, policy)
            .ok()
            .map(|_| Due::Seal(segment.id)),
        _ => None,
    };
    let is_forgotten = !noted.awaited.contains(&channel) && is_awaited(&state, &channel);
    let segments = state.unflushed_on(&channel).filter_map(due);
    segments
        .chain(is_forgotten.then_some(Due::Dispatch))
        .map(|due| (channel.clone(), due))
        .collect()
}
