//! Settings, in increasing precedence: defaults, the YAML file, `QUORATE_*` variables, `--set key=value`.
//!
//! `dataCoord.*` keys have Milvus's names, so that a `milvus.yaml` can be used; Quorate's own keys are under
//! `quorate.*`. An unknown key under either prefix is an error that suggests the closest known key. Other ignored keys
//! are listed in a warning.

mod access;
mod addresses;
mod calls;
mod cluster;
mod collection;
mod disk;
mod error;
pub mod etcd;
mod file_kind;
mod keys;
mod kind;
mod milvus;
mod parse;
pub(crate) mod prerequisites;
mod running;
mod self_signed;
mod source;
pub(crate) mod tls;
mod url;
mod variables;
mod yaml;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_admin::AdminSettings;
use quorate_backup::{BackupSettings, SnapshotConfig};
use quorate_coord::milvus::MilvusConfig;
use quorate_coord::settings::{LeaderPolicy, Settings};
use quorate_etcd_server::EtcdSettings;
use quorate_leadership::LeadershipSettings;
use quorate_membership::MembershipSettings;
use quorate_meta::text::format_duration;
use quorate_objects::ObjectStoreConfig;
use quorate_replica::RaftConfig;
use quorate_rpc::TlsFiles;
use quorate_rpc::tls::{TlsOptions, TlsProtocols};

pub use access::AccessConfig;
pub use calls::CallsConfig;
pub use cluster::InitialCluster;
pub(crate) use collection::normalize_properties;
pub use disk::DiskConfig;
pub use error::{ConfigError, Origin};
pub use file_kind::FileKind;
pub use keys::{KEYS, Key, TakesEffect, milvus_keys};
pub use quorate_membership::Url;
pub use running::{Changed, Running, Source};
pub use source::{Loaded, Override, Setting, Unused, load, read};
pub use url::{ListenUrl, Socket};
pub use variables::{is_stand_in, variable};

/// Upper bound of `quorate.etcd.requestBytesMax`: a request becomes one Raft log entry, and stays in the MVCC history.
pub const ETCD_REQUEST_BYTES_MAX: u64 = 8 << 20;

/// The settings of one replica, validated.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// This replica's name in etcd's member list; if empty, one is derived from its ID.
    pub name: String,
    /// The cluster that replicas with empty data directories form automatically.
    pub initial_cluster: InitialCluster,
    /// Directory for the Raft log, state and snapshots.
    pub data_dir: PathBuf,
    /// Listen address of the client port, which serves gRPC and HTTP.
    pub listen_client: SocketAddr,
    /// Listen address of the peer port.
    pub listen_peer: SocketAddr,
    /// Listen address for health checks and metrics.
    pub listen_health: SocketAddr,
    /// Listen addresses for the etcd API; if empty, the etcd port is disabled.
    pub listen_etcd: Vec<SocketAddr>,
    /// Further sockets for the etcd API, each with or without TLS.
    pub listen_etcd_urls: Vec<ListenUrl>,
    /// If not empty, the sockets of the peer port, instead of `listen_peer`.
    pub listen_peer_urls: Vec<ListenUrl>,
    /// If not empty, the sockets of the health port, instead of `listen_health`.
    pub listen_health_urls: Vec<ListenUrl>,
    /// If not empty, the client URLs in etcd's member list.
    pub advertise_etcd_urls: Vec<Url>,
    /// The maximum number of concurrent requests on one connection to the etcd port.
    pub etcd_streams_max: Option<u32>,
    /// The number of freeable bytes from which the etcd keyspace is defragmented at startup.
    pub etcd_defragment_at_start: Option<u64>,
    /// Whether the etcd port is exempt from TLS and access control.
    pub etcd_insecure: bool,
    /// Whether the etcd port also serves the API of the client port.
    pub etcd_client_api: bool,
    /// Listen address for Milvus's components, without TLS or access control. If `None`, they use the client port.
    pub listen_datacoord: Option<SocketAddr>,
    /// `host:port` advertised to clients; if empty, the listen address.
    pub advertise_client: String,
    /// `host:port` advertised to other replicas; if empty, the listen address.
    pub advertise_peer: String,
    /// The certificate that this replica presents to its peers, and the CA that signs theirs.
    pub peer_tls: TlsFiles,
    /// Allowed common names of peer certificates, or `*`. If empty, they must be issued for `peer.quorate`.
    pub peer_common_names: Vec<String>,
    /// Whether TLS between replicas is disabled.
    pub peer_insecure: bool,
    /// Replicas use TLS, but verify no certificate.
    pub peer_unverified: bool,
    /// TLS for the client port; disabled if empty. With a CA, clients must present a certificate or, if access control
    /// is enabled, a token.
    pub client_tls: TlsFiles,
    /// A CA for verifying other replicas' client ports, in addition to the CAs of `client_tls` and `peer_tls`.
    pub client_server_ca: Option<PathBuf>,
    /// Further TLS options of the peer port.
    pub peer_options: TlsOptions,
    /// Further TLS options of the client and etcd ports.
    pub client_options: TlsOptions,
    /// The TLS versions and cipher suites of all ports.
    pub tls_protocols: TlsProtocols,
    /// How many years a generated self-signed certificate is valid.
    pub self_signed_years: u32,
    /// The directory with the TLS files that are not set.
    pub certs_dir: Option<PathBuf>,
    /// Access control.
    pub access: AccessConfig,
    /// Limits on client requests.
    pub calls: CallsConfig,
    /// Maximum client connections; 0 derives it from the open file limit.
    pub connections: usize,
    /// Raft timing and log limits.
    pub raft: RaftConfig,
    /// Limits and checks of this replica's disk.
    pub disk: DiskConfig,
    /// Limits on proposals, and the allocation windows for timestamps and IDs.
    pub leadership: LeadershipSettings,
    /// How long the request token of an annotation write is kept.
    pub request_token_ttl: Duration,
    /// The DataCoord's policy for segments, flushes and channels.
    pub policy: LeaderPolicy,
    /// The object store that holds the data nodes' files, for garbage collection.
    pub object_store: ObjectStoreConfig,
    /// Backup snapshots, and snapshot transfers to other replicas.
    pub snapshot: SnapshotConfig,
    /// Settings of the etcd server.
    pub etcd: EtcdSettings,
    /// Settings for acting as Milvus's DataCoord.
    pub milvus: MilvusConfig,
}

impl Default for Config {
    fn default() -> Self {
        let at = |port| SocketAddr::from(([0, 0, 0, 0], port));
        Self {
            name: String::new(),
            initial_cluster: InitialCluster::default(),
            data_dir: PathBuf::new(),
            listen_client: at(13333),
            listen_peer: at(13334),
            listen_health: at(9091),
            // Disabled by default, so that an upgrade does not open a new port.
            listen_etcd: Vec::new(),
            listen_etcd_urls: Vec::new(),
            listen_peer_urls: Vec::new(),
            listen_health_urls: Vec::new(),
            advertise_etcd_urls: Vec::new(),
            etcd_streams_max: None,
            etcd_defragment_at_start: None,
            etcd_insecure: false,
            etcd_client_api: false,
            listen_datacoord: None,
            advertise_client: String::new(),
            advertise_peer: String::new(),
            peer_tls: TlsFiles::default(),
            peer_common_names: Vec::new(),
            peer_insecure: false,
            peer_unverified: false,
            client_tls: TlsFiles::default(),
            client_server_ca: None,
            peer_options: TlsOptions::default(),
            client_options: TlsOptions::default(),
            tls_protocols: TlsProtocols::default(),
            self_signed_years: 1,
            certs_dir: None,
            connections: 0,
            access: AccessConfig::default(),
            calls: CallsConfig::default(),
            raft: RaftConfig::default(),
            disk: DiskConfig::default(),
            leadership: LeadershipSettings::default(),
            request_token_ttl: Duration::from_secs(600),
            policy: LeaderPolicy::default(),
            object_store: ObjectStoreConfig::default(),
            snapshot: SnapshotConfig::default(),
            etcd: EtcdSettings::default(),
            milvus: MilvusConfig::default(),
        }
    }
}

impl Config {
    /// Checks that the settings are consistent with each other.
    ///
    /// # Errors
    /// The first inconsistency, and how to fix it.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let fail = |problem: &str| Err(ConfigError::Inconsistent(problem.to_owned()));
        let raft = &self.raft;
        if raft.election_min < raft.heartbeat * 2 {
            return fail("quorate.raft.electionMin must be at least twice quorate.raft.heartbeat");
        }
        if raft.election_max <= raft.election_min {
            return fail("quorate.raft.electionMax must be greater than quorate.raft.electionMin");
        }
        self.disk.validate()?;
        if self.policy.node_lease <= self.policy.node_heartbeat {
            return fail("quorate.node.lease must be longer than quorate.node.heartbeat");
        }
        if let Some(problem) = self.policy.plan.contradiction() {
            return fail(problem);
        }
        if self.snapshot.schedule.is_some() && self.snapshot.target.is_empty() {
            return fail(
                "quorate.snapshot.schedule requires quorate.snapshot.target, the location where snapshots are saved",
            );
        }
        for (store, key) in [
            (&self.object_store.url, "quorate.objectStore.url"),
            (&self.snapshot.target, "quorate.snapshot.target"),
        ] {
            if let Err(error) = ObjectStoreConfig::from_url(store).check()
                && !store.is_empty()
            {
                return fail(&format!("{key}: {error}"));
            }
        }
        if self.peer_insecure && !self.peer_tls.is_empty() {
            return fail(
                "quorate.peer.insecure and quorate.peer.tls are mutually exclusive; remove one",
            );
        }
        for (files, section) in [
            (&self.peer_tls, "quorate.peer.tls"),
            (&self.client_tls, "quorate.client.tls"),
            (&self.peer_options.outgoing, "quorate.peer.tls.outgoing"),
            (&self.client_options.outgoing, "quorate.client.tls.outgoing"),
        ] {
            files.cert_and_key().map_err(|error| {
                ConfigError::Inconsistent(format!("{section}: {error}; set cert and key"))
            })?;
        }
        self.validate_tls()?;
        self.validate_milvus()?;
        self.validate_ports()?;
        self.initial_cluster.validate(&self.peer_addr())?;
        if self.client_tls.ca.is_some() && self.client_tls.cert.is_none() {
            return fail(
                "quorate.client.tls.ca requires quorate.client.tls.cert and quorate.client.tls.key",
            );
        }
        if self.access.enabled
            && !self.access.certificates.is_empty()
            && self.client_tls.ca.is_none()
        {
            return fail(
                "quorate.access.certificates requires quorate.client.tls.ca: client certificates cannot be verified \
                 without a CA",
            );
        }
        Ok(())
    }

    fn validate_milvus(&self) -> Result<(), ConfigError> {
        let problem = if !self.milvus.mode().is_milvus() {
            return Ok(());
        } else if !self.has_etcd_port() {
            "quorate.listen.etcd: Milvus must store its metadata in this cluster"
        } else if self.object_store.url.is_empty() {
            "quorate.objectStore.url: set it to Milvus's object store"
        } else if (self.client_tls.cert.is_some() || self.access.enabled)
            && self.listen_datacoord.is_none()
        {
            "quorate.listen.dataCoord, or a client port without TLS and access control: Milvus components present \
             neither a certificate nor a token"
        } else {
            return Ok(());
        };
        Err(ConfigError::Inconsistent(format!(
            "quorate.milvus.rootPath requires {problem}"
        )))
    }

    /// Returns an error message if no data directory is set.
    pub(crate) fn missing_directory(&self) -> Option<&'static str> {
        let is_missing = self.data_dir.as_os_str().is_empty();
        is_missing.then_some(
            "quorate.dataDir is not set; set it to the directory for the Raft log and the state",
        )
    }

    /// The settings that the DataCoord uses.
    pub fn coordinator(&self) -> Settings {
        let mut policy = self.policy.clone();
        let mode = self.milvus.mode();
        mode.adapt(&mut policy.plan);
        Settings {
            policy,
            object_store: self.object_store.clone(),
            mode,
            certificate_roles: self.access.roles_for_data_nodes(),
            datacoord_port: self.listen_datacoord.map(|address| address.port()),
        }
    }

    /// The settings that the proposer and the leader's clock use.
    pub fn leadership(&self) -> LeadershipSettings {
        LeadershipSettings {
            lease_check_interval: self.raft.heartbeat,
            ..self.leadership.clone()
        }
    }

    /// The settings that the administration subsystem uses.
    pub fn admin(&self) -> AdminSettings {
        AdminSettings {
            check_interval: self.disk.scrub_interval,
            request_token_ttl: self.request_token_ttl,
        }
    }

    /// The settings that the membership subsystem uses.
    pub fn membership(&self) -> MembershipSettings {
        let cluster = &self.initial_cluster;
        MembershipSettings {
            has_tls: !self.peer_insecure,
            learners_max: cluster.learners_max,
            replacements_max: cluster.auto_replace.then_some(cluster.replacements_max),
        }
    }

    /// The settings that the backup subsystem uses.
    pub fn backup(&self) -> BackupSettings {
        let file_retention = Duration::from_millis(self.policy.plan.gc.drop_tolerance_ms);
        BackupSettings {
            snapshot: self.snapshot.clone(),
            store: self.store_at(&self.snapshot.target),
            file_retention: (!self.object_store.url.is_empty()).then_some(file_retention),
        }
    }

    /// The configuration for the directory or bucket at `url`, with the object store's settings.
    pub fn store_at(&self, url: &str) -> ObjectStoreConfig {
        self.object_store.at(url)
    }

    /// Returns a warning if the backup target is inside the data directory, and would be lost with it.
    pub fn target_in_data_dir(&self) -> Option<String> {
        let target = self.backup().store.folder()?;
        // The paths may not exist yet, so resolve the longest ancestor that does.
        let real = |path: &std::path::Path| {
            let path = std::path::absolute(path).ok()?;
            let resolved = |known: &std::path::Path| {
                Some(
                    known
                        .canonicalize()
                        .ok()?
                        .join(path.strip_prefix(known).ok()?),
                )
            };
            path.ancestors().find_map(resolved)
        };
        real(&target)?.starts_with(real(&self.data_dir)?).then(|| {
            "quorate.snapshot.target is inside quorate.dataDir, so a lost disk takes the backup with it; use a shared \
             directory or a bucket"
                .to_owned()
        })
    }

    /// Warnings about settings that are valid but do not work in every cluster.
    pub fn risky_settings(&self) -> Vec<String> {
        let advertised = [
            (
                "quorate.advertise.client",
                &self.advertise_client,
                "clients cannot be redirected to it",
            ),
            (
                "quorate.advertise.peer",
                &self.advertise_peer,
                "it works only for a single replica",
            ),
        ];
        advertised
            .into_iter()
            .filter(|(_, address, _)| quorate_rpc::channel::is_wildcard(address))
            .map(|(key, address, effect)| {
                format!(
                    "{key}: other machines cannot connect to {address}, so {effect}; set an address at which they \
                     can reach this replica"
                )
            })
            .chain(self.host_mismatches()).chain(self.retention_warning())
            .chain(self.target_in_data_dir())
            .collect()
    }

    /// Returns a warning if scheduled snapshots outlive the segment files that they refer to.
    fn retention_warning(&self) -> Option<String> {
        let older = u32::try_from(self.snapshot.keep.saturating_sub(1)).unwrap_or(u32::MAX);
        let kept_ms = u64::try_from(self.snapshot.interval()?.saturating_mul(older).as_millis())
            .unwrap_or(u64::MAX);
        let tolerance_ms = self.policy.plan.gc.drop_tolerance_ms;
        let collects = self.policy.gc.enabled && !self.object_store.url.is_empty();
        (collects && kept_ms > tolerance_ms).then(|| {
            format!(
                "snapshots are kept for {}, but the files of dropped and compacted segments for {}, so older snapshots \
                 restore metadata only; raise dataCoord.gc.dropTolerance, or lower quorate.snapshot.keep",
                format_duration(kept_ms),
                format_duration(tolerance_ms)
            )
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;
