//! Reads current and historical versions of keys.

use std::io;
use std::ops::ControlFlow;

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{self, DecodeContext};
use prost::{DecodeError, Message};

use crate::key_range::KeyRange;
use crate::log::{Head, KeyMetadata};
use crate::pb::mvccpb::KeyValue;
use crate::range::WireKey;
use crate::row_key;
use crate::rows::{Rows, damaged, decode, scan};

/// Longer rows are copied without being read into memory.
pub(crate) const SHORT_ROW_BYTES: usize = if cfg!(test) { 12 } else { 4096 };

/// Keys of a lease that are read together.
const LEASED_AT_ONCE: usize = if cfg!(test) { 3 } else { 1000 };

/// The head of the store. The revision of an empty one is 1.
pub fn head(rows: &dyn Rows) -> io::Result<Head> {
    let mut head: Head = match rows.get(row_key::HEAD_ROW)? {
        Some(row) => decode(&row[..])?,
        None => Head::default(),
    };
    head.revision = head.revision.max(1);
    Ok(head)
}

/// The compacted revision as etcd counts it: -1 if nothing was compacted.
pub(crate) fn compacted(head: &Head) -> i64 {
    match head.compacted {
        0 => -1,
        revision => revision,
    }
}

/// The row of a key. Its value is read only when it is needed.
#[derive(Clone, Copy)]
pub struct KeyRow<'a> {
    pub(crate) key: &'a [u8],
    row: &'a [u8],
    /// The rows that have its value, if that has a row of its own.
    rows: &'a dyn Rows,
}

impl<'a> KeyRow<'a> {
    /// `rows`: those that have its value.
    pub fn new(key: &'a [u8], row: &'a [u8], rows: &'a dyn Rows) -> Self {
        Self { key, row, rows }
    }

    /// The key.
    pub fn key(self) -> &'a [u8] {
        self.key
    }

    /// What is stored for it. It is short, because a large value has a row of its own.
    pub fn row(self) -> &'a [u8] {
        self.row
    }

    /// All but key and value.
    pub fn metadata(self) -> io::Result<KeyMetadata> {
        decode(self.row)
    }

    /// Bytes that [`whole`](Self::whole) has when it is encoded. The value is not read.
    pub fn encoded_bytes(self) -> io::Result<usize> {
        Ok(WireKey::new(self, false)?.encoded_len())
    }

    /// The value that has the row with this number, and must have this size.
    pub(crate) fn separate_value(self, number: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let value = self.rows.get(&row_key::value(number))?;
        let value = value.filter(|value| value.len() == bytes);
        value.ok_or_else(|| lost_value(self.key))
    }

    /// The key with its value.
    pub fn whole(self) -> io::Result<KeyValue> {
        let mut both = BytesMut::with_capacity(self.key.len() + self.row.len());
        both.put_slice(self.key);
        both.put_slice(self.row);
        let mut row = both.freeze();
        let key = row.split_to(self.key.len());
        StoredKey::new(key, row)?.whole(self.rows)
    }

    pub(crate) fn without_value(self) -> io::Result<KeyValue> {
        let metadata = self.metadata()?;
        Ok(KeyValue {
            key: Bytes::copy_from_slice(self.key),
            create_revision: metadata.create_revision,
            mod_revision: metadata.mod_revision,
            version: metadata.version,
            value: Bytes::new(),
            lease: metadata.lease,
        })
    }

    /// A copy of the row in memory.
    pub(crate) fn stored(self) -> io::Result<StoredKey> {
        let row = Bytes::copy_from_slice(self.row);
        StoredKey::new(Bytes::copy_from_slice(self.key), row)
    }

    /// The same for a present key, without a copy of its row.
    pub(crate) fn left_there(self) -> io::Result<StoredKey> {
        let metadata = self.metadata()?;
        Ok(StoredKey {
            key: Bytes::copy_from_slice(self.key),
            value_bytes: value_bytes(self.row, &metadata)?,
            metadata,
            row: None,
        })
    }

    /// Bytes of its row.
    pub(crate) fn row_bytes(self) -> usize {
        self.row.len()
    }

    /// Bytes of the key and its value.
    pub(crate) fn size(self, metadata: &KeyMetadata) -> io::Result<u64> {
        Ok(self.key.len() as u64 + value_bytes(self.row, metadata)?)
    }
}

/// A key as it is stored. Its value may have a row of its own.
#[derive(Clone, Debug)]
pub(crate) struct StoredKey {
    pub(crate) key: Bytes,
    pub(crate) metadata: KeyMetadata,
    value_bytes: u64,
    /// `None`: the row was not copied. It is long, and that of a present key.
    row: Option<Bytes>,
}

impl StoredKey {
    fn new(key: Bytes, row: Bytes) -> io::Result<Self> {
        let metadata = decode(&row[..])?;
        Ok(Self {
            key,
            value_bytes: value_bytes(&row, &metadata)?,
            metadata,
            row: Some(row),
        })
    }

    /// `rows`: those that have its value.
    pub(crate) fn whole(&self, rows: &dyn Rows) -> io::Result<KeyValue> {
        let row = match &self.row {
            Some(row) => row.clone(),
            None => {
                let row = rows.get(&row_key::live(&self.key))?;
                row.ok_or_else(|| lost_value(&self.key))?.into()
            }
        };
        let mut kv: KeyValue = decode(row)?;
        kv.key = self.key.clone();
        if self.metadata.value_row != 0 {
            let value = rows.get(&row_key::value(self.metadata.value_row))?;
            kv.value = value.ok_or_else(|| lost_value(&self.key))?.into();
        }
        Ok(kv)
    }

    /// Bytes of the key and its value.
    pub(crate) fn size(&self) -> u64 {
        self.key.len() as u64 + self.value_bytes
    }

    /// Its row, if that is short.
    pub(crate) fn short_row(&self) -> Option<&[u8]> {
        let row = self.row.as_deref();
        row.filter(|row| row.len() <= SHORT_ROW_BYTES)
    }

    /// Its row, however long, if it was copied.
    pub(crate) fn row(&self) -> Option<&[u8]> {
        self.row.as_deref()
    }
}

fn lost_value(key: &[u8]) -> io::Error {
    damaged(&format!("the value of {} is missing", key.escape_ascii()))
}

/// Bytes of the value that a row has, or refers to.
fn value_bytes(mut row: &[u8], metadata: &KeyMetadata) -> io::Result<u64> {
    const VALUE: u32 = 5;
    if metadata.value_row != 0 {
        return Ok(metadata.value_bytes);
    }
    let mut look = || {
        while !row.is_empty() {
            let (number, kind) = encoding::decode_key(&mut row)?;
            if number == VALUE {
                return encoding::decode_varint(&mut row);
            }
            encoding::skip_field(kind, number, &mut row, DecodeContext::default())?;
        }
        Ok(0)
    };
    look().map_err(|error: DecodeError| damaged(&format!("cannot read a record: {error}")))
}

/// The row of a present key. `apart`: the number of the value's own row, if it has one.
pub(crate) fn encode(kv: &KeyValue, apart: Option<u64>, imported: i64) -> Vec<u8> {
    let without_key = KeyValue {
        key: Bytes::new(),
        value: match apart {
            Some(_) => Bytes::new(),
            None => kv.value.clone(),
        },
        ..kv.clone()
    };
    let rest = KeyMetadata {
        value_row: apart.unwrap_or(0),
        value_bytes: apart.map_or(0, |_| kv.value.len() as u64),
        imported,
        ..KeyMetadata::default()
    };
    let mut row = Vec::with_capacity(without_key.encoded_len() + rest.encoded_len());
    without_key.encode_raw(&mut row);
    rest.encode_raw(&mut row);
    row
}

/// The row of a version that the revision `until` has replaced, made from its present row.
pub(crate) fn until_row(row: &[u8], until: i64) -> Vec<u8> {
    let until = KeyMetadata {
        until,
        ..KeyMetadata::default()
    };
    let mut past = Vec::with_capacity(row.len() + until.encoded_len());
    past.extend_from_slice(row);
    until.encode_raw(&mut past);
    past
}

/// The bytes that [`until_row`] appends.
pub(crate) fn until_end(until: i64) -> Vec<u8> {
    until_row(&[], until)
}

/// A present key.
pub(crate) fn live(rows: &dyn Rows, key: &Bytes) -> io::Result<Option<StoredKey>> {
    match rows.get(&row_key::live(key))? {
        Some(row) => StoredKey::new(key.clone(), row.into()).map(Some),
        None => Ok(None),
    }
}

/// The version of a key that `revision` put.
pub(crate) fn put_at(rows: &dyn Rows, key: &Bytes, revision: i64) -> io::Result<Option<StoredKey>> {
    match live(rows, key)? {
        Some(stored) if stored.metadata.mod_revision == revision => Ok(Some(stored)),
        _ => match rows.get(&row_key::past(key, revision))? {
            Some(row) => StoredKey::new(key.clone(), row.into()).map(Some),
            None => Ok(None),
        },
    }
}

/// A key as it was at `revision`.
pub(crate) fn get_at(rows: &dyn Rows, key: &Bytes, revision: i64) -> io::Result<Option<StoredKey>> {
    match live(rows, key)? {
        Some(stored) if stored.metadata.mod_revision <= revision => Ok(Some(stored)),
        _ => past_at(rows, key, revision),
    }
}

/// A key as it was at `revision`, if it was replaced or deleted later.
pub(crate) fn past_at(rows: &dyn Rows, key: &[u8], revision: i64) -> io::Result<Option<StoredKey>> {
    let mut found = None;
    each_past(rows, &KeyRange::new(key, &[]), revision, |row| {
        found = Some(row.stored()?);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Present keys, in key order.
pub(crate) fn each_live(
    rows: &dyn Rows,
    range: &KeyRange,
    mut each: impl FnMut(KeyRow<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    if let Some(key) = range.single() {
        if let Some(row) = rows.get(&row_key::live(key))? {
            // There is no other row, so the result does not matter.
            let row = &row;
            let _ = each(KeyRow { key, row, rows })?;
        }
        return Ok(());
    }
    let (from, to) = range.live_rows();
    scan(rows, &from, &to, |at, row| {
        let key = &at[1..];
        each(KeyRow { key, row, rows })
    })
}

/// Keys of a lease, in key order.
pub(crate) fn each_leased(
    rows: &dyn Rows,
    lease: i64,
    mut each: impl FnMut(KeyRow<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    let (mut from, to) = row_key::leased_by(lease);
    let mut flow = ControlFlow::Continue(());
    while flow.is_continue() {
        let mut keys: Vec<Vec<u8>> = Vec::new();
        scan(rows, &from, &to, |at, _| {
            let (_, key) = row_key::leased_key(at).ok_or_else(|| odd_key(at))?;
            keys.push(key.to_vec());
            Ok(match keys.len() {
                LEASED_AT_ONCE => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            })
        })?;
        let Some(last) = keys.last() else {
            break;
        };
        from = [&row_key::leased(lease, last)[..], &[0]].concat();
        flow = each_named(rows, &keys, &mut each)?;
    }
    Ok(())
}

/// Present keys by their sorted names. Keys of a lease are mostly close together, and then reading a few others in
/// between is faster than searching for each.
fn each_named(
    rows: &dyn Rows,
    keys: &[Vec<u8>],
    each: &mut impl FnMut(KeyRow<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<ControlFlow<()>> {
    let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
        return Ok(ControlFlow::Continue(()));
    };
    let mut flow = ControlFlow::Continue(());
    let mut others_left = keys.len();
    let mut rest = keys.iter().peekable();
    let end = [&row_key::live(last)[..], &[0]].concat();
    scan(rows, &row_key::live(first), &end, |at, row| {
        let key = &at[1..];
        while rest.next_if(|next| next.as_slice() < key).is_some() {}
        if rest.next_if(|next| next.as_slice() == key).is_some() {
            flow = each(KeyRow { key, row, rows })?;
            return Ok(flow);
        }
        others_left = others_left.saturating_sub(1);
        Ok(match others_left {
            0 => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        })
    })?;
    for key in rest {
        if flow.is_break() {
            break;
        }
        if let Some(row) = rows.get(&row_key::live(key))? {
            let row = &row;
            flow = each(KeyRow { key, row, rows })?;
        }
    }
    Ok(flow)
}

/// Keys as they were at `revision`, in key order: only those that were replaced or deleted later.
pub(crate) fn each_past(
    rows: &dyn Rows,
    range: &KeyRange,
    revision: i64,
    mut each: impl FnMut(KeyRow<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    let (from, to) = match range.single() {
        Some(key) => (row_key::past(key, revision), row_key::past_behind(key)),
        None => range.past_rows(),
    };
    // Copies may be written before the rest of their revision.
    let newest = head(rows)?.revision;
    scan(rows, &from, &to, |at, row| {
        let put = row_key::past_revision(at).ok_or_else(|| odd_key(at))?;
        let until = decode::<KeyMetadata>(row)?.until;
        if until > newest {
            return Ok(ControlFlow::Continue(()));
        }
        if put <= revision && until > revision {
            let key = row_key::past_key(at).ok_or_else(|| odd_key(at))?;
            let key = &key;
            return each(KeyRow { key, row, rows });
        }
        // For a single key, the first version that is old enough decides.
        Ok(if range.single().is_some() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })
}

/// Keys as they were at `revision`, in any order.
pub(crate) fn each_at(
    rows: &dyn Rows,
    range: &KeyRange,
    revision: i64,
    mut each: impl FnMut(KeyRow<'_>) -> io::Result<()>,
) -> io::Result<()> {
    each_live(rows, range, |row| {
        if row.metadata()?.mod_revision <= revision {
            each(row)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    each_past(rows, range, revision, |row| {
        each(row)?;
        Ok(ControlFlow::Continue(()))
    })
}

pub(crate) fn odd_key(row: &[u8]) -> io::Error {
    damaged(&format!("unexpected record key {}", row.escape_ascii()))
}
