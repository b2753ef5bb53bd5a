//! The sockets that a replica listens on.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use quorate_membership::Url;
use quorate_rpc::socket::{UNIX, unix_path};

/// A socket to listen on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Socket {
    /// A TCP port.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl fmt::Display for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "{UNIX}{}", path.display()),
        }
    }
}

/// A socket to listen on, with or without TLS.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenUrl {
    /// The socket.
    pub socket: Socket,
    /// Whether its clients use TLS.
    pub has_tls: bool,
}

impl ListenUrl {
    /// Whether this is an IPv4 wildcard that also serves the IPv6 address `other`, which could not be bound beside it.
    pub(crate) fn includes_ipv6(&self, other: &Self) -> bool {
        let sockets = self.tcp_address().zip(other.tcp_address());
        self.has_tls == other.has_tls
            && sockets.is_some_and(|(own, other)| {
                own.ip() == Ipv4Addr::UNSPECIFIED && other.is_ipv6() && own.port() == other.port()
            })
    }

    /// The socket to bind. As in etcd, the host must be an IP address or `localhost`.
    pub(super) fn of(url: &Url) -> Result<Self, String> {
        let local_port = url
            .address
            .strip_prefix("localhost:")
            .and_then(|port| port.parse::<u16>().ok());
        let socket = match (unix_path(&url.address), local_port) {
            (Some(path), _) => Socket::Unix(path.into()),
            (None, Some(port)) => Socket::Tcp((Ipv4Addr::LOCALHOST, port).into()),
            (None, None) => Socket::Tcp(url.address.parse().map_err(|_| {
                format!(
                    "cannot listen on {}; use an IP address, such as 0.0.0.0",
                    url.address
                )
            })?),
        };
        Ok(Self {
            socket,
            has_tls: url.has_tls,
        })
    }

    pub(super) fn tcp(address: SocketAddr, has_tls: bool) -> Self {
        Self {
            socket: Socket::Tcp(address),
            has_tls,
        }
    }

    pub(super) fn tcp_address(&self) -> Option<SocketAddr> {
        match self.socket {
            Socket::Tcp(address) => Some(address),
            Socket::Unix(_) => None,
        }
    }
}

impl FromStr for ListenUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::of(&text.parse()?)
    }
}

impl fmt::Display for ListenUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Url {
            has_tls: self.has_tls,
            address: self.socket.to_string(),
        }
        .fmt(f)
    }
}
