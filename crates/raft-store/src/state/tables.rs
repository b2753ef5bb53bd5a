//! Key layout of the state database: a one-byte table prefix, then the key.
//!
//! Invariant: the state machine sees only its own rows, without the prefix.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

use super::{AppliedState, Position};
use crate::codec::{self, CodecError, proto};
use crate::engine::{BatchOp, EachRow, ReadView};
use crate::machine::RowChange;
use crate::row_checksum::{add_checksum, verify_checksum};

const MACHINE: u8 = b'r';
const AFTER_MACHINE: u8 = b'r' + 1;
const META: &[u8] = b"mapplied";

pub(crate) fn machine_key(key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(key.len() + 1);
    full.push(MACHINE);
    full.extend_from_slice(key);
    full
}

/// Like [`machine_key`]. It allocates nothing if the key has a spare byte.
fn into_machine_key(mut key: Vec<u8>) -> Vec<u8> {
    key.reserve_exact(1);
    key.insert(0, MACHINE);
    key
}

/// What sets or removes a row; nothing for a copied one, whose value is to be read first.
pub(crate) fn write_of(row: RowChange) -> Option<BatchOp> {
    Some(match row {
        RowChange::Copy { .. } => return None,
        RowChange::Put { key, value } => BatchOp::Put {
            key: into_machine_key(key),
            value,
        },
        RowChange::Delete { key } => BatchOp::Delete {
            key: into_machine_key(key),
        },
        RowChange::DeleteRange { from, to } => BatchOp::DeleteRange {
            from: machine_key(&from),
            to: machine_key(&to),
        },
    })
}

pub(crate) fn put_applied(applied: &AppliedState) -> proto::StateMeta {
    proto::StateMeta {
        applied: codec::put_opt_id(&applied.log_id),
        membership: Some(codec::put_stored_membership(&applied.membership)),
        digest: Bytes::copy_from_slice(&applied.digest),
    }
}

pub(crate) fn get_applied(meta: proto::StateMeta) -> io::Result<AppliedState> {
    Ok(AppliedState {
        log_id: codec::get_opt_id(meta.applied),
        membership: codec::get_stored_membership(meta.membership)?,
        digest: meta
            .digest
            .as_ref()
            .try_into()
            .map_err(|_| CodecError::Missing("the state's digest"))?,
    })
}

pub(crate) fn write_applied(applied: &Position) -> BatchOp {
    BatchOp::Put {
        key: META.to_vec(),
        value: add_checksum(META, &applied.encode()),
    }
}

/// Where the state of `view` stands; a new database stands at the default.
pub(crate) fn read_applied(view: &dyn ReadView) -> io::Result<AppliedState> {
    let Some(bytes) = view.get(META)? else {
        return Ok(AppliedState::default());
    };
    get_applied(proto::StateMeta::decode(verify_checksum(META, &bytes)?).map_err(CodecError::from)?)
}

/// A view of the machine's rows.
pub(crate) struct MachineView<'a>(pub(crate) &'a dyn ReadView);

impl ReadView for MachineView<'_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.get(&machine_key(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        let (from, to) = machine_range(from, to);
        self.0.scan(&from, &to, &mut bare(each))
    }

    fn scan_uncached(&self, from: &[u8], to: &[u8], each: EachRow<'_>) -> io::Result<()> {
        let (from, to) = machine_range(from, to);
        self.0.scan_uncached(&from, &to, &mut bare(each))
    }
}

fn machine_range(from: &[u8], to: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let end = if to.is_empty() {
        vec![AFTER_MACHINE]
    } else {
        machine_key(to)
    };
    (machine_key(from), end)
}

/// Passes rows on without their table byte.
fn bare(each: EachRow<'_>) -> impl FnMut(&[u8], &[u8]) -> ControlFlow<()> {
    |key, value| each(key.get(1..).unwrap_or_default(), value)
}
