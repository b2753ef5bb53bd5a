//! Watch responses. An event is encoded once, and every response that contains it shares those bytes.
//!
//! Invariant: the encoding matches etcd's messages byte for byte, so the part that all watches share must come last.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

use crate::api::WatchResponse;
use crate::pb::mvccpb::Event;
use crate::pb::mvccpb::event::EventType;

/// Number of `KeyValue.key`, its first field.
const KEY: u32 = 1;
/// Number of `Event.prev_kv`, its last field.
const PREVIOUS: u32 = 3;
/// Number of `WatchResponse.events`, its last field.
const EVENTS: u32 = 11;

/// An encoded event, with all that watches choose by. Copies share its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedEvent {
    /// Where the key is in `bytes`.
    key: Range<usize>,
    revision: i64,
    is_delete: bool,
    bytes: Bytes,
    /// Where `bytes` goes on with the key as it was before.
    previous_at: usize,
}

impl EncodedEvent {
    /// Encodes an event. The result keeps nothing else in memory, whatever the event's key and value are parts of.
    pub fn new(event: &Event) -> Self {
        let previous = event.prev_kv.as_ref();
        let previous = previous.map_or(0, |kv| encoding::message::encoded_len(PREVIOUS, kv));
        let bytes = event.encode_to_vec();
        let kv = event.kv.as_ref();
        // The key is the first field of `kv`, which is the last field before `prev_kv`.
        let previous_at = bytes.len() - previous;
        let key = kv.filter(|kv| !kv.key.is_empty()).map_or(0..0, |kv| {
            let start = previous_at - kv.encoded_len();
            let end = start + encoding::bytes::encoded_len(KEY, &kv.key);
            end - kv.key.len()..end
        });
        Self {
            key,
            revision: kv.map_or(0, |kv| kv.mod_revision),
            is_delete: event.r#type == i32::from(EventType::Delete),
            previous_at,
            bytes: bytes.into(),
        }
    }

    /// The changed key.
    pub fn key(&self) -> &[u8] {
        &self.bytes[self.key.clone()]
    }

    /// The revision that changed it.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Whether the key was deleted, not put.
    pub fn is_delete(&self) -> bool {
        self.is_delete
    }

    /// The encoded event for a watch, which wants the key as it was before or does not.
    pub fn told(&self, with_previous: bool) -> Bytes {
        if with_previous {
            self.bytes.clone()
        } else {
            self.bytes.slice(..self.previous_at)
        }
    }
}

/// An answer to a watch. Its encoded form is that of a [`WatchResponse`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchAnswer {
    /// The answer without its events. When an answer is decoded, its events are here, too.
    pub head: WatchResponse,
    /// The events, each [encoded](EncodedEvent::told).
    pub events: Vec<Bytes>,
}

impl WatchAnswer {
    /// The answer with all its events decoded.
    ///
    /// # Errors
    /// An event is none.
    pub fn into_response(self) -> Result<WatchResponse, DecodeError> {
        let mut response = self.head;
        for event in self.events {
            response.events.push(Event::decode(event)?);
        }
        Ok(response)
    }
}

impl From<WatchResponse> for WatchAnswer {
    fn from(head: WatchResponse) -> Self {
        let events = Vec::new();
        Self { head, events }
    }
}

impl Message for WatchAnswer {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.head.encode_raw(buffer);
        encoding::bytes::encode_repeated(EVENTS, &self.events, buffer);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.head.merge_field(tag, wire_type, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.head.encoded_len() + encoding::bytes::encoded_len_repeated(EVENTS, &self.events)
    }

    fn clear(&mut self) {
        self.head.clear();
        self.events.clear();
    }
}
