//! URLs as etcd writes them: `http`, `https`, `unix` or `unixs`, and an address.

use std::fmt;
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
    pub fn is_connectable(&self) -> bool {
        check_address(&self.address).is_ok()
    }

    /// The URL to advertise: one that other machines can reach if there is any, and preferably over TCP.
    pub fn reachable(urls: &[Self]) -> Option<&Self> {
        urls.iter().min_by_key(|url| {
            (
                unix_path(&url.address).is_some(),
                is_wildcard(&url.address) || is_loopback(&url.address),
            )
        })
    }
}
