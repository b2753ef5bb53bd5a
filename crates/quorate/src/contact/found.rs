//! What can be at an endpoint, and how its responses are classified. No I/O.

use std::error::Error;

use quorate_rpc::client::{describe, needs_login};
use quorate_rpc::tls::explain_status;
use tonic::{Code, Status};

/// What a probe found at an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The server that the command needs, even if it has no leader.
    Expected,

    // Signs of an outage.
    Unresolved,
    NotListening,
    /// With the system's error.
    Unreachable(String),
    Silent,
    Closes,
    /// A proxy without a backend, with its HTTP status.
    BadGateway(u16),

    // Mistakes in the options.
    TlsRequired,
    TlsUnexpected,
    /// With the reason, as the TLS client words it.
    Handshake(String),
    /// With the replica's reason.
    Rejected(String),

    /// A mistake in the endpoint.
    Other(Server),
}

/// A server other than the one that the command needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Server {
    /// Another port of a replica, and its client address if it has named one.
    Replica(Port, Option<String>),
    /// It does not know the sidecar's handshake.
    WithoutSidecars,
    Health,
    DataNode,
    /// With its version, if it reports one.
    Etcd(Option<String>),
    Milvus,
    Grpc,
    Http,
    Unknown,
}

/// The ports of a replica that speak gRPC, other than the client port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Etcd,
    Peer,
    DataCoord,
}

impl Port {
    /// As the replicas write it in their errors.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Peer => "peer",
            Self::DataCoord => "DataCoord",
        }
    }
}

impl Found {
    /// Whether waiting cannot help.
    pub(super) fn is_mistake(&self) -> bool {
        matches!(
            self,
            Self::TlsRequired
                | Self::TlsUnexpected
                | Self::Handshake(_)
                | Self::Rejected(_)
                | Self::Other(_)
        )
    }

    /// For a failed TLS handshake with this reason.
    pub(super) fn handshake(reason: String) -> Self {
        match reason.as_str() {
            "it does not speak TLS" => Self::TlsUnexpected,
            _ if reason.starts_with("it does not speak HTTP/2") => Self::Other(Server::Http),
            _ => Self::Handshake(reason),
        }
    }
}

/// What the result of one gRPC request says about the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// It serves the method.
    Served,
    /// It serves the method, but not with these credentials.
    Rejected(String),
    /// A replica serves the method at another port. Newer ones name their client address.
    Port(Port, Option<String>),
    /// A replica does not know the method, or an earlier release does not serve it at this port.
    LacksMethod,
    /// Another gRPC server does not know the method.
    OtherService,
    /// It speaks HTTP/2, but not gRPC.
    NotGrpc,
    /// It does not speak HTTP/2.
    NotHttp2,
    /// The TLS handshake failed for this reason.
    Handshake(String),
    /// The connection closed.
    Broken,
    Late,
}

pub(super) fn classify(status: &Status) -> Reply {
    if let Some(reason) = explain_status(status) {
        return Reply::Handshake(reason);
    }
    let message = status.message();
    if let Some(port) = port_of(message) {
        let address = message.rsplit_once(" the client port at ");
        return Reply::Port(port, address.map(|(_, address)| address.to_owned()));
    }
    // tonic reports these conditions only as text.
    let says = |text| describe(status).contains(text);
    match status.code() {
        Code::DeadlineExceeded => Reply::Late,
        _ if says("frame with invalid size") => Reply::NotHttp2,
        _ if status.source().is_some() => Reply::Broken,
        _ if says("grpc-status header missing") || message.starts_with("protocol error") => {
            Reply::NotGrpc
        }
        Code::Unimplemented if says("not supported by Quorate") => Reply::LacksMethod,
        Code::Unimplemented => Reply::OtherService,
        code if code == Code::PermissionDenied || needs_login(status) => {
            Reply::Rejected(message.to_owned())
        }
        _ => Reply::Served,
    }
}

/// The port that has rejected a request with this message, if it was the wrong one.
fn port_of(message: &str) -> Option<Port> {
    // With TLS, the peer port checks the certificate before the method.
    if message.starts_with("the certificate of ") && message.contains(" is not a replica's") {
        return Some(Port::Peer);
    }
    let ports = [Port::Etcd, Port::Peer, Port::DataCoord];
    let is_named = |port: &Port| message.starts_with(&format!("the {} port ", port.name()));
    ports.into_iter().find(is_named)
}

/// The protocol of a server, by its first bytes after HTTP/2's preface without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Greeting {
    /// It closed the connection, as Go's TLS servers do.
    Nothing,
    Tls,
    Http2,
    Http1,
    Unknown,
}

pub(super) fn greeting(bytes: &[u8]) -> Greeting {
    match bytes {
        [] => Greeting::Nothing,
        // An alert record.
        [0x15, 0x03, ..] => Greeting::Tls,
        // A SETTINGS or GOAWAY frame.
        [0, _, _, 4 | 7, ..] => Greeting::Http2,
        // Some servers send their error page without a status line.
        [b'H', b'T', b'T', b'P', ..] | [b'<', ..] => Greeting::Http1,
        _ => Greeting::Unknown,
    }
}

/// An HTTP server, by its status for a gRPC path, and by the body of its `/readyz`.
pub(super) fn http_server(status: u16, readyz: &[u8]) -> Found {
    match status {
        429 | 502..=504 => Found::BadGateway(status),
        404 if readyz.starts_with(b"ready\n") || readyz.starts_with(b"not ready: ") => {
            Found::Other(Server::Health)
        }
        _ => Found::Other(Server::Http),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The texts of servers that the command-line tests cannot run: etcd, Milvus and earlier releases.
    #[test]
    fn statuses_of_other_servers_are_classified() {
        let earlier =
            "method WhoAmI of service quorate.admin.v1.Admin is not supported by Quorate 0.2.0";
        let open = "the etcd port accepts only the etcd requests of a writer (quorate.etcd.insecure); send \
                    /quorate.admin.v1.Admin/WhoAmI to the client port";
        let no_user = "etcdserver: user name is empty";
        for (code, message, expected) in [
            (Code::Unimplemented, earlier, Reply::LacksMethod),
            (Code::Unimplemented, "", Reply::OtherService),
            (
                Code::Unimplemented,
                "unknown service quorate.admin.v1.Admin",
                Reply::OtherService,
            ),
            (Code::PermissionDenied, open, Reply::Port(Port::Etcd, None)),
            (
                Code::InvalidArgument,
                no_user,
                Reply::Rejected(no_user.to_owned()),
            ),
            (Code::Unavailable, "etcdserver: no leader", Reply::Served),
        ] {
            assert_eq!(classify(&Status::new(code, message)), expected, "{message}");
        }
    }

    #[test]
    fn a_proxy_without_a_backend_is_an_outage() {
        for status in [502, 503, 504] {
            assert!(!http_server(status, b"ready\n").is_mistake());
        }
        assert!(http_server(404, b"not ready: no-leader").is_mistake());
    }
}
