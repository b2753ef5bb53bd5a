//! Settings for ports, TLS and access control.

use super::{Field, Key, TakesEffect};
use crate::config::calls::MEMORY_MIN;
use crate::config::kind::{
    Address, Describe, HostPort, HostPorts, Hosts, Kind, List, MANY, Maybe, PORT, Parsed, Path,
    Roles, Switch, Text, Time, count, size_from,
};
use crate::config::parse::S;

pub(super) static KEYS: &[Key] = &[
    key!(
        "quorate.listen.client",
        AfterRestart,
        Address,
        listen_client,
        "listen address for clients, both gRPC and HTTP"
    ),
    key!(
        "quorate.listen.peer",
        AfterRestart,
        Address,
        listen_peer,
        "listen address for other replicas"
    ),
    key!(
        "quorate.listen.health",
        AfterRestart,
        Address,
        listen_health,
        "listen address for health checks and metrics"
    ),
    key!(
        "quorate.listen.etcd",
        AfterRestart,
        List(Address),
        listen_etcd,
        "listen addresses for the etcd API, usually port 2379; it uses the TLS and roles of the client port, unless quorate.etcd.insecure is set"
    ),
    key!(
        "quorate.listen.etcdUrls",
        AfterRestart,
        List(Parsed("URL")),
        listen_etcd_urls,
        "further sockets for the etcd API, each with its own scheme: http, https, unix or unixs"
    ),
    key!(
        "quorate.listen.peerUrls",
        AfterRestart,
        List(Parsed("URL")),
        listen_peer_urls,
        "several sockets, or a Unix socket, instead of quorate.listen.peer"
    ),
    key!(
        "quorate.listen.healthUrls",
        AfterRestart,
        List(Parsed("URL")),
        listen_health_urls,
        "several sockets instead of quorate.listen.health; https uses the TLS settings of the client port"
    ),
    key!(
        "quorate.listen.dataCoord",
        AfterRestart,
        Maybe(Address),
        listen_datacoord,
        "listen address for Milvus's components, without TLS and roles; it accepts only their DataCoord requests"
    )
    .unset("listen.client"),
    key!(
        "quorate.etcd.insecure",
        AfterRestart,
        Switch,
        etcd_insecure,
        "disables TLS and roles on the etcd port only; its clients are writers of all etcd keys"
    ),
    key!(
        "quorate.etcd.clientApi",
        AfterRestart,
        Switch,
        etcd_client_api,
        "also serves the client port's API, the console and /metrics on the etcd port, so that quorate.advertise.client can name that port"
    ),
    key!(
        "quorate.advertise.client",
        AfterRestart,
        HostPorts,
        advertise_client,
        "address advertised to clients; of several, the first for which the client port's certificate is valid"
    )
    .unset("listen.client"),
    key!(
        "quorate.advertise.etcdUrls",
        AfterRestart,
        List(Parsed("URL")),
        advertise_etcd_urls,
        "client URLs in etcd's member list, if there are several or they differ from the advertised client address"
    ),
    key!(
        "quorate.advertise.peer",
        AfterRestart,
        HostPort,
        advertise_peer,
        "address advertised to other replicas"
    )
    .unset("listen.peer"),
    key!(
        "quorate.tls.certsDir",
        AfterRestart,
        Maybe(Path),
        certs_dir,
        "directory with cert.pem, key.pem and ca.pem, the defaults for quorate.peer.tls and quorate.client.tls"
    ),
    key!(
        "quorate.peer.tls.cert",
        AfterRestart,
        Maybe(Path),
        peer_tls.cert,
        "certificate that this replica presents to other replicas (PEM)"
    ),
    key!(
        "quorate.peer.tls.key",
        AfterRestart,
        Maybe(Path),
        peer_tls.key,
        "private key of quorate.peer.tls.cert (PEM)"
    ),
    key!(
        "quorate.peer.tls.ca",
        AfterRestart,
        Maybe(Path),
        peer_tls.ca,
        "CA that signs the replicas' certificates (PEM)"
    ),
    key!(
        "quorate.peer.tls.commonNames",
        AfterRestart,
        List(Text),
        peer_common_names,
        "for certificates without the name peer.quorate: the common names that identify replicas, or * for any certificate of the CA; each certificate must be valid for its replica's peer address"
    ),
    key!(
        "quorate.peer.tls.selfSigned",
        AfterRestart,
        Switch,
        peer_options.self_signed,
        "generates cert and key at startup if they are missing or about to expire; replicas then do not authenticate each other"
    ),
    key!("quorate.peer.tls.unverified", AfterRestart, Switch, peer_unverified, "replicas encrypt their traffic without a CA, and do not authenticate each other"),
key!(
        "quorate.peer.tls.crl",
        AfterRestart,
        Maybe(Path),
        peer_options.crl,
        "certificate revocation list for replicas (PEM or DER); changes apply to new connections"
    ),
    key!(
        "quorate.peer.tls.allowedHosts",
        AfterRestart,
        List(Text),
        peer_options.allowed_hosts,
        "if set, the certificates of replicas must be valid for one of these host names or IP addresses"
    ),
    key!(
        "quorate.peer.tls.outgoing.cert",
        AfterRestart,
        Maybe(Path),
        peer_options.outgoing.cert,
        "certificate for outgoing connections, if it differs from quorate.peer.tls.cert (PEM)"
    ),
    key!(
        "quorate.peer.tls.outgoing.key",
        AfterRestart,
        Maybe(Path),
        peer_options.outgoing.key,
        "private key of quorate.peer.tls.outgoing.cert (PEM)"
    ),
    key!(
        "quorate.peer.insecure",
        AfterRestart,
        Switch,
        peer_insecure,
        "disables TLS between replicas"
    ),
    key!(
        "quorate.client.tls.cert",
        AfterRestart,
        Maybe(Path),
        client_tls.cert,
        "server certificate of the client port (PEM); if unset, the port does not use TLS"
    ),
    key!(
        "quorate.client.tls.key",
        AfterRestart,
        Maybe(Path),
        client_tls.key,
        "private key of quorate.client.tls.cert (PEM)"
    ),
    key!(
        "quorate.client.tls.ca",
        AfterRestart,
        Maybe(Path),
        client_tls.ca,
        "CA that signs client certificates (PEM); if set, clients must present a certificate (mTLS) or, with access control enabled, a token"
    ),
    key!(
        "quorate.client.tls.serverCa",
        AfterRestart,
        Maybe(Path),
        client_server_ca,
        "CA that signs the replicas' quorate.client.tls.cert (PEM), if it is neither quorate.client.tls.ca nor quorate.peer.tls.ca; needed only to forward requests to a leader below feature level 7"
    ),
    key!(
        "quorate.client.tls.selfSigned",
        AfterRestart,
        Switch,
        client_options.self_signed,
        "generates cert and key at startup if they are missing or about to expire"
    ),
    key!(
        "quorate.client.tls.crl",
        AfterRestart,
        Maybe(Path),
        client_options.crl,
        "certificate revocation list for clients (PEM or DER); changes apply to new connections"
    ),
    key!(
        "quorate.client.tls.allowedHosts",
        AfterRestart,
        List(Text),
        client_options.allowed_hosts,
        "if set, the certificates of clients must be valid for one of these host names or IP addresses"
    ),
    key!(
        "quorate.client.tls.outgoing.cert",
        AfterRestart,
        Maybe(Path),
        client_options.outgoing.cert,
        "certificate for outgoing connections, if it differs from quorate.client.tls.cert (PEM)"
    ),
    key!(
        "quorate.client.tls.outgoing.key",
        AfterRestart,
        Maybe(Path),
        client_options.outgoing.key,
        "private key of quorate.client.tls.outgoing.cert (PEM)"
    ),
    key!(
        "quorate.client.tls.commonNames",
        AfterRestart,
        List(Text),
        client_options.allowed_names,
        "if set, the certificates of clients must have one of these common names"
    ),
    key!(
        "quorate.tls.minVersion",
        AfterRestart,
        Parsed("TLS1.2, TLS1.3"),
        tls_protocols.min_version,
        "lowest TLS version on all ports"
    ),
    key!(
        "quorate.tls.maxVersion",
        AfterRestart,
        Parsed("TLS1.2, TLS1.3"),
        tls_protocols.max_version,
        "highest TLS version on all ports"
    ),
    key!(
        "quorate.tls.cipherSuites",
        AfterRestart,
        List(Text),
        tls_protocols.cipher_suites,
        "if set, the allowed TLS 1.2 cipher suites, by IANA name; unsupported ones are skipped"
    ),
    key!(
        "quorate.tls.selfSignedYears",
        AfterRestart,
        count(1..=100),
        self_signed_years,
        "validity of a generated self-signed certificate"
    ),
    key!(
        "quorate.access.enabled",
        AfterRestart,
        Switch,
        access.enabled,
        "enables access control (RBAC): clients need a role from a token or a certificate; if false, any client that can connect has full access"
    ),
    key!(
        "quorate.access.certificates",
        AfterRestart,
        Roles,
        access.certificates,
        "maps common names of client certificates to roles, such as proxy-*=writer, datanode-*=node, ops=operator; the first match applies. To restrict a role to etcd key prefixes, list them after it: milvus=writer by-dev/ health"
    ),
    key!(
        "quorate.access.certificateUsers",
        AfterRestart,
        Switch,
        access.certificate_users,
        "while etcd's authentication is enabled, the common name of a client certificate without a role is a user name"
    ),
    key!(
        "quorate.access.operatorToken",
        AfterRestart,
        Maybe(Path),
        access.operator_token,
        "file containing a token with the operator role, for initial setup and for recovery when all tokens are lost"
    ),
    key!(
        "quorate.access.hosts",
        AfterRestart,
        Hosts,
        access.hosts,
        "additional host names that browsers may use for this replica, such as a proxy's, separated by commas; its own addresses are always allowed"
    ),
    key!(
        "quorate.calls.memory",
        AfterRestart,
        size_from(MEMORY_MIN),
        calls.memory,
        "memory limit for received requests and unsent responses; further requests are rejected"
    ),
    key!(
        "quorate.calls.stallTimeout",
        AfterRestart,
        Time(S),
        calls.stall_timeout,
        "how long a client may stall while sending a request or reading a response before its connection is closed"
    ),
    key!(
        "quorate.calls.staleReads",
        AfterRestart,
        Switch,
        calls.stale_reads,
        "while no leader is reachable, serves listings and segments from this replica's local state, marked as stale"
    ),
    key!(
        "quorate.connections",
        AfterRestart,
        count(0..=MANY),
        connections,
        "maximum client connections per replica; 0: derived from the open file limit, up to 16384"
    ),
    Key {
        name: "dataCoord.port",
        meaning: "port of quorate.listen.client",
        takes_effect: TakesEffect::AfterRestart,
        unset: "none",
        field: Field::Replica {
            read: |config, text| {
                config.listen_client.set_port(PORT.read(text)?);
                Ok(())
            },
            show: |config| config.listen_client.port().to_string(),
            copy: |config, new| config.listen_client.set_port(new.listen_client.port()),
            is_same: |one, other| one.listen_client.port() == other.listen_client.port(),
            describe: || PORT.describe(),
        },
    },
];
