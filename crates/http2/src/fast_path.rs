//! The fast path: small, complete requests are served in batches, without a task for each.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};

use crate::link::{Link, Part};
use crate::reason::Reason;

/// Takes requests that have arrived whole, to answer many of them at a time. It is asked before the service.
pub trait FastPath: Send + 'static {
    /// Takes a call, or returns it for the service. It must not block: the connection waits meanwhile.
    fn take(&mut self, call: FastRequest) -> Option<FastRequest>;
}

/// A request that has arrived whole, and the way for its answer.
#[derive(Debug)]
pub struct FastRequest {
    /// The request.
    pub request: Request<Bytes>,
    /// Where its answer goes.
    pub reply: Reply,
}

/// The way back to a caller. Dropped without an answer, it tells the caller that the call failed.
#[derive(Debug)]
pub struct Reply {
    /// None once there is an answer.
    link: Option<Arc<Link>>,
    stream: u32,
}

/// A complete answer.
#[derive(Clone, Debug)]
pub struct FastResponse {
    /// Status and headers. Answers that are alike share them.
    pub head: Arc<(StatusCode, HeaderMap)>,
    /// The body, and the trailers behind it, which are shared likewise. None: the head says everything.
    pub rest: Option<(Bytes, Arc<HeaderMap>)>,
}

impl Reply {
    pub(crate) fn new(link: Arc<Link>, stream: u32) -> Self {
        Self {
            link: Some(link),
            stream,
        }
    }

    /// Answers the call. All answers that are sent before the connection has its turn leave together.
    pub fn send(mut self, answer: FastResponse) {
        self.end(Part::Whole(answer));
    }

    /// Has the service answer the request after all.
    pub fn pass_on(mut self, request: Request<Bytes>) {
        self.end(Part::PassOn(Box::new(request)));
    }

    /// The service answers instead.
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
