//! The clocks of one simulated machine.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_raft_store::MemberId;
use quorate_replica::clock::{Clocks, WallClocks};
use tokio::time::Instant;

use super::replica::EPOCH_MS;
use super::world::World;

/// A replica's clocks: the wall clock may be wrong, and it jumps; the monotonic one stands still
/// while the machine is suspended.
pub struct SimClocks {
    world: Arc<World>,
    own: MemberId,
    still: Mutex<Still>,
}

/// When the machine was suspended last, and for how long before that.
#[derive(Clone, Copy)]
struct Still {
    before: Duration,
    from: Instant,
    until: Instant,
}

impl Still {
    fn by(self, now: Instant) -> Duration {
        self.before + (now.min(self.until) - self.from)
    }
}

impl SimClocks {
    pub(super) fn new(world: Arc<World>, own: MemberId) -> Self {
        world.with_clock(own, |_| ());
        let now = Instant::now();
        Self {
            world,
            own,
            still: Mutex::new(Still {
                before: Duration::ZERO,
                from: now,
                until: now,
            }),
        }
    }

    /// Sets the error of the wall clock, in milliseconds.
    pub fn set_skew_ms(&self, skew_ms: i64) {
        self.world
            .with_clock(self.own, |clock| clock.skew_ms = skew_ms);
    }

    /// Stops the monotonic clock until then.
    pub(super) fn stand_still(&self, until: Instant) {
        let now = Instant::now();
        let mut still = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        *still = Still {
            before: still.by(now),
            from: now,
            until: until.max(still.until),
        };
    }

    /// Whether it stood still within the last `time`.
    pub(super) fn stood_still_within(&self, time: Duration) -> bool {
        let still = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        still.until > still.from && Instant::now() < still.until + time
    }
}

impl Clocks for SimClocks {
    fn now_ms(&self) -> u64 {
        self.wall_clocks().own_ms
    }

    fn wall_clocks(&self) -> WallClocks {
        let elapsed = u64::try_from(self.world.now().as_millis()).unwrap_or(u64::MAX);
        let (own, others, voters) = self.world.clocks_heard(self.own);
        let at = |skew_ms: i64| (EPOCH_MS + elapsed).saturating_add_signed(skew_ms);
        WallClocks::of(at(own), others.into_iter().map(at), voters)
    }

    fn instant(&self) -> Instant {
        let now = Instant::now();
        let still = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        now - still.by(now)
    }
}
