//! Canceled requests: the handler is dropped at an `await`, as when its client disconnects or its deadline expires.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use super::world::World;

/// Few handlers wait more often.
const AWAITS_MAX: u64 = 4;
/// Longer than most commits in a calm network.
const DELAY_MAX: Duration = Duration::from_millis(10);

/// When a handler is dropped.
#[derive(Clone, Copy, Debug)]
pub enum CancelPoint {
    /// Instead of resuming from its nth wait. If that was for a proposal, the command has been applied.
    Wakeup(u64),
    /// After this time. A command may be queued, replicated or applied by then.
    After(Duration),
}

impl CancelPoint {
    pub(super) fn draw(world: &World) -> Self {
        match world.chance(500) {
            true => Self::Wakeup(world.draw(1, AWAITS_MAX + 1)),
            false => Self::After(world.between(Duration::ZERO, DELAY_MAX)),
        }
    }

    /// Runs a handler up to this point. Returns its result if it finishes earlier.
    pub async fn run<T>(self, handler: impl Future<Output = T>) -> Option<T> {
        let mut handler = Box::pin(handler);
        match self {
            Self::After(delay) => tokio::time::timeout(delay, handler).await.ok(),
            Self::Wakeup(mut polls_left) => {
                poll_fn(|context| {
                    if polls_left == 0 {
                        return Poll::Ready(None);
                    }
                    polls_left -= 1;
                    handler.as_mut().poll(context).map(Some)
                })
                .await
            }
        }
    }
}
