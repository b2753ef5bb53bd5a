//! Interoperability tests with other HTTP/2 clients.

#![allow(clippy::unwrap_used)]

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{SinkExt, StreamExt};
use http::{HeaderMap, Request, Response, StatusCode, Version};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tower::service_fn;

use crate::{
    ConnectionError, FastPath, FastRequest, FastResponse, PREFACE, Reason, RequestBody, Settings,
    serve,
};

type Served = JoinHandle<Result<(), ConnectionError>>;
type AnyBody = http_body_util::combinators::UnsyncBoxBody<Bytes, Infallible>;

fn trailers() -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", "0".parse().unwrap());
    trailers
}

fn grpc(body: AnyBody) -> Response<AnyBody> {
    let mut answer = Response::new(body);
    let kind = "application/grpc".parse().unwrap();
    answer.headers_mut().insert("content-type", kind);
    answer
}

/// Says what it was sent, with trailers; some paths do something else.
async fn echo(request: Request<RequestBody>) -> Result<Response<AnyBody>, std::io::Error> {
    let path = request.uri().path().to_owned();
    let body = request.into_body();
    match path.as_str() {
        "/fails" => return Err(std::io::Error::other("no answer")),
        "/panics" => panic!("planted"),
        "/page" => return Ok(Response::new(Full::from("a page").boxed_unsync())),
        "/large" => {
            let pieces = (0..64_u8).map(|piece| Ok(Frame::data(vec![piece; 100_000].into())));
            let body = StreamBody::new(futures::stream::iter(pieces));
            return Ok(grpc(body.boxed_unsync()));
        }
        "/stream" => {
            // Each piece is answered when it comes.
            let pieces = http_body_util::BodyStream::new(body).map(|frame| Ok(frame.unwrap()));
            return Ok(grpc(StreamBody::new(pieces).boxed_unsync()));
        }
        _ => {}
    }
    let body = body.collect().await.unwrap().to_bytes();
    let last = async { Some(Ok(trailers())) };
    Ok(grpc(Full::from(body).with_trailers(last).boxed_unsync()))
}

fn start(settings: Settings) -> (DuplexStream, Served) {
    let (client, server) = duplex(64 << 10);
    let served = tokio::spawn(serve(server, service_fn(echo), settings, None, pending()));
    (client, served)
}

async fn connect(io: DuplexStream) -> h2::client::SendRequest<Bytes> {
    let mut builder = h2::client::Builder::new();
    // A call that nobody reads leaves room for others.
    builder.initial_connection_window_size(1 << 20);
    let (client, connection) = builder.handshake(io).await.unwrap();
    tokio::spawn(connection);
    client
}

fn post(path: &str) -> Request<()> {
    Request::post(format!("http://server{path}"))
        .body(())
        .unwrap()
}

async fn read(mut body: h2::RecvStream) -> Result<(Vec<u8>, Option<HeaderMap>), h2::Error> {
    let mut all = Vec::new();
    while let Some(piece) = body.data().await {
        let piece = piece?;
        body.flow_control().release_capacity(piece.len()).unwrap();
        all.extend(piece);
    }
    Ok((all, body.trailers().await?))
}

async fn call(
    client: &mut h2::client::SendRequest<Bytes>,
    path: &str,
    body: impl Into<Bytes>,
) -> Result<(Response<()>, Vec<u8>, Option<HeaderMap>), h2::Error> {
    let (answer, mut sender) = client.send_request(post(path), false)?;
    let mut body = body.into();
    while !body.is_empty() {
        sender.reserve_capacity(body.len());
        // The server may have answered already.
        let Some(room) = poll_fn(|cx| sender.poll_capacity(cx)).await else {
            break;
        };
        let room = room?;
        sender.send_data(body.split_to(room), body.is_empty())?;
    }
    let (head, body) = answer.await?.into_parts();
    let (body, trailers) = read(body).await?;
    Ok((Response::from_parts(head, ()), body, trailers))
}

#[tokio::test]
async fn requests_of_any_size_are_answered_with_trailers() {
    let (io, served) = start(Settings::default());
    let mut client = connect(io).await;
    for length in [1, 100, 16_384, 16_385, 3_000_000] {
        let sent: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        let (head, body, last) = call(&mut client, "/echo", sent.clone()).await.unwrap();
        assert_eq!(
            (head.status(), head.version()),
            (StatusCode::OK, Version::HTTP_2)
        );
        assert_eq!(head.headers()["content-type"], "application/grpc");
        assert!(body == sent, "{length}");
        assert_eq!(last, Some(trailers()));
    }
    drop(client);
    served.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_long_answer_waits_for_its_reader_and_others_do_not() {
    let (io, _served) = start(Settings::default());
    let mut client = connect(io).await;
    let (slow, _) = client.send_request(post("/large"), true).unwrap();
    let slow = slow.await.unwrap();
    for _ in 0..100 {
        assert_eq!(call(&mut client, "/echo", "1").await.unwrap().1, b"1");
    }
    let (all, _) = read(slow.into_body()).await.unwrap();
    let pieces: Vec<u8> = (0..64_u8).flat_map(|piece| vec![piece; 100_000]).collect();
    assert!(all == pieces);
}

#[tokio::test]
async fn a_stream_goes_both_ways() {
    let (io, _served) = start(Settings::default());
    let mut client = connect(io).await;
    let (answer, mut sender) = client.send_request(post("/stream"), false).unwrap();
    let mut answer = answer.await.unwrap().into_body();
    for piece in ["one", "two", "three"] {
        sender.send_data(Bytes::from(piece), false).unwrap();
        assert_eq!(answer.data().await.unwrap().unwrap(), piece);
    }
    sender.send_trailers(trailers()).unwrap();
    assert!(answer.data().await.is_none());
    assert_eq!(answer.trailers().await.unwrap(), Some(trailers()));
}

#[tokio::test]
async fn a_call_that_fails_ends_alone() {
    let (io, _served) = start(Settings::default());
    let mut client = connect(io).await;
    for path in ["/fails", "/panics"] {
        let end = call(&mut client, path, "1").await.unwrap_err();
        assert_eq!(end.reason(), Some(h2::Reason::INTERNAL_ERROR), "{path}");
    }
    let (page, body, _) = call(&mut client, "/page", "1").await.unwrap();
    assert_eq!(
        (&body[..], &page.headers()["content-length"]),
        (&b"a page"[..], &"6".parse().unwrap())
    );
    assert!(page.headers().contains_key("date"));
    let head = Request::head("http://server/page").body(()).unwrap();
    let (answer, _) = client.send_request(head, true).unwrap();
    assert!(answer.await.unwrap().into_body().is_end_stream());
}

/// Ends with the future that holds it.
struct Held(Arc<Notify>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

#[tokio::test]
async fn a_call_ends_when_its_caller_gives_it_up_or_is_gone() {
    let (ended, begun) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (end, begin) = (ended.clone(), begun.clone());
    let hangs = service_fn(move |_: Request<RequestBody>| {
        let (held, begin) = (Held(end.clone()), begin.clone());
        async move {
            begin.notify_one();
            pending::<()>().await;
            drop(held);
            Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
        }
    });
    let (io, server) = duplex(64 << 10);
    let served = tokio::spawn(serve(server, hangs, Settings::default(), None, pending()));
    let mut client = connect(io).await;
    let (answer, mut sender) = client.send_request(post("/"), false).unwrap();
    begun.notified().await;
    sender.send_reset(h2::Reason::CANCEL);
    ended.notified().await;
    drop((answer, sender));
    let (answer, _) = client.send_request(post("/"), true).unwrap();
    begun.notified().await;
    drop((answer, client));
    served.await.unwrap().unwrap();
    ended.notified().await;
}

#[tokio::test]
async fn a_connection_ends_after_its_last_call() {
    let (io, server) = duplex(64 << 10);
    let (close, closing) = oneshot::channel::<()>();
    let closing = async { drop(closing.await) };
    let served = tokio::spawn(serve(
        server,
        service_fn(echo),
        Settings::default(),
        None,
        closing,
    ));
    let mut client = connect(io).await;
    let (answer, mut sender) = client.send_request(post("/stream"), false).unwrap();
    let answer = answer.await.unwrap().into_body();
    close.send(()).unwrap();
    // New calls are refused before long, and the open one goes on.
    while client.clone().ready().await.is_ok() && call(&mut client, "/echo", "1").await.is_ok() {}
    sender.send_data(Bytes::from("last"), true).unwrap();
    assert_eq!(read(answer).await.unwrap().0, b"last");
    served.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_sign_of_life_is_left() {
    let settings = Settings {
        keep_alive: Some((Duration::from_secs(10), Duration::from_secs(20))),
        ..Settings::default()
    };
    // It answers pings.
    let (io, served) = start(settings.clone());
    let client = connect(io).await;
    tokio::time::sleep(Duration::from_secs(1000)).await;
    assert!(!served.is_finished());
    drop(client);
    // This one does not.
    let (mut io, served) = start(settings);
    io.write_all(PREFACE).await.unwrap();
    assert!(matches!(
        served.await.unwrap(),
        Err(ConnectionError::Silent)
    ));
}

/// A frame with a short payload.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    let head = [0, 0, length, kind, flags, 0, 0, 0, stream];
    [&head, payload].concat()
}

#[tokio::test(start_paused = true)]
async fn a_client_that_neither_reads_nor_answers_is_left() {
    let settings = Settings {
        keep_alive: Some((Duration::from_secs(10), Duration::from_secs(20))),
        ..Settings::default()
    };
    let (mut io, served) = start(settings);
    let wide = [0, 4, 0, 0x10, 0, 0];
    let path = [&[0x83, 0x86, 4, 6][..], b"/large"].concat();
    let sent = [
        PREFACE.to_vec(),
        frame(4, 0, 0, &wide),
        frame(8, 0, 0, &[0, 0x10, 0, 0]),
        frame(1, 5, 1, &path),
    ];
    io.write_all(&sent.concat()).await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(1000), served).await;
    assert!(matches!(
        end.unwrap().unwrap(),
        Err(ConnectionError::Silent)
    ));
}

/// Nothing is read while much waits to be written.
#[tokio::test(start_paused = true)]
async fn reading_goes_on_after_writing() {
    const CALLS: u8 = 60;
    let told = service_fn(|_: Request<RequestBody>| async {
        let answer = Response::builder().header("x-long", "a".repeat(60_000));
        Ok::<_, Infallible>(answer.body(Full::<Bytes>::default()).unwrap())
    });
    let (mut io, server) = duplex(2 << 20);
    tokio::spawn(serve(server, told, Settings::default(), None, pending()));
    let calls = (0..CALLS).map(|call| frame(1, 5, 2 * call + 1, &[0x83, 0x86, 0x84]));
    let sent = [PREFACE.to_vec(), frame(4, 0, 0, &[])];
    let sent: Vec<_> = sent.into_iter().chain(calls).collect();
    io.write_all(&sent.concat()).await.unwrap();
    // The server has begun to write before this comes.
    let pause = || tokio::time::sleep(Duration::from_millis(1));
    pause().await;
    io.write_all(&frame(6, 0, 0, b"are here")).await.unwrap();
    pause().await;
    let mut read = vec![0; 4 << 20];
    let all = async {
        let mut length = 0;
        while !read[..length].ends_with(b"are here") {
            length = io.read(&mut read).await.unwrap();
        }
    };
    let all = tokio::time::timeout(Duration::from_secs(100), all).await;
    assert!(all.is_ok(), "the connection stands still");
}

#[tokio::test]
async fn who_speaks_something_else_is_told() {
    let (mut io, served) = start(Settings::default());
    io.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut told = Vec::new();
    io.read_to_end(&mut told).await.unwrap();
    assert!(told.ends_with(b"invalid HTTP/2 connection preface"));
    drop(io);
    let end = served.await.unwrap().unwrap_err();
    assert!(
        matches!(end, ConnectionError::Refused(Reason::PROTOCOL_ERROR, _)),
        "{end}"
    );
}

#[tokio::test]
async fn a_client_that_takes_nothing_holds_little() {
    let made = Arc::new(AtomicUsize::new(0));
    let count = made.clone();
    let endless = service_fn(move |_: Request<RequestBody>| {
        let count = count.clone();
        let pieces = futures::stream::repeat_with(move || {
            count.fetch_add(100_000, Ordering::SeqCst);
            Ok::<_, Infallible>(Frame::data(Bytes::from(vec![0; 100_000])))
        });
        async { Ok::<_, Infallible>(Response::new(StreamBody::new(pieces))) }
    });
    let (io, server) = duplex(64 << 10);
    tokio::spawn(serve(server, endless, Settings::default(), None, pending()));
    let (client, connection) = h2::client::Builder::new()
        .initial_window_size(1 << 30)
        .initial_connection_window_size(1 << 30)
        .handshake::<_, Bytes>(io)
        .await
        .unwrap();
    let (answer, _) = client.clone().send_request(post("/"), true).unwrap();
    // It is polled until the first call has begun, and no more.
    let mut connection = Box::pin(connection);
    while made.load(Ordering::SeqCst) == 0 {
        let _ = futures::poll!(&mut connection);
        tokio::task::yield_now().await;
    }
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    assert!(made.load(Ordering::SeqCst) < 1_000_000);
    drop((answer, client));
}

/// Answers all calls that have come when it is told to.
struct Together(mpsc::UnboundedSender<FastRequest>);

impl FastPath for Together {
    fn take(&mut self, call: FastRequest) -> Option<FastRequest> {
        if call.request.uri().path() == "/page" {
            return Some(call);
        }
        self.0
            .unbounded_send(call)
            .err()
            .map(mpsc::TrySendError::into_inner)
    }
}

#[tokio::test]
async fn whole_calls_are_answered_together() {
    let (calls, mut taken) = mpsc::unbounded();
    let (io, server) = duplex(64 << 10);
    let fast_path: Option<Box<dyn FastPath>> = Some(Box::new(Together(calls)));
    tokio::spawn(serve(
        server,
        service_fn(echo),
        Settings::default(),
        fast_path,
        pending(),
    ));
    let mut client = connect(io).await;
    let mut waiting = Vec::new();
    for call in 0..5_u8 {
        let (answer, mut sender) = client.send_request(post("/fast_path"), false).unwrap();
        sender.send_data(Bytes::from(vec![call; 10]), true).unwrap();
        waiting.push(answer);
    }
    let head = Arc::new((StatusCode::OK, HeaderMap::new()));
    let last = Arc::new(trailers());
    for nth in 0..5 {
        let call: FastRequest = taken.next().await.unwrap();
        match nth {
            // The service answers this one,
            3 => call.reply.pass_on(call.request),
            // and nobody this one.
            4 => drop(call),
            _ => call.reply.send(FastResponse {
                head: head.clone(),
                rest: Some((call.request.into_body(), last.clone())),
            }),
        }
    }
    for (nth, answer) in (0..5).zip(waiting) {
        let answer = answer.await;
        if nth == 4 {
            assert_eq!(
                answer.unwrap_err().reason(),
                Some(h2::Reason::INTERNAL_ERROR)
            );
            continue;
        }
        let (body, ended) = read(answer.unwrap().into_body()).await.unwrap();
        assert_eq!((body, ended), (vec![nth; 10], Some(trailers())));
    }
    // Others are left to the service.
    assert_eq!(call(&mut client, "/page", "1").await.unwrap().1, b"a page");
}

#[tokio::test]
async fn a_client_of_grpc_makes_calls_and_streams() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(serve(
                tcp,
                service_fn(echo),
                Settings::default(),
                None,
                pending(),
            ));
        }
    });
    let endpoint = tonic::transport::Endpoint::try_from(format!("http://{address}")).unwrap();
    let mut client = tonic::client::Grpc::new(endpoint.connect().await.unwrap());
    let codec = tonic_prost::ProstCodec::<String, String>::default;
    for text in ["", "a", &"long ".repeat(100_000)] {
        client.ready().await.unwrap();
        let (request, path) = (tonic::Request::new(text.to_owned()), "/test.Echo/Say");
        let answer = client.unary(request, path.parse().unwrap(), codec()).await;
        assert_eq!(answer.unwrap().into_inner(), text);
    }
    let (mut sender, asked) = mpsc::unbounded::<String>();
    client.ready().await.unwrap();
    let path = "/stream".parse().unwrap();
    let answers = client
        .streaming(tonic::Request::new(asked), path, codec())
        .await;
    let mut answers = answers.unwrap().into_inner();
    for text in ["one", "two"] {
        sender.send(text.to_owned()).await.unwrap();
        assert_eq!(answers.message().await.unwrap().as_deref(), Some(text));
    }
}
