//! TCP and Unix sockets behind one interface. The address of a Unix socket is `unix://PATH`.
//!
//! A connected Unix socket is wrapped in a `TcpStream`. Reading, writing and shutting down are the same system calls
//! for both, so the code above needs only one stream type. Only `peer_addr` and the TCP options fail.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};

/// The prefix of a Unix socket's address.
pub const UNIX: &str = "unix://";

/// Stands for the other end of a Unix socket wherever an IP address is needed: it is on this machine.
pub const LOCAL: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The path in the address of a Unix socket.
pub fn unix_path(address: &str) -> Option<&str> {
    address.strip_prefix(UNIX)
}

fn wrap(stream: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
}

/// Connects to `host:port` or to a Unix socket. A `resolved` socket address saves the DNS lookup.
///
/// # Errors
/// The connection fails.
pub async fn connect(address: &str, resolved: Option<SocketAddr>) -> io::Result<TcpStream> {
    let tcp = match (unix_path(address), resolved) {
        (Some(path), _) => return wrap(UnixStream::connect(path).await?),
        (None, Some(socket)) => TcpStream::connect(socket).await?,
        (None, None) => TcpStream::connect(address).await?,
    };
    tcp.set_nodelay(true).map(|()| tcp)
}

/// The length of a listener's queue. The kernel lowers it to `somaxconn`.
pub const BACKLOG: u32 = 4096;

/// Binds a TCP socket that does not listen yet. As in etcd, `0.0.0.0` and `[::]` both mean every IPv4 and IPv6
/// address, and IPv4 alone on a machine without IPv6.
///
/// # Errors
/// The address is in use, or is not this machine's.
pub fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let bound = |socket: TcpSocket, address| {
        socket.set_reuseaddr(true)?;
        socket.bind(address).map(|()| socket)
    };
    if !address.ip().is_unspecified() {
        return match address {
            SocketAddr::V4(_) => bound(TcpSocket::new_v4()?, address),
            SocketAddr::V6(_) => bound(TcpSocket::new_v6()?, address),
        };
    }
    let dual_stack = TcpSocket::new_v6().and_then(|socket| {
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
        bound(socket, (Ipv6Addr::UNSPECIFIED, address.port()).into())
    });
    match dual_stack {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => bound(
            TcpSocket::new_v4()?,
            (Ipv4Addr::UNSPECIFIED, address.port()).into(),
        ),
        result => result,
    }
}

/// [Binds](bind) a TCP socket, and listens on it.
///
/// # Errors
/// As for [`bind`].
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address)?.listen(BACKLOG)
}

/// A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// A listening socket.
#[derive(Debug)]
pub enum Listener {
    /// A TCP port.
    Tcp(TcpListener),
    /// A Unix socket.
    Unix(UnixListener),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl Listener {
    /// Listens on a Unix socket, and replaces one that a stopped process has left at this path.
    ///
    /// # Errors
    /// Another process listens there, the path is not a socket, or it cannot be created.
    pub async fn bind_unix(path: &Path) -> io::Result<Self> {
        let is_socket = std::fs::metadata(path).is_ok_and(|file| file.file_type().is_socket());
        let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        if is_socket && UnixStream::connect(path).await.is_err_and(is_refused) {
            std::fs::remove_file(path)?;
        }
        UnixListener::bind(path).map(Self::Unix)
    }

    /// The address of a TCP port.
    pub fn tcp_address(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr().ok(),
            Self::Unix(_) => None,
        }
    }

    /// Moves the listener to the current runtime, so that new connections do not wake the one in which it was bound.
    ///
    /// # Errors
    /// The runtime cannot register the socket.
    pub fn move_to_current_runtime(self) -> io::Result<Self> {
        Ok(match self {
            Self::Tcp(listener) => Self::Tcp(TcpListener::from_std(listener.into_std()?)?),
            Self::Unix(listener) => Self::Unix(UnixListener::from_std(listener.into_std()?)?),
        })
    }

    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok((stream, canonical(from)))
            }
            Self::Unix(listener) => Ok((wrap(listener.accept().await?.0)?, LOCAL)),
        }
    }
}

/// The address of the other end of a connection, or [`LOCAL`] for a Unix socket.
pub(crate) fn peer_address(stream: &TcpStream) -> Option<SocketAddr> {
    let is_unix =
        || rustix::net::sockopt::socket_domain(stream) == Ok(rustix::net::AddressFamily::UNIX);
    stream
        .peer_addr()
        .ok()
        .map(canonical)
        .or_else(|| is_unix().then_some(LOCAL))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn a_wildcard_accepts_both_families_and_reports_each_client_in_its_own() {
        // Only the families that this machine has.
        let clients = ["127.0.0.1", "::1"].map(|ip| ip.parse::<std::net::IpAddr>().unwrap());
        let clients = clients
            .iter()
            .filter(|ip| std::net::TcpListener::bind((**ip, 0)).is_ok());
        for wildcard in ["0.0.0.0:0", "[::]:0"] {
            let listener = Listener::from(listen(wildcard.parse().unwrap()).unwrap());
            let port = listener.tcp_address().unwrap().port();
            for ip in clients.clone() {
                let _client = TcpStream::connect((*ip, port)).await.unwrap();
                let (stream, from) = listener.accept().await.unwrap();
                assert_eq!((from.ip(), peer_address(&stream)), (*ip, Some(from)));
            }
            let taken = listen((Ipv4Addr::UNSPECIFIED, port).into()).unwrap_err();
            assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        }
    }
}
