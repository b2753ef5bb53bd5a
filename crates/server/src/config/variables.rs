//! Maps `QUORATE_*` environment variables to settings.

use std::ffi::OsStr;

use super::keys::{KEYS, Key};

/// `QUORATE_*` variables that are not settings. Other code, such as the logger and the object store, reads them.
const READ_ELSEWHERE: &[&str] = &["QUORATE_LOG", "QUORATE_BUG", "QUORATE_S3_ALLOW_HTTP"];

/// The meaning of an environment variable.
pub(super) enum Variable<'a> {
    /// The variable sets this key.
    Setting(&'static Key, &'a str),
    /// The variable names this key, but its value is not UTF-8.
    NotUtf8(&'static Key),
    /// The variable's value applies if this key is not set.
    Fallback(&'static Key, &'a str),
    /// The name starts with `QUORATE_`, but matches no setting.
    Unknown(&'a str),
    /// The variable is not a setting, and is ignored without a warning.
    Foreign,
}

/// The environment variable of a key: `quorate.raft.heartbeat` is `QUORATE_RAFT_HEARTBEAT`,
/// `dataCoord.segment.maxRows` is `QUORATE_DATACOORD_SEGMENT_MAXROWS`.
pub fn variable(key: &str) -> String {
    let name = key.replace('.', "_").to_uppercase();
    if name.starts_with("QUORATE_") {
        name
    } else {
        format!("QUORATE_{name}")
    }
}

/// Whether the variable `name` supplies the value of `key` when that key is not set.
fn is_fallback(name: &str, key: &Key) -> bool {
    key.unset == name
}

/// Whether this variable is the fallback for a setting that is not set. Such variables are not named after a key.
pub fn is_stand_in(name: &OsStr) -> bool {
    let name = name.to_str();
    name.is_some_and(|name| KEYS.iter().any(|key| is_fallback(name, key)))
}

pub(super) fn read<'a>(name: &'a OsStr, value: &'a OsStr) -> Variable<'a> {
    let Some(name) = name.to_str().filter(|name| name.starts_with("QUORATE_")) else {
        return Variable::Foreign;
    };
    if is_service_link(name, &value.to_string_lossy()) {
        return Variable::Foreign;
    }
    if let Some(key) = KEYS.iter().find(|key| variable(key.name) == name) {
        return match value.to_str() {
            Some(value) => Variable::Setting(key, value),
            None => Variable::NotUtf8(key),
        };
    }
    if let Some(key) = KEYS.iter().find(|key| is_fallback(name, key)) {
        let value = value.to_str().filter(|value| !value.is_empty());
        return value.map_or(Variable::Foreign, |value| Variable::Fallback(key, value));
    }
    if READ_ELSEWHERE.contains(&name) {
        return Variable::Foreign;
    }
    Variable::Unknown(name)
}

/// Whether Kubernetes injected this variable to describe a Service. A Service named `quorate-datacoord` produces
/// `QUORATE_DATACOORD_SERVICE_HOST`, `QUORATE_DATACOORD_PORT=tcp://10.0.0.7:13333`,
/// `QUORATE_DATACOORD_PORT_13333_TCP_ADDR` and others.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    let is_port = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
    let is_url = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| value.starts_with(scheme));
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.split("_PORT_").skip(1).any(is_port)
        || (name.ends_with("_PORT") && is_url)
}
