//! URLs as etcd writes them: `http`, `https`, `unix` or `unixs`, and an address.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use quorate_rpc::channel::{check_address, is_loopback, is_wildcard};
use quorate_rpc::socket::{UNIX, unix_path};

/// A URL whose host may be a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// Whether the scheme is `https` or `unixs`.
    pub has_tls: bool,
    /// `host:port`, where the port may be 0, or `unix://PATH`.
    pub address: String,
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("`{text}` is not a URL such as http://10.0.0.1:2379");
        let (scheme, rest) = text.trim().split_once("://").ok_or_else(invalid)?;
        let address = match scheme {
            "http" | "https" if unix_path(rest).is_none() => rest.to_owned(),
            "unix" | "unixs" => format!("{UNIX}{rest}"),
            _ => return Err(invalid()),
        };
        let with_port = address
            .strip_suffix(":0")
            .map_or_else(|| address.clone(), |host| format!("{host}:1"));
        check_address(&with_port).map_err(|_| invalid())?;
        Ok(Self {
            has_tls: scheme.ends_with('s'),
            address,
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secure = if self.has_tls { "s" } else { "" };
        match unix_path(&self.address) {
            Some(path) => write!(f, "unix{secure}://{path}"),
            None => write!(f, "http{secure}://{}", self.address),
        }
    }
}

impl Url {
    /// False if the port is 0.
    pub(crate) fn is_connectable(&self) -> bool {
        check_address(&self.address).is_ok()
    }

    /// The URL to advertise: one that other machines can reach if there is any, and preferably over TCP.
    pub(crate) fn reachable(urls: &[Self]) -> Option<&Self> {
        urls.iter().min_by_key(|url| {
            (
                unix_path(&url.address).is_some(),
                is_wildcard(&url.address) || is_loopback(&url.address),
            )
        })
    }

    /// The socket to bind. As in etcd, the host must be an IP address or `localhost`.
    pub(super) fn listen(&self) -> Result<ListenUrl, String> {
        let local_port = self
            .address
            .strip_prefix("localhost:")
            .and_then(|port| port.parse::<u16>().ok());
        let socket = match (unix_path(&self.address), local_port) {
            (Some(path), _) => Socket::Unix(path.into()),
            (None, Some(port)) => Socket::Tcp((Ipv4Addr::LOCALHOST, port).into()),
            (None, None) => Socket::Tcp(self.address.parse().map_err(|_| {
                format!(
                    "cannot listen on {}; use an IP address, such as 0.0.0.0",
                    self.address
                )
            })?),
        };
        Ok(ListenUrl {
            socket,
            has_tls: self.has_tls,
        })
    }
}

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
        text.parse::<Url>()?.listen()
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
