//! Linearizable reads: one barrier serves all reads that were queued before it started.

use std::time::Duration;

use quorate_replica::Consensus;
use quorate_runtime::tasks::run_restarting;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

use crate::consistency::Consistency;
use crate::error::{ApiError, Result};

/// The capacity of each queue. Further reads are rejected.
const WAITING_MAX: usize = 16_384;
/// How long a barrier is delayed for more reads to join, if none of its reads is urgent.
const BATCH_DELAY: Duration = Duration::from_millis(10);

type Reader = oneshot::Sender<Result<()>>;

/// One end of both queues. Non-urgent reads have their own queue, so that only the first of them wakes the task.
#[derive(Clone)]
struct Queues<T> {
    now: T,
    soon: T,
}

fn queues() -> (Queues<mpsc::Sender<Reader>>, Queues<mpsc::Receiver<Reader>>) {
    let (now, soon) = (mpsc::channel(WAITING_MAX), mpsc::channel(WAITING_MAX));
    let senders = Queues {
        now: now.0,
        soon: soon.0,
    };
    let receivers = Queues {
        now: now.1,
        soon: soon.1,
    };
    (senders, receivers)
}

/// Shares barriers between readers.
#[derive(Clone)]
pub struct ReadBarriers {
    queues: Queues<mpsc::Sender<Reader>>,
    consensus: Consensus,
    timeout: Duration,
}

impl ReadBarriers {
    /// Starts the task that runs the barriers. It exits when the last clone of this value is dropped.
    pub fn new(consensus: Consensus, timeout: Duration) -> Self {
        let (queues, waiting) = queues();
        let waiting = Mutex::new(waiting);
        let own = consensus.clone();
        tokio::spawn(async move {
            run_restarting("reader", || run(&own, &waiting, timeout)).await;
        });
        Self {
            queues,
            consensus,
            timeout,
        }
    }

    /// Waits for a barrier that starts after this function is called, unless the follower that forwarded the request has
    /// confirmed this leader. Fails with `Overloaded` if the queue is full.
    ///
    /// With `can_wait`, the barrier may start a few milliseconds later, so that more requests share it.
    pub async fn barrier(&self, consistency: Consistency, can_wait: bool) -> Result<()> {
        if let Consistency::Forwarded(confirmation) = consistency
            && let Some(index) = self.consensus.confirmed_index(confirmation)
        {
            return Ok(self.consensus.wait_applied(index, self.timeout).await?);
        }
        let Queues { now, soon } = &self.queues;
        wait(if can_wait { soon } else { now }).await
    }
}

async fn wait(queue: &mpsc::Sender<Reader>) -> Result<()> {
    let stopping = || ApiError::NotReady("this replica is stopping".into());
    let (reader, result) = oneshot::channel();
    queue.try_send(reader).map_err(|error| match error {
        mpsc::error::TrySendError::Full(_) => {
            ApiError::Overloaded("too many reads are waiting".into())
        }
        mpsc::error::TrySendError::Closed(_) => stopping(),
    })?;
    result.await.unwrap_or_else(|_| Err(stopping()))
}

async fn run(
    consensus: &Consensus,
    waiting: &Mutex<Queues<mpsc::Receiver<Reader>>>,
    timeout: Duration,
) {
    let mut waiting = waiting.lock().await;
    let mut readers = Vec::new();
    while gather(&mut waiting, &mut readers).await {
        let result = consensus.barrier(timeout).await.map_err(ApiError::from);
        for reader in readers.drain(..) {
            // The reader may have stopped waiting.
            let _ = reader.send(result.clone());
        }
    }
}

/// Collects the readers that share the next barrier. Returns false if the queues are closed.
async fn gather(waiting: &mut Queues<mpsc::Receiver<Reader>>, readers: &mut Vec<Reader>) -> bool {
    let Queues { now, soon } = waiting;
    tokio::select! {
        biased;
        Some(reader) = now.recv() => readers.push(reader),
        Some(reader) = soon.recv() => {
            readers.push(reader);
            readers.extend(timeout(BATCH_DELAY, now.recv()).await.ok().flatten());
        }
        else => return false,
    }
    // Let requests that have already arrived join the queue.
    tokio::task::yield_now().await;
    for queue in [now, soon] {
        readers.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(WAITING_MAX));
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Queues one read and optionally a later one (`true` means non-urgent). Returns the batching delay and batch size.
    async fn gathered(first: bool, later: Option<bool>) -> (Duration, usize) {
        let (queues, mut waiting) = queues();
        let ask = |can_wait: bool| {
            let queue = if can_wait { &queues.soon } else { &queues.now };
            assert!(queue.try_send(oneshot::channel().0).is_ok());
        };
        ask(first);
        let started = Instant::now();
        let mut readers = Vec::new();
        let gathering = async {
            assert!(gather(&mut waiting, &mut readers).await);
            started.elapsed()
        };
        let asking = async {
            tokio::time::sleep(BATCH_DELAY / 2).await;
            if let Some(can_wait) = later {
                ask(can_wait);
            }
        };
        let (took, ()) = tokio::join!(gathering, asking);
        (took, readers.len())
    }

    #[tokio::test(start_paused = true)]
    async fn who_can_wait_lets_others_join_and_holds_up_nobody() {
        let (took, count) = gathered(true, Some(true)).await;
        assert!(took >= BATCH_DELAY && count == 2, "{took:?}, {count}");
        let (took, count) = gathered(true, Some(false)).await;
        assert!(took < BATCH_DELAY && count == 2, "{took:?}, {count}");
        let (took, count) = gathered(false, None).await;
        assert!(took < BATCH_DELAY / 2 && count == 1, "{took:?}, {count}");
    }
}
