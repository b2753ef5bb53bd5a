//! The order in which channels are handled: first come, first served, and never one channel twice at a time.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    Waiting,
    Running,
    /// It was marked while it ran, so it runs once more.
    Repeating,
}

/// The channels that wait or run.
#[derive(Debug, Default)]
pub(super) struct Turns {
    channels: BTreeMap<Arc<str>, Turn>,
    waiting: VecDeque<Arc<str>>,
}

impl Turns {
    /// Adds channels that have something to do.
    pub(super) fn extend(&mut self, channels: impl IntoIterator<Item = Arc<str>>) {
        for channel in channels {
            match self.channels.entry(channel) {
                Entry::Vacant(new) => {
                    self.waiting.push_back(new.key().clone());
                    new.insert(Turn::Waiting);
                }
                Entry::Occupied(mut known) if *known.get() == Turn::Running => {
                    known.insert(Turn::Repeating);
                }
                Entry::Occupied(_) => {}
            }
        }
    }

    /// The channel that has waited longest. It runs until [`finish`](Self::finish).
    pub(super) fn start(&mut self) -> Option<Arc<str>> {
        let channel = self.waiting.pop_front()?;
        self.channels.insert(channel.clone(), Turn::Running);
        Some(channel)
    }

    pub(super) fn finish(&mut self, channel: &Arc<str>) {
        if self.channels.remove(channel) == Some(Turn::Repeating) {
            self.extend([channel.clone()]);
        }
    }

    /// Whether a channel waits or runs.
    pub(super) fn contains(&self, channel: &str) -> bool {
        self.channels.contains_key(channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_that_is_marked_while_it_runs_runs_again_and_delays_no_other() {
        let [slow, other] = ["slow", "other"].map(Arc::<str>::from);
        let mut turns = Turns::default();
        turns.extend([slow.clone(), slow.clone()]);
        assert_eq!(turns.start(), Some(slow.clone()));
        turns.extend([slow.clone(), other.clone()]);
        assert_eq!(turns.start(), Some(other.clone()));
        assert_eq!(turns.start(), None);
        turns.finish(&other);
        turns.finish(&slow);
        assert!(turns.contains(&slow) && !turns.contains(&other));
        assert_eq!(turns.start(), Some(slow.clone()));
        turns.finish(&slow);
        assert_eq!(turns.start(), None);
    }
}
