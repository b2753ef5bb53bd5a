//! A range of log entries (a *piece*) as a file, for archiving outside the cluster.
//!
//! The file is `magic (8) | format (4) | protobuf | BLAKE3 of the preceding bytes (32)`.
//!
//! Invariant: a piece that decodes has at least one entry, and its indexes are contiguous.

use std::io;

use bytes::Bytes;
use prost::Message;

use crate::codec::{CodecError, get_entry, proto, put_entry};
use crate::types::Entry;

const MAGIC: &[u8; 8] = b"QUORLOG\n";
const FORMAT: u32 = 1;

/// Most bytes of a piece, compressed or not.
pub const PIECE_BYTES_MAX: u64 = 128 << 20;

/// What a piece says about its entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PieceHeader {
    /// The cluster that committed them.
    pub cluster_id: String,
    /// The id of the piece before; 0 if this one begins a chain.
    pub previous: u64,
    /// Index of the entry before the first one of the chain.
    pub base_index: u64,
    /// Wall-clock time of the state after the last entry, in milliseconds since the Unix epoch.
    pub end_ms: u64,
    /// How far the timestamps in the entries are ahead of wall-clock time.
    pub clock_lead_ms: i64,
    /// States from this time on have all the files that they name; 0 if the cluster deletes no files.
    pub files_since_ms: u64,
    /// The rolling digest after the last entry, if the writer knew it.
    pub digest: Option<[u8; 32]>,
}

/// Committed entries that follow each other.
#[derive(Clone, Debug, PartialEq)]
pub struct LogPiece {
    /// The beginning of its checksum.
    pub id: u64,
    /// What it says about its entries.
    pub header: PieceHeader,
    /// At least one.
    pub entries: Vec<Entry>,
}

fn corrupt(problem: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.into())
}

fn id_of(checksum: &[u8; 32]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| checksum[at]))
}

impl LogPiece {
    /// Returns the id and the file of a piece.
    pub fn encode(header: &PieceHeader, entries: &[Entry]) -> (u64, Bytes) {
        Self::encode_named(header, entries, 0)
    }

    /// Like [`encode`](Self::encode), with the application's name for the history that ends with the last entry.
    pub fn encode_named(header: &PieceHeader, entries: &[Entry], history_id: u64) -> (u64, Bytes) {
        let entries = entries.iter().map(put_entry).collect();
        let entries = proto::LogPieceEntries { entries }.encode_to_vec();
        let piece = proto::LogPiece {
            cluster_id: header.cluster_id.clone(),
            previous: header.previous,
            base_index: header.base_index,
            end_ms: header.end_ms,
            clock_lead_ms: header.clock_lead_ms,
            files_since_ms: header.files_since_ms,
            digest: header.digest.map(Vec::from).unwrap_or_default().into(),
            entries: lz4_flex::block::compress(&entries).into(),
            entries_bytes: entries.len() as u64,
            history_id,
        };
        let mut file = [MAGIC, &FORMAT.to_be_bytes()[..], &piece.encode_to_vec()].concat();
        let checksum = *blake3::hash(&file).as_bytes();
        file.extend(checksum);
        (id_of(&checksum), file.into())
    }

    /// Verifies and decodes a file.
    ///
    /// # Errors
    /// It is not a piece, is truncated or corrupt, or comes from a newer release.
    pub fn decode(file: &[u8]) -> io::Result<Self> {
        Ok(Self::decode_named(file)?.0)
    }

    /// Like [`decode`](Self::decode), and also returns the name of its history; 0 if it has none.
    ///
    /// # Errors
    /// As for `decode`.
    pub fn decode_named(file: &[u8]) -> io::Result<(Self, u64)> {
        let truncated = || corrupt("it is truncated");
        let (covered, checksum) = file.split_last_chunk::<32>().ok_or_else(truncated)?;
        let (magic, rest) = covered.split_first_chunk::<8>().ok_or_else(truncated)?;
        let (format, body) = rest.split_first_chunk::<4>().ok_or_else(truncated)?;
        if magic != MAGIC {
            return Err(corrupt("it is not a piece of a log archive"));
        }
        if blake3::hash(covered) != *checksum {
            return Err(corrupt("it is truncated or corrupt: wrong checksum"));
        }
        let format = u32::from_be_bytes(*format);
        if format != FORMAT {
            return Err(corrupt(format!(
                "it has format {format}, and this release reads {FORMAT}; use a newer release"
            )));
        }
        let piece = proto::LogPiece::decode(body).map_err(CodecError::from)?;
        let decoded = Self {
            id: id_of(checksum),
            entries: entries_of(&piece)?,
            header: PieceHeader {
                digest: piece.digest.as_ref().try_into().ok(),
                cluster_id: piece.cluster_id,
                previous: piece.previous,
                base_index: piece.base_index,
                end_ms: piece.end_ms,
                clock_lead_ms: piece.clock_lead_ms,
                files_since_ms: piece.files_since_ms,
            },
        };
        Ok((decoded, piece.history_id))
    }
}

fn entries_of(piece: &proto::LogPiece) -> io::Result<Vec<Entry>> {
    if piece.entries_bytes > PIECE_BYTES_MAX {
        return Err(corrupt("it exceeds the maximum size of a piece"));
    }
    let entries = lz4_flex::block::decompress(&piece.entries, piece.entries_bytes as usize)
        .map_err(|error| corrupt(format!("it cannot be decompressed: {error}")))?;
    let entries = proto::LogPieceEntries::decode(Bytes::from(entries)).map_err(CodecError::from)?;
    let entries = entries.entries.into_iter().map(get_entry);
    let entries = entries.collect::<Result<Vec<_>, _>>()?;
    let follows =
        |pair: &[Entry]| pair[0].log_id.index.checked_add(1) == Some(pair[1].log_id.index);
    if entries.is_empty() || !entries.windows(2).all(follows) {
        return Err(corrupt("entries are missing from it"));
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::types::{EntryPayload, Payload, log_id};

    fn entries(payloads: Vec<Vec<u8>>) -> Vec<Entry> {
        let entry = |(index, payload): (u64, Vec<u8>)| Entry {
            log_id: log_id(3, index),
            payload: EntryPayload::Normal(Payload(payload.into())),
        };
        (7..).zip(payloads).map(entry).collect()
    }

    fn payloads() -> impl Strategy<Value = Vec<Vec<u8>>> {
        prop::collection::vec(prop::collection::vec(0..4u8, 0..100), 1..8)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(49), ..ProptestConfig::default() })]

        #[test]
        fn a_piece_decodes_only_while_it_is_unchanged(payloads in payloads(), digest: Option<[u8; 32]>, at: usize) {
            let header = PieceHeader { cluster_id: "c".into(), previous: 5, clock_lead_ms: -2, digest, ..Default::default() };
            let entries = entries(payloads);
            let (id, file) = LogPiece::encode(&header, &entries);
            prop_assert_eq!(LogPiece::decode(&file).unwrap(), LogPiece { id, header, entries });
            let at = at % file.len();
            prop_assert!(LogPiece::decode(&file[..at]).is_err());
            let mut changed = file.to_vec();
            changed[at] ^= 1;
            prop_assert!(LogPiece::decode(&changed).is_err());
        }

        #[test]
        fn a_right_checksum_over_wrong_bytes_yields_no_hole(payloads in payloads(), at: usize, byte: u8) {
            let (_, file) = LogPiece::encode(&PieceHeader::default(), &entries(payloads));
            let mut changed = file[..file.len() - 32].to_vec();
            let at = at % changed.len();
            changed[at] = byte;
            changed.extend(*blake3::hash(&changed).as_bytes());
            if let Ok(piece) = LogPiece::decode(&changed) {
                let indexes = piece.entries.iter().map(|entry| entry.log_id.index);
                prop_assert!(indexes.eq((piece.entries[0].log_id.index..).take(piece.entries.len())));
            }
        }
    }
}
