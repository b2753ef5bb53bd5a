//! How far the backup can be restored: what the last listing of the target showed, plus the pieces written since.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::catalog::Position;
use crate::survey::Survey;

/// What the leader's loops know about the backup.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The last listing. `None` before the first one, and while this leader must not write to the target.
    pub survey: Option<Arc<Survey>>,
    /// How many surveys had been requested when `survey` began.
    pub surveyed_request: u64,
    /// The log index and time of the latest restorable state in `survey`.
    pub listed: Option<(u64, Instant)>,
    /// The newest snapshot in `survey`.
    pub snapshot: Option<Position>,
    /// The archiver has written a contiguous chain after this index, so the backup is restorable if `listed` reaches
    /// it. `None` until the archiver has a chain.
    pub continuous_from: Option<u64>,
    /// The last index in the archiver's chain.
    pub archived_index: u64,
    /// The backup needs a snapshot at this index or later.
    pub snapshot_from: u64,
    /// When the oldest unarchived write was proposed.
    pub oldest_write: Option<Instant>,
    /// While there is a [`problem`](Self::problem), writes after this time may be missing from the backup.
    unrestorable_since: Option<Instant>,
    /// The archive promises that the object store keeps the files of all states since this time. 0 until known.
    pub files_since_ms: u64,
    /// Why the last attempt of each loop failed.
    pub survey_error: Option<String>,
    pub archive_error: Option<String>,
    pub snapshot_error: Option<String>,
    /// Why a restore would not choose this cluster by default.
    pub foreign: Option<String>,
    /// Why no replica could run the test restore that is due.
    pub declined: Option<String>,
}

fn earliest(a: Option<Instant>, b: Option<Instant>) -> Option<Instant> {
    a.into_iter().chain(b).min()
}

impl Progress {
    /// The progress of a leader that has not seen the target yet.
    pub fn behind_since(since: Instant) -> Self {
        Self {
            unrestorable_since: Some(since),
            ..Self::default()
        }
    }

    /// Applies a change, and keeps the lag consistent with it.
    pub fn change(&mut self, change: impl FnOnce(&mut Self)) {
        let before = earliest(self.unrestorable_since, self.oldest_write);
        change(self);
        // Everything after the listed state is lost if the chain is broken.
        let broken = self
            .listed
            .filter(|(index, _)| Some(*index) < self.continuous_from);
        let since = earliest(
            before.or_else(|| Some(Instant::now())),
            broken.map(|(_, at)| at),
        );
        self.unrestorable_since = self.problem().and(since);
    }

    /// Whether the archiver's chain cannot be restored until a new snapshot is saved.
    pub fn needs_snapshot(&self) -> bool {
        self.continuous_from.is_some()
            && (self.listed.map(|(index, _)| index) < self.continuous_from
                || self.snapshot.map(|it| it.index) < Some(self.snapshot_from))
    }

    /// The log index that a restore would reach, or `None` if a restore may fail.
    pub fn restorable_index(&self) -> Option<u64> {
        let (listed, _) = self.continuous_from.and(self.listed)?;
        (!self.needs_snapshot()).then(|| listed.max(self.archived_index))
    }

    /// The age of the oldest write that a restore may lack.
    pub fn lag(&self) -> Duration {
        let since = earliest(self.unrestorable_since, self.oldest_write);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Why the backup may be incomplete, or is not receiving new writes.
    pub fn problem(&self) -> Option<&str> {
        let waiting = match self.continuous_from {
            None => Some("the target has not been listed yet"),
            Some(_) if self.needs_snapshot() => Some(
                self.snapshot_error
                    .as_deref()
                    .unwrap_or("a new snapshot is being saved"),
            ),
            Some(_) => None,
        };
        let error = self
            .survey_error
            .as_deref()
            .or(self.archive_error.as_deref());
        error.or(waiting)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn listed(progress: &mut Progress, index: u64, at: Instant, snapshot: u64) {
        progress.change(|it| {
            it.listed = Some((index, at));
            it.snapshot = Some(Position {
                index: snapshot,
                ms: 0,
            });
            it.continuous_from = Some(it.archived_index);
        });
    }

    #[tokio::test(start_paused = true)]
    async fn the_lag_is_what_a_restore_would_lose() {
        let began = Instant::now();
        let mut progress = Progress::behind_since(began);
        advance(Duration::from_secs(3)).await;
        assert_eq!(
            (progress.restorable_index(), progress.lag().as_secs()),
            (None, 3)
        );
        progress.change(|it| it.archived_index = 10);
        listed(&mut progress, 10, began, 5);
        progress.change(|it| it.archived_index = 30);
        assert_eq!(
            (progress.restorable_index(), progress.lag().as_secs()),
            (Some(30), 0)
        );

        // The piece after index 10 was deleted.
        advance(Duration::from_secs(57)).await;
        listed(&mut progress, 10, began, 5);
        assert!(progress.needs_snapshot());
        assert_eq!(
            (progress.restorable_index(), progress.lag().as_secs()),
            (None, 60)
        );
        listed(&mut progress, 31, Instant::now(), 31);
        assert_eq!(
            (progress.restorable_index(), progress.lag().as_secs()),
            (Some(31), 0)
        );
    }
}
