//! TLS for this replica's ports and outgoing connections, built from the configured files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_rpc::channel::{ChannelOptions, is_wildcard};
use quorate_rpc::tls::{Certificate, TlsCredentials, TlsError, TlsOptions};
use quorate_rpc::{ServerTls, TlsFiles, with_causes};

use crate::ServerError;
use crate::config::{Config, ConfigError, self_signed};

/// The certificate's file and the address's host, if the certificate can be read and is not valid for that host.
fn mismatch<'a>(files: &TlsFiles, address: &'a str) -> Option<(PathBuf, &'a str)> {
    let host = address.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let chain = Certificate::read(files.cert.as_ref().filter(|it| it.is_file())?).ok()?;
    let own = chain.into_iter().next()?;
    (!own.is_for_host(host)).then_some((own.file, host))
}

impl Config {
    /// Whether replicas use TLS without verifying each other's certificates.
    pub(crate) fn has_unverified_peers(&self) -> bool {
        self.peer_unverified || self.peer_options.self_signed
    }

    /// Takes the TLS files that are not set from `quorate.tls.certsDir`.
    pub(super) fn apply_certs_dir(&mut self) {
        self.client_tls = self.client_tls.or_in(self.certs_dir.as_deref());
        if !self.peer_insecure {
            self.peer_tls = self.peer_tls.or_in(self.certs_dir.as_deref());
        }
    }

    /// Of several advertised client addresses, keeps the first that clients can verify.
    pub(super) fn choose_client_address(&mut self) {
        let is_usable = |address: &&str| mismatch(&self.client_tls, address).is_none();
        let mut listed = self.advertise_client.split(',');
        let chosen = listed.clone().find(is_usable).or(listed.next());
        self.advertise_client = chosen.unwrap_or_default().to_owned();
    }

    /// Warnings about certificates that are not valid for the advertised host, where that is verified.
    pub(super) fn host_mismatches(&self) -> impl Iterator<Item = String> {
        let client = ("client", &self.client_tls, self.client_addr());
        let peer = ("peer", &self.peer_tls, self.peer_addr());
        let ports = [
            (!self.client_options.self_signed).then_some(client),
            (!self.peer_common_names.is_empty()).then_some(peer),
        ];
        ports.into_iter().flatten().filter_map(|(port, files, address)| {
            let (file, host) = mismatch(files, &address).filter(|_| !is_wildcard(&address))?;
            Some(format!(
                "{} is not valid for {host}, so connections to {address} fail; use this host's certificate, or \
                 correct quorate.advertise.{port}",
                file.display()
            ))
        })
    }

    /// Rejects TLS options that would not have the effect that they promise.
    pub(super) fn validate_tls(&self) -> Result<(), ConfigError> {
        let fail = |problem: String| Err(ConfigError::Inconsistent(problem));
        if let Err(error) = self.tls_protocols.check() {
            return fail(format!("quorate.tls: {error}"));
        }
        for (files, options, section) in [
            (&self.peer_tls, &self.peer_options, "quorate.peer.tls"),
            (&self.client_tls, &self.client_options, "quorate.client.tls"),
        ] {
            let restricts = options.crl.is_some()
                || !options.allowed_hosts.is_empty()
                || !options.allowed_names.is_empty();
            if restricts && files.ca.is_none() {
                return fail(format!(
                    "{section}: a revocation list and allowed names require a CA, without which \
                     no certificate is checked"
                ));
            }
            if options.self_signed && files.cert.is_none() {
                return fail(format!(
                    "{section}.selfSigned requires cert and key, the paths of the files to \
                     generate"
                ));
            }
        }
        if self.has_unverified_peers()
            && (self.peer_tls.ca.is_some() || !self.peer_common_names.is_empty())
        {
            return fail(
                "quorate.peer.tls.selfSigned and unverified verify no certificate, so they exclude \
                 ca and commonNames".to_owned(),
            );
        }
        Ok(())
    }
}

/// The TLS configuration of this replica's ports and outgoing connections.
pub(crate) struct PortSecurity {
    /// `None` if the peer port has no TLS.
    pub(crate) peer_port: Option<ServerTls>,
    /// `None` if the client port has no TLS.
    pub(crate) client_port: Option<ServerTls>,
    /// Options for connections to the peer ports of other replicas.
    pub(crate) peers: ChannelOptions,
    /// Options for connections to data nodes, and to the client port of a leader below feature level 7.
    pub(crate) clients: ChannelOptions,
}

impl PortSecurity {
    /// Generates self-signed certificates, calls [`read`](Self::read), and warns if replicas are not authenticated.
    pub(crate) fn load(config: &Config) -> Result<Self, ServerError> {
        if config.peer_insecure {
            tracing::warn!(
                "TLS between replicas is disabled (quorate.peer.insecure): any host that can \
                 reach the peer port can act as a replica"
            );
        }
        if config.has_unverified_peers() {
            tracing::warn!(
                "replicas do not verify certificates: their traffic is encrypted, but any host \
                 that can reach the peer port can act as a replica"
            );
        }
        for (files, options, address) in [
            (&config.peer_tls, &config.peer_options, config.peer_addr()),
            (
                &config.client_tls,
                &config.client_options,
                config.client_addr(),
            ),
        ] {
            if options.self_signed
                && let Ok(Some(paths)) = files.cert_and_key()
            {
                self_signed::ensure(paths, &address, config.self_signed_years).map_err(
                    |error| {
                        ServerError::Security(format!(
                            "cannot generate {}: {error}",
                            paths.0.display()
                        ))
                    },
                )?;
            }
        }
        Self::read(config)
    }

    /// # Errors
    /// TLS between replicas is neither configured nor explicitly disabled, or a TLS file is missing or invalid.
    pub(crate) fn read(config: &Config) -> Result<Self, ServerError> {
        let peer = &config.peer_tls;
        let client = &config.client_tls;
        let in_section = |section: &'static str| {
            move |error: TlsError| {
                ServerError::Security(format!("{section}: {}", with_causes(&error)))
            }
        };
        let (peer_port, peer_outgoing) = if config.peer_insecure {
            (None, None)
        } else if peer.cert.is_none() || (peer.ca.is_none() && !config.has_unverified_peers()) {
            return Err(ServerError::Security(
                "replicas require TLS: set quorate.tls.certsDir, or quorate.peer.tls.cert, key \
                 and ca; `quorate certs` generates the files. On a trusted network, \
                 set quorate.peer.insecure: true instead"
                    .to_owned(),
            ));
        } else {
            let port = match config.peer_common_names.is_empty() {
                _ if config.has_unverified_peers() => ServerTls::for_unverified_peers(peer),
                true => ServerTls::for_peers(peer),
                false => ServerTls::for_peers_by_host(peer, &config.peer_common_names),
            };
            let options = TlsOptions {
                self_signed: config.has_unverified_peers(),
                ..config.peer_options.clone()
            };
            let port = port.and_then(|port| port.with_options(&options, &config.tls_protocols));
            let port = port.map_err(in_section("quorate.peer.tls"))?;
            let outgoing = port.client_tls();
            (Some(port), Some(outgoing))
        };
        let section = "quorate.client.tls";
        let (client_port, client_outgoing) = if let Some(cert) = &client.cert {
            let mut authorities: Vec<&Path> = [&client.ca, &peer.ca, &config.client_server_ca]
                .into_iter()
                .filter_map(|path| path.as_deref())
                .collect();
            if authorities.is_empty() {
                authorities.push(cert);
            }
            // With access control, a client may present a token instead of a certificate.
            let port = ServerTls::for_clients(client, &authorities, config.access.enabled);
            let port = port
                .and_then(|port| port.with_options(&config.client_options, &config.tls_protocols));
            let port = port.map_err(in_section(section))?;
            let outgoing = port.client_tls();
            (Some(port), Some(outgoing))
        } else {
            (None, None)
        };
        let options = |tls| ChannelOptions {
            tls,
            // One lost SYN is retransmitted after a second.
            connect_timeout: Duration::from_secs(2),
            ..ChannelOptions::default()
        };
        Ok(Self {
            peer_port,
            client_port,
            peers: options(peer_outgoing),
            clients: options(client_outgoing),
        })
    }

    /// The credentials of the ports that have TLS.
    pub(crate) fn credentials(&self) -> Vec<TlsCredentials> {
        let ports = [&self.peer_port, &self.client_port];
        let ports = ports.into_iter().flatten();
        ports.map(|port| port.credentials().clone()).collect()
    }

    /// The key IDs of the certificates that this replica presents, and of their CAs.
    pub(crate) fn key_ids(&self) -> Vec<String> {
        let ports = self.credentials();
        ports
            .iter()
            .flat_map(TlsCredentials::certificates)
            .map(|it| it.key_id)
            .collect()
    }

    /// Warnings about current and upcoming problems with the certificates.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<_> = self
            .credentials()
            .iter()
            .flat_map(TlsCredentials::warnings)
            .collect();
        // Both ports may have the same certificate.
        warnings.sort();
        warnings.dedup();
        warnings
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_rpc::TlsFiles;

    use super::*;

    fn load_error(config: &Config) -> String {
        match PortSecurity::load(config) {
            Ok(_) => panic!("it was accepted"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn without_certificates_a_replica_says_what_to_do() {
        let mut config = Config::default();
        let text = load_error(&config);
        assert!(
            text.contains("quorate certs") && text.contains("quorate.peer.insecure"),
            "{text}"
        );
        config.peer_insecure = true;
        assert!(PortSecurity::load(&config).unwrap().peer_port.is_none());
    }

    #[test]
    fn a_missing_file_is_named_with_its_section() {
        let file = |name: &str| Some(Path::new("/nowhere").join(name));
        let config = Config {
            peer_tls: TlsFiles {
                cert: file("cert.pem"),
                key: file("key.pem"),
                ca: file("ca.pem"),
            },
            ..Config::default()
        };
        let text = load_error(&config);
        assert!(
            text.contains("quorate.peer.tls") && text.contains("/nowhere/cert.pem"),
            "{text}"
        );
    }
}
