//! Reports each port's address, whether it uses TLS, and which clients it accepts.

use std::net::SocketAddr;

use quorate_rpc::proto::quorate::admin::Port;

use crate::config::Config;

/// Describes the ports that these settings open.
pub(crate) fn ports(config: &Config) -> Vec<Port> {
    let port = |purpose: &str, address: SocketAddr, tls: bool, admits: &str| Port {
        purpose: purpose.to_owned(),
        address: address.to_string(),
        tls,
        admits: admits.to_owned(),
        open: false,
    };
    let has_tls = config.client_tls.cert.is_some();
    let (clients, open) = if config.access.enabled {
        ("clients with a role, as the role permits", false)
    } else if has_tls && config.client_tls.ca.is_some() {
        ("any client with a certificate, full access", false)
    } else {
        ("any client, full access", true)
    };
    let etcd = config
        .listen_etcd
        .iter()
        .map(|&address| match config.etcd_insecure {
            true => Port {
                open: true,
                ..port(
                    "etcd",
                    address,
                    false,
                    "any client, as a writer of etcd keys",
                )
            },
            false => Port {
                open,
                ..port("etcd", address, has_tls, clients)
            },
        });
    let datacoord = config.listen_datacoord.map(|address| Port {
        open: true,
        ..port(
            "datacoord",
            address,
            false,
            "any client, as a Milvus component",
        )
    });
    let peers = if config.peer_insecure {
        "any host, as a replica"
    } else {
        "replicas with a certificate"
    };
    let ports = [
        Port {
            open,
            ..port("clients", config.listen_client, has_tls, clients)
        },
        Port {
            open: config.peer_insecure,
            ..port("peers", config.listen_peer, !config.peer_insecure, peers)
        },
        port(
            "health",
            config.listen_health,
            false,
            "any client, health and metrics only",
        ),
    ];
    ports.into_iter().chain(etcd).chain(datacoord).collect()
}

/// Logs all ports in one line. The line is a warning if other machines can use a port without authentication.
pub(crate) fn log_reach(config: &Config) {
    let ports = ports(config);
    let told: Vec<String> = ports.iter().map(text).collect();
    let told = format!("port access: {}", told.join("; "));
    let is_open = |port: &Port| {
        let address = port.address.parse::<SocketAddr>();
        port.open && !address.is_ok_and(|address| address.ip().is_loopback())
    };
    if ports.iter().any(is_open) {
        tracing::warn!("{told}. Restrict these ports to trusted machines, or see docs/security.md");
    } else {
        tracing::info!("{told}");
    }
}

fn text(port: &Port) -> String {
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
        ports(config).iter().map(|port| port.open).collect()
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
