//! Waits for replicas that start or catch up. How long that takes depends on the machine, so only a lack of progress
//! is a failure.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures::future::join_all;
use quorate_rpc::proto::quorate::admin::StatusResponse;

use super::Cluster;
use crate::wait::{POLL, until_within};

/// The limit for a replica that makes progress all the time, but too little.
const CATCH_UP_MAX: Duration = Duration::from_secs(120);

impl Cluster {
    /// Waits until every replica responds, and has applied what any of them had committed when the wait began.
    ///
    /// # Errors
    /// For the time `limit`, no replica has begun to respond or come closer to that index.
    pub async fn wait_while_catching_up(&self, limit: Duration) -> Result<()> {
        let mut progress = Progress::new(self.len(), Instant::now());
        until_within(CATCH_UP_MAX, "the replicas catch up", async || {
            let statuses = join_all((0..self.len()).map(|index| self.status(index))).await;
            if progress.is_complete(&statuses, Instant::now(), limit)? {
                return Ok(Some(()));
            }
            // Status requests compete for the CPU with the replica that is catching up.
            tokio::time::sleep(POLL * 4).await;
            Ok(None)
        })
        .await
    }
}

struct Progress {
    /// The highest commit index in the first responses.
    goal: Option<u64>,
    /// Each replica's applied index, up to the goal. It is `None` until the replica responds.
    reached: Vec<Option<u64>>,
    last_step: Instant,
}

impl Progress {
    fn new(replicas: usize, now: Instant) -> Self {
        Self {
            goal: None,
            reached: vec![None; replicas],
            last_step: now,
        }
    }

    fn is_complete(
        &mut self,
        statuses: &[Option<StatusResponse>],
        now: Instant,
        limit: Duration,
    ) -> Result<bool> {
        let committed = statuses.iter().flatten().map(|it| it.committed_index);
        self.goal = self.goal.or(committed.max());
        let goal = self.goal.unwrap_or_default();
        for (reached, status) in self.reached.iter_mut().zip(statuses) {
            let applied = status.as_ref().map(|it| it.applied_index.min(goal));
            if applied > *reached {
                (*reached, self.last_step) = (applied, now);
            }
        }
        let Some(behind) = self.reached.iter().position(|it| *it != Some(goal)) else {
            return Ok(true);
        };
        if now - self.last_step <= limit {
            return Ok(false);
        }
        let replica = behind + 1;
        match self.reached[behind] {
            None => bail!("replica {replica} has not responded for {limit:?}"),
            Some(index) => {
                bail!("replica {replica} has stayed at index {index} of {goal} for {limit:?}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges a replica beside a leader that has committed 100 entries, and commits one more each second. `applied` has
    /// the replica's index after each number of seconds.
    fn judge(applied: &[(u64, Option<u64>)]) -> Result<bool, String> {
        let began = Instant::now();
        let mut progress = Progress::new(2, began);
        let status = |index| StatusResponse {
            committed_index: index,
            applied_index: index,
            ..Default::default()
        };
        applied.iter().try_fold(false, |_, &(second, applied)| {
            let statuses = [Some(status(100 + second)), applied.map(status)];
            let now = began + Duration::from_secs(second);
            let judged = progress.is_complete(&statuses, now, Duration::from_secs(10));
            judged.map_err(|error| error.to_string())
        })
    }

    #[test]
    fn a_slow_replica_has_the_limit_for_each_step() {
        let steps = [(0, None), (9, Some(5)), (18, Some(5)), (19, Some(60))];
        assert_eq!(judge(&steps), Ok(false));
        assert_eq!(judge(&[&steps[..], &[(28, Some(100))]].concat()), Ok(true));
    }

    #[test]
    fn the_progress_of_others_does_not_excuse_a_replica() {
        assert_eq!(
            judge(&[(0, None), (5, None), (11, None)]),
            Err("replica 2 has not responded for 10s".to_owned())
        );
        assert_eq!(
            judge(&[(0, Some(5)), (5, None), (8, Some(5)), (11, Some(5))]),
            Err("replica 2 has stayed at index 5 of 100 for 10s".to_owned())
        );
    }
}
