//! Decides whether the probes show a mistake or an outage, and says what to pass instead. No I/O.

use quorate_rpc::channel::is_wildcard;

use super::found::{Found, Server};
use super::{Need, Target};
use crate::error::{CliError, Exit};

/// What was found at each endpoint.
pub(super) struct Survey(pub(super) Vec<(String, Found)>);

impl Survey {
    pub(super) fn has_expected(&self) -> bool {
        self.0.iter().any(|(_, found)| *found == Found::Expected)
    }

    pub(super) fn has_silent(&self) -> bool {
        self.0.iter().any(|(_, found)| *found == Found::Silent)
    }

    /// The first mistake, if no endpoint serves and at least half are mistakes. During an outage, a single address may
    /// have passed to another server.
    pub(super) fn mistake(&self, target: &Target) -> Option<CliError> {
        let mistakes = self.0.iter().filter(|(_, found)| found.is_mistake());
        let prevails = !self.has_expected() && mistakes.count() * 2 >= self.0.len();
        self.any_mistake(target).filter(|_| prevails)
    }

    pub(super) fn any_mistake(&self, target: &Target) -> Option<CliError> {
        let (address, found) = self.0.iter().find(|(_, found)| found.is_mistake())?;
        let problem = anyhow::Error::msg(describe(found, address));
        Some(CliError::failed(problem).hint(advise(found, address, target)))
    }

    /// The mistake behind a command's error, or else the error. An outage is prefixed with what was found.
    pub(super) fn explain(&self, target: &Target, error: CliError) -> CliError {
        if let Some(mistake) = self.mistake(target) {
            return mistake;
        }
        if self.has_expected() || error.exit() != Exit::Unavailable {
            return error;
        }
        let all = self.0.iter().map(|(address, it)| describe(it, address));
        error.context(all.collect::<Vec<_>>().join(", "))
    }
}

/// What is at the endpoint, as a sentence.
pub(super) fn describe(found: &Found, address: &str) -> String {
    let rest = match found {
        Found::Expected => "responds".to_owned(),
        Found::Unresolved => return format!("the host name of {address} does not resolve"),
        Found::NotListening => return format!("nothing listens at {address}"),
        Found::Unreachable(error) => format!("is unreachable ({error})"),
        Found::Silent => "does not respond".to_owned(),
        Found::Closes => {
            "closes connections, as an etcd port or a sidecar does without a quorum".to_owned()
        }
        Found::BadGateway(status) => format!("is a proxy that responds with HTTP status {status}"),
        Found::TlsRequired => "requires TLS".to_owned(),
        Found::TlsUnexpected => "does not speak TLS".to_owned(),
        Found::Handshake(reason) => {
            return format!("cannot connect to {address} over TLS: {reason}");
        }
        Found::Rejected(reason) => format!("rejected the credentials: {reason}"),
        Found::Other(server) => format!("is {}", name(server)),
    };
    format!("{address} {rest}")
}

fn name(server: &Server) -> String {
    let name = match server {
        Server::Replica(port, _) => {
            return format!("the {} port of a Quorate replica", port.name());
        }
        Server::Etcd(Some(version)) => return format!("etcd {version}, not a Quorate replica"),
        Server::Etcd(None) => "etcd, not a Quorate replica",
        Server::WithoutSidecars => {
            "a server that does not accept sidecars, such as etcd or an earlier release of Quorate"
        }
        Server::Health => "the health port of a replica, data node or sidecar",
        Server::DataNode => "a data node",
        Server::Milvus => "Milvus",
        Server::Grpc => "a gRPC server that does not have the required API",
        Server::Http => "an HTTP server that does not speak gRPC",
        Server::Unknown => "a server that does not speak gRPC",
    };
    name.to_owned()
}

/// What to do about a mistake.
fn advise(found: &Found, address: &str, target: &Target) -> String {
    let option = target.option;
    let tls = if target.need == Need::Etcd {
        "--etcd"
    } else {
        "--tls"
    };
    match found {
        Found::TlsRequired => format!("pass the CA that signed its certificate with {tls}-ca"),
        Found::TlsUnexpected if target.need == Need::Etcd => {
            "omit --etcd-ca, or pass a port that has TLS".to_owned()
        }
        Found::TlsUnexpected => "omit --tls-ca and unset QUORATE_TLS_CA, or pass a port that has TLS".to_owned(),
        Found::Handshake(reason) => advise_handshake(reason, tls, option),
        Found::Rejected(_) => {
            "pass a token (--token-file, QUORATE_TOKEN) or certificate (--tls-cert, --tls-key) with the role node"
                .to_owned()
        }
        Found::Other(server) => advise_endpoint(server, address, target),
        _ => format!("check {option}"),
    }
}

fn advise_handshake(reason: &str, tls: &str, option: &str) -> String {
    let says = |text| reason.contains(text);
    if says("requires a client certificate") || says("rejected our certificate") {
        format!("pass a valid certificate from a CA that it trusts with {tls}-cert and {tls}-key")
    } else if says("unknown CA") {
        format!("pass the CA that signed it with {tls}-ca")
    } else if says("host name") {
        format!("use a name from the certificate in {option}, or reissue it for this name")
    } else if says("expired") {
        "renew it on the server, or correct this machine's clock".to_owned()
    } else {
        format!("check {option}, {tls}-ca and the server's TLS settings")
    }
}

fn advise_endpoint(server: &Server, address: &str, target: &Target) -> String {
    let option = target.option;
    let replica = format!("pass a replica's client port (by default 13333) to {option}");
    match (target.need, server) {
        (Need::Etcd, _) => format!("pass etcd's client port (usually 2379) to {option}"),
        (Need::Sidecar, Server::WithoutSidecars) => {
            format!("upgrade the replicas first, or pass their etcd ports to {option}")
        }
        (Need::Sidecar, _) => format!("pass the replicas' etcd ports (usually 2379) to {option}"),
        (_, Server::Replica(_, Some(client))) => {
            format!(
                "pass its client address, {}, to {option}",
                reachable(client, address)
            )
        }
        (Need::Cluster, Server::Etcd(_)) => {
            format!("{replica}, or examine etcd with `quorate doctor --from {address}`")
        }
        _ => replica,
    }
}

/// A replica that advertises no host is reached at the host that responded.
fn reachable(advertised: &str, responded: &str) -> String {
    match (responded.rsplit_once(':'), advertised.rsplit_once(':')) {
        (Some((host, _)), Some((_, port))) if is_wildcard(advertised) => format!("{host}:{port}"),
        _ => advertised.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_rpc::{Client, ClientOptions};

    use super::super::found::Port;
    use super::*;

    fn explained(all: &[Found]) -> (Exit, String) {
        let target = Target {
            need: Need::Cluster,
            option: "--endpoints",
            client: Client::new(["host:1".to_owned()], ClientOptions::default()).unwrap(),
            options: ClientOptions::default(),
        };
        let numbered = all.iter().enumerate();
        let survey = Survey(
            numbered
                .map(|(at, it)| (format!("host:{at}"), it.clone()))
                .collect(),
        );
        let error = survey.explain(&target, CliError::unavailable(anyhow::anyhow!("timeout")));
        (error.exit(), error.to_string())
    }

    #[test]
    fn a_mistake_counts_if_no_endpoint_serves_and_half_agree() {
        use Found::{Expected, NotListening, Silent, TlsRequired};
        for (all, exit) in [
            (&[TlsRequired][..], Exit::Failed),
            (&[Silent, TlsRequired, TlsRequired], Exit::Failed),
            (&[Silent, NotListening, TlsRequired], Exit::Unavailable),
            (&[Expected, TlsRequired, TlsRequired], Exit::Unavailable),
        ] {
            assert_eq!(explained(all).0, exit, "{all:?}");
        }
        let (_, outage) = explained(&[Silent, NotListening]);
        assert_eq!(
            outage,
            "error: host:0 does not respond, nothing listens at host:1: timeout"
        );
    }

    #[test]
    fn a_wildcard_address_is_never_advised() {
        let server = Server::Replica(Port::Peer, Some("0.0.0.0:13333".to_owned()));
        let (_, error) = explained(&[Found::Other(server)]);
        assert!(error.contains("host:13333"), "{error}");
    }
}
