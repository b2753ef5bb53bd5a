//! Identifies the stream messages that a segment's positions refer to.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};

use crate::pb;
use crate::time::Ts;

/// A segment's start and DML positions without their timestamps, packed into one allocation.
///
/// Both usually end with the same long consumer group name, which is kept once. The layout is: the length of the start
/// position, the length of the shared suffix, the start position, and the DML position without that suffix.
///
/// ```
/// use quorate_meta::{Ts, model::StreamPositions, pb};
/// let position = pb::Position {
///     channel: "ch".into(),
///     msg_id: vec![1, 2].into(),
///     ts: 7,
///     ..Default::default()
/// };
/// let mut positions = StreamPositions::default();
/// positions.set_dml(&position, "ch");
/// assert_eq!(positions.dml(Ts(7), "ch"), position);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPositions(Box<[u8]>);

impl StreamPositions {
    /// Replaces the start position. `channel` is the segment's.
    pub fn set_start(&mut self, position: &pb::Position, channel: &str) {
        let (_, dml) = self.to_stored();
        *self = Self::from_stored(&encode(position, channel), &dml);
    }

    /// Replaces the DML position.
    pub fn set_dml(&mut self, position: &pb::Position, channel: &str) {
        let (start, ..) = self.parts();
        *self = Self::from_stored(start, &encode(position, channel));
    }

    /// The start position. Its message ID is empty if none was set.
    pub fn start(&self, ts: Ts, channel: &str) -> pb::Position {
        decode(self.parts().0, ts, channel)
    }

    /// The DML position. Its message ID is empty if none was set.
    pub fn dml(&self, ts: Ts, channel: &str) -> pb::Position {
        let (_, own, shared) = self.parts();
        decode(&[own, shared].concat(), ts, channel)
    }

    pub(super) fn from_stored(start: &[u8], dml: &[u8]) -> Self {
        if start.is_empty() && dml.is_empty() {
            return Self::default();
        }
        let pairs = start.iter().rev().zip(dml.iter().rev());
        let shared = pairs.take_while(|(left, right)| left == right).count();
        let mut lengths = Vec::new();
        encode_varint(start.len() as u64, &mut lengths);
        encode_varint(shared as u64, &mut lengths);
        let parts = [&lengths, start, &dml[..dml.len() - shared]];
        Self(parts.concat().into())
    }

    /// The start and DML positions as a segment's row has them.
    pub(super) fn to_stored(&self) -> (Bytes, Bytes) {
        let (start, own, shared) = self.parts();
        (Bytes::copy_from_slice(start), [own, shared].concat().into())
    }

    /// The start position, and the two parts of the DML position.
    fn parts(&self) -> (&[u8], &[u8], &[u8]) {
        let mut bytes = &*self.0;
        // Only the empty value lacks the lengths.
        let mut length = || decode_varint(&mut bytes).map_or(0, |length| length as usize);
        let (start_len, shared) = (length(), length());
        let (start, own) = bytes.split_at(start_len);
        (start, own, &start[start_len - shared..])
    }
}

fn encode(position: &pb::Position, channel: &str) -> Vec<u8> {
    let rest = pb::Position {
        // The channel is nearly always that of the segment, which need not be stored again.
        channel: Some(&position.channel)
            .filter(|own| *own != channel)
            .cloned()
            .unwrap_or_default(),
        ts: 0,
        ..position.clone()
    };
    rest.encode_to_vec()
}

fn decode(bytes: &[u8], ts: Ts, channel: &str) -> pb::Position {
    // `encode` has written these bytes.
    let mut position = pb::Position::decode(bytes).unwrap_or_default();
    position.ts = ts.0;
    if position.channel.is_empty() {
        channel.clone_into(&mut position.channel);
    }
    position
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn position() -> impl Strategy<Value = pb::Position> {
        let id = prop::collection::vec(0..2_u8, 0..3);
        ("ch|other", id, "(g{150})?").prop_map(|(channel, id, msg_group)| pb::Position {
            channel,
            msg_id: id.into(),
            msg_group,
            ts: 7,
        })
    }

    proptest! {
        #[test]
        fn each_position_is_kept_in_any_order_and_in_the_stored_form(start in position(), dml in position()) {
            let (mut first, mut second) = (StreamPositions::default(), StreamPositions::default());
            first.set_start(&start, "ch");
            first.set_dml(&dml, "ch");
            second.set_dml(&dml, "ch");
            second.set_start(&start, "ch");
            prop_assert_eq!(&first, &second);
            let stored = first.to_stored();
            prop_assert_eq!(&stored, &(encode(&start, "ch").into(), encode(&dml, "ch").into()));
            prop_assert_eq!(StreamPositions::from_stored(&stored.0, &stored.1), second);
            prop_assert_eq!((first.start(Ts(7), "ch"), first.dml(Ts(7), "ch")), (start, dml));
        }
    }
}
