//! The table of etcd's flags. The parser, `--help` and `docs/etcd-flags.md` all use it.

/// What Quorate does with a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The flag takes effect as the text describes.
    Mapped(&'static str),
    /// The flag is accepted but has no effect; the text gives the reason.
    Ignored(&'static str),
    /// The replica does not start, unless the flag is a switch that is off.
    Rejected {
        /// What to do instead.
        instead: &'static str,
        /// Values that are accepted, because they match what Quorate does anyway.
        harmless: &'static [&'static str],
        /// Whether the flag is rejected only if a port uses TLS. Without TLS, etcd ignores it too.
        only_with_tls: bool,
    },
}

/// A flag of etcd.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The name, including the two leading dashes.
    pub name: &'static str,
    /// Whether the flag is a boolean that needs no value.
    pub is_switch: bool,
    /// What Quorate does with the flag.
    pub effect: Effect,
}

impl Flag {
    const fn new(name: &'static str, effect: Effect) -> Self {
        Self {
            name,
            is_switch: false,
            effect,
        }
    }

    const fn switch(self) -> Self {
        Self {
            is_switch: true,
            ..self
        }
    }

    /// Returns a short label for the flag's effect, and the details.
    pub fn describe(&self) -> (&'static str, String) {
        match self.effect {
            Effect::Mapped(text) => ("mapped", text.to_owned()),
            Effect::Ignored(text) => ("ignored", text.to_owned()),
            Effect::Rejected {
                instead,
                harmless,
                only_with_tls,
            } => {
                let accepted = harmless
                    .iter()
                    .map(|value| format!(" (`{value}` is accepted)"));
                let effect = if only_with_tls {
                    "rejected with TLS"
                } else {
                    "rejected"
                };
                (
                    effect,
                    accepted.fold(instead.to_owned(), |text, more| text + &more),
                )
            }
        }
    }
}

const fn mapped(name: &'static str, to: &'static str) -> Flag {
    Flag::new(name, Effect::Mapped(to))
}

const fn ignored(name: &'static str, reason: &'static str) -> Flag {
    Flag::new(name, Effect::Ignored(reason))
}

const fn rejected(
    name: &'static str,
    instead: &'static str,
    harmless: &'static [&'static str],
) -> Flag {
    Flag::new(
        name,
        Effect::Rejected {
            instead,
            harmless,
            only_with_tls: false,
        },
    )
}

const fn rejected_with_tls(
    name: &'static str,
    instead: &'static str,
    harmless: &'static [&'static str],
) -> Flag {
    Flag::new(
        name,
        Effect::Rejected {
            instead,
            harmless,
            only_with_tls: true,
        },
    )
}

const ALWAYS: &str = "always enabled";
const STORAGE: &str = "tunes etcd's storage engine";
const WAL: &str = "the Raft log is in the data directory";
const NETWORK: &str = "tunes etcd's connections and timers";
const CHECKS: &str = "replicas always verify checksums and compare their state hashes";
const LEASES: &str = "a new leader restarts every lease with its full TTL";
const USERS: &str = "Quorate has tokens instead of etcd's users";
const SAN: &str = "a peer's source address is not compared with its certificate";
const CORS: &str = "cross-origin requests are always rejected";
const LOG: &str = "the log is text on stderr";
const MONITORING: &str = "Quorate has its own metrics, and no profiler or tracing";
const UNUSED: &str = "belongs to a feature that Quorate does not have";
const FSYNC: &str = "Quorate always syncs its log";

/// Every flag of etcd 3.5, the 3.6 flags that kubeadm uses, and two of Quorate's own.
#[rustfmt::skip]
pub static FLAGS: &[Flag] = &[
    mapped("--name", "`quorate.name`"),
    mapped("--data-dir", "`quorate.dataDir`"),
    mapped("--config-file", "read as in etcd: it replaces etcd's flags and variables"),
    mapped("--listen-client-urls", "`quorate.listen.etcd`, with `quorate.etcd.clientApi`"),
    mapped("--advertise-client-urls", "`quorate.advertise.client`: the first URL that is not on loopback"),
    mapped("--listen-peer-urls", "`quorate.listen.peer`; one URL"),
    mapped("--initial-advertise-peer-urls", "`quorate.advertise.peer`"),
    mapped("--listen-metrics-urls", "`quorate.listen.health`; one http URL"),
    mapped("--initial-cluster", "`quorate.cluster.initial`"),
    mapped("--initial-cluster-token", "`quorate.cluster.token`"),
    mapped("--initial-cluster-state", "with `existing`, an empty replica waits for `quorate member add`"),
    mapped("--force-new-cluster", "`quorate.cluster.forceNew`; it acts once, so the flag can stay").switch(),
    mapped("--cert-file", "`quorate.client.tls.cert`"),
    mapped("--key-file", "`quorate.client.tls.key`"),
    mapped("--trusted-ca-file", "`quorate.client.tls.ca`; as in etcd, clients then need a certificate"),
    mapped("--client-cert-auth", "requires https and `--trusted-ca-file`").switch(),
    mapped("--peer-cert-file", "`quorate.peer.tls.cert`"),
    mapped("--peer-key-file", "`quorate.peer.tls.key`"),
    mapped("--peer-trusted-ca-file", "`quorate.peer.tls.ca`"),
    mapped("--peer-client-cert-auth", "always enabled with https").switch(),
    mapped("--peer-cert-allowed-cn", "`quorate.peer.tls.commonNames`"),
    mapped("--auto-compaction-mode", "`periodic` or `revision`"),
    mapped("--auto-compaction-retention", "`quorate.etcd.historyAge`, or `historyRevisions` in revision mode; with 0, only size limits history"),
    mapped("--quota-backend-bytes", "`quorate.etcd.quotas` for all keys; it counts keys and values, but not history"),
    mapped("--max-request-bytes", "`quorate.etcd.requestBytesMax`; at most 8 MB"),
    mapped("--max-txn-ops", "`quorate.etcd.transactionOperationsMax`"),
    mapped("--experimental-watch-progress-notify-interval", "`quorate.etcd.watchProgressInterval`"),
    mapped("--watch-progress-notify-interval", "the same, under etcd 3.6's name"),
    mapped("--heartbeat-interval", "`quorate.raft.heartbeat`"),
    mapped("--election-timeout", "`quorate.raft.electionMin`, twice that for `electionMax`, and 1ms for `slowPeerTimeout`"),
    mapped("--log-level", "the log level, unless `QUORATE_LOG` is set"),
    mapped("--help", "prints this table").switch(),
    mapped("--version", "prints the versions").switch(),
    mapped("--set", "not in etcd: sets any Quorate setting as KEY=VALUE; can be repeated"),
    mapped("--print-settings", "not in etcd: prints the settings as a file for `quorate server --config`, and exits").switch(),
    rejected("--discovery", "list the members in --initial-cluster", &[]),
    rejected("--discovery-srv", "list the members in --initial-cluster", &[]),
    rejected("--enable-v2", "only the v3 API is served", &[]).switch(),
    rejected("--experimental-enable-v2v3", "only the v3 API is served", &[]),
    rejected("--proxy", "only the v3 API is served", &["off"]),
    rejected("--listen-client-http-urls", "HTTP is served at --listen-client-urls", &[]),
    rejected("--host-whitelist", "restrict access with TLS or a firewall", &["*"]),
    rejected_with_tls("--auto-tls", "create certificates, for example with `quorate certs`", &[]).switch(),
    rejected_with_tls("--peer-auto-tls", "create certificates, for example with `quorate certs`", &[]).switch(),
    rejected_with_tls("--client-crl-file", "revocation lists are not checked; replace the CA, or use roles", &[]),
    rejected_with_tls("--peer-crl-file", "revocation lists are not checked; use --peer-cert-allowed-cn", &[]),
    rejected_with_tls("--client-cert-allowed-hostname", "restrict clients with quorate.access.certificates", &[]),
    rejected_with_tls("--peer-cert-allowed-hostname", "use --peer-cert-allowed-cn", &[]),
    rejected_with_tls("--client-cert-file", "members present --cert-file to each other", &[]),
    rejected_with_tls("--client-key-file", "members present --cert-file to each other", &[]),
    rejected_with_tls("--peer-client-cert-file", "members present --peer-cert-file to each other", &[]),
    rejected_with_tls("--peer-client-key-file", "members present --peer-cert-file to each other", &[]),
    rejected_with_tls("--cipher-suites", "the cipher suites are fixed: ECDHE with AES-GCM or ChaCha20-Poly1305", &[]),
    rejected_with_tls("--tls-min-version", "TLS 1.2 and 1.3 are always enabled", &["TLS1.2"]),
    rejected_with_tls("--tls-max-version", "TLS 1.2 and 1.3 are always enabled", &["TLS1.3"]),
    ignored("--strict-reconfig-check", ALWAYS).switch(),
    ignored("--pre-vote", ALWAYS).switch(),
    ignored("--enable-grpc-gateway", ALWAYS).switch(),
    ignored("--socket-reuse-address", ALWAYS).switch(),
    ignored("--snapshot-count", STORAGE),
    ignored("--max-snapshots", STORAGE),
    ignored("--max-wals", STORAGE),
    ignored("--backend-bbolt-freelist-type", STORAGE),
    ignored("--backend-batch-interval", STORAGE),
    ignored("--backend-batch-limit", STORAGE),
    ignored("--experimental-compaction-batch-limit", STORAGE),
    ignored("--experimental-compaction-sleep-interval", STORAGE),
    ignored("--experimental-memory-mlock", STORAGE).switch(),
    ignored("--experimental-txn-mode-write-with-shared-buffer", STORAGE).switch(),
    ignored("--experimental-bootstrap-defrag-threshold-megabytes", STORAGE),
    ignored("--experimental-stop-grpc-service-on-defrag", STORAGE).switch(),
    ignored("--wal-dir", WAL),
    ignored("--initial-election-tick-advance", NETWORK).switch(),
    ignored("--max-concurrent-streams", NETWORK),
    ignored("--grpc-keepalive-min-time", NETWORK),
    ignored("--grpc-keepalive-interval", NETWORK),
    ignored("--grpc-keepalive-timeout", NETWORK),
    ignored("--socket-reuse-port", NETWORK).switch(),
    ignored("--raft-read-timeout", NETWORK),
    ignored("--raft-write-timeout", NETWORK),
    ignored("--experimental-downgrade-check-time", NETWORK),
    ignored("--experimental-initial-corrupt-check", CHECKS).switch(),
    ignored("--experimental-corrupt-check-time", CHECKS),
    ignored("--experimental-compact-hash-check-enabled", CHECKS).switch(),
    ignored("--experimental-compact-hash-check-time", CHECKS),
    ignored("--experimental-enable-lease-checkpoint", LEASES).switch(),
    ignored("--experimental-enable-lease-checkpoint-persist", LEASES).switch(),
    ignored("--auth-token", USERS),
    ignored("--bcrypt-cost", USERS),
    ignored("--auth-token-ttl", USERS),
    ignored("--experimental-peer-skip-client-san-verification", SAN).switch(),
    ignored("--cors", CORS),
    ignored("--logger", LOG),
    ignored("--log-format", LOG),
    ignored("--log-outputs", LOG),
    ignored("--enable-log-rotation", LOG).switch(),
    ignored("--log-rotation-config-json", LOG),
    ignored("--experimental-warning-apply-duration", LOG),
    ignored("--experimental-warning-unary-request-duration", LOG),
    ignored("--enable-pprof", MONITORING).switch(),
    ignored("--metrics", MONITORING),
    ignored("--experimental-enable-distributed-tracing", MONITORING).switch(),
    ignored("--experimental-distributed-tracing-address", MONITORING),
    ignored("--experimental-distributed-tracing-service-name", MONITORING),
    ignored("--experimental-distributed-tracing-instance-id", MONITORING),
    ignored("--experimental-distributed-tracing-sampling-rate", MONITORING),
    ignored("--discovery-fallback", UNUSED),
    ignored("--discovery-proxy", UNUSED),
    ignored("--discovery-srv-name", UNUSED),
    ignored("--v2-deprecation", UNUSED),
    ignored("--self-signed-cert-validity", UNUSED),
    ignored("--proxy-failure-wait", UNUSED),
    ignored("--proxy-refresh-interval", UNUSED),
    ignored("--proxy-dial-timeout", UNUSED),
    ignored("--proxy-write-timeout", UNUSED),
    ignored("--proxy-read-timeout", UNUSED),
    ignored("--feature-gates", UNUSED),
    ignored("--unsafe-no-fsync", FSYNC).switch(),
];
