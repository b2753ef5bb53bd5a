//! Translates etcd 3.5's flags, `ETCD_*` variables and configuration file into settings.
//!
//! [`FLAGS`] classifies every flag as mapped, ignored or rejected. A flag that a user relies on for safety is never
//! ignored.

mod flags;
mod given;
mod network;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod tls;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use super::{ETCD_REQUEST_BYTES_MAX, Override, variable};
pub use flags::{Effect, FLAGS, Flag};
use given::Given;
pub(super) use given::is_file_key;

/// The etcd version that Quorate reports. Clients check it: kubeadm requires 3.5.24, and Kubernetes serves lists from
/// its watch cache only if etcd reports watch progress as 3.5.13 does.
pub const VERSION: &str = "3.5.33";

/// The largest `quorate.etcd.historyAge`.
const FOREVER: Duration = Duration::from_secs(999_999_999);

/// An invalid or unsupported etcd command line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EtcdFlagError(String);

type Result<T> = std::result::Result<T, EtcdFlagError>;

fn fail<T>(problem: String) -> Result<T> {
    Err(EtcdFlagError(problem))
}

/// What an etcd command line asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum Invocation {
    /// `--help`.
    Help,
    /// `--version`.
    Version,
    /// Start a replica, or print its settings.
    Run(Translation),
}

/// An etcd configuration in Quorate's terms.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Translation {
    /// The settings; later ones take precedence.
    pub settings: Vec<Override>,
    /// Flags that were set and have no effect.
    pub ignored: Vec<&'static str>,
    /// Warnings about adjusted values, and about ignored variables and keys.
    pub warnings: Vec<String>,
    /// `debug`, `info`, `warn` or `error`.
    pub log_level: &'static str,
    /// Whether `--log-format` asks for JSON; `None` if it is not set.
    pub logs_json: Option<bool>,
    /// etcd's separate WAL directory.
    pub wal_dir: Option<PathBuf>,
    /// `--print-settings`.
    pub print_only: bool,
}

/// Translates etcd's arguments, without the program name, and its environment.
///
/// # Errors
/// A flag is unknown, invalid or unsupported, or the configuration file cannot be read.
pub fn translate(arguments: &[OsString], variables: &[(OsString, OsString)]) -> Result<Invocation> {
    let mut given = Given::from_arguments(arguments)?;
    if given.is_set("--help")? {
        return Ok(Invocation::Help);
    }
    if given.is_set("--version")? {
        return Ok(Invocation::Version);
    }
    let mut out = Translation {
        print_only: given.is_set("--print-settings")?,
        ..Translation::default()
    };
    given.add_variables(variables)?;
    if let Some(file) = given.get("--config-file").map(PathBuf::from) {
        given.replace_with_file(&file)?;
    }
    if !given.replaced.is_empty() {
        let replaced = given.replaced.join(", ");
        out.warnings.push(format!(
            "ignored, because --config-file replaces all flags and variables: {replaced}"
        ));
    }
    if !given.unknown.is_empty() {
        out.warnings.push(format!(
            "not etcd settings, and ignored: {}",
            given.unknown.join(", ")
        ));
    }
    let name = given.get("--name").unwrap_or("default");
    out.set("--name", "quorate.name", name);
    let data_dir = given
        .get("--data-dir")
        .map_or_else(|| format!("{name}.etcd"), str::to_owned);
    out.set("--data-dir", "quorate.dataDir", &data_dir);
    out.wal_dir = given.get("--wal-dir").map(PathBuf::from);
    out.classify(&given)?;
    network::translate(&given, name, data_dir.as_ref(), &mut out)?;
    out.users(&given)?;
    if given.is_set("--force-new-cluster")? {
        out.set("--force-new-cluster", "quorate.cluster.forceNew", true);
    }
    out.history(&given)?;
    out.limits(&given)?;
    out.timing(&given)?;
    out.log_level = match given.get("--log-level").unwrap_or("info") {
        "debug" => "debug",
        "info" => "info",
        "warn" => "warn",
        "error" | "panic" | "fatal" => "error",
        other => {
            return fail(format!(
                "--log-level: `{other}` is not debug, info, warn, error, panic or fatal"
            ));
        }
    };
    out.logs_json = match given.get("--log-format") {
        None => None,
        Some(format @ ("json" | "console")) => Some(format == "json"),
        Some(other) => return fail(format!("--log-format: `{other}` is not json or console")),
    };
    if given.is_set("--enable-v2")? {
        out.warnings
            .push("--enable-v2 is set, but only the v3 API is served".to_owned());
    }
    // Quorate's own variables and `--set` take precedence.
    let has_variable = |key: &str| {
        variables
            .iter()
            .any(|(name, value)| *name == *variable(key) && !value.is_empty())
    };
    out.settings.retain(|setting| !has_variable(&setting.key));
    out.settings.extend(given.own_settings);
    Ok(Invocation::Run(out))
}

impl Translation {
    fn set(&mut self, flag: &'static str, key: &str, value: impl ToString) {
        self.settings.push(Override {
            flag,
            key: key.to_owned(),
            value: value.to_string(),
        });
    }

    fn set_time(&mut self, flag: &'static str, key: &str, time: Duration) {
        self.set(flag, key, format!("{}ms", time.as_millis()));
    }

    /// Lists the ignored flags, and fails on a rejected one.
    fn classify(&mut self, given: &Given) -> Result<()> {
        for (flag, value) in given.all() {
            match flag.effect {
                Effect::Mapped(_) => {}
                Effect::Ignored(_) => self.ignored.push(flag.name),
                Effect::Rejected { harmless, instead } => {
                    let is_harmless = match flag.is_switch {
                        true => !given.is_set(flag.name)?,
                        false => harmless.contains(&value),
                    };
                    if !is_harmless {
                        return fail(format!("{} is not supported: {instead}", flag.name));
                    }
                    self.ignored.push(flag.name);
                }
            }
        }
        Ok(())
    }

    fn history(&mut self, given: &Given) -> Result<()> {
        const RETENTION: &str = "--auto-compaction-retention";
        match (given.get("--auto-compaction-mode"), given.get(RETENTION)) {
            (None | Some("periodic" | "revision"), None) => {}
            (Some("revision"), Some(_)) => {
                let revisions = given.number::<u64>(RETENTION)?.unwrap_or(0);
                self.set(RETENTION, "quorate.etcd.historyRevisions", revisions);
                self.set_time(RETENTION, "quorate.etcd.historyAge", FOREVER);
            }
            (None | Some("periodic"), Some(text)) => {
                let age = given::duration(RETENTION, text, Duration::from_secs(3600))?;
                let age = if age.is_zero() { FOREVER } else { age };
                self.set_time(RETENTION, "quorate.etcd.historyAge", age);
            }
            (Some(other), _) => {
                return fail(format!(
                    "--auto-compaction-mode: `{other}` is not periodic or revision"
                ));
            }
        }
        const PROGRESS: &str = "--experimental-watch-progress-notify-interval";
        // In the configuration file, a plain number means nanoseconds.
        let interval = given
            .get(PROGRESS)
            .map(|text| given::duration(PROGRESS, text, Duration::from_nanos(1)));
        if let Some(interval) = interval.transpose()?.filter(|interval| !interval.is_zero()) {
            self.set_time(PROGRESS, "quorate.etcd.watchProgressInterval", interval);
        }
        Ok(())
    }

    /// Translates the flags for etcd's users.
    fn users(&mut self, given: &Given) -> Result<()> {
        const TOKEN: &str = "--auth-token";
        let mut options = given.get(TOKEN).unwrap_or("simple").split(',');
        match options.next() {
            Some("simple") => {}
            Some("jwt") => {
                let ttl = options
                    .find_map(|option| option.strip_prefix("ttl="))
                    .unwrap_or("5m");
                let ttl = given::duration(TOKEN, ttl, Duration::from_secs(1))?;
                self.set_time(TOKEN, "quorate.etcd.tokenLifetime", ttl);
                self.set_time(TOKEN, "quorate.etcd.tokenTtl", ttl);
            }
            _ => return fail(format!("{TOKEN} must begin with simple or jwt")),
        }
        if let Some(seconds) = given
            .number::<u32>("--auth-token-ttl")?
            .filter(|seconds| *seconds > 0)
        {
            self.set("--auth-token-ttl", "quorate.etcd.tokenTtl", seconds);
        }
        // As in etcd, a cost that bcrypt does not have means the default.
        if let Some(cost) = given
            .number::<u32>("--bcrypt-cost")?
            .filter(|cost| (4..=31).contains(cost))
        {
            self.set("--bcrypt-cost", "quorate.etcd.bcryptCost", cost);
        }
        Ok(())
    }

    fn limits(&mut self, given: &Given) -> Result<()> {
        // etcd treats 0 as its default quota, and a negative value as no quota.
        if let Some(bytes) = given
            .number::<i64>("--quota-backend-bytes")?
            .filter(|bytes| *bytes > 0)
        {
            self.set(
                "--quota-backend-bytes",
                "quorate.etcd.quotas",
                format!("*={bytes}"),
            );
            self.set(
                "--quota-backend-bytes",
                "quorate.etcd.quotaCountsHistory",
                true,
            );
        }
        if let Some(streams) = given
            .number::<u32>("--max-concurrent-streams")?
            .filter(|streams| *streams > 0)
        {
            self.set(
                "--max-concurrent-streams",
                "quorate.etcd.streamsMax",
                streams,
            );
        }
        if let Some(learners) = given.number::<u32>("--experimental-max-learners")? {
            self.set(
                "--experimental-max-learners",
                "quorate.cluster.learnersMax",
                learners,
            );
        }
        const DEFRAG: &str = "--experimental-bootstrap-defrag-threshold-megabytes";
        if let Some(megabytes) = given
            .number::<u32>(DEFRAG)?
            .filter(|megabytes| *megabytes > 0)
        {
            self.set(
                DEFRAG,
                "quorate.etcd.defragmentAtStart",
                u64::from(megabytes) << 20,
            );
        }
        if let Some(operations) = given.number::<u64>("--max-txn-ops")? {
            self.set(
                "--max-txn-ops",
                "quorate.etcd.transactionOperationsMax",
                operations,
            );
        }
        if let Some(bytes) = given.number::<u64>("--max-request-bytes")? {
            if bytes > ETCD_REQUEST_BYTES_MAX {
                self.warnings.push(format!(
                    "--max-request-bytes is {bytes}, but requests above {ETCD_REQUEST_BYTES_MAX} bytes are rejected"
                ));
            }
            let bytes = bytes.min(ETCD_REQUEST_BYTES_MAX);
            self.set("--max-request-bytes", "quorate.etcd.requestBytesMax", bytes);
        }
        Ok(())
    }

    /// Translates the heartbeat and election flags. If neither is set, Quorate's shorter timeouts apply.
    fn timing(&mut self, given: &Given) -> Result<()> {
        const HEARTBEAT: &str = "--heartbeat-interval";
        const ELECTION: &str = "--election-timeout";
        let (heartbeat, election) = (
            given.number::<u32>(HEARTBEAT)?,
            given.number::<u32>(ELECTION)?,
        );
        if heartbeat.is_some() || election.is_some() {
            let heartbeat = Duration::from_millis(heartbeat.unwrap_or(100).into());
            let election = Duration::from_millis(election.unwrap_or(1000).into());
            if election < heartbeat * 2 {
                return fail(format!(
                    "{ELECTION} ({election:?}) must be at least twice {HEARTBEAT} ({heartbeat:?})"
                ));
            }
            self.set_time(HEARTBEAT, "quorate.raft.heartbeat", heartbeat);
            self.set_time(ELECTION, "quorate.raft.electionMin", election);
            self.set_time(ELECTION, "quorate.raft.electionMax", election * 2);
            // Unlike Quorate, etcd does not extend the election timeout for a slow leader.
            self.set_time(
                ELECTION,
                "quorate.raft.slowPeerTimeout",
                Duration::from_millis(1),
            );
        }
        Ok(())
    }
}
