//! The fast path: small, complete requests are served in batches, without a task for each.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};

use crate::link::{Link, Part};
use crate::reason::Reason;

/// Serves complete requests in batches. Each is offered to the fast path before it takes the regular path.
pub trait FastPath: Send + 'static {
    /// Accepts a request, or returns it for the regular path. Blocking here would stall the connection.
    fn take(&mut self, request: FastRequest) -> Option<FastRequest>;
}

/// A fully received request, and the handle for responding to it.
#[derive(Debug)]
pub struct FastRequest {
    /// The request.
    pub request: Request<Bytes>,
    /// The handle for sending the response.
    pub reply: Reply,
}

/// The handle for responding to a request. Dropping it without a response resets the stream.
#[derive(Debug)]
pub struct Reply {
    /// `None` once the handle has been used.
    link: Option<Arc<Link>>,
    stream: u32,
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct FastResponse {
    /// The status and headers, shared between similar responses.
    pub head: Arc<(StatusCode, HeaderMap)>,
    /// The body and the shared trailers. `None` for a response that has only headers.
    pub rest: Option<(Bytes, Arc<HeaderMap>)>,
}

impl Reply {
    pub(crate) fn new(link: Arc<Link>, stream: u32) -> Self {
        Self {
            link: Some(link),
            stream,
        }
    }

    /// Sends the response. Responses that are queued before the connection's task next runs are written together.
    pub fn send(mut self, response: FastResponse) {
        self.end(Part::Whole(response));
    }

    /// Hands a request that the fast path had accepted over to the regular path.
    pub fn pass_on(mut self, request: Request<Bytes>) {
        self.end(Part::PassOn(Box::new(request)));
    }

    /// Drops the handle without resetting the stream, because the regular path will respond.
    pub(crate) fn forgo(mut self) {
        self.link = None;
    }

    fn end(&mut self, part: Part) {
        if let Some(link) = self.link.take() {
            link.send(self.stream, part);
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.end(Part::Reset(Reason::INTERNAL_ERROR));
    }
}
