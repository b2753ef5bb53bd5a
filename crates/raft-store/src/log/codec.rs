//! Keys and values of the log database.
//!
//! An entry is stored as `format (1) | link (4) | previous link (4) | protobuf`. Its *link* is a crc32c over the
//! previous entry's link, its own key and its protobuf. Each link therefore covers the whole log up to that entry, and
//! an entry that was swapped or left over from an earlier history does not chain to its neighbors. The predecessor of
//! the first entry is the last purged one, whose link is kept in the purge record. A log that starts at its beginning
//! or after an installed snapshot starts with the link [`START`].
//!
//! If these bytes are in an [entry file](super::files), the row is `3 (1) | file (8) | offset (8) | length (4)`.
//!
//! The other rows carry a checksum (see `row_checksum`).
//!
//! Invariant: a value that fails verification is an error, never an entry.

use std::io;

use prost::Message;

use crate::codec::{
    CodecError, decode_entry, decode_log_id, decode_vote, encode_log_id, encode_vote, get_opt_id,
    proto,
};
use crate::engine::BatchOp;
use crate::row_checksum::{add_checksum, verify_checksum};
use crate::types::{Entry, LogId, Vote};
use crate::witness::ChainPosition;

const VOTE: &[u8] = b"mvote";
const COMMITTED: &[u8] = b"mcommitted";
const PURGED: &[u8] = b"mpurged";
const GROUP: &[u8] = b"mgroup";

/// The link before the first entry.
pub(super) const START: u32 = 0;

const ENTRY: u8 = b'e';
/// Format 1 had no link to the entry before.
const FORMAT: u8 = 2;
const HEADER: usize = 9;
/// The format of a row that refers to an entry file.
const IN_FILE: u8 = 3;
const KEY_BYTES: usize = 9;
/// A damaged length must not make a reader allocate gigabytes.
const ENTRY_BYTES_MAX: u32 = 1 << 30;

/// The key of the entry at `index`.
pub(super) fn entry_key(index: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(KEY_BYTES);
    key.push(ENTRY);
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// The key after that of the last possible entry.
pub(super) fn after_entries() -> Vec<u8> {
    vec![ENTRY + 1]
}

/// The key after that of `index`.
pub(super) fn key_after(index: u64) -> Vec<u8> {
    index.checked_add(1).map_or_else(after_entries, entry_key)
}

fn damaged(index: u64, what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("log entry {index} is corrupt: {what}"),
    )
}

fn link_of(before: u32, key: &[u8], body: &[u8]) -> u32 {
    let link = crc32c::crc32c(&before.to_be_bytes());
    crc32c::crc32c_append(crc32c::crc32c_append(link, key), body)
}

/// An encoded entry whose links are not filled in yet.
pub(super) struct Unlinked(Vec<u8>);

impl Unlinked {
    pub(super) fn new(entry: &Entry) -> Self {
        let body = crate::codec::put_entry(entry);
        let mut value = Vec::with_capacity(HEADER + body.encoded_len());
        value.resize(HEADER, 0);
        body.encode_raw(&mut value);
        Self(value)
    }

    /// The bytes it takes, including its key.
    pub(super) fn stored_bytes(&self) -> usize {
        KEY_BYTES + self.0.len()
    }

    /// The write of the entry at `index` after one whose link is `before`, and its own link.
    pub(super) fn link(self, index: u64, before: u32) -> (BatchOp, u32) {
        let (key, mut value) = (entry_key(index), self.0);
        let link = link_of(before, &key, &value[HEADER..]);
        value[0] = FORMAT;
        value[1..5].copy_from_slice(&link.to_be_bytes());
        value[5..HEADER].copy_from_slice(&before.to_be_bytes());
        (BatchOp::Put { key, value }, link)
    }
}

/// Where an entry is in the entry files. It needs no checksum: the entry's own covers its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FilePlace {
    pub(super) file: u64,
    pub(super) offset: u64,
    pub(super) length: u32,
}

impl FilePlace {
    pub(super) fn encode(self) -> Vec<u8> {
        let (file, offset) = (self.file.to_be_bytes(), self.offset.to_be_bytes());
        [&[IN_FILE][..], &file, &offset, &self.length.to_be_bytes()].concat()
    }

    /// `None`: the row is the entry itself, or is corrupt.
    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let (file, rest) = row.strip_prefix(&[IN_FILE])?.split_first_chunk()?;
        let (offset, length) = rest.split_first_chunk()?;
        let length = u32::from_be_bytes(length.try_into().ok()?);
        (length <= ENTRY_BYTES_MAX).then_some(Self {
            file: u64::from_be_bytes(*file),
            offset: u64::from_be_bytes(*offset),
            length,
        })
    }
}

/// The index in an entry's key.
pub(super) fn index_of(key: &[u8]) -> io::Result<u64> {
    key.strip_prefix(&[ENTRY])
        .and_then(|index| index.try_into().ok())
        .map(u64::from_be_bytes)
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "the log contains a key that is not an entry key",
            )
        })
}

/// A stored entry whose checksum is right.
pub(super) struct StoredEntry<'a> {
    pub(super) index: u64,
    pub(super) link: u32,
    pub(super) previous_link: u32,
    body: &'a [u8],
}

impl<'a> StoredEntry<'a> {
    /// Checks what is stored at `index`.
    pub(super) fn check(index: u64, value: &'a [u8]) -> io::Result<Self> {
        let cut = || damaged(index, "truncated");
        let (format, rest) = value.split_first().ok_or_else(cut)?;
        if *format != FORMAT {
            return Err(damaged(index, "unknown format"));
        }
        let (link, rest) = rest.split_first_chunk().ok_or_else(cut)?;
        let (before, body) = rest.split_first_chunk().ok_or_else(cut)?;
        let (link, before) = (u32::from_be_bytes(*link), u32::from_be_bytes(*before));
        if link != link_of(before, &entry_key(index), body) {
            return Err(damaged(index, "wrong checksum"));
        }
        Ok(Self {
            index,
            link,
            previous_link: before,
            body,
        })
    }

    /// Fails unless it stands behind an entry whose link is `link`.
    pub(super) fn check_follows(&self, link: u32) -> io::Result<()> {
        if self.previous_link == link {
            return Ok(());
        }
        Err(damaged(
            self.index,
            "it does not chain to the previous entry",
        ))
    }

    /// Its position, without reading what it carries.
    pub(super) fn position(&self) -> io::Result<ChainPosition> {
        let head = proto::EntryHead::decode(self.body).map_err(CodecError::from)?;
        let log_id = get_opt_id(head.log_id)
            .filter(|id| id.index == self.index)
            .ok_or_else(|| damaged(self.index, "it contains a different index"))?;
        Ok(ChainPosition {
            log_id,
            link: self.link,
        })
    }

    /// The bytes it takes, its key among them.
    pub(super) fn bytes(&self) -> usize {
        KEY_BYTES + HEADER + self.body.len()
    }

    /// The entry itself.
    pub(super) fn entry(&self) -> io::Result<Entry> {
        let entry = decode_entry(self.body)?;
        if entry.log_id.index != self.index {
            return Err(damaged(self.index, "it contains a different index"));
        }
        Ok(entry)
    }
}

fn put_row(key: &[u8], body: &[u8]) -> BatchOp {
    BatchOp::Put {
        key: key.to_vec(),
        value: add_checksum(key, body),
    }
}

pub(super) fn put_vote(vote: &Vote) -> BatchOp {
    put_row(VOTE, &encode_vote(vote))
}

pub(super) fn put_committed(committed: Option<LogId>) -> BatchOp {
    match committed {
        Some(id) => put_row(COMMITTED, &encode_log_id(&id)),
        None => BatchOp::Delete {
            key: COMMITTED.to_vec(),
        },
    }
}

/// Whether a write changes the commit index.
pub(super) fn is_committed(write: &BatchOp) -> bool {
    write.key() == Some(COMMITTED)
}

pub(super) fn put_purged(purged: &ChainPosition) -> BatchOp {
    let mut body = purged.link.to_be_bytes().to_vec();
    body.extend_from_slice(&encode_log_id(&purged.log_id));
    put_row(PURGED, &body)
}

pub(super) fn put_group(group: u64) -> BatchOp {
    put_row(GROUP, &group.to_be_bytes())
}

/// The rows beside the entries.
#[derive(Default)]
pub(super) struct Meta {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<ChainPosition>,
    /// The number of the last synced group.
    pub(super) group: u64,
}

/// Reads and checks the rows beside the entries; `get` gives a row.
pub(super) fn get_meta(get: impl Fn(&[u8]) -> io::Result<Option<Vec<u8>>>) -> io::Result<Meta> {
    fn row<T>(
        key: &[u8],
        value: Option<Vec<u8>>,
        decode: impl FnOnce(&[u8]) -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        value
            .map(|value| verify_checksum(key, &value).and_then(decode))
            .transpose()
    }
    let short = || io::Error::new(io::ErrorKind::InvalidData, "a log record is truncated");
    Ok(Meta {
        vote: row(VOTE, get(VOTE)?, |body| Ok(decode_vote(body)?))?,
        committed: row(COMMITTED, get(COMMITTED)?, |body| Ok(decode_log_id(body)?))?,
        purged: row(PURGED, get(PURGED)?, |body| {
            let (link, id) = body.split_first_chunk().ok_or_else(short)?;
            Ok(ChainPosition {
                log_id: decode_log_id(id)?,
                link: u32::from_be_bytes(*link),
            })
        })?,
        group: row(GROUP, get(GROUP)?, |body| {
            let group = body.try_into().map_err(|_| short())?;
            Ok(u64::from_be_bytes(group))
        })?
        .unwrap_or(0),
    })
}
