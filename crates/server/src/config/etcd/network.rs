//! Translates etcd's URLs, TLS flags and static bootstrap.
//!
//! etcd has no equivalent of Quorate's client port, so that port's API is also served on the etcd port. The client port
//! listens on loopback, as does the health port unless `--listen-metrics-urls` is set.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use quorate_rpc::channel::{check_address, is_wildcard};

use super::given::Given;
use super::{EtcdFlagError, Result, Translation, fail};

/// Any free port on loopback.
const LOOPBACK: &str = "127.0.0.1:0";

const LISTEN_CLIENT: &str = "--listen-client-urls";
const ADVERTISE_CLIENT: &str = "--advertise-client-urls";
const LISTEN_PEER: &str = "--listen-peer-urls";
const ADVERTISE_PEER: &str = "--initial-advertise-peer-urls";
const LISTEN_METRICS: &str = "--listen-metrics-urls";
const INITIAL_CLUSTER: &str = "--initial-cluster";

#[derive(Clone, Debug, PartialEq, Eq)]
struct Url {
    has_tls: bool,
    /// `host:port`.
    address: String,
}

impl Url {
    fn parse(flag: &str, text: &str) -> Result<Self> {
        let invalid = || {
            EtcdFlagError(format!(
                "{flag}: `{text}` is not a URL such as http://10.0.0.1:2379"
            ))
        };
        let (scheme, address) = text.trim().split_once("://").ok_or_else(invalid)?;
        let has_tls = match scheme {
            "http" => false,
            "https" => true,
            "unix" | "unixs" => {
                return fail(format!(
                    "{flag}: Unix sockets are not supported; use http or https"
                ));
            }
            _ => return Err(invalid()),
        };
        check_address(address).map_err(|_| invalid())?;
        let address = address.to_owned();
        Ok(Self { has_tls, address })
    }

    /// The address to bind. As in etcd, the host must be an IP address or `localhost`.
    fn socket(&self, flag: &str) -> Result<SocketAddr> {
        let port = self
            .address
            .strip_prefix("localhost:")
            .and_then(|port| port.parse::<u16>().ok());
        let socket = port.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        socket.or_else(|| self.address.parse().ok()).ok_or_else(|| {
            EtcdFlagError(format!(
                "{flag}: cannot listen on {}; use an IP address, such as 0.0.0.0",
                self.address
            ))
        })
    }

    /// Whether the address is loopback or a wildcard, so that other machines cannot connect to it.
    fn is_local(&self) -> bool {
        is_wildcard(&self.address)
            || self
                .socket("")
                .is_ok_and(|socket| socket.ip().is_loopback())
    }
}

/// At least one URL; all have the same scheme.
struct Urls {
    first: Url,
    all: Vec<Url>,
}

impl Urls {
    fn parse(flag: &str, text: &str) -> Result<Self> {
        let all: Vec<Url> = text
            .split(',')
            .map(|url| Url::parse(flag, url))
            .collect::<Result<_>>()?;
        match all.first().cloned() {
            Some(first) if all.iter().all(|url| url.has_tls == first.has_tls) => {
                Ok(Self { first, all })
            }
            _ => fail(format!(
                "{flag}: http and https cannot be mixed; use one of them for all URLs"
            )),
        }
    }

    /// The first URL that other machines can reach, or the first URL if there is none.
    fn reachable(&self) -> &Url {
        self.all
            .iter()
            .find(|url| !url.is_local())
            .unwrap_or(&self.first)
    }

    fn only(&self, flag: &str) -> Result<&Url> {
        match self.all.len() {
            1 => Ok(&self.first),
            _ => fail(format!(
                "{flag}: only one URL is supported; use 0.0.0.0 to listen on all addresses"
            )),
        }
    }
}

/// Whether the client or peer listen URLs use TLS.
pub(super) fn has_tls(given: &Given) -> bool {
    let mut urls = [LISTEN_CLIENT, LISTEN_PEER]
        .into_iter()
        .filter_map(|flag| given.get(flag));
    urls.any(|urls| urls.contains("https://"))
}

/// Adds the settings for ports, TLS and bootstrap.
pub(super) fn translate(given: &Given, name: &str, out: &mut Translation) -> Result<()> {
    let urls = |flag, default| Urls::parse(flag, given.get(flag).unwrap_or(default));
    let listen_client = urls(LISTEN_CLIENT, "http://localhost:2379")?;
    let sockets = listen_client
        .all
        .iter()
        .map(|url| Ok(url.socket(LISTEN_CLIENT)?.to_string()));
    let mut sockets: Vec<String> = sockets.collect::<Result<_>>()?;
    sockets.sort();
    // `localhost` and 127.0.0.1 are often both listed.
    sockets.dedup();
    out.set(LISTEN_CLIENT, "quorate.listen.etcd", sockets.join(","));
    out.set(LISTEN_CLIENT, "quorate.etcd.clientApi", true);
    out.set(LISTEN_CLIENT, "quorate.listen.client", LOOPBACK);
    let advertised = given
        .get(ADVERTISE_CLIENT)
        .map(|text| Urls::parse(ADVERTISE_CLIENT, text))
        .transpose()?;
    let client = advertised.as_ref().unwrap_or(&listen_client).reachable();
    out.set(
        ADVERTISE_CLIENT,
        "quorate.advertise.client",
        &client.address,
    );

    let listen_peer = urls(LISTEN_PEER, "http://localhost:2380")?;
    let listen_peer = listen_peer.only(LISTEN_PEER)?;
    out.set(
        LISTEN_PEER,
        "quorate.listen.peer",
        listen_peer.socket(LISTEN_PEER)?,
    );
    let (peer, members) = members(given, name, listen_peer)?;
    out.set(ADVERTISE_PEER, "quorate.advertise.peer", &peer.address);
    if members
        .iter()
        .any(|member| member.has_tls != listen_peer.has_tls)
    {
        return fail(format!(
            "{LISTEN_PEER} and the URLs of all members must have the same scheme, http or https"
        ));
    }
    bootstrap(given, &members, out)?;

    metrics(given, out)?;
    client_tls(given, listen_client.first.has_tls, out)?;
    peer_tls(given, listen_peer.has_tls, out)
}

/// Returns this member's peer URL, and the peer URLs of all members.
fn members(given: &Given, name: &str, listen: &Url) -> Result<(Url, Vec<Url>)> {
    let advertised = given
        .get(ADVERTISE_PEER)
        .map(|text| Urls::parse(ADVERTISE_PEER, text))
        .transpose()?;
    let Some(cluster) = given.get(INITIAL_CLUSTER) else {
        let own = advertised.as_ref().map_or(listen, Urls::reachable);
        return Ok((own.clone(), vec![own.clone()]));
    };
    let mut members = BTreeMap::new();
    for item in cluster.split(',').filter(|item| !item.trim().is_empty()) {
        let Some((member, url)) = item.split_once('=') else {
            return fail(format!("{INITIAL_CLUSTER}: `{item}` is not NAME=URL"));
        };
        if members
            .insert(member.trim(), Url::parse(INITIAL_CLUSTER, url)?)
            .is_some()
        {
            return fail(format!(
                "{INITIAL_CLUSTER}: {member} is listed twice; each member can have only one peer URL"
            ));
        }
    }
    let Some(own) = members.get(name).cloned() else {
        return fail(format!(
            "{INITIAL_CLUSTER} has no member named {name}; add it, or correct --name"
        ));
    };
    // etcd compares the URLs after resolving their host names.
    let is_own = |url: &Url| {
        *url == own
            || url
                .socket("")
                .is_ok_and(|socket| own.socket("") == Ok(socket))
    };
    if advertised.is_some_and(|advertised| !advertised.all.iter().any(is_own)) {
        return fail(format!(
            "{INITIAL_CLUSTER} has {} for {name}, but {ADVERTISE_PEER} has another URL; use the same in both",
            own.address
        ));
    }
    Ok((own, members.into_values().collect()))
}

fn bootstrap(given: &Given, members: &[Url], out: &mut Translation) -> Result<()> {
    match given.get("--initial-cluster-state").unwrap_or("new") {
        "new" => {}
        "existing" => return Ok(()),
        other => {
            return fail(format!(
                "--initial-cluster-state: `{other}` is not new or existing"
            ));
        }
    }
    let addresses: Vec<&str> = members
        .iter()
        .map(|member| member.address.as_str())
        .collect();
    out.set(
        INITIAL_CLUSTER,
        "quorate.cluster.initial",
        addresses.join(","),
    );
    let token = given
        .get("--initial-cluster-token")
        .unwrap_or("etcd-cluster");
    out.set("--initial-cluster-token", "quorate.cluster.token", token);
    Ok(())
}

fn metrics(given: &Given, out: &mut Translation) -> Result<()> {
    let Some(text) = given.get(LISTEN_METRICS) else {
        out.set(LISTEN_METRICS, "quorate.listen.health", LOOPBACK);
        return Ok(());
    };
    let urls = Urls::parse(LISTEN_METRICS, text)?;
    if urls.first.has_tls {
        return fail(format!(
            "{LISTEN_METRICS}: https is not supported; use http, or scrape /metrics at a client URL"
        ));
    }
    let socket = urls.only(LISTEN_METRICS)?.socket(LISTEN_METRICS)?;
    out.set(LISTEN_METRICS, "quorate.listen.health", socket);
    Ok(())
}

/// Maps the flags for a certificate, its key and a CA to a section of settings. Without TLS, etcd ignores them.
fn tls_files(
    given: &Given,
    has_tls: bool,
    flags: [&'static str; 3],
    section: &str,
    out: &mut Translation,
) {
    for (flag, key) in flags.into_iter().zip(["cert", "key", "ca"]) {
        match given.get(flag) {
            Some(file) if has_tls => out.set(flag, &format!("{section}.{key}"), file),
            Some(_) => out.ignored.push(flag),
            None => {}
        }
    }
}

fn require(given: &Given, flags: &[&str], by: &str) -> Result<()> {
    match flags.iter().find(|flag| given.get(flag).is_none()) {
        Some(missing) => fail(format!("{by} requires {missing}")),
        None => Ok(()),
    }
}

fn client_tls(given: &Given, has_tls: bool, out: &mut Translation) -> Result<()> {
    let flags = ["--cert-file", "--key-file", "--trusted-ca-file"];
    if has_tls {
        require(given, &flags[..2], "an https client URL")?;
    }
    if given.is_set("--client-cert-auth")? {
        if !has_tls {
            return fail(format!(
                "--client-cert-auth has no effect without TLS; use https in {LISTEN_CLIENT}"
            ));
        }
        require(given, &flags[2..], "--client-cert-auth")?;
    }
    tls_files(given, has_tls, flags, "quorate.client.tls", out);
    Ok(())
}

fn peer_tls(given: &Given, has_tls: bool, out: &mut Translation) -> Result<()> {
    const NAMES: &str = "--peer-cert-allowed-cn";
    let flags = [
        "--peer-cert-file",
        "--peer-key-file",
        "--peer-trusted-ca-file",
    ];
    tls_files(given, has_tls, flags, "quorate.peer.tls", out);
    if has_tls {
        require(given, &flags, "an https peer URL")?;
        out.set(
            NAMES,
            "quorate.peer.tls.commonNames",
            given.get(NAMES).unwrap_or("*"),
        );
    } else if given.is_set("--peer-client-cert-auth")? || given.get(NAMES).is_some() {
        return fail(format!(
            "peer certificates cannot be checked without TLS; use https in {LISTEN_PEER}"
        ));
    } else {
        out.set(LISTEN_PEER, "quorate.peer.insecure", true);
    }
    Ok(())
}
