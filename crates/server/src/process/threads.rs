//! The Tokio runtimes of a replica (`docs/adr/0023-data-nodes-have-their-own-threads.md`).
//!
//! The runtime in which [`run`](crate::run) is called serves Raft: openraft, the peer connections, the peer port and
//! the health port. Client requests run in a second runtime, so a CPU-heavy request cannot delay Raft's heartbeats. The
//! DataCoord's loops and the connections of data nodes run in a third, so writers do not queue behind them. A fourth
//! seals and flushes segments and sends the requests to data nodes, and a fifth responds to the health checks of
//! sidecars.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use quorate_rpc::forward::is_from_replica;
use quorate_rpc::tls::Caller;
use quorate_runtime::tasks::run_restarting;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;

use crate::metrics;

/// The environment variable that overrides the thread count of [`for_calls`].
pub const WORKERS: &str = "TOKIO_WORKER_THREADS";
/// How long shutdown waits for a runtime's unfinished tasks.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two samples of a runtime's queueing delay.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Periodic requests that only data nodes send.
const NODE_METHODS: [&str; 3] = [
    "/quorate.node.v1.Nodes/Heartbeat",
    "/milvus.proto.data.DataCoord/ReportDataNodeTtMsgs",
    "/milvus.proto.data.DataCoord/UpdateChannelCheckpoint",
];

fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Thread count of the Raft runtime. With more threads than idle CPUs, every handoff of an entry waits for a CPU.
pub fn for_raft() -> usize {
    if cpu_count() < 4 { 1 } else { 2 }
}

/// Thread count of the request runtime. It leaves one CPU for the log writer, RocksDB and snapshot reads, which have
/// their own threads.
pub fn for_calls() -> usize {
    cpu_count().saturating_sub(1).max(1)
}

/// Thread count of the runtime for the DataCoord's loops and data node connections.
fn for_background() -> usize {
    (cpu_count() / 2).max(1)
}

/// Handles to the runtimes on which a replica spawns its tasks.
#[derive(Clone, Debug)]
pub(crate) struct Handles {
    pub(crate) raft: Handle,
    pub(crate) requests: Handle,
    pub(crate) background: Handle,
    pub(crate) dispatch: Handle,
    pub(crate) probes: Handle,
}

impl Handles {
    /// Moves a connection to the background runtime once a request shows that it comes from a data node. A connection
    /// from another replica is not moved, because it also carries forwarded client requests.
    pub(crate) fn place(&self, request: &http::Request<Body>) {
        if NODE_METHODS.contains(&request.uri().path())
            && !is_from_replica(request)
            && let Some(caller) = request.extensions().get::<Caller>()
        {
            caller.line.move_to(&self.background);
        }
    }

    /// Samples how long a ready task waits for a thread in the Raft, request and background runtimes.
    pub(crate) async fn sample_delays(&self) -> Infallible {
        let mut samplers = JoinSet::new();
        let runtimes = [&self.raft, &self.requests, &self.background];
        for (name, runtime) in metrics::THREADS.into_iter().zip(runtimes) {
            let sampling = run_restarting("queue-delay", move || sample_delay(name));
            samplers.spawn_on(sampling, runtime);
        }
        std::future::pending().await
    }
}

async fn sample_delay(threads: &'static str) -> Infallible {
    let delays = metrics::QUEUE_DELAY_SECONDS.with([threads]);
    loop {
        let due = Instant::now() + SAMPLE_INTERVAL;
        sleep_until(due).await;
        delays.record(due.elapsed().as_secs_f64());
    }
}

/// All runtimes except Raft's. Dropping this cancels their tasks.
pub(crate) struct Runtimes {
    requests: OwnRuntime,
    background: OwnRuntime,
    dispatch: OwnRuntime,
    probes: OwnRuntime,
}

impl Runtimes {
    pub(crate) fn start() -> io::Result<Self> {
        let workers = std::env::var_os(WORKERS).is_none().then(for_calls);
        Ok(Self {
            requests: OwnRuntime::start("calls", workers)?,
            background: OwnRuntime::start("background", Some(for_background()))?,
            dispatch: OwnRuntime::start("dispatch", Some(1))?,
            probes: OwnRuntime::start("probes", Some(1))?,
        })
    }

    /// Returns handles to these runtimes, and to the current runtime as Raft's.
    pub(crate) fn handles(&self) -> Handles {
        Handles {
            raft: Handle::current(),
            requests: self.requests.handle.clone(),
            background: self.background.handle.clone(),
            dispatch: self.dispatch.handle.clone(),
            probes: self.probes.handle.clone(),
        }
    }
}

/// A runtime that can be dropped inside another one.
struct OwnRuntime {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl OwnRuntime {
    /// If `threads` is `None`, Tokio reads the thread count from [`WORKERS`].
    fn start(name: &str, threads: Option<usize>) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        if let Some(threads) = threads {
            builder.worker_threads(threads);
        }
        let runtime = builder.thread_name(name).enable_all().build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Drop for OwnRuntime {
    /// Waits up to [`STOP_TIMEOUT`] for unfinished tasks, because they use the databases, which are closed afterwards.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Tokio does not allow a blocking shutdown from within another runtime.
            let shutdown = std::thread::spawn(move || runtime.shutdown_timeout(STOP_TIMEOUT));
            let _ = shutdown.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_rpc::Call;

    use super::*;

    #[test]
    fn the_requests_of_data_nodes_are_methods_of_the_api() {
        for path in NODE_METHODS {
            assert!(Call::all().iter().any(|call| call.path == path), "{path}");
        }
    }
}
