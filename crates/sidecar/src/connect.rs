//! Opens a connection to a replica.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_rpc::sidecar::{Hello, ReplicaStatus, receive, send};
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// TCP's retransmissions grow far apart, so a new attempt finds a returned host sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The handshake waits behind the replica's requests.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// TCP keepalive closes a single connection that a firewall has dropped while the probe still works.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Sets the options of every proxied socket.
pub(crate) fn configure(tcp: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(tcp, true)?;
    sockopt::set_tcp_keepidle(tcp, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(tcp, KEEPALIVE_INTERVAL)?;
    tcp.set_nodelay(true)
}

/// Connects, and learns which replica has the address.
pub(crate) async fn connect(
    socket: SocketAddr,
    hello: Hello,
) -> io::Result<(TcpStream, ReplicaStatus)> {
    let mut tcp = timeout(CONNECT_TIMEOUT, TcpStream::connect(socket)).await??;
    configure(&tcp)?;
    let handshake = async {
        send(&mut tcp, &hello).await?;
        receive(&mut tcp).await
    };
    let status = timeout(HANDSHAKE_TIMEOUT, handshake).await?.map_err(|error| {
        io::Error::other(format!(
            "the handshake failed ({error}); this must be a port of a Quorate replica that supports feature level 7"
        ))
    })?;
    Ok((tcp, status))
}
