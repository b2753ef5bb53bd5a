//! Finds the root paths of the Milvus deployments in a store, without reading all its keys.

use std::collections::VecDeque;

use quorate_etcd::api::RangeRequest;
use quorate_etcd_server::EtcdResult;
use quorate_meta::state::key::prefix_end;

use super::KeySource;

/// Milvus's default, which is tried first.
const USUAL: &str = "by-dev/";
/// Root paths with more parts are not found.
const DEPTH_MAX: usize = 2;
/// Most requests. For each of them etcd counts all keys in its range.
const REQUESTS_MAX: usize = 300;

/// The result of a search.
#[derive(Debug, Default)]
pub struct Roots {
    /// Values of `etcd.rootPath`.
    pub paths: Vec<String>,
    /// The search gave up, so there may be others.
    pub is_partial: bool,
}

impl Roots {
    /// What the search may have missed, for the list of what was not checked.
    pub fn not_checked(&self) -> Option<String> {
        let problem = match (self.paths.is_empty(), self.is_partial) {
            (false, false) => return None,
            (true, _) => "Milvus's metadata: none was found",
            (false, true) => "other Milvus deployments: the store has too many prefixes to search",
        };
        Some(format!(
            "{problem}; `quorate doctor --root-path` names one by its etcd.rootPath"
        ))
    }
}

async fn first_key(
    source: &dyn KeySource,
    from: &[u8],
    prefix: &[u8],
) -> EtcdResult<Option<Vec<u8>>> {
    let or_zero = |key: Vec<u8>| if key.is_empty() { vec![0] } else { key };
    let request = RangeRequest {
        key: or_zero(from.to_vec()).into(),
        range_end: or_zero(prefix_end(prefix)).into(),
        limit: 1,
        keys_only: true,
        ..RangeRequest::default()
    };
    Ok(source
        .range(request)
        .await?
        .kvs
        .first()
        .map(|kv| kv.key.to_vec()))
}

async fn is_root(source: &dyn KeySource, directory: &str) -> EtcdResult<bool> {
    for table in ["root-coord", "datacoord-meta"] {
        let prefix = format!("{directory}meta/{table}/").into_bytes();
        if first_key(source, &prefix, &prefix).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Searches the top levels of the keyspace.
///
/// # Errors
/// The store cannot be read.
pub async fn find_roots(source: &dyn KeySource) -> EtcdResult<Roots> {
    let mut roots = Roots::default();
    if is_root(source, USUAL).await? {
        roots.paths.push(USUAL.trim_end_matches('/').to_owned());
    }
    let (mut directories, mut requests) = (VecDeque::from([String::new()]), 0);
    while let Some(directory) = directories.pop_front() {
        let mut from = directory.clone().into_bytes();
        while let Some(key) = first_key(source, &from, directory.as_bytes()).await? {
            requests += 1;
            if requests > REQUESTS_MAX {
                roots.is_partial = true;
                return Ok(roots);
            }
            let slash = key[directory.len()..].iter().position(|byte| *byte == b'/');
            let Some(child) = slash.map(|at| &key[..=directory.len() + at]) else {
                from = [&key[..], &[0]].concat();
                continue;
            };
            from = prefix_end(child);
            let Some(child) = str::from_utf8(child).ok().filter(|child| *child != USUAL) else {
                continue;
            };
            if is_root(source, child).await? {
                roots.paths.push(child.trim_end_matches('/').to_owned());
            } else if child.matches('/').count() < DEPTH_MAX + usize::from(child.starts_with('/')) {
                directories.push_back(child.to_owned());
            }
        }
    }
    Ok(roots)
}
