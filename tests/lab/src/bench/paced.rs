//! Open-loop load: requests at a fixed rate, and their latencies.
//!
//! Each request is scheduled for a fixed time, and its latency is measured from that time even if the previous request
//! was late. A pause of the cluster therefore shows in every request scheduled during it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::callers::Caller;
use super::latencies::Latencies;

/// Callers that are at work until they are stopped.
pub(super) struct Paced {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Result<Vec<Duration>>>,
}

impl Paced {
    /// Starts callers that together make `rate` calls a second.
    pub(super) fn start<C: Caller>(callers: Vec<C>, rate: u32) -> Self {
        let count = u32::try_from(callers.len()).unwrap_or(u32::MAX);
        let interval = Duration::from_secs(1) * count / rate.max(1);
        let now = Instant::now();
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for (number, caller) in (0..count).zip(callers) {
            let first = now + interval * number / count;
            tasks.spawn(run(caller, number as usize, first, interval, stop.clone()));
        }
        Self { stop, tasks }
    }

    /// Stops the callers and returns the latencies of their calls.
    ///
    /// # Errors
    /// One of them failed.
    pub(super) async fn stop(mut self) -> Result<Latencies> {
        self.stop.store(true, Ordering::Relaxed);
        let mut latencies = Latencies::new()?;
        while let Some(own) = self.tasks.join_next().await {
            own??.into_iter().for_each(|it| latencies.record(it));
        }
        Ok(latencies)
    }
}

async fn run(
    mut caller: impl Caller,
    number: usize,
    mut due: Instant,
    interval: Duration,
    stop: Arc<AtomicBool>,
) -> Result<Vec<Duration>> {
    // Not a histogram: allocating one for each of hundreds of callers would delay their first calls by 100 ms.
    let mut latencies = Vec::new();
    let mut turn = number;
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep_until(due).await;
        caller.call(turn).await?;
        latencies.push(due.elapsed());
        due += interval;
        turn += 1;
    }
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers the first call late.
    struct Slow(Duration);

    impl Caller for Slow {
        async fn call(&mut self, _turn: usize) -> Result<()> {
            tokio::time::sleep(std::mem::take(&mut self.0)).await;
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_calls_behind_a_late_one_are_late_too() {
        let paced = Paced::start(vec![Slow(Duration::from_millis(500))], 10);
        tokio::time::sleep(Duration::from_millis(1050)).await;
        let latencies = paced.stop().await.unwrap();
        // Due after 0, 100, 200, 300 and 400 ms, and not answered before 500 ms.
        assert!(latencies.ms(1.0) >= 500.0, "{latencies:?}");
        assert!(latencies.ms(0.7) >= 190.0, "{latencies:?}");
    }
}
