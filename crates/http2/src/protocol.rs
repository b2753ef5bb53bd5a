//! The connection state machine, without I/O: it consumes bytes and produces requests and frames.
//!
//! Invariants: the memory and output that a client can cause are bounded; every header block is decoded, even if its
//! stream is reset; a stream is removed once both sides have closed it.

mod receive;
mod request;
mod send;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

use crate::allowance::Allowance;
use crate::body::BodyError;
use crate::frame::{PAYLOAD_BYTES, STREAM_MAX, WINDOW_BYTES, flag, kind, setting};
use crate::hpack::{Decoder, Encoder};
use crate::link::Link;
use crate::output::Output;
use crate::reason::Reason;
use crate::settings::Settings;
use crate::stream::{Arrived, Rest, Stream};

/// Streams that are remembered after their end. What was on its way to them is no mistake.
const ENDED_MAX: usize = 256;
/// Room that a connection's lists keep after a burst of calls. There may be thousands of connections.
pub(crate) const KEPT_CALLS_MAX: usize = 8;
/// The answer to this ping shows that the client knows of the connection's end.
const LAST_PING: &[u8; 8] = b"the end?";
/// Any other ping asks for a sign of life.
const PING: &[u8; 8] = b"go ahead";

/// How far the end of a connection has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    No,
    /// The client was told. Calls that it made before it knew are still served.
    Told,
    /// It makes no more calls.
    Known,
}

/// A stream that has ended.
#[derive(Clone, Copy, Debug)]
struct Ended {
    stream: u32,
    /// It was reset here, perhaps before the client had sent all.
    was_reset: bool,
}

/// Headers that go on in the next frame.
#[derive(Debug)]
struct OpenBlock {
    stream: u32,
    ends_stream: bool,
    bytes: Vec<u8>,
}

/// One connection's state.
#[derive(Debug)]
pub(crate) struct Protocol {
    settings: Settings,
    link: Arc<Link>,
    /// What waits to be written.
    pub(crate) output: Output,
    /// Requests that came since the last turn.
    pub(crate) arrived: Vec<Arrived>,
    streams: HashMap<u32, Stream>,
    ended: VecDeque<Ended>,
    /// The highest stream that the client has begun.
    last_stream: u32,
    block: Option<OpenBlock>,
    decoder: Decoder,
    encoder: Encoder,
    /// Holds a block while it is written.
    scratch: Vec<u8>,
    /// SETTINGS are the client's first frame.
    is_greeted: bool,
    /// Bytes that the client may send.
    window_in: i64,
    /// Bytes that the client takes.
    window_out: i64,
    /// The same for each new stream.
    call_window_out: u32,
    /// Longest payload that the client takes.
    frame_bytes: usize,
    /// Streams with something to send, the next one first.
    sending: VecDeque<u32>,
    /// Those with data for which the connection has no room.
    held: VecDeque<u32>,
    idle_frames: Allowance,
    given_up: Allowance,
    closing: Closing,
}

impl Protocol {
    /// The server's side after the client's preface. The settings are [bounded](Settings::bounded).
    pub(crate) fn new(settings: Settings, link: Arc<Link>, now: Instant) -> Self {
        let mut own = Self {
            link,
            output: Output::default(),
            arrived: Vec::new(),
            streams: HashMap::new(),
            ended: VecDeque::new(),
            last_stream: 0,
            block: None,
            decoder: Decoder::new(),
            encoder: Encoder::new(),
            scratch: Vec::new(),
            is_greeted: false,
            window_in: i64::from(settings.window_bytes),
            window_out: i64::from(WINDOW_BYTES),
            call_window_out: WINDOW_BYTES,
            frame_bytes: as_size(PAYLOAD_BYTES),
            sending: VecDeque::new(),
            held: VecDeque::new(),
            idle_frames: Allowance::new(settings.idle_frames_max, now),
            given_up: Allowance::new(settings.given_up_max, now),
            closing: Closing::No,
            settings,
        };
        own.greet();
        own
    }

    fn greet(&mut self) {
        let settings = [
            (setting::MAX_CONCURRENT_STREAMS, self.settings.calls_max),
            (
                setting::INITIAL_WINDOW_SIZE,
                self.settings.call_window_bytes,
            ),
            (setting::MAX_FRAME_SIZE, self.settings.frame_bytes_max),
            (
                setting::MAX_HEADER_LIST_SIZE,
                self.settings.headers_bytes_max,
            ),
        ];
        let payload = settings.map(|(number, value)| {
            let ([n0, n1], [v0, v1, v2, v3]) = (number.to_be_bytes(), value.to_be_bytes());
            [n0, n1, v0, v1, v2, v3]
        });
        self.output
            .put_frame(kind::SETTINGS, 0, 0, payload.as_flattened());
        let more = self.settings.window_bytes - WINDOW_BYTES;
        if more > 0 {
            self.output
                .put_frame(kind::WINDOW_UPDATE, 0, 0, &more.to_be_bytes());
        }
    }

    /// Whether calls are open.
    pub(crate) fn has_calls(&self) -> bool {
        !self.streams.is_empty()
    }

    /// Gives back the memory that a burst of calls took.
    pub(crate) fn shrink(&mut self) {
        let room = self.streams.len().saturating_mul(4);
        self.streams.shrink_to(room.max(KEPT_CALLS_MAX));
    }

    /// Asks the client for a sign of life.
    pub(crate) fn ping(&mut self) {
        self.output.put_frame(kind::PING, 0, 0, PING);
    }

    /// Tells the client to make no more calls here. Those that it has made are still served.
    pub(crate) fn begin_end(&mut self) {
        if self.closing == Closing::No {
            self.closing = Closing::Told;
            self.go_away(STREAM_MAX, Reason::NO_ERROR, "");
            self.output.put_frame(kind::PING, 0, 0, LAST_PING);
        }
    }

    /// Whether a connection that was to end has nothing more to do.
    pub(crate) fn is_done(&self) -> bool {
        self.closing == Closing::Known && !self.has_calls()
    }

    /// Tells the client why the connection ends.
    pub(crate) fn end(&mut self, reason: Reason, why: &str) {
        self.go_away(self.last_stream, reason, why);
        self.leave();
    }

    /// Ends all calls.
    pub(crate) fn leave(&mut self) {
        for (_, stream) in self.streams.drain() {
            stream.break_off(BodyError::Disconnected);
        }
    }

    fn go_away(&mut self, last_stream: u32, reason: Reason, why: &str) {
        let payload = [
            &last_stream.to_be_bytes(),
            &reason.0.to_be_bytes(),
            why.as_bytes(),
        ];
        self.output.put_frame(kind::GOAWAY, 0, 0, &payload.concat());
    }

    /// Ends a stream at once, whether or not it is known.
    pub(crate) fn reset(&mut self, stream: u32, reason: Reason) {
        self.output
            .put_frame(kind::RST_STREAM, 0, stream, &reason.0.to_be_bytes());
        self.forget(stream, true, BodyError::GivenUp(reason));
    }

    /// Removes a stream from the table.
    fn forget(&mut self, stream: u32, was_reset: bool, why: BodyError) -> Option<Stream> {
        if self.ended.len() >= ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(Ended { stream, was_reset });
        let known = self.streams.remove(&stream);
        if let Some(known) = &known {
            known.break_off(why);
            if let Rest::Arrived(at) = known.rest
                && let Some(arrived) = self.arrived.get_mut(at)
            {
                arrived.is_given_up = true;
            }
        }
        known
    }

    /// Lets the client send more, once it is worth a frame.
    pub(crate) fn widen(&mut self) {
        while let Some(read) = self.link.take_read() {
            self.window_in += i64::try_from(read).unwrap_or(i64::MAX);
            self.put_window(0, read);
            self.link.note_window(self.window_in);
        }
    }

    fn put_window(&mut self, stream: u32, more: usize) {
        let more = u32::try_from(more).unwrap_or(STREAM_MAX).min(STREAM_MAX);
        self.output
            .put_frame(kind::WINDOW_UPDATE, 0, stream, &more.to_be_bytes());
    }
}

/// Whoever still reads a request learns that no more of it comes, also when the connection is dropped.
impl Drop for Protocol {
    fn drop(&mut self) {
        self.leave();
    }
}

/// The flag that a frame ends its stream, if it does.
fn end_flag(is_last: bool) -> u8 {
    if is_last { flag::END_STREAM } else { 0 }
}

fn as_size(bytes: u32) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
