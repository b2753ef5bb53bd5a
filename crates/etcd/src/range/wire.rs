//! Writes keys into a range response in their wire format. A row has that format already, so its fields are copied
//! instead of being decoded and encoded again.

use std::io;

use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, length_delimiter_len};

use crate::rows::damaged;
use crate::versions::KeyRow;

/// Field numbers in `RangeResponse`, `KeyValue` and `KeyMetadata`. Each of the first three has a tag of one byte.
const KVS: u32 = 2;
const KEY: u32 = 1;
const VALUE: u32 = 5;
const LEASE: u32 = 6;
const VALUE_ROW: u32 = 20;
const VALUE_BYTES: u32 = 21;

/// A key as a response has it.
pub(crate) struct WireKey<'a> {
    row: KeyRow<'a>,
    /// The encoded fields of `KeyValue`, by their number. Those that the row does not have are empty.
    fields: [&'a [u8]; LEASE as usize + 1],
    /// The number of the value's own row, or 0, and that value's size.
    value_row: u64,
    value_bytes: usize,
}

impl<'a> WireKey<'a> {
    pub(crate) fn new(row: KeyRow<'a>, keys_only: bool) -> io::Result<Self> {
        let mut key = Self {
            row,
            fields: Default::default(),
            value_row: 0,
            value_bytes: 0,
        };
        key.split(row.row())
            .map_err(|error| damaged(&format!("cannot read a record: {error}")))?;
        if keys_only {
            (key.fields[VALUE as usize], key.value_row) = (&[], 0);
        }
        Ok(key)
    }

    fn split(&mut self, mut rest: &'a [u8]) -> Result<(), DecodeError> {
        while !rest.is_empty() {
            let field = rest;
            match encoding::decode_key(&mut rest)? {
                (VALUE_ROW, _) => self.value_row = encoding::decode_varint(&mut rest)?,
                (VALUE_BYTES, _) => self.value_bytes = encoding::decode_varint(&mut rest)? as usize,
                (number, kind) => {
                    encoding::skip_field(kind, number, &mut rest, DecodeContext::default())?;
                    if (KEY + 1..=LEASE).contains(&number) {
                        self.fields[number as usize] = &field[..field.len() - rest.len()];
                    }
                }
            }
        }
        Ok(())
    }

    /// The size of the `KeyValue`. It reads no other row.
    pub(crate) fn encoded_len(&self) -> usize {
        let copied: usize = self.fields.iter().map(|field| field.len()).sum();
        let value = match self.value_row {
            0 => 0,
            _ => field_len(self.value_bytes),
        };
        (field_len(self.row.key.len()) + copied).saturating_add(value)
    }

    /// The size that [`write`](Self::write) adds.
    pub(super) fn written_len(&self) -> usize {
        field_len(self.encoded_len())
    }

    /// Appends the key to an encoded `RangeResponse`.
    pub(super) fn write(&self, response: &mut Vec<u8>) -> io::Result<()> {
        begin_field(KVS, self.encoded_len(), response);
        begin_field(KEY, self.row.key.len(), response);
        response.extend_from_slice(self.row.key);
        for (number, field) in (0..).zip(self.fields) {
            response.extend_from_slice(field);
            if number == VALUE && self.value_row != 0 {
                let value = self.row.separate_value(self.value_row, self.value_bytes)?;
                begin_field(VALUE, value.len(), response);
                response.extend_from_slice(&value);
            }
        }
        Ok(())
    }
}

fn field_len(bytes: usize) -> usize {
    bytes.saturating_add(1 + length_delimiter_len(bytes))
}

fn begin_field(number: u32, bytes: usize, message: &mut Vec<u8>) {
    encoding::encode_key(number, WireType::LengthDelimited, message);
    encoding::encode_varint(bytes as u64, message);
}
