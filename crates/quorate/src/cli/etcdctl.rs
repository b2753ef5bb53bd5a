//! etcdctl's connection options. Those with an equivalent are accepted, and the others are rejected with the reason.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Command, value_parser};
use quorate_rpc::{ChannelOptions, TlsFiles};

use super::duration::milliseconds;

/// The IDs of these options are their names with this prefix.
pub(super) const PREFIX: &str = "etcdctl_";

/// These are not aliases of Quorate's options, because with `--from` only they apply to etcd.
#[derive(Clone, Default, clap::Args)]
pub(crate) struct EtcdctlOptions {
    #[arg(
        id = "etcdctl_cacert",
        long = "cacert",
        value_name = "FILE",
        global = true,
        hide = true
    )]
    cacert: Option<PathBuf>,
    #[arg(
        id = "etcdctl_cert",
        long = "cert",
        value_name = "FILE",
        global = true,
        hide = true
    )]
    cert: Option<PathBuf>,
    #[arg(
        id = "etcdctl_key",
        long = "key",
        value_name = "FILE",
        global = true,
        hide = true
    )]
    key: Option<PathBuf>,
    #[arg(
        id = "etcdctl_password",
        long = "password",
        value_name = "PASSWORD",
        global = true,
        hide = true
    )]
    #[arg(allow_hyphen_values = true)]
    pub(crate) password: Option<String>,
    #[arg(
        id = "etcdctl_dial_timeout",
        long = "dial-timeout",
        value_name = "TIME",
        global = true,
        hide = true
    )]
    #[arg(value_parser = dial_timeout)]
    dial_timeout_ms: Option<u64>,
    /// `--user` is on the command line, and not from its variable.
    #[arg(skip)]
    pub(crate) has_user: bool,
}

impl std::fmt::Debug for EtcdctlOptions {
    /// Without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.tls_or(&TlsFiles::default()).fmt(f)
    }
}

impl EtcdctlOptions {
    /// How long opening a connection may take.
    pub(crate) fn connect_timeout(&self) -> Duration {
        let default = ChannelOptions::default().connect_timeout;
        self.dial_timeout_ms.map_or(default, Duration::from_millis)
    }

    /// The files of these options, and those of `other` where an option is absent.
    pub(crate) fn tls_or(&self, other: &TlsFiles) -> TlsFiles {
        let or =
            |own: &Option<PathBuf>, other: &Option<PathBuf>| own.clone().or_else(|| other.clone());
        TlsFiles {
            ca: or(&self.cacert, &other.ca),
            cert: or(&self.cert, &other.cert),
            key: or(&self.key, &other.key),
        }
    }
}

/// As in etcdctl, the unit is required.
fn dial_timeout(text: &str) -> Result<u64, String> {
    humantime::parse_duration(text).map_err(|_| "expected a duration such as 2s")?;
    milliseconds(1..=86_400_000)(text)
}

/// Keeps `--key` from the commands that have an option of that name.
pub(super) fn without_conflicts(command: Command) -> Command {
    command.mut_subcommands(|inner| {
        if !inner.get_arguments().any(|it| it.get_long() == Some("key")) {
            return inner;
        }
        // A command does not inherit a global option if it has one with the same ID.
        let shadow = Arg::new("etcdctl_key").long("etcdctl-key").hide(true);
        inner.arg(shadow.value_parser(value_parser!(PathBuf)))
    })
}

/// Why an option of etcdctl is not supported, and what to use instead.
pub(super) fn unsupported(option: &str) -> Option<&'static str> {
    Some(match option {
        "--insecure-skip-tls-verify" => {
            "certificates are always verified; pass their CA with --tls-ca, or a self-signed certificate itself"
        }
        "--insecure-transport" => "TLS is used exactly when a CA is given with --tls-ca",
        "--discovery-srv" | "--discovery-srv-name" | "--insecure-discovery" => {
            "SRV records are not looked up; pass one replica to --endpoints, and the others are found through it"
        }
        "--keepalive-time" | "--keepalive-timeout" => {
            "a dead connection is always detected within 3 s; --timeout limits each request"
        }
        "--debug" => "set QUORATE_LOG=debug for a log",
        "--hex" => "bytes that are not printable are always written as \\xNN",
        _ => return None,
    })
}
