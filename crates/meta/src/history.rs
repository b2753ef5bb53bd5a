//! Names a cluster's history by the random IDs of its leader epochs (`docs/adr/0033-a-copy-is-not-a-member.md`).
//!
//! A copy of the data must elect a leader before it writes, so it soon has an epoch that the original lacks. Two
//! replicas that are in the same epoch at a log index have the same entries up to that index.

use quorate_planted::planted;

use crate::pb::{EpochStart, History};

/// How many epochs the state keeps.
const EPOCHS_MAX: usize = 256;

impl History {
    /// This history, continued by an epoch.
    pub(crate) fn with(&self, epoch: EpochStart) -> Self {
        let mut epochs = self.epochs.clone();
        epochs.retain(|earlier| earlier.index < epoch.index);
        epochs.push(epoch);
        epochs.drain(..epochs.len().saturating_sub(EPOCHS_MAX));
        Self { epochs }
    }

    /// The ID of the epoch that an applied entry belongs to: 0 before the first one, and `None` if it is forgotten.
    pub fn id_at(&self, index: u64) -> Option<u64> {
        match self.epochs.iter().rfind(|epoch| epoch.index <= index) {
            Some(epoch) => Some(epoch.id),
            None => (self.epochs.len() < EPOCHS_MAX).then_some(0),
        }
    }

    /// Whether the applied entry at `index` is known to belong to another epoch than `id`.
    pub fn contradicts(&self, index: u64, id: u64) -> bool {
        self.id_at(index).is_some_and(|own| own != id) && !planted("unnamed-history")
    }

    /// Whether the entries up to `applied` are known to differ from those of `other`, which may be outdated.
    pub fn diverges_from(&self, other: &Self, applied: u64) -> bool {
        let index = applied.min(other.epochs.last().map_or(0, |epoch| epoch.index));
        other
            .id_at(index)
            .is_some_and(|id| self.contradicts(index, id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(epochs: impl IntoIterator<Item = (u64, u64)>) -> History {
        let next = |history: History, (index, id)| history.with(EpochStart { term: 1, index, id });
        epochs.into_iter().fold(History::default(), next)
    }

    #[test]
    fn a_fork_shows_from_the_first_epoch_that_one_side_lacks() {
        let (original, copy) = (history([(2, 7), (90, 8)]), history([(2, 7), (50, 9)]));
        for (own, other) in [(&original, &copy), (&copy, &original)] {
            assert!(!own.diverges_from(other, 49));
            assert!(own.diverges_from(other, 50));
            assert!(own.diverges_from(other, 1000));
        }
        assert!(history([]).diverges_from(&original, 2));
    }

    #[test]
    fn being_behind_or_ahead_is_no_fork_even_after_epochs_are_forgotten() {
        let until = |last: u64| history((1..=last).map(|epoch| (epoch * 10, epoch)));
        let lengths = [0, 1, 2, 255, 256, 257, 600];
        for (own, other) in lengths
            .iter()
            .flat_map(|own| lengths.map(|other| (*own, other)))
        {
            assert!(
                !until(own).diverges_from(&until(other), own * 10 + 9),
                "{own} {other}"
            );
        }
        assert_eq!(until(600).epochs.len(), EPOCHS_MAX);
    }
}
