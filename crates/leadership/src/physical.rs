//! An epoch's physical time: as steady as the monotonic clock, and never far behind a majority's wall clocks.
//!
//! The monotonic clock alone would stay behind permanently after a suspend. Wall clocks may be wrong, so on their own
//! they advance time by only a few seconds, and code that computes ages checks how far time has jumped in the meantime.
//! Larger differences go through the replicated state first ([`clock_gap`](super::clock_gap)).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_meta::Ts;
use quorate_meta::agreed_time::APART_MS;
use quorate_replica::clock::{Clocks, WallClocks};
use quorate_runtime::millis;
use tokio::time::Instant;

/// A smaller clock step is treated as drift or a routine correction, not as a jump.
const JUMP_MIN_MS: u64 = 1000;
/// The maximum number of recorded jumps. Beyond it, the two oldest are merged.
const JUMPS_MAX: usize = 64;

/// Time that passed on the wall clock only.
#[derive(Clone, Copy, Debug)]
struct Jump {
    at: Instant,
    ms: u64,
}

/// The leader's physical clock.
pub(super) struct Physical {
    clocks: Arc<dyn Clocks>,
    pace: Mutex<Pace>,
}

struct Pace {
    base_ms: u64,
    base: Instant,
    /// Sorted by time. Every epoch begins with a jump, possibly of 0 ms, which covers the period without a leader.
    jumps: Vec<Jump>,
}

impl Physical {
    /// Starts at the previous leader's `bound`, or at wall-clock time if that is slightly later.
    pub(super) fn new(clocks: Arc<dyn Clocks>, bound: Ts) -> Self {
        let (readings, base) = (clocks.wall_clocks(), clocks.instant());
        // A new cluster has no earlier time to continue from.
        let from_ms = if bound.is_zero() {
            readings.reached_ms.unwrap_or(readings.own_ms)
        } else {
            bound.ms() + 1
        };
        let first = Jump {
            at: base,
            ms: ahead_ms(readings, from_ms),
        };
        Self {
            clocks,
            pace: Mutex::new(Pace {
                base_ms: from_ms.saturating_add(first.ms),
                base,
                jumps: vec![first],
            }),
        }
    }

    pub(super) fn now(&self) -> Ts {
        let mut pace = self.pace.lock();
        let (readings, now) = (self.clocks.wall_clocks(), self.clocks.instant());
        let steady_ms = pace.base_ms.saturating_add(millis(now - pace.base));
        let behind_ms = ahead_ms(readings, steady_ms);
        if behind_ms > 0 {
            (pace.base_ms, pace.base) = (steady_ms + behind_ms, now);
        }
        if behind_ms >= JUMP_MIN_MS {
            pace.jumped(Jump {
                at: now,
                ms: behind_ms,
            });
        }
        Ts::from_ms(steady_ms + behind_ms)
    }

    pub(super) fn wall_clocks(&self) -> WallClocks {
        self.clocks.wall_clocks()
    }

    /// Advances to `to`. The replicated state accounts for this jump, so it is recorded here with a length of 0.
    pub(super) fn jump_to(&self, to: Ts) {
        let now = self.now();
        let mut pace = self.pace.lock();
        if to > now {
            let at = self.clocks.instant();
            (pace.base_ms, pace.base) = (to.ms(), at);
            pace.jumped(Jump { at, ms: 0 });
        }
    }

    /// Records a forward jump of agreed time by `ms`.
    pub(super) fn add_jump(&self, ms: u64) {
        let at = self.clocks.instant();
        self.pace.lock().jumped(Jump { at, ms });
    }

    /// How far time has jumped within the last `wait`, in ms. An age above `wait` plus this value is at least `wait` in
    /// real time.
    pub(super) fn jumped_ms(&self, wait: Duration) -> u64 {
        let now = self.clocks.instant();
        let pace = self.pace.lock();
        let recent = pace.jumps.iter().filter(|jump| now - jump.at < wait);
        recent.map(|jump| jump.ms).fold(0, u64::saturating_add)
    }

    /// The time since the last jump.
    pub(super) fn even_for(&self) -> Duration {
        let now = self.clocks.instant();
        let pace = self.pace.lock();
        pace.jumps
            .last()
            .map_or(Duration::ZERO, |jump| now - jump.at)
    }
}

impl Pace {
    fn jumped(&mut self, jump: Jump) {
        if self.jumps.len() == JUMPS_MAX {
            let oldest = self.jumps.remove(0);
            if let Some(next) = self.jumps.first_mut() {
                next.ms = next.ms.saturating_add(oldest.ms);
            }
        }
        self.jumps.push(jump);
    }
}

/// How far the clocks of a majority are ahead of `steady_ms`, or 0 if the difference is too large to follow directly.
fn ahead_ms(readings: WallClocks, steady_ms: u64) -> u64 {
    let ahead_ms = readings
        .reached_ms
        .map_or(0, |ms| ms.saturating_sub(steady_ms));
    if ahead_ms > APART_MS { 0 } else { ahead_ms }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::time::advance;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const DAY_MS: u64 = 86_400_000;

    struct ManualClock(AtomicU64);

    impl Clocks for ManualClock {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    fn epoch(wall_ms: u64, bound_ms: u64) -> (Arc<ManualClock>, Physical) {
        let clocks = Arc::new(ManualClock(AtomicU64::new(wall_ms)));
        let physical = Physical::new(clocks.clone(), Ts::from_ms(bound_ms));
        (clocks, physical)
    }

    // Rule 9.3
    #[tokio::test(start_paused = true)]
    async fn time_follows_the_wall_clock_forwards_and_never_back() {
        let (clocks, physical) = epoch(10_000, 0);
        assert_eq!(physical.now().ms(), 10_000);
        clocks.0.store(15_000, Ordering::Relaxed);
        assert_eq!(physical.now().ms(), 15_000);
        clocks.0.store(5000, Ordering::Relaxed);
        advance(MINUTE).await;
        assert_eq!(physical.now().ms(), 75_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_far_ahead_is_not_followed_until_somebody_says_so() {
        let (clocks, physical) = epoch(1000, 0);
        clocks.0.store(DAY_MS, Ordering::Relaxed);
        advance(MINUTE).await;
        assert_eq!(physical.now().ms(), 61_000);
        physical.jump_to(Ts::from_ms(DAY_MS));
        assert_eq!(physical.now().ms(), DAY_MS);
        assert_eq!(physical.jumped_ms(MINUTE), 0, "the state knows of it");
        assert_eq!(physical.even_for(), Duration::ZERO);
        physical.jump_to(Ts::from_ms(1000));
        assert_eq!(physical.now().ms(), DAY_MS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_counts_for_what_has_waited_through_it() {
        let (clocks, physical) = epoch(5001, 1000);
        assert_eq!(physical.jumped_ms(MINUTE), 4000);
        assert_eq!(physical.even_for(), Duration::ZERO);
        advance(MINUTE).await;
        assert_eq!(physical.jumped_ms(MINUTE), 0);
        clocks.0.store(68_001, Ordering::Relaxed);
        assert_eq!(physical.now().ms(), 68_001);
        assert_eq!(physical.jumped_ms(MINUTE), 3000);
        assert_eq!(physical.jumped_ms(2 * MINUTE), 7000);
        assert_eq!(physical.even_for(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn many_jumps_are_remembered_as_few() {
        let (clocks, physical) = epoch(1000, 0);
        for second in 1..=1000 {
            clocks.0.store(1000 + second * 2000, Ordering::Relaxed);
            physical.now();
        }
        assert_eq!(physical.jumped_ms(MINUTE), 1000 * 2000);
        assert_eq!(physical.pace.lock().jumps.len(), JUMPS_MAX);
    }
}
