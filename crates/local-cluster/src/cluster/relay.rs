//! A TCP relay that delays bytes, to put a slow or broken network between replicas.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Pieces that may be delayed at a time in one direction.
const PIECES_MAX: usize = 4096;

/// Relays until it is dropped, which closes its connections and refuses new ones.
pub struct Relay {
    _task: AbortOnDropHandle<()>,
    stalled: CancellationToken,
}

impl Relay {
    /// Relays connections from one address to another, with this round trip.
    ///
    /// # Panics
    /// `from` is in use.
    pub async fn start(from: SocketAddr, to: SocketAddr, round_trip: Duration) -> Self {
        let listener = TcpListener::bind(from).await.expect("the address is free");
        let stalled = CancellationToken::new();
        let stalls = stalled.clone();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                let stalls = stalls.clone();
                connections.spawn(async move {
                    let relaying = pin!(relay(client, to, round_trip / 2));
                    // The future is only borrowed, so its sockets stay open.
                    if stalls.run_until_cancelled(relaying).await.is_none() {
                        std::future::pending::<()>().await;
                    }
                });
            }
        });
        Self {
            _task: AbortOnDropHandle::new(task),
            stalled,
        }
    }

    /// Stops passing bytes on, but keeps accepting connections.
    pub fn stall(&self) {
        self.stalled.cancel();
    }
}

async fn relay(client: TcpStream, to: SocketAddr, delay: Duration) -> std::io::Result<()> {
    let server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (client, server) = (client.into_split(), server.into_split());
    tokio::join!(
        copy(client.0, server.1, delay),
        copy(server.0, client.1, delay)
    );
    Ok(())
}

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (delayed, mut due) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let read = async move {
        let mut buffer = Vec::with_capacity(64 << 10);
        while from.read_buf(&mut buffer).await.is_ok_and(|read| read > 0) {
            let piece = (Instant::now() + delay, buffer.clone());
            if delayed.send(piece).await.is_err() {
                return;
            }
            buffer.clear();
        }
    };
    let write = async move {
        while let Some((at, piece)) = due.recv().await {
            sleep_until(at).await;
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
