//! Turns responses into frames, subject to flow control.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};

use super::{Protocol, end_flag};
use crate::body::BodyError;
use crate::fast_path::FastResponse;
use crate::frame::{flag, kind};
use crate::link::Part;
use crate::reason::Reason;
use crate::stream::{Rest, Running, Stream, Unsent};

/// No more data is framed while so many bytes wait to be written. What comes meanwhile is not behind them then.
const AHEAD_BYTES: usize = 256 << 10;
/// Frames without use that a client may send for each frame of data that it gets: it widens two windows, and asks how
/// long that took.
const DATA_WORTH: u32 = 4;

impl Protocol {
    /// The service reads the rest of this request from now on, and answers in a task.
    pub(crate) fn attach(&mut self, id: u32, rest: Rest, running: Option<Running>) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.rest = rest;
            stream.running = running;
        }
    }

    /// Takes a part of an answer. Returns a request that is for the service after all.
    pub(crate) fn send(&mut self, id: u32, part: Part) -> Option<Request<Bytes>> {
        // It may have been given up.
        let stream = self.streams.get_mut(&id)?;
        match part {
            Part::Head {
                status,
                headers,
                is_last,
            } => self.put_answer(id, status, &headers, is_last),
            Part::Data { bytes, is_last } => self.queue(id, Unsent::Data { bytes, is_last }),
            Part::Trailers(trailers) => self.queue(id, Unsent::Trailers(Arc::new(trailers))),
            Part::Whole(answer) => self.put_whole(id, answer),
            Part::Reset(reason) => self.reset(id, reason),
            Part::Read(bytes) => {
                if !stream.has_ended {
                    stream.window_in += i64::try_from(bytes).unwrap_or(0);
                    self.put_window(id, bytes);
                }
            }
            Part::PassOn(request) => return Some(*request),
        }
        None
    }

    fn put_whole(&mut self, id: u32, answer: FastResponse) {
        let (status, headers) = &*answer.head;
        self.put_answer(id, *status, headers, answer.rest.is_none());
        if let Some((bytes, trailers)) = answer.rest {
            let is_last = false;
            self.queue(id, Unsent::Data { bytes, is_last });
            self.queue(id, Unsent::Trailers(trailers));
        }
    }

    /// Answers a request that the service does not get.
    pub(super) fn refuse(&mut self, id: u32, has_ended: bool, status: StatusCode) {
        self.put_headers(id, Some(status), &HeaderMap::new(), true);
        match has_ended {
            true => drop(self.forget(id, false, BodyError::Disconnected)),
            false => self.reset(id, Reason::NO_ERROR),
        }
    }

    fn put_answer(&mut self, id: u32, status: StatusCode, headers: &HeaderMap, is_last: bool) {
        let mut is_last = is_last;
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_answered = true;
            is_last |= stream.is_bare;
        }
        self.put_headers(id, Some(status), headers, is_last);
        if is_last {
            self.end_answer(id);
        }
    }

    fn put_headers(
        &mut self,
        id: u32,
        status: Option<StatusCode>,
        headers: &HeaderMap,
        is_last: bool,
    ) {
        let mut block = std::mem::take(&mut self.scratch);
        block.clear();
        self.encoder.encode(status, headers, &mut block);
        let (first, mut rest) = block.split_at(block.len().min(self.frame_bytes));
        let whole = |rest: &[u8]| {
            if rest.is_empty() {
                flag::END_HEADERS
            } else {
                0
            }
        };
        let flags = end_flag(is_last) | whole(rest);
        self.output.put_frame(kind::HEADERS, flags, id, first);
        while !rest.is_empty() {
            let (next, later) = rest.split_at(rest.len().min(self.frame_bytes));
            self.output
                .put_frame(kind::CONTINUATION, whole(later), id, next);
            rest = later;
        }
        self.scratch = block;
    }

    /// Sends a part at once if it can go, and otherwise in its turn.
    fn queue(&mut self, id: u32, part: Unsent) {
        let can_write = self.output.len() < AHEAD_BYTES;
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        let is_next = can_write && stream.unsent.is_empty();
        let room = room(stream, self.window_out, self.frame_bytes);
        let part = match part {
            Unsent::Trailers(trailers) if is_next => return self.put_trailers(id, &trailers),
            Unsent::Data { bytes, is_last } if is_next && bytes.len() <= room => {
                return self.put_data(id, bytes, is_last);
            }
            part => part,
        };
        stream.unsent.push_back(part);
        if !stream.is_listed {
            stream.is_listed = true;
            self.sending.push_back(id);
        }
    }

    /// Frames what the client takes, one frame of each call in turn.
    pub(crate) fn fill(&mut self) {
        while self.output.len() < AHEAD_BYTES
            && let Some(id) = self.sending.pop_front()
        {
            let Some(stream) = self.streams.get_mut(&id) else {
                continue;
            };
            stream.is_listed = false;
            let room = room(stream, self.window_out, self.frame_bytes);
            let Some(next) = stream.unsent.front_mut() else {
                continue;
            };
            let (bytes, ends) = match next {
                Unsent::Data { bytes, is_last } => (bytes, *is_last),
                Unsent::Trailers(trailers) => {
                    let trailers = trailers.clone();
                    self.put_trailers(id, &trailers);
                    continue;
                }
            };
            if room == 0 && !bytes.is_empty() {
                if self.window_out <= 0 {
                    // The others go on: their ends need no room.
                    stream.is_listed = true;
                    self.hold(id);
                }
                // Otherwise the client widens the call's window when it is ready.
                continue;
            }
            let piece = bytes.split_to(bytes.len().min(room));
            let is_whole = bytes.is_empty();
            if is_whole {
                stream.unsent.pop_front();
            }
            if !stream.unsent.is_empty() {
                stream.is_listed = true;
                self.sending.push_back(id);
            }
            self.put_data(id, piece, is_whole && ends);
        }
    }

    /// Sets a call aside until the connection has room for data.
    fn hold(&mut self, id: u32) {
        if self.held.len() > 2 * self.streams.len() {
            // Most of them have ended.
            let streams = &self.streams;
            self.held.retain(|id| streams.contains_key(id));
        }
        self.held.push_back(id);
    }

    /// Lets the calls go on that waited for the connection to have room, before all others.
    pub(super) fn release_held(&mut self) {
        if !self.held.is_empty() {
            self.held.append(&mut self.sending);
            std::mem::swap(&mut self.held, &mut self.sending);
        }
    }

    /// Writes data for which there is room.
    fn put_data(&mut self, id: u32, bytes: Bytes, is_last: bool) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        let sent = i64::try_from(bytes.len()).unwrap_or(i64::MAX);
        stream.window_out -= sent;
        self.window_out -= sent;
        if let Some(running) = &stream.running {
            running.room.leave(bytes.len());
        }
        if !bytes.is_empty() || is_last {
            self.output
                .put_long(kind::DATA, end_flag(is_last), id, bytes);
            self.idle_frames.give_back(DATA_WORTH);
        }
        if is_last {
            self.end_answer(id);
        }
    }

    fn put_trailers(&mut self, id: u32, trailers: &HeaderMap) {
        self.put_headers(id, None, trailers, true);
        self.end_answer(id);
    }

    /// The answer has left whole. The client need not send the rest of its request.
    fn end_answer(&mut self, id: u32) {
        let has_ended = self.streams.get(&id).is_none_or(|stream| stream.has_ended);
        match has_ended {
            true => drop(self.forget(id, false, BodyError::Disconnected)),
            false => self.reset(id, Reason::NO_ERROR),
        }
    }
}

/// Bytes of data that the client takes in the next frame of this call.
fn room(stream: &Stream, connection: i64, frame_bytes: usize) -> usize {
    let window = stream.window_out.min(connection);
    usize::try_from(window).unwrap_or(0).min(frame_bytes)
}
