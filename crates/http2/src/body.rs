//! The request body that a service reads.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;

use crate::link::{Link, Part};
use crate::reason::Reason;

/// A buffer of this size does not grow any more, because that would copy its content.
const PIECE_BYTES: usize = 8 << 10;

/// Why a request has no end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The caller has given the call up.
    #[error("the client canceled the request ({0})")]
    GivenUp(Reason),
    /// The connection has ended.
    #[error("the client's connection closed")]
    Disconnected,
}

/// The body of a request.
#[derive(Debug)]
pub struct RequestBody(Kind);

#[derive(Debug)]
enum Kind {
    /// All of it is here.
    Whole(Whole),
    /// More may come.
    Coming(Reader),
}

/// What was read of a request when the call began, with all of it.
#[derive(Debug)]
struct Whole {
    bytes: Bytes,
    trailers: Option<HeaderMap>,
    /// Where the bytes count until they are read; none: they do not.
    link: Option<Arc<Link>>,
}

impl Whole {
    fn take(&mut self) -> Bytes {
        let bytes = std::mem::take(&mut self.bytes);
        if let Some(link) = &self.link {
            link.note_read(bytes.len());
        }
        bytes
    }
}

impl Drop for Whole {
    fn drop(&mut self) {
        self.take();
    }
}

#[derive(Debug)]
struct Reader {
    incoming: Arc<Incoming>,
    link: Arc<Link>,
    stream: u32,
    length: Option<u64>,
}

impl RequestBody {
    pub(crate) fn whole(
        bytes: Bytes,
        trailers: Option<HeaderMap>,
        link: Option<Arc<Link>>,
    ) -> Self {
        Self(Kind::Whole(Whole {
            bytes,
            trailers,
            link,
        }))
    }

    /// `length` is how many bytes will come, if that is known.
    pub(crate) fn coming(
        incoming: Arc<Incoming>,
        link: Arc<Link>,
        stream: u32,
        length: Option<u64>,
    ) -> Self {
        Self(Kind::Coming(Reader {
            incoming,
            link,
            stream,
            length,
        }))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.0 {
            Kind::Whole(whole) => {
                let bytes = whole.take();
                if !bytes.is_empty() {
                    return Poll::Ready(Some(Ok(Frame::data(bytes))));
                }
                Poll::Ready(whole.trailers.take().map(|last| Ok(Frame::trailers(last))))
            }
            Kind::Coming(reader) => reader.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Whole(whole) => whole.bytes.is_empty() && whole.trailers.is_none(),
            Kind::Coming(reader) => reader.incoming.is_read(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Whole(whole) => SizeHint::with_exact(whole.bytes.len() as u64),
            Kind::Coming(reader) => reader
                .length
                .map_or_else(SizeHint::new, SizeHint::with_exact),
        }
    }
}

/// What has come of a request, and was not read yet.
#[derive(Debug)]
pub(crate) struct Incoming {
    state: Mutex<State>,
    /// The client is told of so many bytes at a time that it may send more.
    told_bytes: usize,
}

#[derive(Debug, Default)]
struct State {
    /// Pieces that are full, before `data`.
    pieces: VecDeque<Bytes>,
    data: BytesMut,
    end: Option<End>,
    reader: Option<Waker>,
    /// Bytes that were read and that the client was not told of.
    read: usize,
    /// Nobody reads any more.
    is_dropped: bool,
}

impl State {
    fn next_piece(&mut self) -> Option<Bytes> {
        let full = self.pieces.pop_front();
        full.or_else(|| (!self.data.is_empty()).then(|| self.data.split().freeze()))
    }
}

#[derive(Debug)]
enum End {
    Trailers(HeaderMap),
    Broken(BodyError),
    /// Nothing is left to be read.
    Reached,
}

impl Incoming {
    /// What came before the call began. The client may send `window_bytes` ahead.
    pub(crate) fn new(data: BytesMut, window_bytes: usize) -> Self {
        let state = State {
            data,
            ..State::default()
        };
        Self {
            state: Mutex::new(state),
            told_bytes: window_bytes / 2,
        }
    }

    /// Adds more of the request. Returns false if nobody reads it.
    pub(crate) fn add(&self, bytes: &[u8]) -> bool {
        let mut state = self.state.lock();
        if !state.is_dropped {
            let room = state.data.capacity() - state.data.len();
            if room < bytes.len() && state.data.len() >= PIECE_BYTES {
                let piece = std::mem::take(&mut state.data).freeze();
                state.pieces.push_back(piece);
            }
            state.data.extend_from_slice(bytes);
        }
        let reader = state.reader.take();
        let is_read = !state.is_dropped;
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
        is_read
    }

    /// Nothing more comes but these trailers.
    pub(crate) fn end(&self, trailers: Option<HeaderMap>) {
        self.end_with(trailers.map_or(End::Reached, End::Trailers));
    }

    /// Nothing more comes, and something is missing.
    pub(crate) fn break_off(&self, why: BodyError) {
        self.end_with(End::Broken(why));
    }

    fn end_with(&self, end: End) {
        let mut state = self.state.lock();
        if state.end.is_none() {
            state.end = Some(end);
        }
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    fn is_read(&self) -> bool {
        let state = self.state.lock();
        state.pieces.is_empty() && state.data.is_empty() && matches!(state.end, Some(End::Reached))
    }
}

impl Reader {
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut state = self.incoming.state.lock();
        if let Some(data) = state.next_piece() {
            state.read += data.len();
            // What has ended needs no more room.
            let is_told = state.end.is_none() && state.read >= self.incoming.told_bytes;
            let read = if is_told {
                std::mem::take(&mut state.read)
            } else {
                0
            };
            drop(state);
            if read > 0 {
                self.link.send(self.stream, Part::Read(read));
            }
            self.link.note_read(data.len());
            self.length = self
                .length
                .map(|left| left.saturating_sub(data.len() as u64));
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        match state.end.take() {
            None => {
                let is_known = state
                    .reader
                    .as_ref()
                    .is_some_and(|own| own.will_wake(cx.waker()));
                if !is_known {
                    state.reader = Some(cx.waker().clone());
                }
                Poll::Pending
            }
            Some(end) => {
                state.end = Some(End::Reached);
                Poll::Ready(match end {
                    End::Trailers(trailers) => Some(Ok(Frame::trailers(trailers))),
                    End::Broken(why) => Some(Err(why)),
                    End::Reached => None,
                })
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.incoming.state.lock();
        state.is_dropped = true;
        let pieces = std::mem::take(&mut state.pieces);
        let unread =
            std::mem::take(&mut state.data).len() + pieces.iter().map(Bytes::len).sum::<usize>();
        drop(state);
        self.link.note_read(unread);
    }
}
