//! The rate limit and the stall timeout.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Limits the rows a second over all channels. Callers get their turns in the order in which they ask, and no burst
/// follows a pause.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    rate: Option<f64>,
    next: Mutex<Option<Instant>>,
}

impl RateLimiter {
    pub(crate) fn new(rows_per_s: Option<u32>) -> RateLimiter {
        RateLimiter {
            rate: rows_per_s.map(f64::from),
            next: Mutex::new(None),
        }
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.rate.is_some()
    }

    /// Waits until `rows` more rows may be sent, and returns how long that took.
    pub(crate) async fn wait(&self, rows: u32) -> Duration {
        let Some(rate) = self.rate else {
            return Duration::ZERO;
        };
        let now = Instant::now();
        let turn = {
            let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
            let turn = next.unwrap_or(now).max(now);
            *next = Some(turn + Duration::from_secs_f64(f64::from(rows) / rate));
            turn
        };
        tokio::time::sleep_until(turn).await;
        turn.saturating_duration_since(now)
    }
}

/// Shortest deadline of a call. A shorter one would only time out, and hide why the call before it failed.
const CALL_MIN: Duration = Duration::from_secs(1);

/// Measures how long there has been no progress.
#[derive(Debug)]
pub(crate) struct StallTimeout {
    limit: Duration,
    since: Instant,
}

impl StallTimeout {
    pub(crate) fn new(limit: Duration) -> StallTimeout {
        StallTimeout {
            limit,
            since: Instant::now(),
        }
    }

    /// Records progress.
    pub(crate) fn reset(&mut self) {
        self.since = Instant::now();
    }

    /// Leaves out time that was spent waiting on purpose.
    pub(crate) fn extend(&mut self, waited: Duration) {
        self.since = (self.since + waited).min(Instant::now());
    }

    /// Time since the last progress.
    pub(crate) fn waited(&self) -> Duration {
        self.since.elapsed()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.waited() >= self.limit
    }

    /// Time left, as the deadline of a call; at least `CALL_MIN`.
    pub(crate) fn remaining(&self) -> Duration {
        self.limit.saturating_sub(self.waited()).max(CALL_MIN)
    }
}

/// Growing pauses between attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    paused: Duration,
}

const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A dead data node's channels move within this time. Until then, a long pause would add to the stall.
const FAILOVER: Duration = Duration::from_secs(2);
const FAILOVER_PAUSE_MAX: Duration = Duration::from_millis(100);

impl Backoff {
    pub(crate) fn new() -> Backoff {
        Backoff {
            next: PAUSE_FIRST,
            paused: Duration::ZERO,
        }
    }

    pub(crate) fn reset(&mut self) {
        *self = Backoff::new();
    }

    pub(crate) async fn pause(&mut self) {
        tokio::time::sleep(self.next).await;
        self.paused += self.next;
        let limit = if self.paused < FAILOVER {
            FAILOVER_PAUSE_MAX
        } else {
            PAUSE_MAX
        };
        self.next = (self.next * 2).min(limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_stay_short_during_a_failover() {
        let (mut backoff, started) = (Backoff::new(), Instant::now());
        while started.elapsed() < FAILOVER {
            assert!(backoff.next <= FAILOVER_PAUSE_MAX);
            backoff.pause().await;
        }
        for _ in 0..4 {
            backoff.pause().await;
        }
        assert_eq!(backoff.next, PAUSE_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn rows_go_no_faster_than_the_rate() {
        let started = Instant::now();
        let pace = RateLimiter::new(Some(100));
        for _ in 0..11 {
            pace.wait(10).await;
        }
        assert_eq!(started.elapsed(), Duration::from_secs(1));
        tokio::time::sleep(Duration::from_secs(5)).await;
        let resumed = Instant::now();
        pace.wait(10).await;
        pace.wait(10).await;
        assert_eq!(resumed.elapsed(), Duration::from_millis(100));
    }

    #[tokio::test(start_paused = true)]
    async fn patience_ends_when_nothing_moves_and_only_then() {
        let mut patience = StallTimeout::new(Duration::from_secs(10));
        tokio::time::sleep(Duration::from_secs(9)).await;
        patience.reset();
        tokio::time::sleep(Duration::from_secs(9)).await;
        patience.extend(Duration::from_secs(5));
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(!patience.is_over());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(patience.is_over());
        assert_eq!(patience.remaining(), CALL_MIN);
    }
}
