//! Reports each port's address, whether it uses TLS, and which clients it accepts.

use std::net::SocketAddr;

use quorate_rpc::proto::quorate::admin::Port;

use crate::config::{Config, Socket};

/// Describes the ports that these settings open.
pub(crate) fn ports(config: &Config, has_etcd_auth: bool) -> Vec<Port> {
    let port = |purpose: &str, address: &Socket, tls: bool, admits: &str| Port {
        purpose: purpose.to_owned(),
        address: address.to_string(),
        tls,
        admits: admits.to_owned(),
        open: false,
    };
    let has_tls = config.client_tls.cert.is_some();
    let clients = |purpose, address: &Socket, tls: bool| {
        let (admits, open) = if config.access.enabled {
            ("clients with a role, as the role permits", false)
        } else if has_etcd_auth {
            (
                "etcd's users and clients with a token, as their roles permit",
                false,
            )
        } else if tls && config.client_tls.ca.is_some() {
            ("any client with a certificate, full access", false)
        } else {
            ("any client, full access", true)
        };
        Port {
            open,
            ..port(purpose, address, tls, admits)
        }
    };
    let etcd = config
        .etcd_urls()
        .into_iter()
        .map(|url| match config.etcd_insecure {
            true if has_etcd_auth => port(
                "etcd",
                &url.socket,
                false,
                "etcd's users, as writers of their keys",
            ),
            true => Port {
                open: true,
                ..port(
                    "etcd",
                    &url.socket,
                    false,
                    "any client, as a writer of etcd keys",
                )
            },
            false => clients("etcd", &url.socket, url.has_tls),
        });
    let datacoord = config.listen_datacoord.map(|address| Port {
        open: true,
        ..port(
            "datacoord",
            &Socket::Tcp(address),
            false,
            "any client, as a Milvus component",
        )
    });
    let open = config.peer_insecure || config.has_unverified_peers();
    let admits = if open {
        "any host, as a replica"
    } else {
        "replicas with a certificate"
    };
    let peers = config.peer_urls().into_iter().map(|url| Port {
        open,
        ..port("peers", &url.socket, url.has_tls, admits)
    });
    let health = config.health_urls().into_iter().map(|url| {
        port(
            "health",
            &url.socket,
            url.has_tls,
            "any client, health and metrics only",
        )
    });
    let client = config
        .client_socket()
        .map(|address| clients("clients", &Socket::Tcp(address), has_tls));
    client
        .into_iter()
        .chain(peers)
        .chain(health)
        .chain(etcd)
        .chain(datacoord)
        .collect()
}

/// Logs all ports in one line. The line is a warning if other machines can use a port without authentication.
pub(crate) fn log_reach(config: &Config, has_etcd_auth: bool) {
    let ports = ports(config, has_etcd_auth);
    let told: Vec<String> = ports.iter().map(text).collect();
    let told = format!("port access: {}", told.join("; "));
    if ports.iter().any(is_exposed) {
        tracing::warn!("{told}. Restrict these ports to trusted machines, or see docs/security.md");
    } else {
        tracing::info!("{told}");
    }
}

/// Whether other machines can use a port without authentication.
pub(crate) fn is_exposed(port: &Port) -> bool {
    let address = port.address.parse::<SocketAddr>();
    port.open && address.is_ok_and(|address| !address.ip().is_loopback())
}

pub(crate) fn text(port: &Port) -> String {
    let tls = if port.tls { "with" } else { "without" };
    format!(
        "{} at {} {tls} TLS: {}",
        port.purpose, port.address, port.admits
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(config: &Config) -> Vec<bool> {
        ports(config, false).iter().map(|port| port.open).collect()
    }

    #[test]
    fn a_port_is_open_until_certificates_or_roles_are_asked_for() {
        let mut config = Config::default();
        assert_eq!(open(&config), [true, false, false]);
        config.client_tls.ca = Some("ca.pem".into());
        assert_eq!(open(&config), [true, false, false]);
        config.client_tls.cert = Some("cert.pem".into());
        assert_eq!(open(&config), [false, false, false]);
        config.client_tls = Default::default();
        config.access.enabled = true;
        config.peer_insecure = true;
        assert_eq!(open(&config), [false, true, false]);
    }
}
