//! Bounded reads that describe keys without their values.

use std::io;
use std::ops::ControlFlow;

use crate::key_range::{KeyRange, behind};
use crate::log::{Changes, KeyMetadata, Lease};
use crate::prefix_sizes::{NAME_BYTES_MAX, SizeCounter};
use crate::row_key;
use crate::rows::{Rows, VisibleRows, decode, scan};
use crate::versions::{self, KeyRow, each_live, odd_key};

/// One version of a key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KeyVersion {
    /// Its revisions and lease.
    pub metadata: KeyMetadata,
    /// The size of its value.
    pub value_bytes: u64,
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

/// An entry of one level of the keyspace.
#[derive(Clone, Debug, PartialEq)]
pub struct LevelEntry {
    /// What follows the level's prefix.
    pub name: Vec<u8>,
    /// `None`: the entry is a prefix of other keys.
    pub key: Option<KeyVersion>,
}

/// The next entry of the level below `prefix`, at or after the name `from`, and where the one after it begins.
fn next_entry(
    rows: &dyn Rows,
    prefix: &[u8],
    from: &[u8],
) -> io::Result<Option<(LevelEntry, Option<Vec<u8>>)>> {
    let mut found = None;
    let range = KeyRange::of_prefix(prefix, &[prefix, from].concat());
    each_live(rows, &range, |row| {
        let rest = &row.key[prefix.len()..];
        let shown = &rest[..rest.len().min(NAME_BYTES_MAX)];
        let slash = shown.iter().position(|byte| *byte == b'/');
        let name = slash.map_or(shown, |at| &shown[..=at]).to_vec();
        found = Some(match slash.is_none() && rest.len() < NAME_BYTES_MAX {
            true => {
                let next = Some([rest, &[0]].concat());
                let key = Some(KeyVersion::of(row)?);
                (LevelEntry { name, key }, next)
            }
            false => {
                let next = behind(&name);
                (LevelEntry { name, key: None }, next)
            }
        });
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Up to `most` entries of the level below `prefix`, from the name `from` on, and where the next page begins.
pub fn level(
    rows: &dyn Rows,
    prefix: &[u8],
    from: &[u8],
    most: usize,
) -> io::Result<(Vec<LevelEntry>, Option<Vec<u8>>)> {
    let rows = &VisibleRows::new(rows, &versions::head(rows)?)?;
    let (mut entries, mut next) = (Vec::new(), Some(from.to_vec()));
    while let Some(from) = next.take()
        && let Some((entry, after)) = next_entry(rows, prefix, &from)?
    {
        if entries.len() == most {
            return Ok((entries, Some(from)));
        }
        entries.push(entry);
        next = after;
    }
    Ok((entries, None))
}

/// Counts up to `most` keys with the counter's prefix, from the key `from` on. Returns the next key, if there is one.
pub fn count_keys(
    rows: &dyn Rows,
    counter: &mut SizeCounter,
    from: &[u8],
    most: usize,
) -> io::Result<Option<Vec<u8>>> {
    let rows = &VisibleRows::new(rows, &versions::head(rows)?)?;
    let (mut left, mut next) = (most, None);
    let range = KeyRange::of_prefix(counter.prefix(), from);
    each_live(rows, &range, |row| {
        if left == 0 {
            next = Some(row.key.to_vec());
            return Ok(ControlFlow::Break(()));
        }
        left -= 1;
        counter.add(row.key, row.size(&row.metadata()?)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(next)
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

/// The first `most` leases, by ID.
pub fn first_leases(rows: &dyn Rows, most: usize) -> io::Result<Vec<(i64, Lease)>> {
    let mut leases = Vec::new();
    let (from, to) = row_key::leases();
    scan(rows, &from, &to, |at, row| {
        if leases.len() == most {
            return Ok(ControlFlow::Break(()));
        }
        let id = row_key::lease_id(at).ok_or_else(|| odd_key(at))?;
        leases.push((id, decode(row)?));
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
