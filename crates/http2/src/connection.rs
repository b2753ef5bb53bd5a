//! The I/O loop of a connection.
//!
//! Each iteration processes all received frames, starts the new requests, collects the responses that are ready, and
//! sends them in one write.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt;
use http::{Request, Response};
use http_body::Body;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use tower::Service;

use crate::alive::{Due, KeepAlive};
use crate::body::{Incoming, RequestBody};
use crate::call::{self, BoxError, Sender};
use crate::fast_path::{FastPath, FastRequest, Reply};
use crate::frame::PREFACE;
use crate::link::{Link, Part};
use crate::protocol::{KEPT_CALLS_MAX, Protocol};
use crate::reason::{Fault, Reason};
use crate::settings::Settings;
use crate::stream::{Arrived, Rest, Room, Running};

/// Room for what one read brings. It grows for longer frames.
const READ_BYTES: usize = 16 << 10;
/// It also doubles, up to this size, while reads fill it.
const READ_BYTES_MAX: usize = 256 << 10;
/// Reads and bytes in one turn. Other connections are next then.
const READS_MAX: usize = 16;
const TURN_BYTES: usize = 1 << 20;
/// While so much waits to be written, nothing more is read: what comes may cause still more.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;
/// How long a client has to read why the connection ends.
const PARTING: Duration = Duration::from_secs(1);

/// Why a connection has ended before the client closed it.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// It broke.
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    /// The client broke a rule, and was told.
    #[error("HTTP/2 protocol violation by the client ({0}): {1}")]
    Refused(Reason, &'static str),
    /// The client gave no sign of life.
    #[error("client keepalive timed out")]
    Silent,
}

/// Serves a connection until the client closes it, or until its calls have ended after `closing`. `fast_path` may take
/// whole requests; all others go to the service, each in a task of its own.
///
/// # Errors
/// The connection broke, or the client broke a rule or is gone.
pub async fn serve<I, S, B>(
    io: I,
    service: S,
    settings: Settings,
    fast_path: Option<Box<dyn FastPath>>,
    closing: impl Future<Output = ()>,
) -> Result<(), ConnectionError>
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Into<BoxError>,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<BoxError> + Send,
{
    let mut closing = pin!(closing.fuse());
    let now = Instant::now();
    let settings = settings.bounded();
    let link = Arc::new(Link::new(settings.window_bytes as usize));
    let mut connection = Connection {
        io,
        input: BytesMut::new(),
        has_preface: false,
        reads_later: false,
        alive: settings.keep_alive.map(|times| KeepAlive::new(times, now)),
        unsent_bytes_max: settings.unsent_bytes_max,
        call_window_bytes: settings.call_window_bytes as usize,
        offload: settings.offload.clone(),
        protocol: Protocol::new(settings, link.clone(), now),
        link,
        parts: Vec::new(),
        service,
        fast_path,
    };
    let end = poll_fn(|cx| {
        if closing.as_mut().poll(cx).is_ready() {
            connection.protocol.begin_end();
        }
        connection.poll(cx)
    });
    let end = end.await;
    match end {
        Err(ConnectionError::Refused(reason, why)) => connection.protocol.end(reason, why),
        // All calls have ended.
        Ok(End::Done) => {}
        Ok(End::Closed) | Err(_) => {
            connection.protocol.leave();
            return end.map(drop);
        }
    }
    // A client that does not read it has closed the connection, or is closed to.
    let _ = timeout(PARTING, connection.part()).await;
    end.map(drop)
}

/// How a connection ends in good order.
enum End {
    /// The client has closed it.
    Closed,
    /// It was to end, and has nothing more to do.
    Done,
}

struct Connection<I, S> {
    io: I,
    /// What has come of a frame that is not complete yet.
    input: BytesMut,
    has_preface: bool,
    /// Nothing was read, because too much waited to be written.
    reads_later: bool,
    alive: Option<KeepAlive>,
    offload: Option<(http::HeaderName, tokio::runtime::Handle)>,
    unsent_bytes_max: usize,
    call_window_bytes: usize,
    protocol: Protocol,
    link: Arc<Link>,
    /// Holds the parts of answers while they are taken.
    parts: Vec<(u32, Part)>,
    service: S,
    fast_path: Option<Box<dyn FastPath>>,
}

impl<I, S, B> Connection<I, S>
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Into<BoxError>,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<BoxError> + Send,
{
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<End, ConnectionError>> {
        if self.read(cx)?.is_ready() {
            return Poll::Ready(Ok(End::Closed));
        }
        self.begin_calls();
        loop {
            self.take_parts(cx);
            self.protocol.widen();
            self.protocol.fill();
            if let Some(alive) = &mut self.alive
                && let Poll::Ready(due) = alive.poll_due(cx)
            {
                match due {
                    Due::Ping => self.protocol.ping(),
                    Due::End => return Poll::Ready(Err(ConnectionError::Silent)),
                }
            }
            if self.protocol.output.is_empty() {
                break;
            }
            let before = self.protocol.output.len();
            let written = self
                .protocol
                .output
                .poll_write(Pin::new(&mut self.io), cx)?;
            if written.is_pending() {
                // Where there was no room, only the client's reading can have made it.
                if self.protocol.output.len() < before
                    && let Some(alive) = &mut self.alive
                {
                    alive.hear(Instant::now());
                }
                return Poll::Pending;
            }
        }
        self.protocol.shrink();
        if self.reads_later {
            cx.waker().wake_by_ref();
        }
        if Pin::new(&mut self.io).poll_flush(cx)?.is_pending() {
            return Poll::Pending;
        }
        match self.protocol.is_done() {
            true => Poll::Ready(Ok(End::Done)),
            false => Poll::Pending,
        }
    }

    /// Reads what has come, and handles it. Ready when the client has closed the connection.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<Poll<()>, ConnectionError> {
        self.reads_later = false;
        let (mut room, mut turn_bytes) = (READ_BYTES, 0);
        for _ in 0..READS_MAX {
            if self.protocol.output.len() > UNWRITTEN_BYTES_MAX {
                self.reads_later = true;
                return Ok(Poll::Pending);
            }

            if self.input.is_empty() || self.input.capacity() - self.input.len() < room / 4 {
                self.input.reserve(room);
            }
            let Poll::Ready(read) = pin!(self.io.read_buf(&mut self.input)).poll(cx) else {
                // Thousands of idle connections would each keep a buffer.
                if self.input.is_empty() {
                    self.input = BytesMut::new();
                }
                return Ok(Poll::Pending);
            };
            let read = read?;
            if read == 0 {
                return Ok(Poll::Ready(()));
            }
            if self.input.len() == self.input.capacity() {
                room = READ_BYTES_MAX.min(room * 2);
            }
            let now = Instant::now();
            if let Some(alive) = &mut self.alive {
                alive.hear(now);
            }
            self.take_input(now).map_err(refused)?;
            turn_bytes += read;
            if turn_bytes >= TURN_BYTES {
                break;
            }
        }
        cx.waker().wake_by_ref();
        Ok(Poll::Pending)
    }

    fn take_input(&mut self, now: Instant) -> Result<(), Fault> {
        if !self.has_preface {
            let begun = self.input.len().min(PREFACE.len());
            if self.input[..begun] != PREFACE[..begun] {
                return Err(Fault::protocol("invalid HTTP/2 connection preface"));
            }
            if begun < PREFACE.len() {
                return Ok(());
            }
            self.input.advance(begun);
            self.has_preface = true;
        }
        self.protocol.receive(&mut self.input, now)
    }

    fn begin_calls(&mut self) {
        for call in std::mem::take(&mut self.protocol.arrived) {
            if call.is_given_up {
                self.link.note_read(call.body.len());
            } else {
                self.begin(call);
            }
        }
    }

    fn begin(&mut self, call: Arrived) {
        let Arrived {
            stream,
            head,
            body,
            trailers,
            length,
            has_ended,
            ..
        } = call;
        if !has_ended {
            let incoming = Arc::new(Incoming::new(body, self.call_window_bytes));
            let link = self.link.clone();
            let body = RequestBody::coming(incoming.clone(), link, stream, length);
            return self.run(
                stream,
                Request::from_parts(head, body),
                Rest::Service(incoming),
            );
        }
        let bytes = body.len();
        let mut request = Request::from_parts(head, body.freeze());
        if trailers.is_none()
            && let Some(fast_path) = &mut self.fast_path
        {
            let reply = Reply::new(self.link.clone(), stream);
            match fast_path.take(FastRequest { request, reply }) {
                None => {
                    self.link.note_read(bytes);
                    return self.protocol.attach(stream, Rest::Nowhere, None);
                }
                Some(call) => {
                    call.reply.forgo();
                    request = call.request;
                }
            }
        }
        let link = Some(self.link.clone());
        let request = request.map(|body| RequestBody::whole(body, trailers, link));
        self.run(stream, request, Rest::Nowhere);
    }

    /// Has the service answer in a task.
    fn run(&mut self, stream: u32, request: Request<RequestBody>, rest: Rest) {
        let room = Arc::new(Room::new(self.unsent_bytes_max));
        let sender = Sender::new(self.link.clone(), room.clone(), stream);
        let offload = self.offload.as_ref();
        let offload = offload.filter(|(header, _)| request.headers().contains_key(header));
        let answer = call::answer(self.service.clone(), request, sender);
        let task = match offload {
            Some((_, runtime)) => runtime.spawn(answer),
            None => tokio::spawn(answer),
        };
        self.protocol
            .attach(stream, rest, Some(Running { task, room }));
    }

    /// Takes what the calls have answered.
    fn take_parts(&mut self, cx: &mut Context<'_>) {
        let mut parts = std::mem::take(&mut self.parts);
        self.link.take(cx.waker(), &mut parts);
        for (stream, part) in parts.drain(..) {
            if let Some(request) = self.protocol.send(stream, part) {
                let request = request.map(|body: Bytes| RequestBody::whole(body, None, None));
                self.run(stream, request, Rest::Nowhere);
            }
        }
        parts.shrink_to(KEPT_CALLS_MAX);
        self.parts = parts;
    }

    /// Sends what is left, and reads what is on its way: a connection that is closed before that loses both.
    async fn part(&mut self) -> io::Result<()> {
        let output = &mut self.protocol.output;
        poll_fn(|cx| output.poll_write(Pin::new(&mut self.io), cx)).await?;
        self.io.shutdown().await?;
        loop {
            self.input.clear();
            self.input.reserve(READ_BYTES);
            if self.io.read_buf(&mut self.input).await? == 0 {
                return Ok(());
            }
        }
    }
}

fn refused(fault: Fault) -> ConnectionError {
    match fault {
        Fault::Connection(reason, why) | Fault::Stream(_, reason, why) => {
            ConnectionError::Refused(reason, why)
        }
    }
}
