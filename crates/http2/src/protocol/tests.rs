//! The rules of RFC 9113 that h2spec checks, tested with raw frames. The numbers refer to its sections.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, StatusCode};
use proptest::prelude::*;
use tokio::time::Instant;

use super::*;
use crate::frame::FrameHead;
use crate::link::Part;
use crate::reason::Fault;
use crate::seeded::cases;

/// `POST http /`, the least that a request has.
const POST: &[u8] = &[0x83, 0x86, 0x84];
const END: u8 = flag::END_STREAM | flag::END_HEADERS;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let head = FrameHead {
        length: payload.len(),
        kind,
        flags,
        stream,
    };
    [&head.write(), payload].concat()
}

fn put_literal(block: &mut Vec<u8>, name: &str, value: &str) {
    block.push(0);
    for text in [name, value] {
        block.push(u8::try_from(text.len()).unwrap());
        block.extend(text.as_bytes());
    }
}

/// A connection without a socket.
struct Peer {
    protocol: Protocol,
    now: Instant,
}

impl Peer {
    fn new() -> Self {
        Self::with(Settings::default())
    }

    fn with(settings: Settings) -> Self {
        let now = Instant::now();
        let settings = settings.bounded();
        let link = Arc::new(Link::new(settings.window_bytes as usize));
        let mut own = Self {
            protocol: Protocol::new(settings, link, now),
            now,
        };
        own.send(&frame(kind::SETTINGS, 0, 0, &[])).unwrap();
        own.told();
        own
    }

    /// What the client sends.
    fn send(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.protocol.receive(&mut BytesMut::from(bytes), self.now)
    }

    /// What it is told: frames with their payloads.
    fn told(&mut self) -> Vec<(FrameHead, Vec<u8>)> {
        let mut bytes = self.written();
        let mut frames = Vec::new();
        while let Some(head) = FrameHead::read(&bytes) {
            bytes.advance(9);
            frames.push((head, bytes.split_to(head.length).to_vec()));
        }
        assert!(bytes.is_empty());
        frames
    }

    fn written(&mut self) -> BytesMut {
        self.protocol.fill();
        let mut written = Vec::new();
        let output = &mut self.protocol.output;
        let cx = &mut std::task::Context::from_waker(std::task::Waker::noop());
        let io = std::pin::Pin::new(&mut written);
        assert!(output.poll_write(io, cx).is_ready());
        BytesMut::from(&written[..])
    }

    /// Why the stream was reset, if that is what the client is told.
    fn reset(&mut self) -> Option<Reason> {
        let told = self.told();
        let reset = told.iter().find(|(head, _)| head.kind == kind::RST_STREAM);
        reset.map(|(_, payload)| Reason(payload.as_slice().get_u32()))
    }

    /// Opens a call that goes on.
    fn open(&mut self, stream: u32) {
        self.send(&frame(kind::HEADERS, flag::END_HEADERS, stream, POST))
            .unwrap();
    }

    fn answer(&mut self, stream: u32, body: &'static [u8]) {
        let status = StatusCode::OK;
        let (headers, is_last) = (HeaderMap::new(), false);
        self.protocol.send(
            stream,
            Part::Head {
                status,
                headers,
                is_last,
            },
        );
        let (bytes, is_last) = (Bytes::from_static(body), true);
        self.protocol.send(stream, Part::Data { bytes, is_last });
    }

    /// Bytes of data that the client was told.
    fn data(&mut self) -> usize {
        let told = self.told();
        let data = told.iter().filter(|(head, _)| head.kind == kind::DATA);
        data.map(|(head, _)| head.length).sum()
    }
}

/// The connection ends for this reason.
fn ends(end: Result<(), Fault>, expected: Reason) -> bool {
    matches!(end, Err(Fault::Connection(reason, _)) if reason == expected)
}

#[test]
#[rustfmt::skip]
fn what_breaks_the_connection() {
    let open = frame(kind::HEADERS, flag::END_HEADERS, 1, POST);
    let whole = |stream| frame(kind::HEADERS, END, stream, POST);
    let begun = frame(kind::HEADERS, flag::END_STREAM, 1, POST);
    let setting = |number: u8, value: u32| {
        let payload = [&[0, number][..], &value.to_be_bytes()].concat();
        frame(kind::SETTINGS, 0, 0, &payload)
    };
    let (protocol, size) = (Reason::PROTOCOL_ERROR, Reason::FRAME_SIZE_ERROR);
    let window = Reason::FLOW_CONTROL_ERROR;
    for (section, sent, reason) in [
        ("4.2 a long frame", vec![frame(kind::DATA, 0, 1, &[0; 16_385])], size),
        ("4.3 a block that is none", vec![frame(kind::HEADERS, END, 1, &[0xff; 4])], Reason::COMPRESSION_ERROR),
        ("4.3 PRIORITY within headers", vec![begun.clone(), frame(kind::PRIORITY, 0, 1, &[0; 5])], protocol),
        ("4.3 headers of another stream", vec![begun.clone(), frame(kind::CONTINUATION, 4, 3, POST)], protocol),
        ("5.1 idle: DATA", vec![frame(kind::DATA, 1, 1, b"1")], protocol),
        ("5.1 idle: RST_STREAM", vec![frame(kind::RST_STREAM, 0, 1, &[0; 4])], protocol),
        ("5.1 idle: WINDOW_UPDATE", vec![frame(kind::WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1])], protocol),
        ("5.1 idle: CONTINUATION", vec![frame(kind::CONTINUATION, 4, 1, POST)], protocol),
        ("5.1.1 an even number", vec![whole(2)], protocol),
        ("5.1.1 a lower number", vec![whole(5), whole(3)], protocol),
        ("6.1 DATA on stream 0", vec![frame(kind::DATA, 0, 0, b"1")], protocol),
        ("6.1 too much padding", vec![open.clone(), frame(kind::DATA, 8, 1, &[6, 0])], protocol),
        ("6.2 HEADERS on stream 0", vec![whole(0)], protocol),
        ("6.2 too much padding", vec![frame(kind::HEADERS, END | 8, 1, &[9, 0x83])], protocol),
        ("6.3 PRIORITY on stream 0", vec![frame(kind::PRIORITY, 0, 0, &[0; 5])], protocol),
        ("6.4 RST_STREAM on stream 0", vec![frame(kind::RST_STREAM, 0, 0, &[0; 4])], protocol),
        ("6.4 a short RST_STREAM", vec![open.clone(), frame(kind::RST_STREAM, 0, 1, &[0; 3])], size),
        ("6.5 settings in an ACK", vec![frame(kind::SETTINGS, 1, 0, &[0; 6])], size),
        ("6.5 SETTINGS of a stream", vec![frame(kind::SETTINGS, 0, 1, &[])], protocol),
        ("6.5 half a setting", vec![frame(kind::SETTINGS, 0, 0, &[0; 3])], size),
        ("6.5.2 ENABLE_PUSH", vec![setting(2, 2)], protocol),
        ("6.5.2 INITIAL_WINDOW_SIZE", vec![setting(4, 1 << 31)], window),
        ("6.5.2 a small MAX_FRAME_SIZE", vec![setting(5, 16_383)], protocol),
        ("6.5.2 a large MAX_FRAME_SIZE", vec![setting(5, 1 << 24)], protocol),
        ("6.6 PUSH_PROMISE", vec![open.clone(), frame(kind::PUSH_PROMISE, 4, 1, POST)], protocol),
        ("6.7 PING of a stream", vec![frame(kind::PING, 0, 1, &[0; 8])], protocol),
        ("6.7 a short PING", vec![frame(kind::PING, 0, 0, &[0; 6])], size),
        ("6.8 GOAWAY of a stream", vec![frame(kind::GOAWAY, 0, 1, &[0; 8])], protocol),
        ("6.9 a window wider by 0", vec![frame(kind::WINDOW_UPDATE, 0, 0, &[0; 4])], protocol),
        ("6.9 a short WINDOW_UPDATE", vec![frame(kind::WINDOW_UPDATE, 0, 0, &[0; 3])], size),
        ("6.9.1 too wide a window", vec![frame(kind::WINDOW_UPDATE, 0, 0, &[0x7f, 255, 255, 255])], window),
        ("6.10 CONTINUATION without HEADERS", vec![whole(1), frame(kind::CONTINUATION, 4, 1, POST)], protocol),
    ] {
        let end = Peer::new().send(&sent.concat());
        assert!(ends(end, reason), "{section}: {end:?}, and not {reason}");
    }
}

#[test]
#[rustfmt::skip]
fn what_breaks_a_call_alone() {
    let open = frame(kind::HEADERS, flag::END_HEADERS, 1, POST);
    let whole = frame(kind::HEADERS, END, 1, POST);
    let data = frame(kind::DATA, 0, 1, b"1");
    let with = |fields: &[(&str, &str)], flags: u8| {
        let mut block = POST.to_vec();
        for (name, value) in fields {
            put_literal(&mut block, name, value);
        }
        frame(kind::HEADERS, flags, 1, &block)
    };
    let bare = |block: &[u8]| frame(kind::HEADERS, END, 1, block);
    let (protocol, closed) = (Reason::PROTOCOL_ERROR, Reason::STREAM_CLOSED);
    let wide = frame(kind::WINDOW_UPDATE, 0, 1, &[0x7f, 255, 255, 255]);
    for (section, sent, reason) in [
        ("5.1 half closed: DATA", vec![whole.clone(), data.clone()], closed),
        ("5.1 half closed: HEADERS", vec![whole.clone(), whole.clone()], closed),
        ("5.1 closed: DATA", vec![open.clone(), frame(kind::RST_STREAM, 0, 1, &[0; 4]), data.clone()], closed),
        ("6.3 a short PRIORITY", vec![open.clone(), frame(kind::PRIORITY, 0, 1, &[0; 4])], Reason::FRAME_SIZE_ERROR),
        ("6.9 a window wider by 0", vec![open.clone(), frame(kind::WINDOW_UPDATE, 0, 1, &[0; 4])], protocol),
        ("6.9.1 too wide a window", vec![open.clone(), wide], Reason::FLOW_CONTROL_ERROR),
        ("8.1 trailers and no end", vec![open.clone(), open.clone()], protocol),
        ("8.1.1 a longer body", vec![with(&[("content-length", "1")], 4), frame(kind::DATA, 1, 1, b"12")], protocol),
        ("8.1.1 a shorter body", vec![with(&[("content-length", "2")], 4), frame(kind::DATA, 1, 1, b"1")], protocol),
        ("8.1.1 no body", vec![with(&[("content-length", "2")], END)], protocol),
        ("8.2.1 an upper case name", vec![with(&[("X-Name", "1")], END)], protocol),
        ("8.2.1 a line break", vec![with(&[("name", "1\r\n2: 3")], END)], protocol),
        ("8.2.2 a header of HTTP/1.1", vec![with(&[("connection", "keep-alive")], END)], protocol),
        ("8.2.2 another TE", vec![with(&[("te", "trailers, deflate")], END)], protocol),
        ("8.3 an unknown field with :", vec![with(&[(":name", "1")], END)], protocol),
        ("8.3 a response's", vec![with(&[(":status", "200")], END)], protocol),
        ("8.3 after others", vec![with(&[("name", "1"), (":authority", "a")], END)], protocol),
        ("8.3 in trailers", vec![open.clone(), bare(&[0x83])], protocol),
        ("8.3.1 twice", vec![with(&[(":path", "/")], END)], protocol),
        ("8.3.1 no :method", vec![bare(&POST[1..])], protocol),
        ("8.3.1 no :scheme", vec![bare(&[0x83, 0x84])], protocol),
        ("8.3.1 no :path", vec![bare(&POST[..2])], protocol),
        ("8.3.1 an empty :path", vec![bare(&[0x83, 0x86, 4, 0])], protocol),
    ] {
        let mut peer = Peer::new();
        assert_eq!(peer.send(&sent.concat()), Ok(()), "{section}");
        assert_eq!(peer.reset(), Some(reason), "{section}");
        // The connection goes on.
        assert_eq!(peer.send(&frame(kind::HEADERS, END, 3, POST)), Ok(()));
        assert_eq!(peer.protocol.arrived.last().unwrap().stream, 3);
    }
}

#[test]
fn what_is_allowed() {
    let mut peer = Peer::new();
    let (first, rest) = POST.split_at(1);
    let padded = [&[3, 0, 0, 0, 0, 16], first, &[0; 3]].concat();
    let sent = [
        frame(kind::HEADERS, flag::PADDED | flag::PRIORITY, 1, &padded),
        frame(kind::CONTINUATION, flag::END_HEADERS, 1, rest),
        frame(kind::PRIORITY, 0, 9, &[0; 5]),
        // 5.5: unknown frames.
        frame(0x16, 0, 1, b"text"),
        frame(kind::DATA, flag::PADDED, 1, b"\x02ab\0\0"),
        frame(kind::SETTINGS, 0, 0, &[0xff, 0, 0, 0, 0, 1]),
        frame(kind::HEADERS, END, 1, b"\0\x01a\x01b"),
    ];
    assert_eq!(peer.send(&sent.concat()), Ok(()));
    let request = &peer.protocol.arrived[0];
    assert_eq!((&request.body[..], request.has_ended), (&b"ab"[..], true));
    assert_eq!(request.trailers.as_ref().unwrap()["a"], "b");
    // 6.5.3, and room for the padding.
    let told = peer.told();
    let kinds: Vec<_> = told
        .iter()
        .map(|(head, _)| (head.kind, head.flags))
        .collect();
    assert_eq!(
        kinds,
        [(kind::WINDOW_UPDATE, 0), (kind::SETTINGS, flag::ACK)]
    );
}

#[test]
fn a_ping_is_answered_with_its_own_text() {
    let mut peer = Peer::new();
    peer.send(&frame(kind::PING, 0, 0, b"are here")).unwrap();
    let (head, payload) = peer.told().remove(0);
    assert_eq!(
        (head.kind, head.flags, &payload[..]),
        (kind::PING, flag::ACK, &b"are here"[..])
    );
    peer.send(&frame(kind::PING, flag::ACK, 0, b"are here"))
        .unwrap();
    assert!(peer.told().is_empty());
}

#[test]
fn two_table_sizes_in_one_frame_are_both_signalled() {
    let mut peer = Peer::new();
    let sizes = [0, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0x10, 0];
    peer.send(&frame(kind::SETTINGS, 0, 0, &sizes)).unwrap();
    peer.open(1);
    peer.answer(1, b"");
    let told = peer.told();
    let (_, block) = told
        .iter()
        .find(|(head, _)| head.kind == kind::HEADERS)
        .unwrap();
    // Size updates to 0 and to 4,096.
    assert_eq!(block[..4], [0x20, 0x3f, 0xe1, 0x1f]);
}

#[test]
fn settings_come_first() {
    for kind in [kind::PING, kind::HEADERS] {
        let link = Arc::new(Link::new(1 << 20));
        let mut protocol = Protocol::new(Settings::default(), link, Instant::now());
        let mut first = BytesMut::from(&frame(kind, END, 1, POST)[..]);
        let end = protocol.receive(&mut first, Instant::now());
        assert!(ends(end, Reason::PROTOCOL_ERROR));
    }
}

/// 6.9: an answer leaves as far as both windows allow, which can become narrower, too.
#[test]
fn an_answer_waits_for_the_client() {
    let mut peer = Peer::new();
    let window = |bytes: u32| {
        frame(
            kind::SETTINGS,
            0,
            0,
            &[&[0, 4][..], &bytes.to_be_bytes()].concat(),
        )
    };
    let wider = |stream, bytes: u32| frame(kind::WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
    peer.send(&window(3)).unwrap();
    peer.open(1);
    peer.answer(1, b"0123456789");
    assert_eq!(peer.data(), 3);
    peer.send(&window(1)).unwrap();
    peer.send(&wider(1, 2)).unwrap();
    assert_eq!(peer.data(), 0);
    peer.send(&wider(1, 1)).unwrap();
    assert_eq!(peer.data(), 1);
    peer.send(&window(100)).unwrap();
    let told = peer.told();
    let last = told
        .iter()
        .find(|(head, _)| head.kind == kind::DATA)
        .unwrap();
    assert_eq!(last.1, b"456789");
    assert!(last.0.has(flag::END_STREAM));
    // The request has no end, and needs none.
    assert_eq!(told.last().unwrap().0.kind, kind::RST_STREAM);
    assert!(!peer.protocol.has_calls());
}

#[test]
fn calls_take_turns_and_share_the_connections_window() {
    let mut peer = Peer::new();
    let body = vec![7; 100_000].leak();
    for stream in [1, 3] {
        peer.open(stream);
        peer.answer(stream, body);
    }
    assert_eq!(peer.data(), 65_535);
    let wider = |stream, bytes: u32| frame(kind::WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
    peer.send(&[wider(0, 1 << 20), wider(1, 1 << 20), wider(3, 1 << 20)].concat())
        .unwrap();
    let told = peer.told();
    let data: Vec<_> = told
        .iter()
        .filter(|(head, _)| head.kind == kind::DATA)
        .collect();
    assert_eq!(
        data.iter().map(|(head, _)| head.length).sum::<usize>(),
        200_000 - 65_535
    );
    assert_ne!(data[0].0.stream, data[1].0.stream);
}

#[test]
fn an_answer_ends_while_another_fills_the_connections_window() {
    let mut peer = Peer::new();
    let body: &'static [u8] = vec![7; 100_000].leak();
    for stream in [1, 3] {
        peer.open(stream);
    }
    peer.answer(1, body);
    // Two frames of each fill the window, which leaves the trailers of the second.
    let bytes = Bytes::from_static(&body[..32_767]);
    let is_last = false;
    peer.protocol.send(3, Part::Data { bytes, is_last });
    peer.protocol.send(3, Part::Trailers(HeaderMap::new()));
    let told = peer.told();
    let ends = |(head, _): &&(FrameHead, Vec<u8>)| head.has(flag::END_STREAM);
    let ended = told.iter().find(ends).map(|(head, _)| head.stream);
    assert_eq!(ended, Some(3));
    peer.send(&frame(kind::WINDOW_UPDATE, 0, 0, &[0, 1, 0, 0]))
        .unwrap();
    peer.send(&frame(kind::WINDOW_UPDATE, 0, 1, &[0, 1, 0, 0]))
        .unwrap();
    assert_eq!(peer.data(), 65_536);
}

/// 6.9: a request that nobody reads takes room of the connection, but holds up no others.
#[test]
fn a_client_with_little_room_is_told_of_more_early() {
    let mut peer = Peer::with(Settings {
        window_bytes: 100_000,
        ..Settings::default()
    });
    let data = |stream| frame(kind::DATA, 0, stream, &[0; 10_000]);
    for stream in [1, 3] {
        peer.open(stream);
    }
    peer.send(&data(1).repeat(6)).unwrap();
    peer.send(&data(3).repeat(3)).unwrap();
    peer.protocol.widen();
    assert!(peer.told().is_empty());
    peer.protocol.link.note_read(30_000);
    peer.protocol.widen();
    let (head, payload) = peer.told().remove(0);
    assert_eq!((head.kind, head.stream), (kind::WINDOW_UPDATE, 0));
    assert_eq!(payload.as_slice().get_u32(), 30_000);
}

#[test]
fn a_client_that_sends_more_than_it_may_is_stopped() {
    let settings = Settings {
        window_bytes: 70_000,
        call_window_bytes: 65_535,
        ..Settings::default()
    };
    let data = |stream, bytes| frame(kind::DATA, 0, stream, &vec![0; bytes]);
    let mut peer = Peer::with(settings);
    peer.open(1);
    for _ in 0..4 {
        peer.send(&data(1, 16_000)).unwrap();
    }
    peer.send(&data(1, 2_000)).unwrap();
    assert_eq!(peer.reset(), Some(Reason::FLOW_CONTROL_ERROR));
    assert!(ends(peer.send(&data(1, 5_000)), Reason::FLOW_CONTROL_ERROR));
}

#[test]
fn too_many_calls_are_refused_so_that_they_can_be_made_again() {
    let mut peer = Peer::with(Settings {
        calls_max: 2,
        ..Settings::default()
    });
    for stream in [1, 3] {
        peer.open(stream);
    }
    assert_eq!(peer.reset(), None);
    peer.open(5);
    assert_eq!(peer.reset(), Some(Reason::REFUSED_STREAM));
    // Its data was on the way.
    peer.send(&frame(kind::DATA, flag::END_STREAM, 5, b"1"))
        .unwrap();
    assert_eq!(peer.reset(), None);
    peer.answer(1, b"1");
    peer.open(7);
    assert_eq!(peer.protocol.arrived.last().unwrap().stream, 7);
}

#[test]
fn the_memory_of_a_burst_of_calls_is_given_back() {
    let mut peer = Peer::new();
    let streams = || (1..400).step_by(2);
    streams().for_each(|stream| peer.open(stream));
    peer.protocol.arrived.clear();
    streams().for_each(|stream| peer.answer(stream, b"1"));
    assert_eq!(peer.data(), 200);
    peer.protocol.shrink();
    assert!(peer.protocol.streams.capacity() <= 2 * KEPT_CALLS_MAX);
}

#[test]
fn large_headers_are_answered_and_endless_ones_are_not() {
    let mut peer = Peer::with(Settings {
        headers_bytes_max: 1000,
        ..Settings::default()
    });
    let mut block = POST.to_vec();
    for _ in 0..10 {
        put_literal(&mut block, "baggage", &"a".repeat(100));
    }
    peer.send(&frame(kind::HEADERS, END, 1, &block)).unwrap();
    let told = peer.told();
    assert_eq!(told[0].1, [&[8, 3][..], b"431"].concat());
    assert!(told[0].0.has(flag::END_STREAM));
    // The table is as the client thinks.
    peer.send(&frame(kind::HEADERS, END, 3, POST)).unwrap();
    assert_eq!(peer.protocol.arrived.len(), 1);
    let more = frame(kind::CONTINUATION, 0, 5, &[0; 1000]);
    let endless = [frame(kind::HEADERS, 0, 5, POST), more.repeat(4)].concat();
    assert!(ends(peer.send(&endless), Reason::ENHANCE_YOUR_CALM));
}

#[test]
fn who_only_makes_work_is_sent_away() {
    let settings = Settings {
        given_up_max: 100,
        idle_frames_max: 100,
        ..Settings::default()
    };
    let open = frame(kind::HEADERS, flag::END_HEADERS, 1, POST);
    for (what, first, flood) in [
        ("pings", vec![], frame(kind::PING, 0, 0, &[0; 8])),
        ("settings", vec![], frame(kind::SETTINGS, 0, 0, &[])),
        ("empty data", open.clone(), frame(kind::DATA, 0, 1, &[])),
        ("priorities", vec![], frame(kind::PRIORITY, 0, 1, &[0; 5])),
        (
            "windows",
            open,
            frame(kind::WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1]),
        ),
        ("unknown frames", vec![], frame(0x77, 0, 0, &[])),
        (
            "empty headers",
            frame(kind::HEADERS, 0, 1, POST),
            frame(kind::CONTINUATION, 0, 1, &[]),
        ),
    ] {
        let mut peer = Peer::with(settings.clone());
        peer.send(&first).unwrap();
        assert_eq!(peer.send(&flood.repeat(80)), Ok(()), "{what}");
        assert!(
            ends(peer.send(&flood.repeat(40)), Reason::ENHANCE_YOUR_CALM),
            "{what}"
        );
    }
    let mut peer = Peer::with(settings);
    let mut given_up = |calls: std::ops::Range<u32>| {
        let calls = calls.map(|call| {
            let reset = frame(kind::RST_STREAM, 0, 2 * call + 1, &[0, 0, 0, 8]);
            [frame(kind::HEADERS, END, 2 * call + 1, POST), reset].concat()
        });
        peer.send(&calls.collect::<Vec<_>>().concat())
    };
    assert_eq!(given_up(0..100), Ok(()));
    assert!(ends(given_up(100..101), Reason::ENHANCE_YOUR_CALM));
    // None of them begins.
    assert!(peer.protocol.arrived.iter().all(|call| call.is_given_up));
}

#[test]
fn calls_count_as_given_up_until_their_answer_begins_whoever_resets_them() {
    let mut peer = Peer::with(Settings {
        given_up_max: 100,
        ..Settings::default()
    });
    let mut streams = (1..).step_by(2);
    for stream in streams.by_ref().take(200) {
        peer.open(stream);
        let head = Part::Head {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            is_last: false,
        };
        peer.protocol.send(stream, head);
        let cancel = frame(kind::RST_STREAM, 0, stream, &[0, 0, 0, 8]);
        assert_eq!(peer.send(&cancel), Ok(()));
    }
    // The server resets a call whose window is widened by nothing.
    let mut break_one = |peer: &mut Peer| {
        let stream = streams.next().unwrap();
        peer.open(stream);
        peer.send(&frame(kind::WINDOW_UPDATE, 0, stream, &[0; 4]))
    };
    for _ in 0..100 {
        assert_eq!(break_one(&mut peer), Ok(()));
    }
    peer.now += Duration::from_secs(10);
    for _ in 0..100 {
        assert_eq!(break_one(&mut peer), Ok(()));
    }
    assert!(ends(break_one(&mut peer), Reason::ENHANCE_YOUR_CALM));
}

#[test]
fn an_end_leaves_room_for_calls_that_are_on_their_way() {
    let mut peer = Peer::new();
    peer.protocol.begin_end();
    let told = peer.told();
    assert_eq!(told[0].1, [&STREAM_MAX.to_be_bytes()[..], &[0; 4]].concat());
    peer.open(1);
    assert!(!peer.protocol.is_done());
    peer.send(&frame(kind::PING, flag::ACK, 0, &told[1].1))
        .unwrap();
    assert_eq!(peer.told()[0].1, [&[0, 0, 0, 1][..], &[0; 4]].concat());
    peer.open(3);
    assert_eq!(peer.reset(), Some(Reason::REFUSED_STREAM));
    peer.answer(1, b"1");
    assert!(peer.protocol.is_done());
}

#[test]
fn any_text_may_say_where_a_request_was_sent_to() {
    for (authority, host) in [
        ("http://127.0.0.1:2379", Some("http://127.0.0.1:2379")),
        (
            "10.0.0.1:2379,10.0.0.2:2379",
            Some("10.0.0.1:2379,10.0.0.2:2379"),
        ),
        ("etcd-0", None),
        ("", None),
    ] {
        let mut block = POST.to_vec();
        put_literal(&mut block, ":authority", authority);
        let mut peer = Peer::new();
        peer.send(&frame(kind::HEADERS, END, 1, &block)).unwrap();
        let request = &peer.protocol.arrived[0].head;
        let own = request.headers.get("host");
        assert_eq!(
            own,
            host.map(HeaderValue::from_static).as_ref(),
            "{authority}"
        );
        let named = request.uri.authority().map(http::uri::Authority::as_str);
        assert_eq!(named, (authority == "etcd-0").then_some(authority));
        assert_eq!(request.uri.path(), "/");
    }
}

#[test]
fn long_headers_leave_in_several_frames() {
    let mut peer = Peer::new();
    peer.open(1);
    let mut headers = HeaderMap::new();
    headers.insert("x-long", "a".repeat(40_000).parse().unwrap());
    let (status, is_last) = (StatusCode::OK, false);
    peer.protocol.send(
        1,
        Part::Head {
            status,
            headers,
            is_last,
        },
    );
    let told = peer.told();
    let frames: Vec<_> = told
        .iter()
        .map(|(head, _)| (head.kind, head.flags))
        .collect();
    let continued = kind::CONTINUATION;
    assert_eq!(
        frames,
        [
            (kind::HEADERS, 0),
            (continued, 0),
            (continued, flag::END_HEADERS)
        ]
    );
}

proptest! {
    #![proptest_config(cases(400, 9113))]

    /// Whatever comes, the connection goes on or ends for a reason, and holds no more than it may.
    #[test]
    fn any_frames_are_taken_or_refused(
        frames in prop::collection::vec(
            (0..11_u8, any::<u8>(), 0..8_u32, prop::collection::vec(any::<u8>(), 0..40)),
            0..60,
        ),
        cut in 1..50_usize,
    ) {
        let mut peer = Peer::new();
        let (fine, mut input) = (frame(kind::HEADERS, 4, 1, POST), BytesMut::new());
        let sent = frames.iter().map(|(kind, flags, stream, payload)| {
            frame(*kind, *flags, *stream, payload)
        });
        let sent = [fine].into_iter().chain(sent).collect::<Vec<_>>().concat();
        for piece in sent.chunks(cut) {
            input.extend_from_slice(piece);
            if peer.protocol.receive(&mut input, peer.now).is_err() {
                break;
            }
            peer.answer(3, b"answer");
            peer.protocol.widen();
            prop_assert!(peer.protocol.streams.len() <= 4);
        }
        peer.told();
    }
}
