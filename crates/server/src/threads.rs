//! The two Tokio runtimes of a replica.
//!
//! The runtime in which [`run`](super::run) is called serves Raft: openraft, the peer connections, the peer port and
//! the health port. Client requests and the leader's loops run in a second runtime, created here, so a CPU-heavy
//! request can delay other requests but not heartbeats.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use quorate_runtime::tasks::run_restarting;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::metrics;

/// The environment variable that overrides the thread count of [`for_calls`].
pub const WORKERS: &str = "TOKIO_WORKER_THREADS";
/// How long unfinished calls may take at the end.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two samples of a runtime's queueing delay.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Threads for Raft. With more threads than idle CPUs, an entry passes from one to the next and waits each time.
pub fn for_raft() -> usize {
    if processors() < 4 { 1 } else { 2 }
}

/// Threads for requests: one CPU is left for the log's writer, RocksDB and snapshot reads, which have
/// threads of their own.
pub fn for_calls() -> usize {
    processors().saturating_sub(1).max(1)
}

/// Records how long a task that is ready waits for the threads of each runtime.
pub(super) async fn sample_delays(raft: &Handle, requests: &Handle) -> Infallible {
    let mut samplers = JoinSet::new();
    for (name, runtime) in metrics::THREADS.into_iter().zip([raft, requests]) {
        samplers.spawn_on(
            run_restarting("queue-delay", move || sample_delay(name)),
            runtime,
        );
    }
    std::future::pending().await
}

async fn sample_delay(threads: &'static str) -> Infallible {
    let delays = metrics::QUEUE_DELAY_SECONDS.with([threads]);
    loop {
        let due = Instant::now() + SAMPLE_INTERVAL;
        sleep_until(due).await;
        delays.record(due.elapsed().as_secs_f64());
    }
}

/// The runtime of calls. Dropping it ends them.
pub(super) struct Calls(Option<Runtime>);

impl Calls {
    pub(super) fn start() -> io::Result<Self> {
        let mut runtime = Builder::new_multi_thread();
        if std::env::var_os(WORKERS).is_none() {
            runtime.worker_threads(for_calls());
        }
        let runtime = runtime
            .thread_name("calls")
            .on_thread_start(quorate_raft_store::lower_call_thread_priority)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Where calls are spawned.
    pub(super) fn handle(&self) -> Handle {
        let runtime = self.0.as_ref().expect("only drop takes the runtime");
        runtime.handle().clone()
    }
}

impl Drop for Calls {
    /// Waits a little: unfinished calls use the databases, which must not be closed first.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // One runtime must not be waited for on a thread of another.
            let ending = std::thread::spawn(move || runtime.shutdown_timeout(STOP_TIMEOUT));
            let _ = ending.join();
        }
    }
}
