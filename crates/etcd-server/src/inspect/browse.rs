//! Lists keys level by level, and shows the revisions of one key.

use std::io;
use std::ops::ControlFlow;

use quorate_etcd::api;
use quorate_leadership::{ApiError, Consistency};
use quorate_meta::byte_text::{escape, escape_lines};
use quorate_meta::state::key::prefix_end;
use quorate_rpc::proto::quorate::keys::{
    Entry, GetKeyRequest, GetKeyResponse, KeyRevision, ListKeysRequest, ListKeysResponse,
    ValueContent,
};

use super::{KeyScope, Keyspace, NAME_BYTES_MAX, StoredKeys, parse_key, revision_of};
use crate::error::EtcdResult;
use crate::server::EtcdServer;

/// Entries in a page, unless the request says how many.
const ENTRIES: usize = 100;
/// Most entries in a page.
pub const ENTRIES_MAX: usize = 1000;
/// Most versions of a key in a response.
const VERSIONS_MAX: usize = 100;
/// A longer value is cut.
const VALUE_SHOWN_BYTES_MAX: usize = 64 << 10;

/// Recognizes the format of a key's value. With the last argument, it also decodes the value's fields.
pub type DescribeValue = fn(&[u8], &[u8], bool) -> Option<ValueContent>;

/// The next entry of the level below `prefix`, at or after the name `from`, and where the one after it begins.
fn next_entry(
    keys: &dyn Keyspace,
    prefix: &[u8],
    from: &[u8],
) -> io::Result<Option<(Entry, Option<Vec<u8>>)>> {
    let mut found = None;
    keys.each_key(prefix, &[prefix, from].concat(), &mut |key, version| {
        let rest = key.strip_prefix(prefix).unwrap_or(key);
        let shown = &rest[..rest.len().min(NAME_BYTES_MAX)];
        let slash = shown.iter().position(|byte| *byte == b'/');
        let name = slash.map_or(shown, |at| &shown[..=at]);
        let (key, next) = match slash.is_none() && rest.len() < NAME_BYTES_MAX {
            true => (Some(revision_of(&version)), [rest, &[0]].concat()),
            false => (None, prefix_end(name)),
        };
        let name = escape(name);
        found = Some((Entry { name, key }, Some(next).filter(|it| !it.is_empty())));
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// A page of the level below the scope's prefix, from the name `from` on. A `limit` of 0 means the default.
///
/// # Errors
/// The keys cannot be read.
pub fn list_keys(
    keys: &dyn Keyspace,
    scope: &KeyScope,
    from: &[u8],
    limit: u32,
) -> io::Result<ListKeysResponse> {
    let mut page = ListKeysResponse::default();
    if !scope.is_whole() {
        let entry = |prefix: &Vec<u8>| Entry {
            name: escape(&prefix[scope.requested.len()..]),
            key: None,
        };
        page.entries = scope.prefixes.iter().map(entry).collect();
        return Ok(page);
    }
    let most = match limit {
        0 => ENTRIES,
        limit => ENTRIES_MAX.min(limit as usize),
    };
    let mut next = Some(from.to_vec());
    while let Some(from) = next
        && let Some((entry, after)) = next_entry(keys, &scope.requested, &from)?
    {
        if page.entries.len() == most {
            page.next = escape(&from);
            break;
        }
        page.entries.push(entry);
        next = after;
    }
    Ok(page)
}

/// The revisions for [`key_response`].
///
/// # Errors
/// The keys cannot be read.
pub fn key_revisions(keys: &dyn Keyspace, key: &[u8]) -> io::Result<Vec<KeyRevision>> {
    keys.revisions(key, VERSIONS_MAX + 1)
}

/// Describes a key by its revisions, and by the response to a Range of it. The value and its fields are included only
/// with `wants_value`.
pub fn key_response(
    mut revisions: Vec<KeyRevision>,
    read: &api::RangeResponse,
    wants_value: bool,
    describe: DescribeValue,
) -> GetKeyResponse {
    let more = revisions.len() > VERSIONS_MAX;
    revisions.truncate(VERSIONS_MAX);
    let found = read.kvs.first();
    let value = found.filter(|_| wants_value).map(|kv| &kv.value);
    GetKeyResponse {
        revisions,
        more,
        value: value.map(|it| escape_lines(&it[..it.len().min(VALUE_SHOWN_BYTES_MAX)])),
        is_value_cut: value.is_some_and(|it| it.len() > VALUE_SHOWN_BYTES_MAX),
        content: found.and_then(|kv| describe(&kv.key, &kv.value, wants_value)),
    }
}

impl EtcdServer {
    /// A page of one level of the keyspace.
    ///
    /// # Errors
    /// The request is invalid, this replica cannot serve reads, or the disk failed.
    pub async fn list_keys(
        &self,
        scope: &KeyScope,
        request: &ListKeysRequest,
        consistency: Consistency,
    ) -> EtcdResult<ListKeysResponse> {
        let from = parse_key(&request.from)?;
        self.node.barrier(consistency).await?;
        self.search(|rows| list_keys(&StoredKeys::new(rows), scope, &from, request.limit))
            .await
    }

    /// The revisions of the scope's key, the format of its value, and the value if it is requested.
    ///
    /// # Errors
    /// The revision is compacted or in the future, this replica cannot serve reads, or the disk failed.
    pub async fn get_key(
        &self,
        scope: &KeyScope,
        request: &GetKeyRequest,
        consistency: Consistency,
        describe: DescribeValue,
    ) -> EtcdResult<GetKeyResponse> {
        let key = &scope.requested;
        if key.is_empty() || request.revision < 0 {
            let problem = "the key must not be empty, and the revision must not be negative";
            return Err(ApiError::Invalid(problem.into()).into());
        }
        self.node.barrier(consistency).await?;
        let revisions = self.search(|rows| key_revisions(&StoredKeys::new(rows), key));
        let revisions = revisions.await?;
        let read = self.range(api::RangeRequest {
            key: key.clone().into(),
            revision: if request.value { request.revision } else { 0 },
            ..api::RangeRequest::default()
        });
        let read = read.await?;
        Ok(key_response(revisions, &read, request.value, describe))
    }
}
