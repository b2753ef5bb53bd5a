//! The queue from a connection's request tasks to its I/O task.
//!
//! Request tasks only append. The first entry wakes the I/O task, which drains the queue.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use futures::task::AtomicWaker;
use http::{HeaderMap, Request, StatusCode};
use parking_lot::Mutex;

use crate::fast_path::FastResponse;
use crate::reason::Reason;

/// Something of a call for its connection.
#[derive(Debug)]
pub(crate) enum Part {
    /// The head of the answer. Nothing follows the last part.
    Head {
        status: StatusCode,
        headers: HeaderMap,
        is_last: bool,
    },
    Data {
        bytes: Bytes,
        is_last: bool,
    },
    /// The last part, too.
    Trailers(HeaderMap),
    /// All of an answer.
    Whole(FastResponse),
    /// There is no answer, or no more of it.
    Reset(Reason),
    /// The service has read so many bytes of the request.
    Read(usize),
    /// The service is to answer after all.
    PassOn(Box<Request<Bytes>>),
}

/// Shared by a connection and its calls.
#[derive(Debug)]
pub(crate) struct Link {
    parts: Mutex<Parts>,
    connection: AtomicWaker,
    /// Bytes of requests that were read and that the client has not been told of.
    read: AtomicUsize,
    /// It is told of so many at a time.
    told_bytes: AtomicUsize,
    told_bytes_max: usize,
}

#[derive(Debug, Default)]
struct Parts {
    waiting: Vec<(u32, Part)>,
    is_woken: bool,
}

impl Link {
    /// For a client that may send `window_bytes` ahead.
    pub(crate) fn new(window_bytes: usize) -> Self {
        Self {
            parts: Mutex::default(),
            connection: AtomicWaker::new(),
            read: AtomicUsize::new(0),
            told_bytes: AtomicUsize::new(window_bytes / 2),
            told_bytes_max: window_bytes / 2,
        }
    }

    /// Adds a part of the call on this stream, for when the connection is woken.
    pub(crate) fn add(&self, stream: u32, part: Part) {
        self.parts.lock().waiting.push((stream, part));
    }

    /// Has the connection take what was added.
    pub(crate) fn wake(&self) {
        let was_woken = std::mem::replace(&mut self.parts.lock().is_woken, true);
        if !was_woken {
            self.connection.wake();
        }
    }

    pub(crate) fn send(&self, stream: u32, part: Part) {
        self.add(stream, part);
        self.wake();
    }

    /// Notes that so many bytes of requests need no room any more.
    pub(crate) fn note_read(&self, bytes: usize) {
        let before = self.read.fetch_add(bytes, Ordering::SeqCst);
        let told_bytes = self.told_bytes.load(Ordering::SeqCst);
        if before < told_bytes && before + bytes >= told_bytes {
            self.wake();
        }
    }

    /// The connection's side: the client may send `left` bytes. The less that is, the sooner it is told of more. Requests
    /// that nobody reads would otherwise hold up all others. To be followed by [`take_read`](Self::take_read).
    pub(crate) fn note_window(&self, left: i64) {
        let left = usize::try_from(left).unwrap_or(0);
        let told_bytes = left.clamp(1, self.told_bytes_max);
        self.told_bytes.store(told_bytes, Ordering::SeqCst);
    }

    /// The connection's side: moves what waits into an empty list. Later parts wake this waker.
    pub(crate) fn take(&self, waker: &Waker, parts: &mut Vec<(u32, Part)>) {
        self.connection.register(waker);
        let mut own = self.parts.lock();
        own.is_woken = false;
        std::mem::swap(&mut own.waiting, parts);
    }

    /// Bytes that the client may send more, once they are worth a frame.
    pub(crate) fn take_read(&self) -> Option<usize> {
        let told_bytes = self.told_bytes.load(Ordering::SeqCst);
        let is_worth_it = self.read.load(Ordering::SeqCst) >= told_bytes;
        is_worth_it.then(|| self.read.swap(0, Ordering::SeqCst))
    }
}
