//! Keeps `keys list --from NAME` working. It continued a listing before `--from` named an etcd cluster.

use std::ffi::OsString;

use quorate_runtime::stderr::tell;

/// Replaces a `--from` after `keys list` by `--start`, unless it has the form of endpoints or comes with an option that
/// only etcd needs. `None` if the command line stays as it is.
pub(crate) fn with_start(words: &[OsString], command: &clap::Command) -> Option<Vec<OsString>> {
    let texts: Vec<&str> = words.iter().map(|it| it.to_str().unwrap_or("")).collect();
    let list = texts.iter().position(|it| matches!(*it, "list" | "ls"))?;
    let is_for_etcd = |word: &&str| word.starts_with("--etcd-");
    if !texts[..list].contains(&"keys") || texts.iter().any(is_for_etcd) {
        return None;
    }
    let (at, name) = (list..texts.len()).find_map(|at| {
        let name = match texts[at].strip_prefix("--from")? {
            "" => texts.get(at + 1)?,
            rest => rest.strip_prefix('=')?,
        };
        (!name.split(',').all(is_endpoint)).then_some((at, name))
    })?;
    let mut words = words.to_vec();
    words[at] = texts[at].replacen("--from", "--start", 1).into();
    // Only `keys list` has --start, and takes it once.
    command.clone().try_get_matches_from(&words).ok()?;
    tell!(
        "warning: --from {name:?} is read as --start, the name at which the list begins; to read an \
         etcd cluster, pass --from HOST:PORT"
    );
    Some(words)
}

/// Whether a text is a URL or `HOST:PORT`. The names that `keys list` prints to continue end with `\x00`, or with the
/// `0` that replaces a prefix's slash.
fn is_endpoint(text: &str) -> bool {
    let text = text.trim();
    if ["http://", "https://", "unix://", "unixs://"]
        .iter()
        .any(|it| text.starts_with(it))
    {
        return true;
    }
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let is_name = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '-' | '_');
    let is_host = host.starts_with('[') || (!host.is_empty() && host.chars().all(is_name));
    // etcd does not listen on a low port, but many keys end with a small number.
    is_host
        && port
            .parse::<u16>()
            .is_ok_and(|port| port >= 1024 || port == 80 || port == 443)
}
