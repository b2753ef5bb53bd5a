//! The limits that a server imposes on its clients.

use std::time::Duration;

use http::HeaderName;
use tokio::runtime::Handle;

use crate::frame::{PAYLOAD_BYTES, PAYLOAD_BYTES_MAX, STREAM_MAX, WINDOW_BYTES};

/// Settings of a server's connections.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Calls that may be open at a time. Clients hold further ones back.
    pub calls_max: u32,
    /// Bytes of one request that may come before the service has read them; at least 65,535.
    pub call_window_bytes: u32,
    /// The same for all requests of a connection together; at least 65,535.
    pub window_bytes: u32,
    /// Longest frame in bytes, from 16,384 on.
    pub frame_bytes_max: u32,
    /// Largest headers of a request in bytes, with their names and 32 more for each. Requests with larger ones are
    /// answered with 431.
    pub headers_bytes_max: u32,
    /// Calls that may be given up at once before they are answered, and again in each 10 s. Beyond this the connection
    /// is closed.
    pub given_up_max: u32,
    /// Frames that bring nothing and may come at once, such as pings, and again in each 10 s.
    pub idle_frames_max: u32,
    /// Bytes of one answer that may wait to be sent. The rest is not asked for before.
    pub unsent_bytes_max: usize,
    /// Time without a sign of life after which a client is asked for one, and how long that may take. None: a dead
    /// client is noticed when something is sent to it.
    pub keep_alive: Option<(Duration, Duration)>,
    /// Requests with this header are served in this runtime, instead of the connection's.
    pub offload: Option<(HeaderName, Handle)>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            calls_max: 200,
            call_window_bytes: 1 << 20,
            window_bytes: 4 << 20,
            frame_bytes_max: 16 << 10,
            headers_bytes_max: 16 << 10,
            given_up_max: 1024,
            idle_frames_max: 10_000,
            unsent_bytes_max: 256 << 10,
            keep_alive: None,
            offload: None,
        }
    }
}

impl Settings {
    /// The same, with values that the protocol allows.
    pub(crate) fn bounded(self) -> Self {
        let window = |bytes: u32| bytes.clamp(WINDOW_BYTES, STREAM_MAX);
        Self {
            call_window_bytes: window(self.call_window_bytes),
            window_bytes: window(self.window_bytes),
            frame_bytes_max: self.frame_bytes_max.clamp(PAYLOAD_BYTES, PAYLOAD_BYTES_MAX),
            ..self
        }
    }
}
