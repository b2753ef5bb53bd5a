//! Looks up a member's host name, without ever making a connection attempt wait for it.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_rpc::dns::look_up;
use quorate_rpc::socket::{LOCAL, unix_path};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Time between two lookups while a member is not connected.
const INTERVAL: Duration = Duration::from_millis(500);
/// After this long without a response, DNS counts as down.
const PATIENCE: Duration = Duration::from_secs(1);

/// The outcome of the last lookup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Resolution {
    pub(super) sockets: Vec<SocketAddr>,
    /// Why the lookup failed.
    pub(super) problem: Option<String>,
}

/// Resolves `host:port` again and again. While DNS is down, the result is `remembered`.
///
/// A name that does not exist does not fall back to `remembered`: a copy of a data directory that is started in another
/// namespace must not connect to the original cluster.
pub(super) async fn resolve(
    address: &str,
    remembered: Option<SocketAddr>,
    result: &watch::Sender<Resolution>,
) -> Infallible {
    let publish = |sockets, problem| {
        let new = Resolution { sockets, problem };
        result.send_if_modified(|old| std::mem::replace(old, new.clone()) != new);
    };
    if let Some(socket) = unix_path(address)
        .map(|_| LOCAL)
        .or_else(|| address.parse().ok())
    {
        publish(vec![socket], None);
        return std::future::pending().await;
    }
    let fail = |is_down: bool, reason: &dyn std::fmt::Display| {
        let sockets = remembered.filter(|_| is_down).into_iter().collect();
        publish(sockets, Some(format!("cannot resolve {address}: {reason}")));
    };
    loop {
        let mut lookup = std::pin::pin!(look_up(address.to_owned()));
        let found = match timeout(PATIENCE, &mut lookup).await {
            Ok(found) => found,
            Err(_) => {
                fail(true, &"DNS is not responding");
                lookup.await
            }
        };
        match found {
            Ok(sockets) => publish(sockets, None),
            Err(error) => fail(is_temporary(&error), &error),
        }
        sleep(INTERVAL).await;
    }
}

/// Whether a lookup failed with `EAI_AGAIN`. The standard library keeps only its text, from glibc or musl.
fn is_temporary(error: &io::Error) -> bool {
    let text = error.to_string();
    text.contains("Temporary failure") || text.contains("Try again")
}
