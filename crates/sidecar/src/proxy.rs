//! Accepts clients, and connects each one to a replica.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_rpc::sidecar::Hello;
use quorate_runtime::tasks::run_once;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::connect::{configure, connect};
use crate::copy::copy;
use crate::metrics;
use crate::monitor::{Link, Monitor};
use crate::routing::{Port, TICK};

/// How long a client waits for a replica that serves. A rejected gRPC client would back off for up to two minutes, and
/// it gives up an attempt after 20 s.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// Time between two warnings about connections that are not accepted.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn serve(
    port: Port,
    listener: &TcpListener,
    monitor: &Arc<Monitor>,
    slots: &Arc<Semaphore>,
) -> Infallible {
    let open = metrics::CONNECTIONS.with([port.name()]);
    let mut logged = None;
    loop {
        let problem = match (listener.accept().await, slots.clone().try_acquire_owned()) {
            (Ok((client, _)), Ok(slot)) => {
                let (monitor, open) = (monitor.clone(), open.clone());
                tokio::spawn(async move {
                    open.increment(1);
                    if let Some(Err(error)) =
                        run_once("connection", Box::pin(relay(port, client, &monitor))).await
                    {
                        tracing::debug!(%error, port = port.name(), "connection failed");
                    }
                    drop(slot);
                    open.decrement(1);
                });
                continue;
            }
            (Ok(_), Err(_)) => {
                metrics::REJECTED.with([metrics::LIMIT]).increment(1);
                "the limit is reached; raise --max-connections".to_owned()
            }
            (Err(error), _) => {
                sleep(TICK).await;
                error.to_string()
            }
        };
        if logged.is_none_or(|at: Instant| at.elapsed() >= LOG_INTERVAL) {
            tracing::warn!(port = port.name(), "cannot accept connections: {problem}");
            logged = Some(Instant::now());
        }
    }
}

async fn relay(port: Port, mut client: TcpStream, monitor: &Monitor) -> io::Result<()> {
    configure(&client)?;
    let opened = timeout(WAIT_MAX, Box::pin(open(port, monitor))).await;
    let (mut replica, link) =
        opened.inspect_err(|_| metrics::REJECTED.with([metrics::NO_REPLICA]).increment(1))?;
    let ((from_client, to_client), (from_replica, to_replica)) = (client.split(), replica.split());
    let requests = async {
        copy(from_client, to_replica, || ()).await?;
        // A client that has closed its side may still wait for responses.
        pending().await
    };
    let result = tokio::select! {
        biased;
        () = link.reset.cancelled() => {
            metrics::RESETS.with([port.name()]).increment(1);
            Err(io::ErrorKind::ConnectionReset.into())
        }
        result = copy(from_replica, to_client, || link.has_received.store(true, Ordering::Relaxed)) => result,
        result = requests => result,
    };
    if result.is_err() {
        // A reset also discards unsent requests, which would otherwise reach the replica when it returns.
        replica.set_zero_linger()?;
        client.set_zero_linger()?;
    }
    result
}

/// Connects to the best replica that serves. No byte of the client is sent before the replica has identified itself on
/// this very connection, because an address can pass to another cluster between two health checks.
async fn open(port: Port, monitor: &Monitor) -> (TcpStream, Arc<Link>) {
    loop {
        let changed = monitor.changed();
        for (target, link) in monitor.candidates(port) {
            let connecting = connect(target.socket, Hello { is_probe: false });
            if let Some(Ok((tcp, status))) = link.reset.run_until_cancelled(connecting).await
                && monitor.accepts(target, &status)
            {
                return (tcp, link);
            }
        }
        let _ = timeout(TICK, changed).await;
    }
}
