//! Lists keys level by level, and shows the revisions of one key.

use std::io;

use quorate_etcd::inspect::{KeyVersion, first_change, key_versions, lease_text, level};
use quorate_etcd::{Rows, api};
use quorate_leadership::ApiError;
use quorate_leadership::Consistency;
use quorate_meta::byte_text::{escape, escape_lines};
use quorate_rpc::proto::quorate::keys::{
    Entry, GetKeyRequest, GetKeyResponse, KeyRevision, ListKeysRequest, ListKeysResponse,
};

use super::{KeyScope, parse_key};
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

fn revision_of(version: &KeyVersion) -> KeyRevision {
    let metadata = &version.metadata;
    KeyRevision {
        mod_revision: metadata.mod_revision,
        create_revision: metadata.create_revision,
        version: metadata.version,
        value_bytes: version.value_bytes,
        lease: match metadata.lease {
            0 => String::new(),
            lease => lease_text(lease),
        },
        ..KeyRevision::default()
    }
}

/// The puts and deletions of a key, newest first, and whether there are more.
fn revisions(rows: &dyn Rows, key: &[u8]) -> io::Result<(Vec<KeyRevision>, bool)> {
    let versions = key_versions(rows, key, VERSIONS_MAX + 1)?;
    let mut revisions: Vec<KeyRevision> = Vec::new();
    for version in &versions {
        let until = version.metadata.until;
        if until != revisions.last().map_or(0, |newer| newer.mod_revision) {
            revisions.push(KeyRevision {
                mod_revision: until,
                is_deletion: true,
                ..KeyRevision::default()
            });
        }
        revisions.push(revision_of(version));
    }
    let more = revisions.len() > VERSIONS_MAX;
    revisions.truncate(VERSIONS_MAX);
    for revision in &mut revisions {
        let change = first_change(rows, revision.mod_revision)?;
        let own = change.filter(|(found, _)| *found == revision.mod_revision);
        revision.at_ms = own.map_or(0, |(_, at_ms)| at_ms);
    }
    Ok((revisions, more))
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
        if !scope.is_whole() {
            let entry = |prefix: &Vec<u8>| Entry {
                name: escape(&prefix[scope.requested.len()..]),
                key: None,
            };
            return Ok(ListKeysResponse {
                entries: scope.prefixes.iter().map(entry).collect(),
                next: String::new(),
            });
        }
        let most = match request.limit {
            0 => ENTRIES,
            limit => ENTRIES_MAX.min(limit as usize),
        };
        let page = self.search(|rows| level(rows, &scope.requested, &from, most));
        let (entries, next) = page.await?;
        let entries = entries.into_iter().map(|entry| Entry {
            name: escape(&entry.name),
            key: entry.key.as_ref().map(revision_of),
        });
        Ok(ListKeysResponse {
            entries: entries.collect(),
            next: next.as_deref().map(escape).unwrap_or_default(),
        })
    }

    /// The revisions of the scope's key, and a value if one is requested.
    ///
    /// # Errors
    /// The revision is compacted or in the future, this replica cannot serve reads, or the disk failed.
    pub async fn get_key(
        &self,
        scope: &KeyScope,
        request: &GetKeyRequest,
        consistency: Consistency,
    ) -> EtcdResult<GetKeyResponse> {
        let key = &scope.requested;
        if key.is_empty() || request.revision < 0 {
            let problem = "the key must not be empty, and the revision must not be negative";
            return Err(ApiError::Invalid(problem.into()).into());
        }
        self.node.barrier(consistency).await?;
        let (revisions, more) = self.search(|rows| revisions(rows, key)).await?;
        let mut response = GetKeyResponse {
            revisions,
            more,
            ..GetKeyResponse::default()
        };
        if request.value {
            let read = self.range(api::RangeRequest {
                key: key.clone().into(),
                revision: request.revision,
                ..api::RangeRequest::default()
            });
            if let Some(found) = read.await?.kvs.first() {
                let shown = found.value.len().min(VALUE_SHOWN_BYTES_MAX);
                response.value = Some(escape_lines(&found.value[..shown]));
                response.is_value_cut = shown < found.value.len();
            }
        }
        Ok(response)
    }
}
