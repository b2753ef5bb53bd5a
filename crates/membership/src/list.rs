//! The parser for lists of members.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use quorate_rpc::channel::check_address;

use crate::plan::check_reachable;

const PEER_PORT: u16 = 13334;
/// The default client ports of Quorate and etcd. Each is one below the peer port.
const CLIENT_PORTS: [u16; 2] = [PEER_PORT - 1, 2379];

/// One item of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its name, or else its peer address.
    pub name: String,
    /// Its peer address.
    pub peer: String,
    /// Its client address, if the list has one.
    pub client: Option<String>,
}

fn without_scheme(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("http://").or(url.strip_prefix("https://"));
    rest.map(|rest| rest.trim_end_matches('/'))
}

fn address(text: &str) -> Result<String, String> {
    let address = without_scheme(text).unwrap_or(text);
    check_address(address).map_err(|error| error.to_string())?;
    if address.contains([';', '"', '\'']) {
        return Err(format!("{address} has a semicolon or a quote"));
    }
    Ok(address.to_owned())
}

fn item(text: &str) -> Result<Listed, String> {
    let is_named = |name: &str, url: &str| {
        let is_socket = url.contains("://") && address(name).is_err();
        !name.is_empty() && !name.contains("://") && (without_scheme(url).is_some() || is_socket)
    };
    let (name, peer, client) = match Vec::from_iter(text.split('=').map(str::trim))[..] {
        [host] => {
            let with_port = |error| address(&format!("{host}:{PEER_PORT}")).map_err(|_| error);
            (None, address(host).or_else(with_port)?, None)
        }
        [name, url] if is_named(name, url) => (Some(name), address(url)?, None),
        [peer, client] => (None, address(peer)?, Some(client)),
        [name, peer, ""] if !name.is_empty() => (Some(name), address(peer)?, None),
        [name, peer, client] if !name.is_empty() => (Some(name), address(peer)?, Some(client)),
        _ => return Err(format!("{text:?} is not a member")),
    };
    let name = name.unwrap_or(&peer).to_owned();
    let client = client.map(address).transpose()?;
    Ok(Listed { name, peer, client })
}

/// Parses `HOST`, `PEER`, `PEER=CLIENT`, `NAME=PEER=CLIENT` and `NAME=URL`, separated by commas or white space.
///
/// # Errors
/// An item has none of these forms.
pub fn parse(text: &str) -> Result<Vec<Listed>, String> {
    // Socket paths may contain spaces, and so may an item around its equals signs.
    let is_list = |part: &str| {
        !part.contains("unix://") && part.split_whitespace().all(|it| item(it).is_ok())
    };
    let items = text.split([',', '\n']).flat_map(|part| match item(part) {
        Ok(listed) if !is_list(part) => vec![Ok(listed)],
        _ => part.split_whitespace().map(item).collect(),
    });
    let explain =
        |error| format!("{error}. Write each member as HOST, PEER=CLIENT or NAME=PEER=CLIENT");
    items.collect::<Result<_, _>>().map_err(explain)
}

/// Whether `advertised` is the `listed` address, or has a domain after its host name.
pub fn is_name_for(listed: &str, advertised: &str) -> bool {
    let has_domain = || {
        let (host, port) = listed.rsplit_once(':')?;
        let (full, own_port) = advertised.rsplit_once(':')?;
        Some(port == own_port && full.strip_prefix(host)?.starts_with('.'))
    };
    listed == advertised || has_domain() == Some(true)
}

/// The shortest spelling of a member. `client` may be empty.
pub fn spelling(peer: &str, client: &str) -> String {
    let host = peer.strip_suffix(&format!(":{PEER_PORT}")).unwrap_or(peer);
    let implied = addresses(host).unwrap_or_default();
    let is_implied = matches!(&implied[..], [own] if own.0 == peer && is_name_for(&own.1, client));
    match client.is_empty() || is_implied {
        true => host.to_owned(),
        false => format!("{peer}={client}"),
    }
}

/// Parses a list into peer and client addresses. By default, the client port is the one below the peer port.
///
/// # Errors
/// The list is invalid, or cannot be that of a cluster.
pub fn addresses(text: &str) -> Result<Vec<(String, String)>, String> {
    let (listed, mut seen) = (parse(text)?, BTreeSet::new());
    let complete = |Listed { peer, client, .. }: &Listed| {
        let below = || {
            let (host, port) = peer.rsplit_once(':')?;
            let port: u16 = port.parse().ok().filter(|it| !CLIENT_PORTS.contains(it))?;
            address(&format!("{host}:{}", port.checked_sub(1)?)).ok()
        };
        let unknown = || format!("instead of {peer}, write only the host, or PEER=CLIENT");
        let client = client.clone().or_else(below).ok_or_else(unknown)?;
        if listed.len() > 1 {
            check_reachable(peer).map_err(|error| error.to_string())?;
        }
        match [peer, &client]
            .iter()
            .find(|it| !seen.insert((**it).clone()))
        {
            Some(address) => Err(format!("{address} is listed twice")),
            None => Ok((peer.clone(), client.clone())),
        }
    };
    match listed.is_empty() {
        true => Err("no members are listed".to_owned()),
        false => listed.iter().map(complete).collect(),
    }
}
