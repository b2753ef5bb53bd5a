//! Detects mistyped or unexpanded object store URLs, which would otherwise create an oddly named directory.

/// What `docker --env-file` leaves around a value, and editors put there.
const QUOTES: &[char] = &['"', '\'', '`', '“', '”', '‘', '’', '„'];

/// Says what is wrong with an address that looks like a mistake. A folder that really has such a name can be given
/// as `file:///…`, or with `./` before it.
pub(super) fn url_typo(address: &str) -> Option<String> {
    let said = |problem: &str| Some(problem.to_owned());
    if address.contains(char::is_control) {
        return said("it contains a line break or another control character; remove it");
    }
    if address.trim() != address {
        return said("it begins or ends with a space; remove the space");
    }
    let is_whole = address.starts_with('/');
    if address.starts_with(QUOTES) || (!is_whole && address.ends_with(QUOTES)) {
        return said(
            "it is enclosed in quotes; remove them, because environment files are not parsed by a shell",
        );
    }
    let (scheme, path) = match address.split_once("://") {
        Some((scheme, path)) => (Some(scheme), path),
        None => (None, address),
    };
    // `~user` is the name of a folder now and then.
    if path == "~" || path.starts_with("~/") {
        return said("~ is not expanded here; use the full path");
    }
    let is_variable = |part: &str| {
        let name = part.strip_prefix('$').unwrap_or_default();
        name.starts_with(['{', '(']) || name.starts_with(|c: char| c.is_ascii_alphabetic())
    };
    if let Some(part) = path.split('/').find(|part| is_variable(part)) {
        return Some(format!("{part} is not expanded here; use its value"));
    }
    if scheme.is_some() || is_whole || address.starts_with('.') {
        return None;
    }
    let first = path.split('/').next().unwrap_or_default();
    let has_more = path.len() > first.len();
    let (before, after) = first.split_once(':').unwrap_or((first, ""));
    let is_ours =
        |name: &str| ["s3", "az", "gs", "file"].contains(&name.to_ascii_lowercase().as_str());
    let is_scheme = first.contains(':')
        && (is_ours(before) || (has_more && after.is_empty() && before.len() > 1));
    let is_port = has_more && after.len() > 2 && after.bytes().all(|b| b.is_ascii_digit());
    if is_scheme || is_port || (is_ours(first) && path[first.len()..].starts_with("//")) {
        return Some(format!(
            "it would create a directory called {first:?}; use s3://bucket/prefix, az://container/prefix or \
             gs://bucket/prefix, or ./{path} for a directory"
        ));
    }
    None
}

/// What is wrong with the name of a bucket, by what no server takes.
pub(super) fn wrong_bucket(bucket: &str) -> Option<String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let wrong = bucket.chars().find(|c| !fits(*c))?;
    Some(format!(
        "{bucket:?} is not a valid bucket name: it contains {wrong:?}"
    ))
}
