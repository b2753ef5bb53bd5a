//! Bounded reads that describe keys without their values.

use std::io;
use std::ops::ControlFlow;

use crate::key_range::KeyRange;
use crate::log::{Changes, KeyMetadata};
use crate::rows::{Rows, VisibleRows, decode, scan};
use crate::versions::{self, KeyRow, each_live, odd_key};
use crate::{KeyValue, row_key};

/// One version of a key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KeyVersion {
    /// Its revisions and lease.
    pub metadata: KeyMetadata,
    /// The size of its value.
    pub value_bytes: u64,
}

impl From<&KeyValue> for KeyVersion {
    fn from(kv: &KeyValue) -> Self {
        Self {
            metadata: KeyMetadata {
                create_revision: kv.create_revision,
                mod_revision: kv.mod_revision,
                version: kv.version,
                lease: kv.lease,
                ..KeyMetadata::default()
            },
            value_bytes: kv.value.len() as u64,
        }
    }
}

impl KeyVersion {
    fn of(row: KeyRow<'_>) -> io::Result<Self> {
        let metadata = row.metadata()?;
        let value_bytes = row.size(&metadata)? - row.key.len() as u64;
        Ok(Self {
            metadata,
            value_bytes,
        })
    }
}

/// Calls `each` for the present keys with a prefix, from the key `from` on, until it returns `Break`.
pub fn each_key(
    rows: &dyn Rows,
    prefix: &[u8],
    from: &[u8],
    mut each: impl FnMut(&[u8], KeyVersion) -> ControlFlow<()>,
) -> io::Result<()> {
    let rows = &VisibleRows::new(rows, &versions::head(rows)?)?;
    each_live(rows, &KeyRange::of_prefix(prefix, from), |row| {
        Ok(each(row.key, KeyVersion::of(row)?))
    })
}

/// Up to `most` versions of a key that are not compacted, newest first.
pub fn key_versions(rows: &dyn Rows, key: &[u8], most: usize) -> io::Result<Vec<KeyVersion>> {
    let head = versions::head(rows)?;
    let rows = &VisibleRows::new(rows, &head)?;
    let mut found = Vec::new();
    each_live(rows, &KeyRange::new(key, &[]), |row| {
        found.push(KeyVersion::of(row)?);
        Ok(ControlFlow::Break(()))
    })?;
    if found.len() >= most {
        return Ok(found);
    }
    let (from, to) = (row_key::past(key, head.revision), row_key::past_behind(key));
    scan(rows, &from, &to, |_, row| {
        let version = KeyVersion::of(KeyRow::new(key, row, rows))?;
        let until = version.metadata.until;
        if found.len() >= most || until <= head.compacted {
            return Ok(ControlFlow::Break(()));
        }
        // Copies may be written before the rest of their revision.
        if until <= head.revision {
            found.push(version);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// The first stored revision from `revision` on, and its time in milliseconds since the Unix epoch.
pub fn first_change(rows: &dyn Rows, revision: i64) -> io::Result<Option<(i64, u64)>> {
    let mut found = None;
    let from = row_key::changes_from(revision);
    scan(rows, &from, &row_key::changes_end(), |at, row| {
        let revision = row_key::changes_revision(at).ok_or_else(|| odd_key(at))?;
        found = Some((revision, decode::<Changes>(row)?.at_ms));
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// The IDs of the first `most` leases.
pub fn first_leases(rows: &dyn Rows, most: usize) -> io::Result<Vec<i64>> {
    let mut leases = Vec::new();
    let (from, to) = row_key::leases();
    scan(rows, &from, &to, |at, _| {
        if leases.len() == most {
            return Ok(ControlFlow::Break(()));
        }
        leases.push(row_key::lease_id(at).ok_or_else(|| odd_key(at))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(leases)
}

/// Calls `each` for the keys of a lease that have a prefix, until it returns `Break`.
pub fn each_leased_key(
    rows: &dyn Rows,
    lease: i64,
    prefix: &[u8],
    mut each: impl FnMut(&[u8]) -> ControlFlow<()>,
) -> io::Result<()> {
    let rows = &VisibleRows::new(rows, &versions::head(rows)?)?;
    let (_, to) = row_key::leased_by(lease);
    scan(rows, &row_key::leased(lease, prefix), &to, |at, _| {
        let (_, key) = row_key::leased_key(at).ok_or_else(|| odd_key(at))?;
        Ok(match key.starts_with(prefix) {
            true => each(key),
            false => ControlFlow::Break(()),
        })
    })
}

/// A lease ID in hexadecimal, as etcd's clients write it.
pub fn lease_text(lease: i64) -> String {
    let sign = if lease < 0 { "-" } else { "" };
    format!("{sign}{:x}", lease.unsigned_abs())
}
