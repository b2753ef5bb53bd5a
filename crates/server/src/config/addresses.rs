//! The sockets that a replica listens on, and the addresses that it advertises.

use std::net::SocketAddr;

use quorate_rpc::proto::quorate::peer::MemberAttributes;

use super::{Config, ConfigError, ListenUrl, Socket, Url};

impl Config {
    pub(super) fn validate_ports(&self) -> Result<(), ConfigError> {
        let secure = |urls: &[ListenUrl]| urls.iter().any(|url| url.has_tls);
        let problem = if self.etcd_client_api && !self.has_etcd_port() {
            "quorate.etcd.clientApi requires quorate.listen.etcd"
        } else if self.etcd_client_api && self.etcd_insecure {
            "quorate.etcd.clientApi and quorate.etcd.insecure are mutually exclusive; remove one"
        } else if self.client_tls.cert.is_none()
            && (secure(&self.listen_etcd_urls) || secure(&self.listen_health_urls))
        {
            "an https URL in quorate.listen.etcdUrls or healthUrls requires quorate.client.tls.cert"
        } else if self.etcd_insecure && secure(&self.listen_etcd_urls) {
            "quorate.etcd.insecure allows no https URL in quorate.listen.etcdUrls"
        } else if self
            .listen_peer_urls
            .iter()
            .any(|url| url.has_tls == self.peer_insecure)
        {
            "quorate.listen.peerUrls must all be https, or with quorate.peer.insecure all http"
        } else if !self.listen_peer_urls.is_empty() && self.advertise_peer.is_empty() {
            "quorate.listen.peerUrls requires quorate.advertise.peer"
        } else {
            return Ok(());
        };
        Err(ConfigError::Inconsistent(problem.to_owned()))
    }

    /// Whether the etcd port is enabled.
    pub(crate) fn has_etcd_port(&self) -> bool {
        !self.listen_etcd.is_empty() || !self.listen_etcd_urls.is_empty()
    }

    /// Whether any port is exempt from TLS and access control.
    pub(crate) fn has_open_port(&self) -> bool {
        self.etcd_insecure || self.listen_datacoord.is_some()
    }

    /// Whether the addresses in `listen_etcd` use TLS.
    fn etcd_has_tls(&self) -> bool {
        self.client_tls.cert.is_some() && !self.etcd_insecure
    }

    /// The sockets of the etcd port.
    pub(crate) fn etcd_urls(&self) -> Vec<ListenUrl> {
        let plain = self
            .listen_etcd
            .iter()
            .map(|address| ListenUrl::tcp(*address, self.etcd_has_tls()));
        plain.chain(self.listen_etcd_urls.iter().cloned()).collect()
    }

    /// The sockets of the peer port.
    pub(crate) fn peer_urls(&self) -> Vec<ListenUrl> {
        or_single(
            &self.listen_peer_urls,
            ListenUrl::tcp(self.listen_peer, !self.peer_insecure),
        )
    }

    /// The sockets of the health port.
    pub(crate) fn health_urls(&self) -> Vec<ListenUrl> {
        or_single(
            &self.listen_health_urls,
            ListenUrl::tcp(self.listen_health, false),
        )
    }

    /// The socket of the client port. If clients are confined to Unix sockets, no TCP port is opened in passing.
    pub(crate) fn client_socket(&self) -> Option<SocketAddr> {
        let is_confined = self.etcd_client_api
            && self
                .etcd_urls()
                .iter()
                .all(|url| matches!(url.socket, Socket::Unix(_)));
        (!is_confined || self.listen_client.port() != 0).then_some(self.listen_client)
    }

    /// Advertises the port that the operating system has chosen for the etcd port, if the client API is served there.
    pub(crate) fn advertise_bound(&mut self, etcd: Option<SocketAddr>) {
        if let Some(bound) = etcd.filter(|_| {
            self.etcd_client_api
                && self.advertise_client.is_empty()
                && self.listen_client.port() == 0
        }) {
            self.advertise_client = advertised("", bound);
        }
    }

    /// The address advertised to clients.
    pub fn client_addr(&self) -> String {
        advertised(&self.advertise_client, self.listen_client)
    }

    /// The address advertised to other replicas.
    pub fn peer_addr(&self) -> String {
        advertised(&self.advertise_peer, self.listen_peer)
    }

    /// [`peer_addr`](Self::peer_addr), unless the settings have only a wildcard. Some deployers of etcd pass the
    /// advertised URL only at the first start.
    pub(crate) fn known_peer_addr(&self) -> Option<String> {
        let is_wildcard = |address: SocketAddr| address.ip().is_unspecified();
        let is_known = !self.peer_addr().parse().is_ok_and(is_wildcard)
            && (!self.advertise_peer.is_empty() || !is_wildcard(self.listen_peer));
        is_known.then(|| self.peer_addr())
    }

    /// The address of the etcd API on the advertised client host; `None` if that port is disabled.
    pub fn etcd_addr(&self) -> Option<String> {
        let first = self.etcd_urls().into_iter().next()?;
        if self.etcd_client_api && !self.advertise_client.is_empty() {
            return Some(self.advertise_client.clone());
        }
        Some(
            match (first.tcp_address(), self.advertise_client.rsplit_once(':')) {
                (None, _) => first.socket.to_string(),
                (Some(listen), None) => advertised("", listen),
                (Some(listen), Some((host, _))) => format!("{host}:{}", listen.port()),
            },
        )
    }

    /// The URL of the etcd port at `address`, assuming that it uses the same scheme as this replica's.
    pub(crate) fn etcd_url(&self, address: &str) -> String {
        let has_tls = self
            .etcd_urls()
            .first()
            .map_or_else(|| self.etcd_has_tls(), |url| url.has_tls);
        Url {
            has_tls,
            address: address.to_owned(),
        }
        .to_string()
    }

    /// The URL of the peer port at `address`.
    pub(crate) fn peer_url(&self, address: &str) -> String {
        Url {
            has_tls: !self.peer_insecure,
            address: address.to_owned(),
        }
        .to_string()
    }

    /// The name and addresses that this replica publishes to the cluster.
    pub(crate) fn attributes(&self) -> MemberAttributes {
        let is_known = !self.advertise_client.is_empty()
            || !(self.listen_client.ip().is_unspecified() || self.listen_client.port() == 0);
        let etcd_urls: Vec<String> = match &self.advertise_etcd_urls[..] {
            [] => self
                .etcd_addr()
                .iter()
                .map(|at| self.etcd_url(at))
                .collect(),
            urls => urls.iter().map(Url::to_string).collect(),
        };
        MemberAttributes {
            name: self.name.clone(),
            client_address: if is_known {
                self.client_addr()
            } else {
                String::new()
            },
            etcd_url: etcd_urls.join(","),
        }
    }
}

fn or_single(urls: &[ListenUrl], single: ListenUrl) -> Vec<ListenUrl> {
    if urls.is_empty() {
        vec![single]
    } else {
        urls.to_vec()
    }
}

fn advertised(given: &str, listen: SocketAddr) -> String {
    if !given.is_empty() {
        given.to_owned()
    } else if listen.ip().is_unspecified() {
        // This fallback works only on a single machine; a cluster must set the advertised address.
        format!("127.0.0.1:{}", listen.port())
    } else {
        listen.to_string()
    }
}
