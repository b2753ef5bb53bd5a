//! Follower reads: the follower gets only the read index from the leader, and serves the request locally.

use bytes::Bytes;
use http::request::Parts;
use http_body_util::Full;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use super::{Failure, Leader, Shared, deadline_of, read_body};
use crate::etcd::met_no_leader;

/// Among the extensions of a call: this replica has all that was acknowledged before the call, and is to answer it from
/// its own state. The answer has it, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CaughtUp;

/// What has become of a call.
pub(super) enum OwnAnswer {
    /// It is answered.
    Given(http::Response<Body>),
    /// The leader must answer it.
    LeftToLeader(http::Request<Body>),
}

impl Shared {
    /// Answers a call here once this replica has caught up with the leader. It is left to the leader if that takes long,
    /// or if only a leader can answer it.
    pub(super) async fn answer_here<S>(
        &self,
        inner: &mut S,
        leader: &Leader,
        request: http::Request<Body>,
    ) -> Result<OwnAnswer, S::Error>
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>>,
    {
        let timeout = deadline_of(request.headers());
        let (head, body) = request.into_parts();
        let body = match read_body(body).await {
            Ok(body) => body,
            Err(broken) => return Ok(refused(broken)),
        };
        match tokio::time::timeout(timeout, self.leadership.has_caught_up()).await {
            Ok(true) => {}
            Ok(false) => return Ok(OwnAnswer::LeftToLeader(request_of(head, body))),
            Err(_) => return Ok(refused(Failure::TimedOut.status(leader, true))),
        }
        let mut request = request_of(head.clone(), body.clone());
        request.extensions_mut().insert(CaughtUp);
        let mut answer = inner.call(request).await?;
        if met_no_leader(answer.headers()) {
            return Ok(OwnAnswer::LeftToLeader(request_of(head, body)));
        }
        answer.extensions_mut().insert(CaughtUp);
        Ok(OwnAnswer::Given(answer))
    }
}

fn refused(refusal: Status) -> OwnAnswer {
    OwnAnswer::Given(refusal.into_http())
}

fn request_of(head: Parts, body: Bytes) -> http::Request<Body> {
    http::Request::from_parts(head, Body::new(Full::new(body)))
}
