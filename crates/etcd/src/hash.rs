//! A hash of the keyspace, for comparing replicas.

use std::io;

use prost::Message;

use crate::KeyValue;
use crate::key_range::KeyRange;
use crate::refusal::EtcdRefusal;
use crate::rows::{Rows, VisibleRows};
use crate::versions::{self, each_at};

/// A hash of all keys as they are at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeysHash {
    /// The hash.
    pub hash: u32,
    /// The revision.
    pub revision: i64,
    /// The compacted revision; -1 as long as nothing was compacted.
    pub compacted: i64,
}

/// Hashes all keys as they are at a revision; 0: the newest.
///
/// The hash is equal on every replica, but not etcd's.
pub fn hash(rows: &dyn Rows, revision: i64) -> io::Result<Result<KeysHash, EtcdRefusal>> {
    let head = versions::head(rows)?;
    let rows = &VisibleRows::new(rows, &head)?;
    let compacted = versions::compacted(&head);
    if revision > 0 && revision < compacted {
        return Ok(Err(EtcdRefusal::Compacted));
    }
    if revision > head.revision {
        return Ok(Err(EtcdRefusal::FutureRevision));
    }
    let revision = if revision <= 0 {
        head.revision
    } else {
        revision
    };
    // A sum, because the keys come in any order.
    let mut sum = 0_u32;
    each_at(rows, &KeyRange::all(), revision, |row| {
        sum = sum.wrapping_add(key_hash(&row.whole()?));
        Ok(())
    })?;
    Ok(Ok(KeysHash {
        hash: sum,
        revision,
        compacted,
    }))
}

/// One key's share of [`hash`], which is the wrapping sum of them.
pub fn key_hash(kv: &KeyValue) -> u32 {
    let [a, b, c, d, ..] = *blake3::hash(&kv.encode_to_vec()).as_bytes();
    u32::from_le_bytes([a, b, c, d])
}
